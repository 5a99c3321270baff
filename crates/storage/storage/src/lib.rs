//! Persistence layer for SQLite, PostgreSQL and MySQL/MariaDB.
//!
//! This crate contains all of the server's SQL. It knows nothing about sessions, stanzas or JID syntax: callers pass
//! JIDs as normalized strings and XML as bytes.
//!
//! [`Storage::open`] connects, runs the migrations and provides a lightweight handle for each kind of data. Depend only
//! on the handle you need, such as `&Roster` rather than `&Storage`. [`StorageError`] documents the errors common to
//! all methods.
//!
//! Most modules are named after the data they store. The less obvious ones are:
//!
//! - `db`: a common interface to the three databases, with connection pooling and primary discovery.
//! - `migrate`, `tables`: the runner for `/migrations/{sqlite,postgres,mysql}/`, and the table catalog.
//! - `log`, `log_id`: the message log (offline queue and archive), and its IDs, which are time-ordered across nodes.
//! - `event_log`, `events`: the event feed for integrations, and its event types and filters.
//! - `cluster`: the node registry, the cluster lease and change notifications.
//! - `journal`: the change journal that nodes use to invalidate their caches.
//! - `grants`: the revocation policy, which defines the access that each event revokes.
//! - `logins`, `login_cache`, `login_timeout`, `session_data`: login queries, including during a database outage.
//! - `audit`, `db/audit_scope`: the audit log, written in the same transaction as the audited change.
//! - `audit_erasure`, `contact_removal`: removal of deleted accounts from the audit log and from other users' rosters.
//! - `pending_deliveries`: removal of pending messages and requests from blocked senders.
//! - `health`, `db/query_stats`: database health and slow statements.

mod access;
mod account_list;
mod account_origins;
mod accounts;
mod acme;
mod administrators;
mod api_tokens;
mod archives;
mod audit;
mod audit_erasure;
mod backend_accounts;
mod backend_syncs;
mod backup;
mod blocking;
mod blocklist;
mod certificates;
mod clock;
mod cluster;
mod compliance;
mod console_sessions;
mod contact_removal;
mod correspondents;
mod credentials;
mod db;
mod deleted_accounts;
mod device_passwords;
mod devices;
mod dismissed_warnings;
mod error;
mod event_log;
pub mod events;
mod failed_logins;
mod files;
mod foreign;
mod grants;
mod greetings;
mod groups;
mod health;
mod held;
mod hibernation;
mod host_removal;
mod hosts;
mod idempotency;
mod imports;
mod integrations;
mod invitations;
mod journal;
mod list_quota;
mod locked_accounts;
mod log;
mod log_id;
mod login_cache;
mod login_failure;
mod login_timeout;
mod logins;
mod lookalikes;
mod migrate;
mod new_account;
mod new_account_data;
mod new_account_quotas;
mod new_accounts;
mod node_history;
mod node_outages;
mod openfire_values;
mod options;
mod pending_deliveries;
mod private;
mod properties;
mod pubsub;
mod push_services;
mod recovery_addresses;
mod registrations;
mod reported_warnings;
mod reports;
mod rooms;
mod roster;
mod roster_row;
mod scram_parameters;
mod second_factors;
mod secrets;
mod self_tests;
mod session_data;
mod shared_blocklists;
mod sso;
mod statistics;
mod storage;
mod stranger_policies;
mod tables;
mod text_column;
mod tokens;
mod traces;
mod user_sessions;
mod vcard_search;
mod vcards;

// Public async functions return boxed futures so that they are not recompiled in every calling crate.
use async_recursion::async_recursion as boxed;

