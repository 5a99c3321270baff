//! Metrics sampled at scrape time by `server/hearth/src/server/metrics_page.rs`.
//!
//! Each doc comment is the metric's help text. The type parameter is the number of labels, which are listed in
//! brackets.

use crate::metrics::{
    counted::DIRECTION,
    metric::{Label, SampledMetric, declare, label},
};

declare! {
    MEASURED;

    // Process

    /// Always 1. The labels give the Hearth version and the node name.
    BUILD_INFO: SampledMetric<2> = Gauge "hearth_build_info" [VERSION, NODE];
    /// 1 if `/readyz` reports `ready`; otherwise 0.
    READY: SampledMetric<0> = Gauge "hearth_ready";
    /// Warnings across the cluster, including dismissed ones, by affected node.
    WARNINGS: SampledMetric<3> = Gauge "hearth_warnings" [NODE, SUBJECT, SEVERITY];
    /// Process start time, as Unix time in seconds.
    START_TIME: SampledMetric<0> = Gauge "hearth_process_start_time_seconds";
    /// CPU time used by the process.
    CPU_TIME: SampledMetric<0> = Counter "hearth_process_cpu_seconds_total";
    /// CPU cores available to the process.
    CPU_CORES: SampledMetric<0> = Gauge "hearth_process_cpu_cores";
    /// Resident memory of the process.
    RESIDENT_MEMORY: SampledMetric<0> = Gauge "hearth_process_resident_memory_bytes";
    /// Open file descriptors, including sockets.
    OPEN_FILES: SampledMetric<0> = Gauge "hearth_process_open_fds";
    /// Maximum number of open file descriptors.
    OPEN_FILES_MAX: SampledMetric<0> = Gauge "hearth_process_max_fds";
    /// Threads in the process.
    THREADS: SampledMetric<0> = Gauge "hearth_process_threads";
    /// Async tasks in the process.
    TASKS: SampledMetric<0> = Gauge "hearth_process_tasks";

    // Clients, rooms, federation

    /// Client sessions on this node, including those awaiting resumption.
    SESSIONS: SampledMetric<0> = Gauge "hearth_sessions";
    /// Occupied rooms hosted on this node.
    MUC_ROOMS: SampledMetric<0> = Gauge "hearth_muc_rooms";
    /// Occupants in rooms hosted on this node.
    MUC_OCCUPANTS: SampledMetric<0> = Gauge "hearth_muc_occupants";
    /// Open incoming and outgoing s2s streams.
    S2S_STREAMS: SampledMetric<1> = Gauge "hearth_s2s_streams" [DIRECTION];
    /// Stanzas queued for remote servers.
    S2S_STANZAS_WAITING: SampledMetric<0> = Gauge "hearth_s2s_stanzas_waiting";
    /// Components connected to this node.
    COMPONENTS: SampledMetric<0> = Gauge "hearth_components";

    // Cluster

    /// 1 if clustering is enabled on this node; otherwise 0.
    CLUSTER_ENABLED: SampledMetric<0> = Gauge "hearth_cluster_enabled";
    /// 1 if this node is a cluster member; 0 while it is standalone, joining, draining or fenced.
    CLUSTER_JOINED: SampledMetric<0> = Gauge "hearth_cluster_joined";
    /// 1 if this node is the cluster leader; otherwise 0.
    CLUSTER_LEADER: SampledMetric<0> = Gauge "hearth_cluster_senior";
    /// Live cluster members, as seen by this node. 0 outside a cluster.
    CLUSTER_MEMBERS: SampledMetric<0> = Gauge "hearth_cluster_members";
    /// Other nodes sharing this database that are unresponsive or fenced. Excludes nodes that shut down cleanly.
    CLUSTER_FAILED_NODES: SampledMetric<0> = Gauge "hearth_cluster_failed_servers";
    /// 1 if both connections to the peer are open; otherwise 0.
    LINK_UP: SampledMetric<1> = Gauge "hearth_cluster_link_up" [PEER];
    /// Latest round-trip time to the peer.
    LINK_ROUND_TRIP: SampledMetric<1> = Gauge "hearth_cluster_link_round_trip_seconds" [PEER];
    /// Bytes exchanged with the peer.
    LINK_BYTES: SampledMetric<2> = Counter "hearth_cluster_link_bytes_total" [PEER, DIRECTION];
    /// Messages that the peer has not yet acknowledged.
    LINK_UNHANDLED: SampledMetric<1> = Gauge "hearth_cluster_link_unhandled_messages" [PEER];
    /// Entries in a clustered cache.
    CACHE_ENTRIES: SampledMetric<1> = Gauge "hearth_cluster_cache_entries" [CACHE];
    /// Size of a clustered cache.
    CACHE_BYTES: SampledMetric<1> = Gauge "hearth_cluster_cache_bytes" [CACHE];

    // Database

    /// Open database connections. SQLite has only the `general` pool.
    POOL_OPEN: SampledMetric<1> = Gauge "hearth_database_connections_open" [POOL];
    /// Database connections in use.
    POOL_BUSY: SampledMetric<1> = Gauge "hearth_database_connections_busy" [POOL];
    /// Maximum number of database connections.
    POOL_MAX: SampledMetric<1> = Gauge "hearth_database_connections_max" [POOL];
    /// Statements waiting for a database connection.
    POOL_WAITING: SampledMetric<1> = Gauge "hearth_database_statements_waiting" [POOL];
    /// Rows in the message log's write queue.
    LOG_QUEUE_ROWS: SampledMetric<0> = Gauge "hearth_database_log_queue_rows";
    /// Capacity of the message log's write queue. Messages are rejected while it is full.
    LOG_QUEUE_ROWS_MAX: SampledMetric<0> = Gauge "hearth_database_log_queue_rows_max";

    // Self-test

    /// 1 if the last self-test had a failing step on any host; 0 if it passed or scheduled self-tests are disabled.
    SELF_TEST_FAILED: SampledMetric<0> = Gauge "hearth_self_test_failed";
    /// Unix time of the last self-test, in seconds. 0 if none has run or scheduled self-tests are disabled.
    SELF_TEST_LAST_RUN: SampledMetric<0> = Gauge "hearth_self_test_last_run_timestamp_seconds";

    // Certificates and backups

    /// Expiry of a certificate served by this node, as Unix time in seconds. The label is the certificate's first
    /// domain.
    CERTIFICATE_EXPIRY: SampledMetric<1> = Gauge "hearth_certificate_expiry_timestamp_seconds" [CERTIFICATE];
    /// Unix time, in seconds, at which certificate expiry warnings begin: 30 days before expiry, or less for
    /// short-lived ACME certificates.
    CERTIFICATE_WARNING: SampledMetric<1> = Gauge "hearth_certificate_warning_timestamp_seconds" [CERTIFICATE];
    /// Interval between automatic backups. 0 if they are disabled.
    BACKUP_INTERVAL: SampledMetric<0> = Gauge "hearth_backup_interval_seconds";
    /// 1 if the last automatic backup on this node failed; otherwise 0. In a cluster, backups run on the leader.
    BACKUP_FAILED: SampledMetric<0> = Gauge "hearth_backup_failed";
    /// Unix time of the cluster's latest successful backup, in seconds. 0 if there is none.
    BACKUP_LAST_SUCCESS: SampledMetric<0> = Gauge "hearth_backup_last_success_timestamp_seconds";
}

/// Values of the `subject` label on [`WARNINGS`].
pub const WARNING_SUBJECTS: &[&str] = &[
    "server",
    "cluster",
    "certificate",
    "backup",
    "dns",
    "logins",
    "connections",
    "abuse",
    "failover",
    "self-test",
    "clock",
];

const CACHE: Label = label("cache", &[]);
const CERTIFICATE: Label = label("name", &[]);
const PEER: Label = label("peer", &[]);
const POOL: Label = label("pool", &["general", "cluster"]);
const NODE: Label = label("server", &[]);
const SEVERITY: Label = label("severity", &["warning", "error"]);
const SUBJECT: Label = label("subject", WARNING_SUBJECTS);
const VERSION: Label = label("version", &[]);
