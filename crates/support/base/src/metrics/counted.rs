//! Metrics updated as events occur. Each doc comment is the metric's help text.

use crate::metrics::metric::{Counter, Gauge, Histogram, Label, LabelledCounter, LabelledGauge, declare, label};

declare! {
    COUNTED;

    // Connections

    /// Open client, s2s and component connections. A BOSH session counts as one connection.
    CONNECTIONS_OPEN: Gauge = Gauge "hearth_connections_open";
    /// Connections accepted within the connection limits.
    CONNECTIONS_ACCEPTED: Counter = Counter "hearth_connections_accepted_total";
    /// Rejected connections. `full` is the node-wide limit; `address` and `rate` are the limits per IP address.
    CONNECTIONS_REJECTED: LabelledCounter = Counter "hearth_connections_refused_total" [CONNECTION_REJECTION];
    /// Operating system errors while accepting connections.
    ACCEPT_ERRORS: LabelledCounter = Counter "hearth_connections_accept_errors_total" [ACCEPT_ERROR];
    /// Completed TLS handshakes on incoming XMPP connections.
    TLS_HANDSHAKES: LabelledCounter = Counter "hearth_tls_handshakes_total" [TLS_VERSION];
    /// Failed TLS handshakes on incoming XMPP connections.
    TLS_HANDSHAKES_FAILED: LabelledCounter = Counter "hearth_tls_handshakes_failed_total" [TLS_FAILURE];
    /// Connections to the admin console or ACME listener rejected because too many were open.
    HTTP_CONNECTIONS_REJECTED: Counter = Counter "hearth_http_connections_refused_total";
    /// Open BOSH sessions.
    BOSH_SESSIONS: Gauge = Gauge "hearth_bosh_sessions";

    // Limits

    /// Current usage of a limit on this node, in the limit's unit. For rate limits, the number of tracked senders.
    /// Always 0 for quotas tracked in the database.
    LIMIT_USED: LabelledGauge = Gauge "hearth_limit_used" [LIMIT];
    /// Operations rejected or delayed by a limit.
    LIMIT_REJECTIONS: LabelledCounter = Counter "hearth_limit_refusals_total" [LIMIT];

    // Integrations

    /// Events emitted by this node for webhooks and feeds.
    EVENTS: Counter = Counter "hearth_events_total";
    /// Events lost because they could not be written to the database.
    EVENTS_DROPPED: Counter = Counter "hearth_events_dropped_total";
    /// Failed webhook requests. Failed requests are retried.
    WEBHOOK_FAILURES: Counter = Counter "hearth_webhook_failures_total";
    /// Age of the oldest event not yet delivered to a webhook or feed consumer.
    EVENTS_DELAY: Gauge = Gauge "hearth_events_delay_seconds";
    /// Policy hook requests that did not receive a valid response in time.
    HOOK_FAILURES: Counter = Counter "hearth_hook_failures_total";
    /// Actions denied by a rule or policy hook.
    POLICY_REJECTIONS: Counter = Counter "hearth_policy_refusals_total";

    // Logins

    /// Successful logins.
    AUTH_SUCCESSES: LabelledCounter = Counter "hearth_auth_successes_total" [MECHANISM];
    /// Failed logins, by SASL condition.
    AUTH_FAILURES: LabelledCounter = Counter "hearth_auth_failures_total" [SASL_FAILURE];
    /// Number of times an IP address was blocked after failed logins to many accounts.
    AUTH_ADDRESS_BLOCKS: Counter = Counter "hearth_auth_address_blocks_total";
    /// IP addresses currently blocked after failed logins, cluster-wide.
    AUTH_BLOCKED_ADDRESSES: Gauge = Gauge "hearth_auth_blocked_addresses";
    /// Number of times repeated wrong passwords triggered login throttling for an IP address and account.
    AUTH_ACCOUNT_DELAYS: Counter = Counter "hearth_auth_account_delays_total";
    /// Logins not reported to peers because the queue was full.
    AUTH_LOGINS_NOT_SHARED: Counter = Counter "hearth_auth_logins_not_shared_total";
    /// Accounts registered by clients.
    REGISTRATIONS: Counter = Counter "hearth_registrations_total";

    // Clients

    /// SASL failures sent to clients, including those for malformed requests.
    C2S_SASL_FAILURES: Counter = Counter "hearth_c2s_sasl_failures_total";
    /// Client streams that failed or timed out before establishing a session.
    C2S_NEGOTIATIONS_FAILED: LabelledCounter = Counter "hearth_c2s_negotiations_failed_total" [STREAM_ERROR];
    /// Client connections that ended without a session, and sessions that ended because of the client's error.
    /// `hearth connection failures` explains each reason.
    CLIENT_CONNECTIONS_FAILED: LabelledCounter = Counter "hearth_c2s_connections_failed_total" [LOGIN_FAILURE];
    /// Stream errors sent to clients.
    C2S_STREAM_ERRORS: LabelledCounter = Counter "hearth_c2s_stream_errors_total" [STREAM_ERROR];
    /// Client streams that moved from a peer to this node through resumption.
    C2S_STREAMS_MOVED: Counter = Counter "hearth_c2s_streams_moved_total";
    /// Hibernating sessions on this node, whose devices are disconnected but reachable by push.
    SESSIONS_HIBERNATING: Gauge = Gauge "hearth_sessions_sleeping";
    /// Hibernating sessions adopted from a stopped or failed node, including this node's previous run.
    SESSIONS_ADOPTED: Counter = Counter "hearth_sessions_adopted_total";
    /// Stanzas exchanged with clients.
    C2S_STANZAS: LabelledCounter = Counter "hearth_c2s_stanzas_total" [DIRECTION];
    /// Bytes exchanged with established client sessions, excluding TLS overhead.
    C2S_BYTES: LabelledCounter = Counter "hearth_c2s_bytes_total" [DIRECTION];

    // Stanzas and messages

    /// Messages with a body sent by this node's clients.
    MESSAGES: Counter = Counter "hearth_messages_total";
    /// Latency from accepting a message to writing it to an online recipient's connection. For a batched write, the
    /// oldest message is measured.
    DELIVERY_TIME: Histogram = Histogram "hearth_message_delivery_seconds";
    /// Stanzas rejected with an error.
    STANZAS_REJECTED: LabelledCounter = Counter "hearth_stanzas_refused_total" [STANZA_ERROR];
    /// Stanzas that were accepted but later bounced as undeliverable.
    STANZAS_BOUNCED: LabelledCounter = Counter "hearth_stanzas_returned_total" [STANZA_ERROR];
    /// Client stanzas that had to wait, usually for the database, and completed in the background.
    STANZAS_SLOW: Counter = Counter "hearth_stanzas_slow_total";
    /// Stanzas dropped because their session had just ended.
    STANZAS_FOR_ENDED_SESSIONS: Counter = Counter "hearth_stanzas_for_ended_sessions_total";
    /// Messages reloaded from the database because the client was reading slowly.
    INBOX_ROWS_READ: Counter = Counter "hearth_inbox_rows_read_total";
    /// Messages rejected because the database write queue was full.
    MESSAGES_REJECTED_FOR_STORAGE: Counter = Counter "hearth_messages_refused_for_storage_total";
    /// Messages stored for offline accounts.
    OFFLINE_MESSAGES_STORED: Counter = Counter "hearth_offline_messages_stored_total";
    /// Offline messages bounced because of policy or quota.
    OFFLINE_MESSAGES_BOUNCED: Counter = Counter "hearth_offline_messages_bounced_total";
    /// Offline messages dropped because of policy or quota.
    OFFLINE_MESSAGES_DROPPED: Counter = Counter "hearth_offline_messages_dropped_total";
    /// Notifications sent to push services.
    PUSH_NOTIFICATIONS: LabelledCounter = Counter "hearth_push_notifications_total" [PUSH_RESULT];
    /// PubSub and PEP notifications dropped because the queue was full.
    PUBSUB_NOTIFICATIONS_DROPPED: Counter = Counter "hearth_pubsub_notifications_dropped_total";
    /// Spam and abuse reports received from users.
    REPORTS_RECEIVED: LabelledCounter = Counter "hearth_reports_received_total" [REPORT_REASON];

    // Rooms and files

    /// Files uploaded.
    FILES_UPLOADED: Counter = Counter "hearth_files_uploaded_total";
    /// Total size of uploaded files.
    FILES_UPLOADED_BYTES: Counter = Counter "hearth_files_uploaded_bytes_total";
    /// Total size of started downloads.
    FILES_DOWNLOADED_BYTES: Counter = Counter "hearth_files_downloaded_bytes_total";
    /// Client-to-client file transfers relayed by the proxy.
    PROXY65_TRANSFERS: Counter = Counter "hearth_proxy65_transfers_total";

    // Federation and components

    /// Connections opened to remote servers.
    S2S_CONNECTIONS_OPENED: Counter = Counter "hearth_s2s_connections_opened_total";
    /// Failed connection attempts to remote servers.
    S2S_CONNECTIONS_FAILED: Counter = Counter "hearth_s2s_connections_failed_total";
    /// Remote domains authenticated on incoming s2s streams.
    S2S_STREAMS_ACCEPTED: LabelledCounter = Counter "hearth_s2s_streams_accepted_total" [S2S_AUTH_METHOD];
    /// Incoming s2s streams that failed during negotiation.
    S2S_NEGOTIATIONS_FAILED: LabelledCounter = Counter "hearth_s2s_negotiations_failed_total" [STREAM_ERROR];
    /// Incoming s2s streams that failed after negotiation.
    S2S_STREAM_ERRORS: LabelledCounter = Counter "hearth_s2s_stream_errors_total" [STREAM_ERROR];
    /// Stanzas received from remote servers.
    S2S_STANZAS_RECEIVED: Counter = Counter "hearth_s2s_stanzas_received_total";
    /// Stanzas routed to remote servers, whether or not they were delivered.
    S2S_STANZAS_SENT: Counter = Counter "hearth_s2s_stanzas_sent_total";
    /// Component streams that failed during the handshake.
    COMPONENT_NEGOTIATIONS_FAILED: LabelledCounter =
        Counter "hearth_component_negotiations_failed_total" [STREAM_ERROR];
    /// Stanzas received from components.
    COMPONENT_STANZAS_RECEIVED: Counter = Counter "hearth_component_stanzas_received_total";
    /// Stanzas routed to components, whether or not they were delivered.
    COMPONENT_STANZAS_SENT: Counter = Counter "hearth_component_stanzas_sent_total";

    // Cluster

    /// Number of times this node lost contact with the cluster and fenced itself, ceasing to serve clients.
    CLUSTER_FENCED: Counter = Counter "hearth_cluster_fenced_total";
    /// Number of times a session's stored backlog was delivered ahead of a message from a peer to preserve ordering.
    CLUSTER_BACKLOGS_FETCHED: Counter = Counter "hearth_cluster_backlogs_fetched_total";
    /// Stanzas rerouted because their session had moved or ended.
    CLUSTER_STANZAS_REROUTED: Counter = Counter "hearth_cluster_stanzas_rerouted_total";
    /// Messages to peers rejected because the link's queue was full.
    CLUSTER_MESSAGES_REJECTED: Counter = Counter "hearth_cluster_messages_refused_total";
    /// Messages from peers that this version could not decode.
    CLUSTER_FRAMES_UNREADABLE: Counter = Counter "hearth_cluster_frames_unreadable_total";
    /// Cluster control messages dropped because the queue was full. Senders retransmit them.
    CLUSTER_INPUTS_DROPPED: Counter = Counter "hearth_cluster_inputs_dropped_total";
    /// Errors while handling cluster membership changes.
    CLUSTER_EVENT_FAILURES: Counter = Counter "hearth_cluster_event_failures_total";
    /// Connections rejected on the cluster port.
    CLUSTER_CONNECTIONS_REJECTED: LabelledCounter = Counter "hearth_cluster_strangers_total" [CLUSTER_REJECTION];
    /// Multicast announcements ignored.
    CLUSTER_BEACONS_REJECTED: LabelledCounter = Counter "hearth_cluster_beacons_refused_total" [BEACON_REJECTION];

    // Database

    /// Median database latency over the last 18 seconds: the time to write the queued messages and run a simple query.
    DATABASE_WAIT: Gauge = Gauge "hearth_database_wait_seconds";
    /// Number of times this node failed over to another database server in `database.url`.
    DATABASE_FAILOVERS: Counter = Counter "hearth_database_failovers_total";
    /// Number of times the database was found to have lost acknowledged commits, for example after failover to a
    /// lagging standby.
    DATABASE_COMMITS_LOST: Counter = Counter "hearth_database_lost_commits_total";
    /// Database errors while handling stanzas.
    DATABASE_ERRORS: Counter = Counter "hearth_database_errors_total";
    /// Commit latency of the message log.
    LOG_COMMIT_TIME: Histogram = Histogram "hearth_database_log_commit_seconds";
    /// Rows submitted to the message log. Each row is one message for one account or room.
    LOG_ROWS: LabelledCounter = Counter "hearth_database_log_rows_total" [OUTCOME];
    /// Number of times the message log's write queue was full.
    LOG_FULL: Counter = Counter "hearth_database_log_full_total";
    /// Message log commits retried after a conflict with another transaction.
    LOG_COLLISIONS: Counter = Counter "hearth_database_log_collisions_total";
    /// Acks not stored because the queue was full. The affected messages may be redelivered.
    LOG_ACKNOWLEDGEMENTS_DROPPED: Counter = Counter "hearth_database_log_acknowledgements_dropped_total";

    // Process

    /// Median time a task waited for a CPU over the last 18 seconds.
    CPU_WAIT: Gauge = Gauge "hearth_processor_wait_seconds";
    /// Tasks that panicked. The source location is logged.
    PANICS: Counter = Counter "hearth_panics_total";
    /// Log lines dropped because the output could not keep up.
    LOG_LINES_DROPPED: Counter = Counter "hearth_log_lines_dropped_total";
}

