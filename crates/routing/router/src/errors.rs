//! Errors that several features return.

use std::sync::Arc;

use protocol::{Condition, StanzaError};
use storage::StorageError;

use crate::{Account, Context, Request};

/// The account whose data a request concerns. A guest has none, because nothing is stored for guests.
pub fn owner(request: &Request) -> Result<&Arc<Account>, StanzaError> {
    match &request.account {
        Some(account) if !account.is_anonymous => Ok(account),
        _ => Err(StanzaError::with_text(
            Condition::NotAllowed,
            "guests have no account to store data in",
        )),
    }
}

/// Error for data that was not stored. If it is too large, the condition is `too_large`; otherwise the database does
/// not answer.
pub fn storage(cx: &Context, what: &str, error: &StorageError, too_large: Condition) -> StanzaError {
    match error {
        StorageError::TooLarge { .. } => StanzaError::with_text(too_large, error.to_string()),
        StorageError::Nul => StanzaError::new(Condition::NotAcceptable),
        _ => cx.unavailable(what, error),
    }
}

/// Error for `get` if the payload allows only `set`, or the other way round.
pub fn wrong_type() -> StanzaError {
    StanzaError::with_text(Condition::BadRequest, "the IQ has the wrong type for its payload")
}

/// Error for a sender who may not see the account. It is the same if the account does not exist.
pub fn hidden_account(request: &Request) -> StanzaError {
    let condition = if request.is_set() {
        Condition::Forbidden
    } else {
        Condition::ServiceUnavailable
    };
    condition.into()
}
