//! Operations for operators. Each one is a function here, used by the command line, the console, the REST API and
//! ad-hoc commands. This crate does not know HTTP or terminals.
//!
//! | to find | look in |
//! |---|---|
//! | actors and permissions | `actor` |
//! | accounts; export and import; reports of spam | `accounts/`, `account_record`, `keys` |
//! | search in the archives of accounts and rooms | `archive_search` |
//! | groups and shared rosters | `groups/` |
//! | accounts, groups and vCards in directories (LDAP) | `directories/` |
//! | chat rooms, and the interface to the running ones | `rooms/` |
//! | invitations; uploaded files; the chat page | `invitations/`, `files`, `chat_page` |
//! | administrators; audit log | `administrators`, `audit` |
//! | certificates; automatic orders (ACME) | `certificates/`, `acme/` |
//! | console logins and set-up | `console/` |
//! | API tokens | `tokens` |
//! | senders that write to strangers or hit limits | `senders` |
//! | the way of each message between two addresses | `traces` |
//! | addresses with failed logins | `lockouts` |
//! | the block list of the server; shared lists | `blocklist/` |
//! | connections with the servers of other domains; components | `remote_servers`, `components` |
//! | system properties: definitions and values | `properties/`, `setting/` |
//! | encryption of secrets in the database | `sealing/` |
//! | the running server; its hosts | `server`, `hosts` |
//! | hosts and accounts by their addresses; pages of lists | `lookup`, `page` |
//! | server logs; state of the database | `logs`, `database` |
//! | warnings, and dismissing them | `warnings` |
//! | mail | `mail` |
//! | backups | `backup/` |
//! | sessions, and the interface to live ones | `sessions/`, `session_control` |
//! | the cluster, and the interface to it | `cluster/` |
//! | all of them together | `services` |
//! | errors; their sentences | `error`; `error_text` |

mod account_record;
mod accounts;
mod acme;
mod actor;
mod administrators;
mod archive_search;
mod audit;
mod backup;
mod blocklist;
mod certificates;
mod chat_page;
mod cluster;
mod components;
mod console;
mod database;
mod directories;
mod error;
mod error_text;
mod files;
mod groups;
mod hosts;
mod invitations;
mod keys;
mod lockouts;
mod logs;
mod lookup;
mod mail;
mod page;
mod properties;
mod remote_servers;
mod rooms;
mod sealing;
mod senders;
mod server;
mod services;
mod session_control;
mod sessions;
mod setting;
mod tokens;
mod traces;
mod warnings;

// Public async functions return boxed futures. Otherwise every crate that calls one compiles it again.
use async_recursion::async_recursion as boxed;

