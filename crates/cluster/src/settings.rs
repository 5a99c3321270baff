//! Runtime properties that control clustering.

use crate::discovery;
use base::settings::{DAY, Properties};

/// Values of the `cluster.*` properties, which are shared by all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Set this once for all nodes that share the database. Clustering requires PostgreSQL or MariaDB. Replaces
    /// Openfire's clustering.enabled, which had to be set on each node.
    #[property("cluster.enabled", "Enable clustering")]
    #[effects(none)]
    pub is_enabled: bool,
    /// Peer discovery.
    #[properties]
    pub discovery: discovery::Settings,
    /// How long a node waits after startup before joining the cluster. Replaces Openfire's
    /// hazelcast.startup.delay.seconds.
    #[property("cluster.start.delay_secs", "Delay before joining", range = 0..=3600)]
    pub start_delay_secs: u32,
    /// A node can fail to join because it cannot open the cluster port, load the keys or start discovery. After this
    /// many retries, further failures are logged as errors. Replaces Openfire's hazelcast.startup.retry.count.
    #[property("cluster.start.retry_count", "Join retries", range = 0..=1000)]
    #[default(1)]
    pub start_retry_count: u32,
    /// How long a node waits between attempts to join. Replaces Openfire's hazelcast.startup.retry.seconds.
    #[property("cluster.start.retry_secs", "Join retry interval", range = 1..=3600)]
    #[default(10)]
    pub start_retry_secs: u32,
    /// How long a node waits for its peers to respond to a request. Replaces Openfire's
    /// hazelcast.max.execution.seconds.
    #[property("cluster.task.timeout_secs", "Cluster request timeout", range = 1..=600)]
    #[default(30)]
    pub task_timeout_secs: u32,
    /// If a node refuses a TCP connection, its peers fail over without waiting for a timeout. Disable this if a
    /// firewall refuses connections on behalf of unreachable machines.
    #[property(
        "cluster.failover_on_connection_refused",
        "Treat a refused connection as a node failure",
        restart
    )]
    #[effects(none)]
    #[default(true)]
    pub trust_refused: bool,
    /// The cluster keeps running for up to this long when none of its nodes can reach the database.
    #[property("cluster.database_outage_grace_secs", "Maximum database outage", range = 0..=DAY, restart)]
    #[default(600)]
    pub database_outage_grace_secs: u32,
    /// A node that loses contact with the cluster is fenced: it stops serving its clients. It keeps them connected for
    /// this long in case it can rejoin, and then sends them to another node.
    #[property("cluster.fence_grace_secs", "Grace period for a fenced node", range = 0..=600)]
    #[default(60)]
    pub fence_grace_secs: u32,
    /// A fenced node skips the rest of its grace period as soon as it knows that the cluster is continuing without it
    /// and that it cannot rejoin.
    #[property(
        "cluster.disconnect_clients_early",
        "Disconnect clients from an excluded node immediately"
    )]
    #[effects(none)]
    #[default(true)]
    pub disconnect_clients_early: bool,
}
