//! Errors of setting a password.

use i18n::{Text, Translatable, text};
use protocol::sasl::BadPassword;
use storage::StorageError;

/// A password could not be set.
#[derive(Debug, Clone, thiserror::Error)]
pub enum PasswordError {
    /// The text is not valid as a password.
    Bad(#[from] BadPassword),
    /// The password has fewer characters than this.
    TooShort(usize),
    /// The password is a common one.
    Common,
    /// The password is the name of the account.
    Name,
    /// The queue for key derivation is full: try again later.
    Busy,
    /// The account does not exist, or was deleted.
    NoAccount,
    /// Somebody else has changed the password since the client's login.
    OutdatedLogin,
    /// The source of accounts with this name has the password.
    InSource(String),
    /// The database failed.
    Storage(#[from] StorageError),
}

impl Translatable for PasswordError {
    fn text(&self) -> Text {
        match self {
            Self::Bad(error) => error.text(),
            Self::TooShort(min) => text!("the password is too short: it needs at least {min} characters"),
            Self::Common => {
                text!("this password is too common and easy to guess; choose another one")
            }
            Self::Name => text!("the password must not be the same as the account name"),
            Self::Busy => text!("the server is busy checking other passwords; try again later"),
            Self::NoAccount => text!("there is no such account"),
            Self::OutdatedLogin => text!("the password has changed since you logged in; log in again"),
            Self::InSource(source) => {
                text!("this account belongs to the source {source}: change its password there")
            }
            Self::Storage(error) => error.text(),
        }
    }
}

i18n::impl_display!(PasswordError);
