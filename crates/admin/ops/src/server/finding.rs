//! Check results, as the console shows them.

use i18n::Text;

/// Result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// `good`, `warn` or `bad`.
    pub severity: &'static str,
    /// Object of the check.
    pub subject: Text,
    /// Result as text.
    pub message: Text,
    /// Remedy.
    pub advice: Option<Text>,
}
