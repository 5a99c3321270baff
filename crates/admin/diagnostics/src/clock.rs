//! Warnings about a clock that is not trusted.

use i18n::{StaticText, text};
use storage::ClockStatus;

use crate::Finding;

/// The warning for this status. It has no measurements, because a warning that changes is reported again.
pub(crate) fn finding(status: ClockStatus) -> Option<Finding> {
    let message = ops::server::clock_problem(status)?;
    let advice = if matches!(status, ClockStatus::Skewed(_)) {
        text!("synchronise both clocks with NTP; hearth clock show prints the difference")
    } else {
        text!("correct the clock; if it is right, confirm today's date with hearth clock confirm YYYY-MM-DD")
    };
    Some(Finding::error(StaticText("clock"), message, advice))
}
