//! The error type for outgoing email.

use i18n::{Text, Translatable};

/// A failure to send an email, with a translatable reason.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct MailError(pub(super) Text);

impl Translatable for MailError {
    fn text(&self) -> Text {
        self.0.clone()
    }
}

i18n::impl_display!(MailError);