pub use access::{AccountAccess, LoginVersions};
pub use account_list::{AccountCount, AccountFilter, AccountOrder, Cursor, LoginFilter};
pub use account_origins::{AccountOrigin, OriginKind};
pub use accounts::{Account, AccountId, Accounts, Lock};
pub use acme::{Acme, AcmeAccount, AcmeFailure, AcmeOrder};
pub use administrators::{Administrator, Administrators, Role, RoleChange};
pub use api_tokens::{AddApiTokenOutcome, ApiToken, ApiTokens, NewApiToken};
pub use archives::{ArchiveLimitOverrides, ArchiveLimits, ArchivePreferences, ArchiveRule, Archives};
pub use audit::{AuditEntry, AuditFilter, AuditLog, NewAuditEntry};
pub use backend_accounts::{BackendAccount, BackendLink};
pub use backend_syncs::BackendSyncState;
pub use backup::{
    BackupRecord, Backups, Extract, ExtractSubject, Restore, RestoreError, RestoreRecord, RestoreReport, Snapshot,
    SnapshotInfo, TablePart,
};
pub use blocking::Blocking;
pub use blocklist::{Blocklist, BlocklistEntry};
pub use certificates::{CertificateOrigin, StoredCertificate, StoredCertificates};
pub use clock::{
    Clock, ClockChecks, ClockStatus, Cutoff, ServerClock, SystemClock, days, earlier, later, substitute_clock, time,
};
pub use cluster::{
    ChangeSubscription, Cluster, ClusterRow, GroupId, HeartbeatState, ListedMember, NodeRegistration, NodeStatus,
    RegisteredNode, Slowdown, SlowdownCause, Takeover, TakeoverReason, Versions, node_name,
};
pub use compliance::{BackfillMessage, ComplianceSettings, LegalHold};
pub use console_sessions::{ConsoleLogin, ConsoleSession, ConsoleSessions, PendingConsoleLogin, SessionLimits};
pub use correspondents::{Correspondent, Correspondents};
pub use credentials::{Credentials, ScramKeys};
pub use db::virtual_database;
pub use db::{FailoverRisk, SlowStatement};
pub use device_passwords::DevicePassword;
pub use devices::{Device, DeviceActivity, DeviceId, Devices};
pub use dismissed_warnings::DismissedWarnings;
pub use error::{Cause, StorageError};
pub use event_log::{Backlog, EventBlock, EventRecord, Events, NewEvent};
pub use failed_logins::{FailedLogin, FailedLogins};
pub use files::{
    BeginUploadOutcome, FILE_CHUNK_BYTES, FileFilter, FileLocation, FileQuota, FileQuotaCheck, FileUsage, Files,
    NewFile, StoredFile,
};
pub use foreign::{ForeignDatabase, ForeignRow, TableReader};
pub use grants::{ChildGrant, GrantKind, GrantOutcome, GrantParent, RevocationEvent};
pub use groups::{AccountGroupId, Group, GroupConfig, Groups, Member, Membership, SharedGroup, SharedGroups, ShownTo};
pub use health::{DatabaseServerStatus, Diagnostics, Health, MAX_COUNTED_ROWS, PoolUsage, ProbeResult, TableUsage};
pub use held::{HELD_RETENTION_DAYS, HeldMessage, HeldMessageSource, HeldMessages, HeldSender};
pub use hibernation::{HibernationChange, HibernationStore, PersistedSession, WakeProgress};
pub use host_removal::{HostChangeOutcome, HostDeletionCounts};
pub use hosts::{Host, HostId, Hosts};
pub use idempotency::{IdempotencyKeys, SendAttempt};
pub use integrations::{Integration, IntegrationKind, Integrations, NewIntegration};
pub use invitations::{AddInvitationOutcome, InitialVcard, Invitation, InvitationPurpose, Invitations, NewInvitation};
pub use journal::{Invalidation, Journal, JournalCursor};
pub use list_quota::ListQuota;
pub use log::{
    AppendFuture, ArchiveEnds, ArchiveFilter, Conversation, LOG_PAGE_BYTES, Log, LogDirection, LogOwner, LogPage,
    LogUsage, PageEnd, Provenance, QueueUsage, RESEND_WINDOW, SearchTerms, StoredMessage, TextExtractor,
    WriteConditions,
};
pub use log_id::{ClockSample, LogClock, LogId, ParseLogIdError};
pub use login_failure::LoginFailure;
pub use login_timeout::with_login_timeout;
pub use logins::{Login, LoginQuery, LoginResponse, LoginWithTokens, QueryPeers};
pub use lookalikes::skeleton;
pub use migrate::{AppliedMigration, SchemaError, SchemaStatus};
pub use new_account::{CreateAccountOutcome, LookalikePolicy, NewAccount};
pub use new_account_data::NewAccountData;
pub use new_account_quotas::NewAccountCharge;
pub use node_history::{NodeHistory, NodeSample};
pub use node_outages::{NodeOutage, OutageCause};
pub use openfire_values::ValueOwner;
pub use options::{DatabaseKind, Options};
pub use pending_deliveries::{PendingDeliveries, PurgeContext};
pub use private::PrivateXml;
pub use properties::{NewValue, Properties, Property, PropertyChange, Redaction, Scope};
pub use pubsub::{
    AudienceVersions, ItemStart, ItemSummary, LastItem, LastItemCursor, LastItemOwners, LastItemsQuery, NewPubsubItem,
    NodeOwner, NodeOwnerId, NodeRelation, PublishTarget, Pubsub, PubsubAffiliation, PubsubItem, PubsubNode,
    PubsubSubscription, PubsubTransaction, PubsubUsage,
};
pub use push_services::{PushDevice, PushRegistration, PushRegistrationId, PushRegistrations, PushState};
pub use recovery_addresses::{RecoveryAddress, RecoveryChange, RecoveryConfirmation, RecoveryOutcome};
pub use registrations::{NewRegistration, Registration, RegistrationFilter, RegistrationLimit, RegistrationQuota};
pub use reported_warnings::ReportedWarnings;
pub use reports::{Report, ReportWithReporter, Reports};
pub use rooms::{
    DestroyedRoom, GroupAffiliations, GroupBookmark, GroupRoom, ListedRoom, OccupancyChange, OccupancyEvent,
    OccupantsChange, PastRoom, RoomAffiliation, RoomConfig, RoomFilter, RoomGroup, RoomHat, RoomId, RoomList,
    RoomListUsage, RoomOccupant, RoomOrder, RoomSearchResult, RoomService, RoomServiceConfig, RoomVisit, RoomVisitor,
    Rooms, StoredRoom, StoredRoomWebhook, VisitFilter, WebhookRoom,
};
pub use roster::{Roster, RosterChange, RosterDelta, RosterEdit, RosterEditOutcome, RosterItem, Subscription};
pub use scram_parameters::{KeyShape, KeyShapeCount};
pub use second_factors::{SecondFactor, SecondFactors};
pub use secrets::Secrets;
pub use self_tests::{SelfTests, StoredSelfTest};
pub use session_data::{SessionData, SessionStart, StoredProfile};
pub use shared_blocklists::{JidHash, SharedBlocklist, SharedListState};
pub use sso::SsoRecord;
pub use statistics::{DayStatistics, Statistics};
pub use storage::Storage;
pub use stranger_policies::{StrangerPolicies, StrangerPolicy};
pub use text_column::{decode_text, encode_text};
pub use tokens::{NewToken, Token, TokenId, Tokens};
pub use traces::{TraceBlock, TraceNote, TraceNoteKind, Traces, trace_hash};
pub use user_sessions::PortalSession;
pub use vcard_search::{UserSearchQuery, UserSearchResult, VcardNames, WithoutVcard};
pub use vcards::Vcards;

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[&log::QUEUE_LIMIT, &db::CLIENT_QUOTA];
