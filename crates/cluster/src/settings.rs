//! Cluster settings for operators.

use crate::discovery;
use base::settings::{DAY, Properties};

/// Cluster settings. They are system properties, the same on every node.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct Settings {
    /// Set this once for all servers that share the database. Clustering requires PostgreSQL or MariaDB. Replaces
    /// Openfire's clustering.enabled, which had to be set on each server.
    #[property("cluster.enabled", "Servers with this database form a cluster")]
    #[effects(none)]
    pub is_enabled: bool,
    /// Discovery of other nodes.
    #[properties]
    pub discovery: discovery::Settings,
    /// How long a server waits after starting before it joins the cluster. Replaces Openfire's
    /// hazelcast.startup.delay.seconds.
    #[property("cluster.start.delay_secs", "Delay before joining", range = 0..=3600)]
    pub start_delay_secs: u32,
    /// How many times a server retries joining if the cluster port, the keys or discovery fail. Replaces Openfire's
    /// hazelcast.startup.retry.count.
    #[property("cluster.start.retry_count", "Join retries", range = 0..=1000)]
    #[default(1)]
    pub start_retry_count: u32,
    /// How long a server waits before it tries to join again. Replaces Openfire's hazelcast.startup.retry.seconds.
    #[property("cluster.start.retry_secs", "Time between join retries", range = 1..=3600)]
    #[default(10)]
    pub start_retry_secs: u32,
    /// How long a server waits for the result of a task it sent to other servers. Replaces Openfire's
    /// hazelcast.max.execution.seconds.
    #[property("cluster.task.timeout_secs", "Time for other servers to answer", range = 1..=600)]
    #[default(30)]
    pub task_timeout_secs: u32,
    /// If a server refuses a connection, the others take over without waiting for its timeout. Turn this off if a
    /// firewall refuses connections on behalf of hosts that do not answer.
    #[property(
        "cluster.failover_on_connection_refused",
        "Treat a refused connection as a server failure",
        restart
    )]
    #[effects(none)]
    #[default(true)]
    pub trust_refused: bool,
    /// The cluster keeps working for up to this long when none of its servers can reach the database.
    #[property("cluster.database_outage_grace_secs", "Time to continue without the database", range = 0..=DAY, restart)]
    #[default(600)]
    pub database_away_secs: u32,
    /// How long a server that is cut off from its cluster keeps its clients waiting before it sends them to another
    /// server.
    #[property("cluster.fence_grace_secs", "Grace period for a cut-off server", range = 0..=600)]
    #[default(10)]
    pub fence_grace_secs: u32,
    /// A cut-off server skips the rest of its grace period as soon as it knows that the cluster is continuing without
    /// it and that it cannot rejoin.
    #[property(
        "cluster.disconnect_clients_early",
        "An excluded server sends its clients away immediately"
    )]
    #[effects(none)]
    #[default(true)]
    pub sends_clients_away: bool,
}
