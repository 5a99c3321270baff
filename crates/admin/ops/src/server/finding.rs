//! Health check results, as shown in the console.

use i18n::Text;

/// Result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// `good`, `warn` or `bad`.
    pub severity: &'static str,
    /// The component that was checked.
    pub subject: Text,
    /// Description of the result.
    pub message: Text,
    /// Suggested fix, if any.
    pub advice: Option<Text>,
}
