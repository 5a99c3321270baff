//! Graceful shutdown. Each step may still send through the later ones: clients, rooms, other domains and components,
//! the cluster, and finally the database.

use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::OptionFuture;
use tokio::time::timeout;

use super::Node;

/// Timeout for closing all client streams.
const STREAMS_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for handing the chat rooms over to other servers, after the streams are closed.
const ROOMS_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for sending what waits for other servers and components, after the rooms are handed over.
const REMOTE_SERVERS_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for leaving the cluster, after the connections with other servers are closed.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for the remaining HTTP and control requests, after leaving the cluster.
const TASKS_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for writing all messages to disk, as the last step.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(8);

impl Node {
    /// Stops the node and closes its database. Once `hurry` completes, it no longer waits for client streams.
    ///
    /// # Errors
    /// If the last messages could not be written.
    pub async fn stop(&self, hurry: impl Future<Output = ()>) -> anyhow::Result<()> {
        let server = &self.server;
        if let Some(rooms) = &server.rooms {
            rooms.begin_drain();
        }
        if let Some(clients) = &server.clients {
            tokio::select! {
                () = clients.stop(STREAMS_TIMEOUT) => {}
                () = hurry => {}
            }
        }
        if let Some(rooms) = &server.rooms {
            rooms.stop(&server.router.context());
            if timeout(ROOMS_TIMEOUT, rooms.stopped(&server.router)).await.is_err() {
                tracing::warn!(
                    target: "hearth",
                    "some chat rooms were not handed over in time; other servers take them over"
                );
            }
        }

        let remote_servers = server.remote_servers.as_ref().map(|it| it.stop(REMOTE_SERVERS_TIMEOUT));
        let components = server.components.as_ref().map(|it| it.stop(REMOTE_SERVERS_TIMEOUT));
        tokio::join!(OptionFuture::from(remote_servers), OptionFuture::from(components));

        self.cluster.stop(CLUSTER_TIMEOUT).await;
        self.background.stop.cancel();
        self.background.tasks.close();
        if timeout(TASKS_TIMEOUT, self.background.tasks.wait()).await.is_err() {
            tracing::warn!(target: "hearth", "some HTTP or control requests were aborted");
        }

        let flushed = timeout(STORAGE_TIMEOUT, server.router.storage().close()).await;
        self.cluster.end().await;
        let flushed = flushed.context("timeout while writing the last messages to the database")?;
        flushed
            .context("could not write the last messages to the database; they were not acknowledged to their senders")
    }
}
