//! Cluster settings for operators.

use crate::discovery;
use setting::{DAY, Properties};

/// Cluster settings. They are system properties, the same on every node.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct Settings {
    /// Whether the servers that share the database are one cluster; set once, for all of them. It needs PostgreSQL or
    /// MariaDB. Replaces Openfire's clustering.enabled, which had to be set on each server.
    #[property("cluster.enabled", "Servers with this database form a cluster")]
    pub is_enabled: bool,
    /// Discovery of other nodes.
    #[properties]
    pub discovery: discovery::Settings,
    /// Time that a server waits after its start before it joins. Replaces Openfire's hazelcast.startup.delay.seconds.
    #[property("cluster.start.delay_secs", "Time between start and joining", range = 0..=3600)]
    pub start_delay_secs: u32,
    /// Further attempts to join when the cluster port, the keys or discovery do not work. Replaces Openfire's
    /// hazelcast.startup.retry.count.
    #[property("cluster.start.retry_count", "Further attempts to join", range = 0..=1000)]
    #[default(1)]
    pub start_retry_count: u32,
    /// Time before each further attempt to join. Replaces Openfire's hazelcast.startup.retry.seconds.
    #[property("cluster.start.retry_secs", "Time between these attempts", range = 1..=3600)]
    #[default(10)]
    pub start_retry_secs: u32,
    /// Time that other servers may take to answer a task. Replaces Openfire's hazelcast.max.execution.seconds.
    #[property("cluster.task.timeout_secs", "Time for other servers to answer", range = 1..=600)]
    #[default(30)]
    pub task_timeout_secs: u32,
    /// Whether a refused connection proves that a server has failed, so that the others take over without waiting for
    /// its time limit. Turn it off if a firewall refuses connections for hosts that do not answer.
    #[property(
        "cluster.trust_refused",
        "A refused connection proves that a server has failed",
        restart
    )]
    #[default(true)]
    pub trust_refused: bool,
    /// Maximum time that a cluster continues to work while none of its servers can reach the database.
    #[property("cluster.database_away_secs", "Time to continue without the database", range = 0..=DAY, restart)]
    #[default(600)]
    pub database_away_secs: u32,
    /// Time that a server which is cut off from its cluster keeps its clients waiting before it sends them to another
    /// server.
    #[property("cluster.fence_grace_secs", "Time that a cut off server keeps its clients", range = 0..=600)]
    #[default(10)]
    pub fence_grace_secs: u32,
    /// Whether a server sends its clients away before that time is over, as soon as it knows that the cluster goes on
    /// without it and that it cannot join again.
    #[property(
        "cluster.send_clients_away",
        "A server that is left out sends its clients away at once"
    )]
    #[default(true)]
    pub sends_clients_away: bool,
}
