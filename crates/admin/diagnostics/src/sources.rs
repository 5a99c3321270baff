//! Checks the sources of accounts of the running server.

use i18n::{StaticText, Text, text};

use super::{Finding, Level};

const SUBJECT: StaticText = StaticText("source of accounts");

/// The finding for an authentication backend that has just been tested.
pub fn source_finding(host: &str, name: &str, problem: Option<Text>) -> Finding {
    match problem {
        Some(why) => warning(text!("the source {name} of {host} does not work: {why}"), true),
        None => Finding::ok(SUBJECT, text!("the source {name} of {host} answers")),
    }
}

/// The finding for a source that is away, or was not fully taken over.
pub(crate) fn warning(message: Text, is_away: bool) -> Finding {
    let advice = text!("test the source on the Sources of accounts page, or with hearth auth-backend test");
    Finding {
        level: if is_away { Level::Error } else { Level::Warning },
        ..Finding::error(SUBJECT, message, advice)
    }
}
