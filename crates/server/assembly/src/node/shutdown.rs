//! Graceful shutdown.
//!
//! Subsystems stop in this order: clients, rooms, federation and components, the cluster, and finally the database.
//! Each one can therefore still use the later ones while it shuts down.

use std::time::Duration;

use anyhow::Context as _;
use futures_util::future::OptionFuture;
use tokio::time::timeout;

use super::Node;

/// Timeout for closing all client streams.
const STREAMS_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for handing rooms over to peers.
const ROOMS_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout for flushing stanzas queued for remote servers and components.
const REMOTE_SERVERS_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for committing messages before leaving the cluster.
const MESSAGES_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for leaving the cluster.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for in-flight HTTP and control requests to finish.
const TASKS_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for flushing pending messages to the database.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(8);

impl Node {
    /// Stops the node and closes its database. Stops waiting for client streams to close as soon as `force_stop` completes.
    ///
    /// # Errors
    /// Fails if pending messages could not be flushed to the database.
    pub async fn stop(&self, force_stop: impl Future<Output = ()>) -> anyhow::Result<()> {
        let server = &self.server;
        if let Some(rooms) = &server.rooms {
            rooms.begin_drain();
        }
        if let Some(clients) = &server.clients {
            tokio::select! {
                () = clients.stop(STREAMS_TIMEOUT) => {}
                () = force_stop => {}
            }
        }
        if let Some(rooms) = &server.rooms {
            rooms.stop(&server.router.context());
            if timeout(ROOMS_TIMEOUT, rooms.stopped(&server.router)).await.is_err() {
                tracing::warn!(
                    target: "hearth",
                    "room handover timed out; the remaining rooms will fail over to other nodes"
                );
            }
        }

        let remote_servers = server
            .remote_servers
            .as_ref()
            .map(|subsystem| subsystem.stop(REMOTE_SERVERS_TIMEOUT));
        let components = server
            .components
            .as_ref()
            .map(|subsystem| subsystem.stop(REMOTE_SERVERS_TIMEOUT));
        tokio::join!(OptionFuture::from(remote_servers), OptionFuture::from(components));

        let cx = server.router.context();
        cx.resync().gaps.hand_over(&cx).await;

        // Peers fence this node's writes once it has left. A failure is reported when the database is closed.
        let _ = timeout(MESSAGES_TIMEOUT, server.router.forwarder().flush_received()).await;
        server.router.forwarder().abandon_unconfirmed(&server.router);
        self.cluster.stop(CLUSTER_TIMEOUT).await;
        self.background.stop.cancel();
        self.background.tasks.close();
        if timeout(TASKS_TIMEOUT, self.background.tasks.wait()).await.is_err() {
            tracing::warn!(target: "hearth", "some HTTP or control requests were aborted");
        }

        let flushed = timeout(STORAGE_TIMEOUT, server.router.storage().close()).await;
        self.cluster.shutdown().await;
        let flushed = flushed.context("timed out flushing pending messages to the database")?;
        flushed.context("failed to flush pending messages to the database; they were not acknowledged to their senders")
    }
}
