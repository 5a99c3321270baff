//! Errors of mail.

use text::{Text, Translatable};

/// A mail was not sent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct MailError(pub(super) Text);

impl Translatable for MailError {
    fn text(&self) -> Text {
        self.0.clone()
    }
}

text::impl_display!(MailError);
