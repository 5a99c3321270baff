//! Stanzas whose handler panics.

use std::{future::Future, panic::AssertUnwindSafe};

use futures_util::FutureExt;
use protocol::{Condition, StanzaError};

/// Runs the handler of a stanza. If it panics, the stanza counts as handled, and its sender gets an error. Otherwise
/// nobody would acknowledge the stanza, and whoever has sent it would send it again, with the same result.
///
/// # Errors
/// That of the handler, or `internal-server-error` after a panic.
pub async fn catch_panic(handler: impl Future<Output = Result<(), StanzaError>>) -> Result<(), StanzaError> {
    let outcome = AssertUnwindSafe(handler).catch_unwind().await;
    outcome.unwrap_or_else(|_| {
        Err(StanzaError::with_text(
            Condition::InternalServerError,
            "the server has failed to handle this stanza; its administrator finds the reason in the log",
        ))
    })
}
