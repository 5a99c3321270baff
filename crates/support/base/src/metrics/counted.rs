//! Metrics that the code records when something happens.

use crate::metrics::metric::{Counter, Gauge, Histogram, Label, LabelledCounter, LabelledGauge, declare, label};

declare! {
    COUNTED;

    // Connections

    /// Open connections of clients, other servers and components. A BOSH session counts as one.
    CONNECTIONS_OPEN: Gauge = Gauge "hearth_connections_open";
    /// Connections that were accepted within the limits.
    CONNECTIONS_ACCEPTED: Counter = Counter "hearth_connections_accepted_total";
    /// Connections that were refused. `full`: limit of the server; `address` and `rate`: limits of one address.
    CONNECTIONS_REFUSED: LabelledCounter = Counter "hearth_connections_refused_total" [REFUSAL];
    /// Errors of the operating system while a connection was accepted.
    ACCEPT_ERRORS: LabelledCounter = Counter "hearth_connections_accept_errors_total" [ACCEPT_ERROR];
    /// Completed TLS handshakes on incoming XMPP connections.
    TLS_HANDSHAKES: LabelledCounter = Counter "hearth_tls_handshakes_total" [TLS_VERSION];
    /// Failed TLS handshakes on incoming XMPP connections.
    TLS_HANDSHAKES_FAILED: LabelledCounter = Counter "hearth_tls_handshakes_failed_total" [TLS_FAILURE];
    /// Connections to the console or to the ACME listener that were refused because too many were open.
    HTTP_CONNECTIONS_REFUSED: Counter = Counter "hearth_http_connections_refused_total";
    /// Open BOSH sessions.
    BOSH_SESSIONS: Gauge = Gauge "hearth_bosh_sessions";

    // Limits

    /// Use of a limit on this server, in its unit. For a rate: senders that are remembered. 0 for a quota that is counted
    /// in the database.
    LIMIT_USED: LabelledGauge = Gauge "hearth_limit_used" [LIMIT];
    /// Times that a limit has refused or delayed something.
    LIMIT_REFUSALS: LabelledCounter = Counter "hearth_limit_refusals_total" [LIMIT];

    // Other programs

    /// Events that this server has created for webhooks and feeds.
    EVENTS: Counter = Counter "hearth_events_total";
    /// Events that are lost, because the database did not take them.
    EVENTS_DROPPED: Counter = Counter "hearth_events_dropped_total";
    /// Requests to webhooks that have failed. They are repeated.
    WEBHOOK_FAILURES: Counter = Counter "hearth_webhook_failures_total";
    /// Age of the oldest event that a webhook or the reader of a feed has not got yet.
    EVENTS_DELAY: Gauge = Gauge "hearth_events_delay_seconds";
    /// Questions to hooks that have got no valid answer in time.
    HOOK_FAILURES: Counter = Counter "hearth_hook_failures_total";
    /// Times that a rule or a hook has refused something.
    POLICY_REFUSALS: Counter = Counter "hearth_policy_refusals_total";

    // Logins

    /// Successful logins.
    AUTH_SUCCESSES: LabelledCounter = Counter "hearth_auth_successes_total" [MECHANISM];
    /// Failed logins, by SASL condition.
    AUTH_FAILURES: LabelledCounter = Counter "hearth_auth_failures_total" [SASL_FAILURE];
    /// Times that an address was blocked after failed logins to many accounts.
    AUTH_ADDRESS_BLOCKS: Counter = Counter "hearth_auth_address_blocks_total";
    /// Addresses that are blocked now after failed logins, in the whole cluster.
    AUTH_BLOCKED_ADDRESSES: Gauge = Gauge "hearth_auth_blocked_addresses";
    /// Times that logins from an address to an account began to be delayed after many wrong passwords.
    AUTH_ACCOUNT_DELAYS: Counter = Counter "hearth_auth_account_delays_total";
    /// Logins that the other servers were not told about, because too many were waiting.
    AUTH_LOGINS_NOT_SHARED: Counter = Counter "hearth_auth_logins_not_shared_total";
    /// Accounts that clients have registered.
    REGISTRATIONS: Counter = Counter "hearth_registrations_total";

    // Clients

    /// SASL failures that were sent to clients, including those for malformed requests.
    C2S_SASL_FAILURES: Counter = Counter "hearth_c2s_sasl_failures_total";
    /// Client streams that ended with an error or a timeout before they had a session.
    C2S_NEGOTIATIONS_FAILED: LabelledCounter = Counter "hearth_c2s_negotiations_failed_total" [STREAM_ERROR];
    /// Stream errors that were sent to clients.
    C2S_STREAM_ERRORS: LabelledCounter = Counter "hearth_c2s_stream_errors_total" [STREAM_ERROR];
    /// Streams of other servers of the cluster that clients have resumed on this one.
    C2S_STREAMS_MOVED: Counter = Counter "hearth_c2s_streams_moved_total";
    /// Sessions on this server that sleep: their devices have push, and no connection.
    SESSIONS_SLEEPING: Gauge = Gauge "hearth_sessions_sleeping";
    /// Sleeping sessions that this server has taken over from one that has stopped or failed, itself included.
    SESSIONS_ADOPTED: Counter = Counter "hearth_sessions_adopted_total";
    /// Stanzas from and to clients.
    C2S_STANZAS: LabelledCounter = Counter "hearth_c2s_stanzas_total" [DIRECTION];
    /// Bytes from and to clients with a session, without the overhead of TLS.
    C2S_BYTES: LabelledCounter = Counter "hearth_c2s_bytes_total" [DIRECTION];

    // Stanzas and messages

    /// Messages with a text that clients of this server have sent.
    MESSAGES: Counter = Counter "hearth_messages_total";
    /// Time from the acceptance of a message until its delivery to the connection of a recipient who was online. Of
    /// messages that are written together, the oldest one counts.
    DELIVERY_TIME: Histogram = Histogram "hearth_message_delivery_seconds";
    /// Stanzas that were answered with an error.
    STANZAS_REFUSED: LabelledCounter = Counter "hearth_stanzas_refused_total" [STANZA_ERROR];
    /// Stanzas that were accepted, could not be delivered, and went back to their senders.
    STANZAS_RETURNED: LabelledCounter = Counter "hearth_stanzas_returned_total" [STANZA_ERROR];
    /// Stanzas of clients that had to wait, usually for the database, and were finished in the background.
    STANZAS_SLOW: Counter = Counter "hearth_stanzas_slow_total";
    /// Stanzas that were dropped because their session had just ended.
    STANZAS_FOR_ENDED_SESSIONS: Counter = Counter "hearth_stanzas_for_ended_sessions_total";
    /// Messages that were read from the database again, because their client reads slowly.
    INBOX_ROWS_READ: Counter = Counter "hearth_inbox_rows_read_total";
    /// Messages that were refused because too many were waiting for the database.
    MESSAGES_REFUSED_FOR_STORAGE: Counter = Counter "hearth_messages_refused_for_storage_total";
    /// Messages that were stored for accounts without a client online.
    OFFLINE_MESSAGES_STORED: Counter = Counter "hearth_offline_messages_stored_total";
    /// Offline messages that went back to their senders, by policy or quota.
    OFFLINE_MESSAGES_BOUNCED: Counter = Counter "hearth_offline_messages_bounced_total";
    /// Offline messages that were dropped, by policy or quota.
    OFFLINE_MESSAGES_DROPPED: Counter = Counter "hearth_offline_messages_dropped_total";
    /// Notifications that were sent to push services.
    PUSH_NOTIFICATIONS: LabelledCounter = Counter "hearth_push_notifications_total" [PUSH_RESULT];
    /// Pubsub and PEP notifications that were dropped because too many were waiting.
    PUBSUB_NOTIFICATIONS_DROPPED: Counter = Counter "hearth_pubsub_notifications_dropped_total";
    /// Reports of spam and abuse from users.
    REPORTS_RECEIVED: LabelledCounter = Counter "hearth_reports_received_total" [REPORT_REASON];

    // Chat rooms and files

    /// Files that were uploaded.
    FILES_UPLOADED: Counter = Counter "hearth_files_uploaded_total";
    /// Size of the files that were uploaded.
    FILES_UPLOADED_BYTES: Counter = Counter "hearth_files_uploaded_bytes_total";
    /// Size of the downloads that were started.
    FILES_DOWNLOADED_BYTES: Counter = Counter "hearth_files_downloaded_bytes_total";
    /// File transfers between clients through the proxy.
    PROXY65_TRANSFERS: Counter = Counter "hearth_proxy65_transfers_total";

    // Federation and components

    /// Connections that were opened to the servers of other domains.
    S2S_CONNECTIONS_OPENED: Counter = Counter "hearth_s2s_connections_opened_total";
    /// Failed attempts to connect to the servers of other domains.
    S2S_CONNECTIONS_FAILED: Counter = Counter "hearth_s2s_connections_failed_total";
    /// Domains that other servers have proved on incoming streams.
    S2S_STREAMS_ACCEPTED: LabelledCounter = Counter "hearth_s2s_streams_accepted_total" [PROOF];
    /// Incoming streams of other domains that ended with an error during their negotiation.
    S2S_NEGOTIATIONS_FAILED: LabelledCounter = Counter "hearth_s2s_negotiations_failed_total" [STREAM_ERROR];
    /// Incoming streams of other domains that ended with an error after their negotiation.
    S2S_STREAM_ERRORS: LabelledCounter = Counter "hearth_s2s_stream_errors_total" [STREAM_ERROR];
    /// Stanzas from other domains.
    S2S_STANZAS_RECEIVED: Counter = Counter "hearth_s2s_stanzas_received_total";
    /// Stanzas for other domains, delivered or not.
    S2S_STANZAS_SENT: Counter = Counter "hearth_s2s_stanzas_sent_total";
    /// Streams of components that ended with an error during their handshake.
    COMPONENT_NEGOTIATIONS_FAILED: LabelledCounter =
        Counter "hearth_component_negotiations_failed_total" [STREAM_ERROR];
    /// Stanzas from components.
    COMPONENT_STANZAS_RECEIVED: Counter = Counter "hearth_component_stanzas_received_total";
    /// Stanzas for components, delivered or not.
    COMPONENT_STANZAS_SENT: Counter = Counter "hearth_component_stanzas_sent_total";

    // Cluster

    /// Times that this server was cut off from the cluster, and stopped serving clients.
    CLUSTER_FENCED: Counter = Counter "hearth_cluster_fenced_total";
    /// Times that stored messages were delivered to a session first, so that a message from another server kept its
    /// order.
    CLUSTER_BACKLOGS_FETCHED: Counter = Counter "hearth_cluster_backlogs_fetched_total";
    /// Stanzas that were routed again because their session had moved or ended.
    CLUSTER_STANZAS_REROUTED: Counter = Counter "hearth_cluster_stanzas_rerouted_total";
    /// Messages for other servers of the cluster that were refused because the queue of their link was full.
    CLUSTER_MESSAGES_REFUSED: Counter = Counter "hearth_cluster_messages_refused_total";
    /// Messages from other servers of the cluster that this version could not read.
    CLUSTER_FRAMES_UNREADABLE: Counter = Counter "hearth_cluster_frames_unreadable_total";
    /// Control messages of the cluster that were dropped because too many were waiting. Their senders repeat them.
    CLUSTER_INPUTS_DROPPED: Counter = Counter "hearth_cluster_inputs_dropped_total";
    /// Failures while a change of the cluster's members was handled.
    CLUSTER_EVENT_FAILURES: Counter = Counter "hearth_cluster_event_failures_total";
    /// Connections to the cluster port that were refused.
    CLUSTER_STRANGERS: LabelledCounter = Counter "hearth_cluster_strangers_total" [STRANGER];
    /// Multicast announcements that were ignored.
    CLUSTER_BEACONS_REFUSED: LabelledCounter = Counter "hearth_cluster_beacons_refused_total" [BEACON_REFUSAL];

    // Database

    /// Time until the queued messages are written and a simple query is answered: median of the last 18 seconds.
    DATABASE_WAIT: Gauge = Gauge "hearth_database_wait_seconds";
    /// Times that this server has changed to another host of `database.url`.
    DATABASE_FAILOVERS: Counter = Counter "hearth_database_failovers_total";
    /// Times that the database was found to lack changes which it had confirmed, as after a failover to a standby that
    /// was behind.
    DATABASE_COMMITS_LOST: Counter = Counter "hearth_database_lost_commits_total";
    /// Database errors while stanzas were handled.
    DATABASE_ERRORS: Counter = Counter "hearth_database_errors_total";
    /// Duration of the commits that store messages.
    LOG_COMMIT_TIME: Histogram = Histogram "hearth_database_log_commit_seconds";
    /// Rows for the message log. A row is one message of one account or chat room.
    LOG_ROWS: LabelledCounter = Counter "hearth_database_log_rows_total" [OUTCOME];
    /// Times that the queue of the message log was full.
    LOG_FULL: Counter = Counter "hearth_database_log_full_total";
    /// Commits of the message log that collided with another transaction, and were repeated.
    LOG_COLLISIONS: Counter = Counter "hearth_database_log_collisions_total";
    /// Acknowledgements that were not stored because too many were waiting. Their messages may be delivered again.
    LOG_ACKNOWLEDGEMENTS_DROPPED: Counter = Counter "hearth_database_log_acknowledgements_dropped_total";

    // Process

    /// Time that a task waits for the processor: median of the last 18 seconds.
    PROCESSOR_WAIT: Gauge = Gauge "hearth_processor_wait_seconds";
    /// Tasks that ended with an internal error. The log has its place in the code.
    PANICS: Counter = Counter "hearth_panics_total";
    /// Log lines that were dropped because the output was too slow.
    LOG_LINES_DROPPED: Counter = Counter "hearth_log_lines_dropped_total";
}

const ACCEPT_ERROR: Label = label("kind", &["descriptors", "gone", "other"]);
const BEACON_REFUSAL: Label = label("reason", &["garbage", "version", "signature"]);
pub(super) const DIRECTION: Label = label("direction", &["in", "out"]);
const LIMIT: Label = label("limit", &[]);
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
const PROOF: Label = label("proof", &["certificate", "dialback"]);
const PUSH_RESULT: Label = label("result", &["accepted", "refused", "failed"]);
const REFUSAL: Label = label(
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
const STRANGER: Label = label("reason", &["full", "not-registered", "stranger"]);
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
