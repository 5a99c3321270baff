//! Limit of the time for which a stanza or a replay waits for the database. Commits of the message log have no limit:
//! their rows wait in a queue.

use std::{future::Future, time::Duration};

use protocol::{Condition, StanzaError};
use storage::StorageError;

/// Time for the database to answer. Clients give up after 15 to 30 seconds, and should get an error before.
pub(crate) const DATABASE_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for the result of a query, which must not change the database.
///
/// # Errors
/// The error of the database, or [`StorageError::Unavailable`] after `DATABASE_TIMEOUT`.
pub async fn within_timeout<T>(query: impl Future<Output = Result<T, StorageError>>) -> Result<T, StorageError> {
    let answer = tokio::time::timeout(DATABASE_TIMEOUT, query).await;
    answer.unwrap_or_else(|_| Err(StorageError::timed_out("no answer within 5 seconds")))
}

/// Logs that the database failed to do `what`, and returns the error for the stanza that needed it.
#[must_use]
pub fn unavailable(what: &str, error: &StorageError) -> StanzaError {
    tracing::warn!(target: "router", %error, "{what} failed");
    base::metrics::DATABASE_ERRORS.increment();
    StanzaError::with_text(
        Condition::InternalServerError,
        "the server's database does not answer; try again later",
    )
    .of_type(protocol::ErrorType::Wait)
}
