//! Change notifications within this process and, on PostgreSQL, between processes.

use std::time::Duration;

use sqlx::postgres::{PgConnectOptions, PgListener, PgPoolOptions};
use tracing::debug;

use super::{Db, Primary, args};
use crate::DatabaseKind;

/// PostgreSQL notification channel. Deployments in other schemas of the same database share it, which is harmless
/// because a notification only triggers a poll.
const CHANNEL: &str = "hearth_changes";
/// Delay before listening again after an error. Polling picks up changes in the meantime.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(2);

impl Db {
    /// Announces a committed change. This is best-effort, because polling picks up the change if the notification is
    /// lost.
    pub(crate) async fn notify(&self) {
        self.changed.notify_one();
        if self.kind == DatabaseKind::Postgres {
            // Notify outside the transaction, because PostgreSQL serializes the commits of notifying transactions.
            // Wire-compatible databases such as CockroachDB may lack `pg_notify`.
            let result = self.rows("SELECT pg_notify(?, '')", args![CHANNEL]).await;
            if let Err(error) = result {
                debug!(%error, "failed to notify peers of a change; they will detect it by polling");
            }
        }
    }

    /// Waits for a notification. Notifications may be coalesced.
    pub(crate) async fn notified(&self) {
        self.changed.notified().await;
    }

    /// Monitors the database's standbys, and forwards other processes' notifications to [`Db::notified`]. Never
    /// returns.
    pub(crate) async fn run_background_tasks(&self) -> ! {
        let Some(primary) = self.primary() else {
            std::future::pending::<!>().await
        };
        tokio::select! {
            never = primary.monitor_standbys(self) => never,
            never = self.listen(primary) => never,
        }
    }

    async fn listen(&self, primary: &Primary) -> ! {
        while self.pool_sizes.notifications > 0 && !self.pool.is_closed() {
            let generation = primary.generation();
            if let Some(options) = primary.listen_options() {
                tokio::select! {
                    result = self.listen_once(options) => {
                        debug!(?result, "database notification connection lost; reconnecting");
                    }
                    () = primary.invalidated(generation) => {}
                }
            }
            tokio::time::sleep(LISTEN_RETRY_DELAY).await;
        }
        std::future::pending().await
    }

    /// Forwards notifications until the connection is lost.
    async fn listen_once(&self, options: PgConnectOptions) -> Result<(), sqlx::Error> {
        // `PgListener` requires a connection from an sqlx pool.
        let pool = PgPoolOptions::new().max_connections(1).connect_lazy_with(options);
        let mut listener = PgListener::connect_with(&pool).await?;
        // COMPAT(sqlx, 0.9.1): the listener's own reconnection loop has no delay, and spins while the server is down.
        listener.eager_reconnect(false);
        listener.listen(CHANNEL).await?;
        // A notification may have been missed while there was no connection.
        self.changed.notify_one();
        while listener.try_recv().await?.is_some() {
            self.changed.notify_one();
        }
        Ok(())
    }
}
