//! Stanza errors shared by several features.

use std::sync::Arc;

use protocol::{Condition, StanzaError};
use storage::StorageError;

use crate::{Account, Context, Request};

/// Returns the account whose data a request targets. Fails for guests, for whom nothing is stored.
pub fn require_account(request: &Request) -> Result<&Arc<Account>, StanzaError> {
    match &request.account {
        Some(account) if !account.is_anonymous => Ok(account),
        _ => Err(StanzaError::with_text(
            Condition::NotAllowed,
            "guests cannot store data",
        )),
    }
}

/// Converts a failed write to a stanza error. Oversized data maps to the condition passed as `too_large`, and NUL
/// characters map to `not-acceptable`. Anything else is reported as a database outage, and logged with `operation` as the
/// description of the write.
pub fn storage(cx: &Context, operation: &str, error: &StorageError, too_large: Condition) -> StanzaError {
    match error {
        StorageError::TooLarge { .. } => StanzaError::with_text(too_large, error.to_string()),
        StorageError::Nul => StanzaError::new(Condition::NotAcceptable),
        _ => cx.unavailable(operation, error),
    }
}

/// Returns the error for an IQ `get` whose payload only supports `set`, or vice versa.
pub fn wrong_type() -> StanzaError {
    StanzaError::with_text(Condition::BadRequest, "invalid IQ type for this payload")
}

/// Returns the error for a sender who may not see the account. It is identical to that for a nonexistent account.
pub fn hidden_account(request: &Request) -> StanzaError {
    let condition = if request.is_set() {
        Condition::Forbidden
    } else {
        Condition::ServiceUnavailable
    };
    condition.into()
}
