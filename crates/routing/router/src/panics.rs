//! Panic isolation for stanza handlers.

use std::{future::Future, panic::AssertUnwindSafe};

use futures_util::FutureExt;
use protocol::{Condition, StanzaError};

/// Runs a stanza handler, converting a panic into an error for the sender.
///
/// The stanza then counts as handled. Otherwise it would never be acknowledged, and its retransmission would cause the
/// same panic.
///
/// # Errors
/// Returns the handler's error, or `internal-server-error` after a panic.
pub async fn catch_panic(handler: impl Future<Output = Result<(), StanzaError>>) -> Result<(), StanzaError> {
    let outcome = AssertUnwindSafe(handler).catch_unwind().await;
    outcome.unwrap_or_else(|_| {
        Err(StanzaError::with_text(
            Condition::InternalServerError,
            "the server failed to handle this stanza; the administrator can find details in the log",
        ))
    })
}