pub use account_record::{AccountRecord, Keys, Lock, Password};
pub use accounts::{
    APPROVAL_DAYS, AccountInfo, AccountSearch, Accounts, ArchiveInfo, ContactInfo, ContactPage, DeviceInfo,
    EXISTING_NAMED_MAX, FOUND_MAX, FailedLoginInfo, FoundAccounts, Held, HeldContent, HeldInfo, Imported, Omission,
    Order, OriginInfo, PAGE_MAX, PORTABLE_MAX_BYTES, PORTABLE_MAX_DEPTH, Page, PortableStream, PublishedItem,
    PublishedNode, PublishedPeople, Refused, RegistrationInfo, RegistrationPage, ReportInfo, Stopped, VcardEdit,
    VcardInfo, Waiting, WaitingInfo, WaitingMessage, parse_stranger_policy,
};
pub use acme::{
    Acme, AcmeConsent, AcmeDirectory, AcmeFailed, AcmeHost, AcmeRefusal, AcmeSettings, AcmeState, AcmeStatus,
    AcmeUpdate, AcmeWork, DueHost, LETS_ENCRYPT, LETS_ENCRYPT_STAGING, LocalAcme, Vault,
};
pub use actor::{Actor, Needs, Role};
pub use administrators::{AdministratorInfo, Administrators};
pub use archive_search::{ArchiveSearch, ArchivedMessage, ArchivedMessages};
pub use audit::{Audit, AuditInfo, AuditPage, KeepSettings};
pub use auth::LoginKind;
pub use backup::{
    ArchiveError, BackupError, BackupFile, BackupInfo, BackupStream, Backups, ServerFiles, restore_files,
};
pub use blocklist::{
    BlockCheck, BlockInfo, BlockResult, Blocklist, DEFAULT_LIST_NODE, REMOVAL_TIMEOUT, SharedListInfo, is_public_suffix,
};
pub use certificates::{
    CertificateAction, CertificateAnswer, CertificateFacts, CertificateRefusal, CertificateSource, Certificates,
    ChainTrust, CsrRequest, Expiry, HostCertificate, ImportRequest, Installed, KeyAlgorithm, LocalCertificates,
    PEM_BYTES_MAX, RequestInfo, RevocationListInfo, Severity,
};
pub use chat_page::{ChatPage, ChatPageParts, ChatPageSettings};
pub use cluster::{
    AfterDrain, CLUSTER_ENABLED, CacheInfo, ClusterLive, ClusterMember, ClusterSnapshot, ClusterStatus, ClusterSummary,
    Clustering, Drain, EntriesFilter, EntriesPage, EntryInfo, FailedServer, HISTORY_RETENTION, History, LinkInfo,
    LocalClusterState, NoCluster, NodeInfo, NodeMetrics, NodeReplies, NodeReply, NodeReport, NodeState, RECENT_MAX,
    RefusedServer, SlowCause, SlowServer, Slowness, is_silent, unsupported_value,
};
pub use components::{ComponentControl, ComponentInfo, Components, NoComponents};
pub use console::{
    Applied, CheckResults, Configured, ConsoleSettings, Enrolment, FactorInfo, Finding, Install, Login, LoginError,
    LoginInfo, LoginStep, Logins, SecondFactorRule, SecondFactors, Setup, SetupInfo, Token, Written,
};
pub use database::{DatabaseInfo, DatabaseSettings, Databases};
pub use directories::Directories;
pub use error::OpsError;
pub use groups::{
    BULK_LINES_MAX, BadLine, GroupForm, GroupInfo, GroupPage, GroupShown, Groups, MemberInfo, MemberPage, MembersAdded,
};
pub use hosts::{HostInfo, Hosts, STATISTICS_DAYS_MAX};
pub use invitations::{
    INVITATION_DAYS_MAX, INVITATION_USES_MAX, InvitationInfo, InvitationKind, InvitationLinks, InvitationParts,
    InvitationSettings, Invitations, NewInvitation, OpenInvitation, PASSWORD_LINK_DAYS,
};
pub use keys::password_keys;
pub use ldap::{DirectorySample, DirectorySettings};
pub use lockouts::{GuessedAccount, LockoutInfo, LockoutList, Lockouts};
pub use logs::{
    LEVEL_MINUTES_MAX, LOG_PAGE_MAX, LOG_TARGETS, LogFilter, LogLevel, LogLevelChange, LogLine, LogPage, Logs,
    SWITCHED_LEVELS_MAX, SwitchedLevel, is_log_target,
};
pub use page::cut_page;
pub use properties::{
    EffectiveValue, NotSet, Pinned, Pins, Properties, PropertyChangeInfo, PropertyEdit, PropertyInfo, Source,
    ValueScope, deletes_messages,
};
pub use protocol::xep::muc::{Affiliation, Role as OccupantRole};
pub use remote_servers::{
    DomainProof, NoRemoteServers, RemoteConnection, RemoteConnectionState, RemoteConnections, RemoteServerAnswer,
    RemoteServerControl, RemoteServers,
};
pub use rooms::{
    AffiliationInfo, AffiliationPage, DestroyedRoomInfo, NewRoom, NoRooms, Occupancy, OccupantInfo, RoomAnswer,
    RoomArchive, RoomChange, RoomControl, RoomFuture, RoomGroupInfo, RoomInfo, RoomPage, RoomSetting, RoomSettingKind,
    RoomSort, RoomVisits, Rooms, VisitInfo, VisitSearch,
};
pub use router::{Released, Removed, SenderKind, Suspicion};
pub use sealing::{KeyId, KeyStore, NoKeyStore, Sealing, SecretKey};
pub use senders::{SenderInfo, SenderList, Senders};
pub use server::{CertificateInfo, HealthWarnings, ListenerInfo, ServerInfo, ServerLive, Servers};
pub use services::Services;
pub use session_control::{Change, CloseReason, LocalSessions, NoSessions, Notified, SessionControl};
pub use sessions::{
    ANNOUNCED_ACCOUNTS_MAX, ANNOUNCEMENT_CHARS_MAX, Acks, Announcement, Audience, ClusterSessions,
    INSPECTION_MINUTES_MAX, Inspected, InspectedStanza, Inspection, InspectionCommand, Reached, SUBJECT_CHARS_MAX,
    SessionFilter, SessionInfo, SessionList, SessionOn, SessionOrder, Sessions, StateFilter, announce_here, answer,
    inspect_here,
};
// There are crates with the same names.
pub use self::files::{FileInfo, FileList, FilePage, Files};
pub use self::mail::Mail;
pub use setting::{Applies, BadValue, Catalogue, Check, Definition, Kind, Value, is_secret_name, nearest};
pub use storage::{
    AccountSource, COUNTED_ROWS_MAX, DayStatistics, Health, HeldSender, HostDeleted, Known, OwnArchiveLimits,
    PoolUsage, QueueUsage, Shared, SharedListState, SlowStatement, StrangerPolicy, TableUsage,
};
pub use tokens::{NewTokenRequest, TokenError, TokenInfo, Tokens};
pub use traces::{GapInfo, StepInfo, TraceOutcome, TraceReport, TraceSearch, TracedMessage, Traces};
pub use warnings::{Warning, WarningList, Warnings};

use protocol::xep::Xep;

/// Limits that this crate enforces.
pub const LIMITS: &[&limits::Limit] = &[&blocklist::ENTRIES, &blocklist::LISTS];

/// XEPs about operations.
pub const XEPS: &[Xep] = &[Xep(227, "1.1")];
