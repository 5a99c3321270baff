//! Complete servers that form a cluster, with real clients and one database. The fake network of a [`ClusterHarness`]
//! joins them and delivers frames by itself.

use std::{sync::Arc, time::Duration};

use tokio::task::JoinHandle;

use crate::{
    databases,
    server::{Server, Setup, chosen},
    test_cluster::ClusterHarness,
};

/// Interval for checking for frames to deliver.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Servers that are nodes of one cluster, numbered from 1.
pub struct ServerCluster {
    servers: Vec<Server>,
    cluster: Arc<ClusterHarness>,
    delivery_task: JoinHandle<()>,
}

impl ServerCluster {
    /// Starts `count` servers with default settings.
    ///
    /// # Panics
    /// If one does not start.
    pub async fn open(count: u16) -> Self {
        Self::with(count, Setup::default).await
    }

    /// Starts `count` servers with other settings.
    ///
    /// # Panics
    /// If one does not start.
    pub async fn with(count: u16, setup: impl Fn() -> Setup) -> Self {
        let database = databases::migrated(chosen()).await.expect("a fresh database");
        let (database, cluster) = (Arc::new(database), Arc::new(ClusterHarness::standalone(0).await));
        let mut servers = Vec::new();
        for node in 1..=count {
            let server = Server::over(&database, node, setup()).await;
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

    /// The server of a node.
    ///
    /// # Panics
    /// If there is no server with this number.
    #[must_use]
    pub fn server(&self, node: usize) -> &Server {
        &self.servers[node - 1]
    }

    /// The cluster harness, to cut connections and kill nodes.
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