const ACCEPT_ERROR: Label = label("kind", &["descriptors", "gone", "other"]);
const BEACON_REJECTION: Label = label("reason", &["garbage", "version", "signature"]);
pub(super) const DIRECTION: Label = label("direction", &["in", "out"]);
const LIMIT: Label = label("limit", &[]);
const LOGIN_FAILURE: Label = label("reason", &[]);
const MECHANISM: Label = label(
    "mechanism",
    &[
        "SCRAM-SHA-256-PLUS",
        "SCRAM-SHA-256",
        "SCRAM-SHA-1-PLUS",
        "SCRAM-SHA-1",
        "EXTERNAL",
        "PLAIN",
        "OAUTHBEARER",
        "ANONYMOUS",
        "HT-SHA-256-EXPR",
        "HT-SHA-256-ENDP",
        "HT-SHA-256-NONE",
    ],
);
const OUTCOME: Label = label("outcome", &["written", "failed"]);
const S2S_AUTH_METHOD: Label = label("proof", &["certificate", "dialback"]);
const PUSH_RESULT: Label = label("result", &["accepted", "refused", "failed"]);
const CONNECTION_REJECTION: Label = label(
    "reason",
    &["full", "address", "rate", "blocked", "proxy", "descriptors"],
);
const REPORT_REASON: Label = label("reason", &["spam", "abuse", "other"]);
const SASL_FAILURE: Label = label(
    "condition",
    &[
        "aborted",
        "account-disabled",
        "credentials-expired",
        "encryption-required",
        "incorrect-encoding",
        "invalid-authzid",
        "invalid-mechanism",
        "malformed-request",
        "mechanism-too-weak",
        "not-authorized",
        "temporary-auth-failure",
    ],
);
const STANZA_ERROR: Label = label(
    "condition",
    &[
        "bad-request",
        "conflict",
        "feature-not-implemented",
        "forbidden",
        "gone",
        "internal-server-error",
        "item-not-found",
        "jid-malformed",
        "not-acceptable",
        "not-allowed",
        "not-authorized",
        "policy-violation",
        "recipient-unavailable",
        "redirect",
        "registration-required",
        "remote-server-not-found",
        "remote-server-timeout",
        "resource-constraint",
        "service-unavailable",
        "subscription-required",
        "undefined-condition",
        "unexpected-request",
    ],
);
const CLUSTER_REJECTION: Label = label("reason", &["full", "not-registered", "stranger"]);
const STREAM_ERROR: Label = label(
    "condition",
    &[
        "bad-format",
        "bad-namespace-prefix",
        "conflict",
        "connection-timeout",
        "host-gone",
        "host-unknown",
        "improper-addressing",
        "internal-server-error",
        "invalid-from",
        "invalid-namespace",
        "invalid-xml",
        "not-authorized",
        "not-well-formed",
        "policy-violation",
        "remote-connection-failed",
        "reset",
        "resource-constraint",
        "restricted-xml",
        "see-other-host",
        "system-shutdown",
        "undefined-condition",
        "unsupported-encoding",
        "unsupported-feature",
        "unsupported-stanza-type",
        "unsupported-version",
    ],
);
const TLS_FAILURE: Label = label(
    "reason",
    &[
        "deadline",
        "hung_up",
        "too_large",
        "protocol",
        "socket",
        "pipelined",
        "twice",
    ],
);
const TLS_VERSION: Label = label("version", &["TLSv1.2", "TLSv1.3"]);
