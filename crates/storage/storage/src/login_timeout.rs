//! Timeout for database operations during login.

use std::time::Duration;

use tokio::time::timeout;

use crate::StorageError;

/// Per-operation timeout. Clients give up after 15 to 30 seconds without a response.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs a database operation under the login timeout, so that if the database hangs, the client gets a timely error and
/// can retry later.
///
/// # Errors
/// Returns the operation's error, or [`StorageError::Unavailable`] after five seconds. A write may still take effect
/// after the timeout.
pub async fn with_login_timeout<T>(
    operation: impl Future<Output = Result<T, StorageError>>,
) -> Result<T, StorageError> {
    match timeout(LOGIN_TIMEOUT, operation).await {
        Ok(result) => result,
        Err(_) => Err(StorageError::timed_out("login query timed out after 5 seconds")),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn unresponsive_database_times_out_as_unavailable() {
        assert_eq!(with_login_timeout(ready(Ok(7))).await.ok(), Some(7));
        let start = Instant::now();
        let result = with_login_timeout(pending::<Result<(), _>>()).await;
        assert!(matches!(result, Err(StorageError::Unavailable(_))), "{result:?}");
        assert_eq!(start.elapsed().as_secs(), LOGIN_TIMEOUT.as_secs());
    }
}
