//! Checks the running server's authentication backends.

use i18n::{StaticText, Text, text};

use super::{Finding, Level};

/// Do not change this string on its own: the `hearth_warnings` metric maps it to the `subject` label that version 0.1.0
/// used.
const SUBJECT: StaticText = StaticText("authentication backend");

/// Converts the result of a backend test into a finding.
pub fn auth_backend_finding(host: &str, name: &str, problem: Option<Text>) -> Finding {
    match problem {
        Some(reason) => problem_finding(text!("authentication backend {name} on {host} failed: {reason}"), true),
        None => Finding::ok(SUBJECT, text!("authentication backend {name} on {host} is responding")),
    }
}

/// Builds an error for an unreachable backend, or a warning for an incomplete sync.
pub(crate) fn problem_finding(message: Text, is_unreachable: bool) -> Finding {
    let advice = text!("test the backend on the Authentication backends page, or with hearth auth-backend test");
    Finding {
        level: if is_unreachable { Level::Error } else { Level::Warning },
        ..Finding::error(SUBJECT, message, advice)
    }
}
