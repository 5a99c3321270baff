//! Warns when the system clock cannot be trusted, for example because it has jumped or disagrees with the database's
//! clock.

use i18n::{StaticText, text};
use storage::ClockStatus;

use crate::Finding;

/// Returns the warning for a clock status, if any.
///
/// The text deliberately omits the measured offset. A warning whose text changes counts as new, so a fluctuating number
/// would cause it to be reported repeatedly.
pub(crate) fn finding(status: ClockStatus) -> Option<Finding> {
    let message = ops::server::clock_problem(status)?;
    let advice = if matches!(status, ClockStatus::Skewed(_)) {
        text!("synchronize both clocks with NTP; hearth clock show prints the difference")
    } else {
        text!("correct the clock; if it is right, confirm today's date with hearth clock confirm YYYY-MM-DD")
    };
    Some(Finding::error(StaticText("clock"), message, advice))
}
