//! Bounds the time that a stanza or a replay waits for the database. Message log commits have no timeout, because their
//! rows are queued.

use std::{future::Future, time::Duration};

use protocol::{Condition, StanzaError};
use storage::StorageError;

/// Query timeout. Clients give up after 15 to 30 seconds and should receive an error before then.
pub(crate) const DATABASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a query with a timeout. The query must be read-only.
///
/// # Errors
/// Returns the query's error, or [`StorageError::Unavailable`] after `DATABASE_TIMEOUT`.
pub async fn within_timeout<T>(query: impl Future<Output = Result<T, StorageError>>) -> Result<T, StorageError> {
    let response = tokio::time::timeout(DATABASE_TIMEOUT, query).await;
    response.unwrap_or_else(|_| Err(StorageError::timed_out("no response within 5 seconds")))
}

/// Logs that the database operation `what` failed, and returns the stanza error to respond with.
#[must_use]
pub fn unavailable(what: &str, error: &StorageError) -> StanzaError {
    tracing::warn!(target: "router", %error, "{what} failed");
    base::metrics::DATABASE_ERRORS.increment();
    StanzaError::with_text(
        Condition::InternalServerError,
        "the server's database is unavailable; try again later",
    )
    .with_type(protocol::ErrorType::Wait)
}
