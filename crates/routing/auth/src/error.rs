//! Errors that can occur when setting a password.

use i18n::{Text, Translatable, text};
use protocol::sasl::InvalidPassword;
use storage::StorageError;

/// A password could not be set.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PasswordError {
    /// The string is not a valid password.
    Invalid(#[from] InvalidPassword),
    /// The password is shorter than the given number of characters.
    TooShort(usize),
    /// The password is on the blocklist.
    Common,
    /// The password matches the account name.
    SameAsName,
    /// The key derivation queue is full. The caller may retry later.
    Busy,
    /// The account does not exist, or was deleted.
    NoAccount,
    /// The password was changed after the client logged in.
    OutdatedLogin,
    /// The password is managed by the named authentication backend.
    ManagedByBackend(String),
    /// The database failed.
    Storage(#[from] StorageError),
}

impl Translatable for PasswordError {
    fn text(&self) -> Text {
        match self {
            Self::Invalid(error) => error.text(),
            Self::TooShort(min) => text!("the password is too short: it needs at least {min} characters"),
            Self::Common => {
                text!("this password is too common and easy to guess; choose another one")
            }
            Self::SameAsName => text!("the password must not be the same as the account name"),
            Self::Busy => text!("the server is busy checking other passwords; try again later"),
            Self::NoAccount => text!("account not found"),
            Self::OutdatedLogin => text!("the password has changed since you logged in; log in again"),
            Self::ManagedByBackend(source) => {
                text!("this account is managed by {source}; change its password there")
            }
            Self::Storage(error) => error.text(),
        }
    }
}

i18n::impl_display!(PasswordError);
