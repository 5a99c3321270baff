//! Warnings about an untrusted system clock.

use i18n::{StaticText, text};
use storage::ClockStatus;

use crate::Finding;

/// Returns the warning for a clock status, if any. Measurements are omitted, because a warning is reported again
/// whenever its text changes.
pub(crate) fn finding(status: ClockStatus) -> Option<Finding> {
    let message = ops::server::clock_problem(status)?;
    let advice = if matches!(status, ClockStatus::Skewed(_)) {
        text!("synchronize both clocks with NTP; hearth clock show prints the difference")
    } else {
        text!("correct the clock; if it is right, confirm today's date with hearth clock confirm YYYY-MM-DD")
    };
    Some(Finding::error(StaticText("clock"), message, advice))
}
