//! The violations that the server is expected to have. Remove an entry together with its cause.

use crate::Violation;

/// An expected failure.
pub struct KnownDefect {
    /// The name under which the crate's README describes it.
    pub name: &'static str,
    /// As narrow as the cause allows, so that it masks as few other bugs as possible.
    matches: fn(&Violation) -> bool,
}

/// All expected failures. Any other violation fails a run.
pub const KNOWN_DEFECTS: &[KnownDefect] = &[];

/// Returns the name of the expected failure that covers `violation`.
#[must_use]
pub fn known_defect(violation: &Violation) -> Option<&'static str> {
    let defect = KNOWN_DEFECTS.iter().find(|defect| (defect.matches)(violation))?;
    Some(defect.name)
}
