//! A cluster of complete in-process nodes that share a database and accept real client connections. The nodes
//! communicate over a [`ClusterHarness`]'s fake network, and a background task delivers the frames.

use std::{sync::Arc, time::Duration};

use tokio::task::JoinHandle;

use crate::{
    databases,
    server::{Server, Setup, story_database_kind},
    test_cluster::ClusterHarness,
};

/// Polling interval for queued frames.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A cluster of `Server` nodes, numbered from 1.
pub struct ServerCluster {
    servers: Vec<Server>,
    cluster: Arc<ClusterHarness>,
    delivery_task: JoinHandle<()>,
}

impl ServerCluster {
    /// Starts `count` nodes with default settings.
    ///
    /// # Panics
    /// If a node fails to start.
    pub async fn open(count: u16) -> Self {
        Self::with_setup(count, Setup::default).await
    }

    /// Starts `count` nodes with custom settings.
    ///
    /// # Panics
    /// If a node fails to start.
    pub async fn with_setup(count: u16, setup: impl Fn() -> Setup) -> Self {
        let database = databases::migrated(story_database_kind())
            .await
            .expect("failed to create the database");
        let database = Arc::new(database);
        let cluster = Arc::new(ClusterHarness::standalone(0).await);
        let mut servers = Vec::new();
        for node in 1..=count {
            let server = Server::with_shared_database(&database, node, setup()).await;
            cluster.join_router(u64::from(node), &server.router).await;
            servers.push(server);
        }

        let network = cluster.clone();
        let delivery_task = tokio::spawn(async move {
            loop {
                // As in a real cluster, frames do not wait for the database.
                network.deliver_frames().await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Self {
            servers,
            cluster,
            delivery_task,
        }
    }

    /// Returns a node by number.
    ///
    /// # Panics
    /// If there is no such node.
    #[must_use]
    pub fn server(&self, node: usize) -> &Server {
        &self.servers[node - 1]
    }

    /// Returns the cluster harness, which can cut links and kill nodes.
    #[must_use]
    pub fn cluster(&self) -> &ClusterHarness {
        &self.cluster
    }
}

impl Drop for ServerCluster {
    fn drop(&mut self) {
        self.delivery_task.abort();
    }
}
