//! Metrics that are read when Prometheus asks for them. `server/hearth/src/server/metrics_page.rs` reads them.

use crate::metrics::{
    counted::DIRECTION,
    metric::{Label, Measured, declare, label},
};

declare! {
    MEASURED;

    // Process

    /// Always 1. The labels have the version of Hearth and the name of this server.
    BUILD_INFO: Measured<2> = Gauge "hearth_build_info" [VERSION, SERVER];
    /// 1 if `/readyz` says `ready`; otherwise 0.
    READY: Measured<0> = Gauge "hearth_ready";
    /// Warnings of the whole cluster, by the server that they are about. Dismissed ones count, too.
    WARNINGS: Measured<3> = Gauge "hearth_warnings" [SERVER, SUBJECT, SEVERITY];
    /// Start of the server, in seconds since 1970.
    START_TIME: Measured<0> = Gauge "hearth_process_start_time_seconds";
    /// Processor time of the process.
    CPU_TIME: Measured<0> = Counter "hearth_process_cpu_seconds_total";
    /// Processor cores that the process may use.
    CPU_CORES: Measured<0> = Gauge "hearth_process_cpu_cores";
    /// Resident memory of the process.
    RESIDENT_MEMORY: Measured<0> = Gauge "hearth_process_resident_memory_bytes";
    /// Open files and sockets.
    OPEN_FILES: Measured<0> = Gauge "hearth_process_open_fds";
    /// Limit for open files and sockets.
    OPEN_FILES_MAX: Measured<0> = Gauge "hearth_process_max_fds";
    /// Threads of the process.
    THREADS: Measured<0> = Gauge "hearth_process_threads";
    /// Asynchronous tasks of the process.
    TASKS: Measured<0> = Gauge "hearth_process_tasks";

    // Clients, rooms, federation

    /// Client sessions on this server, including those that wait to be resumed.
    SESSIONS: Measured<0> = Gauge "hearth_sessions";
    /// Chat rooms with occupants that this server runs.
    MUC_ROOMS: Measured<0> = Gauge "hearth_muc_rooms";
    /// Occupants of the chat rooms that this server runs.
    MUC_OCCUPANTS: Measured<0> = Gauge "hearth_muc_occupants";
    /// Open streams from and to the servers of other domains.
    S2S_STREAMS: Measured<1> = Gauge "hearth_s2s_streams" [DIRECTION];
    /// Stanzas that wait in the queues for other domains.
    S2S_STANZAS_WAITING: Measured<0> = Gauge "hearth_s2s_stanzas_waiting";
    /// Components that are connected to this server.
    COMPONENTS: Measured<0> = Gauge "hearth_components";

    // Cluster

    /// 1 if clustering is on for this server; otherwise 0.
    CLUSTER_ENABLED: Measured<0> = Gauge "hearth_cluster_enabled";
    /// 1 if this server is a member of the cluster. 0 while it is alone, joins, drains or is cut off.
    CLUSTER_JOINED: Measured<0> = Gauge "hearth_cluster_joined";
    /// 1 if this server is the senior of the cluster; otherwise 0.
    CLUSTER_SENIOR: Measured<0> = Gauge "hearth_cluster_senior";
    /// Members of the cluster that have not failed, as this server sees them. 0 outside of a cluster.
    CLUSTER_MEMBERS: Measured<0> = Gauge "hearth_cluster_members";
    /// Other servers of this database that are silent or cut off. One that was stopped in order does not count.
    CLUSTER_FAILED_SERVERS: Measured<0> = Gauge "hearth_cluster_failed_servers";
    /// 1 if both connections to another server of the cluster are open; otherwise 0.
    LINK_UP: Measured<1> = Gauge "hearth_cluster_link_up" [PEER];
    /// Latest round-trip time to another server of the cluster.
    LINK_ROUND_TRIP: Measured<1> = Gauge "hearth_cluster_link_round_trip_seconds" [PEER];
    /// Bytes from and to another server of the cluster.
    LINK_BYTES: Measured<2> = Counter "hearth_cluster_link_bytes_total" [PEER, DIRECTION];
    /// Messages that another server of the cluster has not handled yet.
    LINK_UNHANDLED: Measured<1> = Gauge "hearth_cluster_link_unhandled_messages" [PEER];
    /// Entries of a clustered cache.
    CACHE_ENTRIES: Measured<1> = Gauge "hearth_cluster_cache_entries" [CACHE];
    /// Size of a clustered cache.
    CACHE_BYTES: Measured<1> = Gauge "hearth_cluster_cache_bytes" [CACHE];

    // Database

    /// Open connections to the database. With SQLite there is only the pool `general`.
    POOL_OPEN: Measured<1> = Gauge "hearth_database_connections_open" [POOL];
    /// Connections to the database that are in use.
    POOL_BUSY: Measured<1> = Gauge "hearth_database_connections_busy" [POOL];
    /// Limit for the connections to the database.
    POOL_MAX: Measured<1> = Gauge "hearth_database_connections_max" [POOL];
    /// Statements that wait for a connection to the database.
    POOL_WAITING: Measured<1> = Gauge "hearth_database_statements_waiting" [POOL];
    /// Rows for the message log that are not stored yet.
    LOG_QUEUE_ROWS: Measured<0> = Gauge "hearth_database_log_queue_rows";
    /// Limit for the rows that are not stored yet. Further messages are refused.
    LOG_QUEUE_ROWS_MAX: Measured<0> = Gauge "hearth_database_log_queue_rows_max";

    // Self-test

    /// 1 if a step of the last self-test has failed, for any host; otherwise 0. Also 0 if the regular test is off.
    SELF_TEST_FAILED: Measured<0> = Gauge "hearth_self_test_failed";
    /// Time of the last self-test, in seconds since 1970. 0 if there is none, or if the regular test is off.
    SELF_TEST_LAST_RUN: Measured<0> = Gauge "hearth_self_test_last_run_timestamp_seconds";

    // Certificates and backups

    /// End of a certificate that this server presents, in seconds since 1970. The label is its first domain.
    CERTIFICATE_EXPIRY: Measured<1> = Gauge "hearth_certificate_expiry_timestamp_seconds" [CERTIFICATE];
    /// Time from which the server warns of that end, in seconds since 1970: 30 days before it, or less for a short-
    /// lived certificate from ACME.
    CERTIFICATE_WARNING: Measured<1> = Gauge "hearth_certificate_warning_timestamp_seconds" [CERTIFICATE];
    /// Interval of the automatic backups. 0 if they are off.
    BACKUP_INTERVAL: Measured<0> = Gauge "hearth_backup_interval_seconds";
    /// 1 if the last automatic backup on this server has failed; otherwise 0. In a cluster the senior makes the
    /// backups.
    BACKUP_FAILED: Measured<0> = Gauge "hearth_backup_failed";
    /// Time of the newest good backup of the cluster, in seconds since 1970. 0 if there is
    /// none.
    BACKUP_LAST_SUCCESS: Measured<0> = Gauge "hearth_backup_last_success_timestamp_seconds";
}

/// Subjects of [`WARNINGS`].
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
const SERVER: Label = label("server", &[]);
const SEVERITY: Label = label("severity", &["warning", "error"]);
const SUBJECT: Label = label("subject", WARNING_SUBJECTS);
const VERSION: Label = label("version", &[]);
