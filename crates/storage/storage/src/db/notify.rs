//! Notifications of changes: within this process, and with PostgreSQL also between processes.

use std::convert::Infallible;
use std::time::Duration;

use sqlx::postgres::{PgConnectOptions, PgListener, PgPoolOptions};
use tracing::debug;

use super::{Db, Primary, args};
use crate::DatabaseKind;

/// PostgreSQL channel for the notifications. Servers in other schemas of the same database may use it too. That is
/// harmless: a notification only triggers a check for changes.
const CHANNEL: &str = "hearth_changes";
/// Delay before listening again after an error. Polling finds the changes in the meantime.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(2);

impl Db {
    /// Announces a change after its commit. Returns no error: if a notification is lost, polling finds the change.
    pub(crate) async fn notify(&self) {
        self.changed.notify_one();
        if self.kind == DatabaseKind::Postgres {
            // Not inside the transaction, because PostgreSQL serialises the commits of transactions that notify.
            // Databases with a compatible protocol (CockroachDB) may not have the function.
            let result = self.rows("SELECT pg_notify(?, '')", args![CHANNEL]).await;
            if let Err(error) = result {
                debug!(%error, "could not notify other nodes of a change; they will find it by polling");
            }
        }
    }

    /// Waits for a notification. Several notifications may be combined into one.
    pub(crate) async fn notified(&self) {
        self.changed.notified().await;
    }

    /// Keeps to the right host, and forwards notifications from other processes to [`Db::notified`]. Never returns.
    pub(crate) async fn follow(&self) -> Infallible {
        let Some(primary) = self.primary() else {
            return std::future::pending().await;
        };
        tokio::select! {
            never = primary.keep_reviewing(self) => never,
            never = self.listen(primary) => never,
        }
    }

    async fn listen(&self, primary: &Primary) -> Infallible {
        while self.division.notifications > 0 && !self.pool.is_closed() {
            let generation = primary.generation();
            if let Some(options) = primary.for_notifications() {
                tokio::select! {
                    Err(error) = self.listen_once(options) => {
                        debug!(%error, "lost the connection for database notifications; reconnecting");
                    }
                    () = primary.moved(generation) => {}
                }
            }
            tokio::time::sleep(LISTEN_RETRY_DELAY).await;
        }
        std::future::pending().await
    }

    async fn listen_once(&self, options: PgConnectOptions) -> Result<Infallible, sqlx::Error> {
        // The driver listens only on a connection of its own pool.
        let pool = PgPoolOptions::new().max_connections(1).connect_lazy_with(options);
        let mut listener = PgListener::connect_with(&pool).await?;
        listener.listen(CHANNEL).await?;
        loop {
            // `None` means that the connection was lost and restored. A notification may have been missed, so signal
            // one.
            let _ = listener.try_recv().await?;
            self.changed.notify_one();
        }
    }
}
