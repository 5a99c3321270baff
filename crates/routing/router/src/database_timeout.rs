//! A timeout for the database reads needed to route a stanza or deliver stored messages. Writes to the message log need
//! no timeout, because they are queued and committed in the background.

use std::{future::Future, pin::pin, time::Duration};

use protocol::{Condition, StanzaError};
use storage::StorageError;

/// Query timeout. Clients give up after 15 to 30 seconds and should receive an error before then.
pub(crate) const DATABASE_TIMEOUT: Duration = Duration::from_secs(5);
const OUTAGE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Runs a query with a timeout. The query must be read-only.
///
/// # Errors
/// Returns the query's error, or [`StorageError::Unavailable`] after `DATABASE_TIMEOUT`.
pub async fn with_database_timeout<T>(query: impl Future<Output = Result<T, StorageError>>) -> Result<T, StorageError> {
    let response = tokio::time::timeout(DATABASE_TIMEOUT, query).await;
    response.unwrap_or_else(|_| Err(StorageError::timed_out("no response within 5 seconds")))
}

/// Logs a failed database operation, and returns the stanza error to respond with. `operation` describes the operation, as
/// in "loading an account".
#[must_use]
pub fn database_stanza_error(operation: &str, error: &StorageError) -> StanzaError {
    tracing::warn!(target: "router", %error, "{operation} failed");
    base::metrics::DATABASE_ERRORS.increment();
    StanzaError::with_text(
        Condition::InternalServerError,
        "the server's database is unavailable; try again later",
    )
    .with_type(protocol::ErrorType::Wait)
}

/// Returns whether the database is down rather than merely slow. Only an outage justifies delivering out of order.
pub(crate) fn is_outage(storage: &storage::Storage) -> bool {
    let log = storage.log();
    !log.is_progressing() && (log.is_stalled() || storage.is_unavailable())
}

/// Waits until a flush of the message log completes or fails, or there is an outage.
pub(crate) async fn flush_unless_outage(
    storage: &storage::Storage,
    flush: impl Future<Output = Result<(), StorageError>>,
) {
    let mut flush = pin!(flush);
    while tokio::time::timeout(OUTAGE_POLL_INTERVAL, &mut flush).await.is_err() && !is_outage(storage) {}
}
