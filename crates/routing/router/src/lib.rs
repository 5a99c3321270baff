//! Stanza routing between local clients, services and peer nodes, and the table of live sessions.
//!
//! This crate is independent of SQL, Raft, TLS and HTTP. Its README describes the components.
//!
//! Protocol extensions plug in as a [`Feature`], which filters stanzas and handles IQ requests, or as a [`Service`],
//! which receives every stanza addressed to a domain. Both access the server through a [`Context`].
//!
//! The main modules, by area:
//!
//! - Construction: `core_components` (state built before the router), `extensions` (what other crates plug in)
//! - Stanza pipeline: `route` (entry point), `stage` (ordered handlers), `builtin` (the router's own stages), `filter`
//! - Ordering: `sequencer` (per-account order), `resend` (recognizing resends), `sender_queues` (per-sender order),
//!   `slow_stanzas` (background processing), `throttled_stanzas` (a sender's rate-limited backlog)
//! - Delivery: `deliver` (messages), `carbons`, `iq`, `presence`, `undeliverable` (retries and bounces)
//! - Stored messages: `message_rules` (what to store), `message_store`, `replay` (delivery from storage),
//!   `in_flight` (duplicate prevention), `pending_acks` (acks withheld until commit), `resend` (client resends)
//! - Sessions: `bind`, `access` (revocation), `session`, `session_end`, `session_directory` (this node's sessions),
//!   `session_table` (all nodes' sessions)
//! - Backpressure: `inbox` (a session's queue to its client), `admission` (what may enter it), `inbox_overflow`
//! - Accounts: `account`, `accounts` (cache), `resync` (reloading stale state), `shared_groups`, `account_deletion`
//! - Trust: `trust` (sender classification), `correspondents` (non-roster JIDs that a user has messaged),
//!   `solicited_traffic` (remote MAM results and PubSub events that a user requested)
//! - Content policy: `policy` (administrator-defined rules and hooks), `publish_policy` (the same for PubSub),
//!   `stanza_content` (content inspection for each [`ContentBarrier`], such as a filter rule or spam limit)
//! - Extension points: `feature`, `service`, `context`, `providers` (tasks delegated to a single feature), and hooks
//!   for anti-spam (`abuse`) and push (`devices`, `hibernation`)
//! - Integrations: `message_events` (webhooks and feeds), `send_as` (sending on behalf of an account)
//! - Clustering: `peers` (cross-node delivery and session handover)
//! - Diagnostics: `trace` (delivery traces), `session_stats`, `stanza_capture`

mod abuse;
mod access;
mod account;
mod account_deletion;
mod accounts;
mod admission;
mod archive_reads;
mod bind;
pub mod builtin;
mod carbons;
mod context;
mod core_components;
mod correspondents;
mod database_timeout;
mod delay;
mod deliver;
mod devices;
pub mod errors;
mod extensions;
mod feature;
mod features;
mod filter;
mod hibernation;
mod hosts;
mod in_flight;
mod inbox;
mod inbox_overflow;
mod inviter_subscription;
mod iq;
mod message_events;
mod message_rules;
mod message_store;
mod multicast;
mod notification_rules;
mod panics;
mod peers;
mod pending_acks;
mod pending_requests;
mod policy;
mod presence;
mod presence_ledger;
mod presence_visibility;
mod providers;
mod publish_policy;
mod recent_recipients;
mod recipients;
mod replay;
pub mod resend;
mod resync;
mod route;
mod routing_state;
mod send_as;
mod sender_queues;
mod sequencer;
mod service;
mod session;
mod session_directory;
mod session_end;
mod session_stats;
mod session_table;
mod settings;
mod shared_groups;
mod slow_stanzas;
mod solicited_traffic;
mod stage;
mod stanza_capture;
mod stanza_content;
mod suspended_sessions;
mod throttled_stanzas;
mod trace;
mod trust;
mod undeliverable;

use std::sync::Arc;

use carbons::Carbons;
use correspondents::CorrespondentLog;
use deliver::MessageDelivery;
use peers::Inbound;
use pending_requests::RequestTracker;
use protocol::Jid;
use stage::Pipeline;
use storage::Storage;

pub use abuse::{AbuseControl, Blocklist};
pub use access::AccessControl;
pub use account::{
    Account, BlockedJids, Contact, Contacts, NewAccountLimits, Profile, PushLedger, RegisteredRooms, RosterPushLock,
};
pub use accounts::Accounts;
pub use admission::{Admission, is_self_presence, room_removal_presence};
pub use archive_reads::ReplayAction;
pub use async_trait::async_trait;
pub use bind::{ConflictPolicy, backlog_conflict};
pub use context::Context;
pub use core_components::Core;
pub use database_timeout::{database_stanza_error, with_database_timeout};
pub use delay::add_delay;
pub use devices::{DeliveryObserver, DeviceHooks, DeviceState, RoomReplay, RoomReplayScope};
pub use extensions::Extensions;
pub use feature::{Disco, Feature, IqPayload, IqResult, IqTarget};
pub use features::Features;
pub use filter::{FilterResult, Phase, Side};
pub use hibernation::{DisconnectedStream, HibernatedSession, HibernatedStream, Hibernation, HibernationEvent};
pub use hosts::Hosts;
pub use inbox::{
    Delivery, EnqueueError, GUARANTEED_INBOX_BYTES, Inbox, InboxEntry, InboxEvent, InboxPermit, MAX_INBOX_BYTES,
    SHARED_INBOX_BYTES, incomplete_page_error, slow_reader_error,
};
pub use iq::{UNGUESSABLE_RESOURCE_FLAG, is_cross_domain_stranger};
pub use message_events::{MessageEvents, extract_content, warrants_event};
pub use message_rules::{
    has_user_content, is_archive_result, is_transient, should_archive, should_carbon_copy, should_store,
};
pub use message_store::{MessageLog, read_stored, stored_bytes};
pub use notification_rules::{is_history, needs_attention};
pub use panics::catch_panic;
pub use peers::{
    ClusterState, DetachResult, DetachedStream, FlushStatus, Forwarder, LockError, LogCursor, MAX_SERVICE_MESSAGE,
    Membership, Peers, PublishError, Replay, SessionEntry, SessionSnapshot, SessionTransfers, Standalone,
    StandaloneFence, Streams, TransferError, TransferredSession, WorkGuard,
};
pub use pending_acks::{AckGuard, PendingAcks};
pub use pending_requests::RequestError;
pub use policy::Policy;
pub use presence_ledger::PresenceLedger;
pub use protocol::xep::Xep;
pub use providers::{
    Alert, Archive, MessageStore, Multicast, MulticastCopies, PresenceHandler, Providers, Push, Subscriptions,
};
pub use recent_recipients::RecentRecipients;
pub use recipients::RecipientProvisioner;
pub use replay::{ReplayOutcome, Replayer};
pub use resend::MessageIdentity;
pub use resync::{Gap, Gaps, OwedPresence, Resync, ResyncHandler, StaleSet};
pub use routing_state::{Request, RoutingState, UndeliveredMessage};
pub use send_as::SentStanza;
pub use sender_queues::SenderQueues;
pub use sequencer::{MAX_EXIT_DETECTION, Turn};
pub use service::{DomainTaken, Registration, ResponsePermit, Service, Services};
pub use session::{ClientInfo, ClientTls, JoinState, JoinedRoom, Session, Viewers};
pub use session_directory::{SessionDirectory, Sessions};
pub use session_stats::{AckMode, SessionStats, Traffic};
pub use session_table::SessionTable;
pub use settings::{DOMAIN_LIST_VALIDATOR, IqSenders, Settings, TrustSettings};
pub use shared_groups::{
    AffectedContacts, MAX_SHARED_CONTACTS, SharedGroupChange, SharedGroupIndex, SharedGroupState, SharedRoster,
    SharedSubscription,
};
pub use solicited_traffic::is_solicited;
pub use stage::{PipelinePoint, Stage, Verdict};
pub use stanza_capture::{
    CaptureBatch, CapturedStanza, Direction, MAX_CAPTURED_BYTES, MAX_CAPTURED_STANZAS, StanzaCapture,
};
pub use stanza_content::{Content, ContentBarrier, StanzaView, replace_body, rewrite_texts, without_error_content};
pub use throttled_stanzas::ThrottledStanzas;
pub use trace::{
    GapCause, Step, Trace, TraceGap, TraceQuery, TraceSearch, TraceSearchResult, TraceSettings, TracedMessage,
    TracedStep, Tracer,
};
pub use trust::{Sender, Trust, TrustPolicy, inviters};
pub use undeliverable::{
    ROOM_RETRY_TIME, delivery_unknown_error, drop_stale_removal, expects_response, is_delivery_unknown, is_over_quota,
    over_quota_error,
};

/// Frame encoding, for extensions that send or store their own values.
pub mod frame {
    pub use base::rpc::encode;

    pub use crate::peers::frame::encode_stanza;
}

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &sender_queues::HOOK_BACKLOG_LIMIT,
    &publish_policy::HOOK_QUEUE_LIMIT,
    &admission::INBOX_LIMIT,
    &sequencer::SUBMISSION_LIMIT,
    &correspondents::CORRESPONDENT_LIMIT,
    &correspondents::WRITE_QUEUE_LIMIT,
    &trace::HOURLY_QUOTA_LIMIT,
    &trace::WRITE_BUFFER_LIMIT,
];

/// Maximum size of a list in a response to a remote server. Longer lists are truncated, because some servers close the
/// stream if a stanza exceeds 128 KiB.
pub const MAX_REMOTE_RESPONSE_BYTES: usize = 120 * 1024;

/// XEPs that the router itself implements.
pub const XEPS: &[Xep] = &[Xep(334, "1.0.0")];

/// A boxed `'static` future, for use in trait objects and function tables.
pub type BoxFuture<T> = futures_util::future::BoxFuture<'static, T>;

/// A node's entry point for stanzas, session lifecycle events and cluster events.
pub struct Router {
    storage: Storage,
    hosts: Arc<Hosts>,
    accounts: Arc<Accounts>,
    directory: Arc<SessionDirectory>,
    services: Arc<Services>,
    session_table: Arc<SessionTable>,
    trust_policy: Arc<TrustPolicy>,
    forwarder: Arc<Forwarder>,
    sequencer: Arc<sequencer::Sequencer>,
    tracer: Arc<Tracer>,
    message_events: Arc<MessageEvents>,
    access: Arc<AccessControl>,
    admission: Arc<Admission>,
    message_log: Arc<MessageLog>,
    carbons: Arc<Carbons>,
    correspondents: Arc<CorrespondentLog>,
    replayer: Arc<Replayer>,
    delivery: Arc<MessageDelivery>,
    transfers: Arc<SessionTransfers>,
    inbound: Arc<Inbound>,
    request_tracker: Arc<RequestTracker>,
    membership: Arc<Membership>,
    trace_search: Arc<TraceSearch>,
    features: Arc<Features>,
    pipeline: Pipeline,
    hook_queues: publish_policy::HookQueues,
    broken_streams: resend::BrokenStreams,
    device_hooks: Arc<dyn DeviceHooks>,
    hibernation: Arc<dyn Hibernation>,
    settings: Settings,
    cluster_state: Arc<ClusterState>,
    sharing: Arc<SharedGroupState>,
    resync: Arc<Resync>,
    blocklist: Arc<dyn Blocklist>,
    abuse_control: Arc<dyn AbuseControl>,
}

impl Router {
    /// Creates a router from its core components and the extensions that were built on them.
    #[must_use]
    pub fn new(core: Core, extensions: Extensions) -> Arc<Self> {
        let features = Arc::new(Features::new(extensions.features));
        let trace_search = Arc::new(TraceSearch::new(&core));
        let message_events = Arc::new(MessageEvents::new(&core));
        let access = Arc::new(AccessControl::new(&core));
        let admission = Arc::new(Admission::new(
            &core,
            &extensions.device_hooks,
            &extensions.abuse_control,
        ));
        let message_log = Arc::new(MessageLog::new(&core, &features));
        let carbons = Arc::new(Carbons::new(&core, &admission));
        let correspondents = Arc::new(CorrespondentLog::new(&core));
        let replayer = Arc::new(Replayer::new(&core, &features));
        let delivery = Arc::new(MessageDelivery::new(
            &core,
            &features,
            &message_events,
            &admission,
            &message_log,
            &carbons,
            &replayer,
        ));
        let transfers = Arc::new(SessionTransfers::new(
            &core,
            &replayer,
            &features,
            &extensions.device_hooks,
        ));
        let inbound = Arc::new(Inbound::new(
            &core,
            &admission,
            &correspondents,
            &replayer,
            &features,
            &extensions.device_hooks,
            &transfers,
        ));
        let request_tracker = Arc::new(RequestTracker::new(&core));
        let membership = Arc::new(Membership::new(&core, &extensions.device_hooks));
        let broken_streams = resend::BrokenStreams::new(&core.cluster_state);

        let router = Arc::new(Self {
            storage: core.storage,
            hosts: core.hosts,
            services: core.services,
            accounts: core.accounts,
            directory: core.directory,
            cluster_state: core.cluster_state,
            session_table: core.session_table,
            resync: core.resync,
            trust_policy: core.trust_policy,
            forwarder: core.forwarder,
            sequencer: core.sequencer,
            tracer: core.tracer,
            sharing: core.sharing,
            settings: core.settings,
            message_events,
            access,
            admission,
            message_log,
            carbons,
            correspondents,
            replayer,
            delivery,
            transfers,
            inbound,
            request_tracker,
            membership,
            trace_search,
            blocklist: extensions.blocklist,
            abuse_control: extensions.abuse_control,
            features,
            pipeline: Pipeline::new(extensions.stages),
            hook_queues: publish_policy::HookQueues::default(),
            broken_streams,
            device_hooks: extensions.device_hooks,
            hibernation: extensions.hibernation,
        });

        peers::register_rpc(&router);
        trace::register_rpc(&router);
        router.abuse_control.register_rpc(&router);
        router
    }

    /// Returns the database handle.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// Returns the table of virtual hosts.
    #[must_use]
    pub fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Returns the cache of local accounts.
    #[must_use]
    pub fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    /// Returns the directory of this node's live sessions.
    #[must_use]
    pub fn directory(&self) -> &SessionDirectory {
        &self.directory
    }

    /// Returns the registry of services, keyed by domain.
    #[must_use]
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// Returns the installed features, in call order.
    #[must_use]
    pub fn features(&self) -> &Features {
        &self.features
    }

    /// Returns the subsystem that forwards stanzas to peers and tracks the stored messages in flight to them.
    #[must_use]
    pub fn forwarder(&self) -> &Forwarder {
        &self.forwarder
    }

    /// Returns the cluster-wide session table.
    #[must_use]
    pub fn session_table(&self) -> &SessionTable {
        &self.session_table
    }

    /// Returns the shared group state.
    #[must_use]
    pub fn sharing(&self) -> &SharedGroupState {
        &self.sharing
    }

    /// Returns the subsystem that searches delivery traces across all nodes.
    #[must_use]
    pub fn trace_search(&self) -> &TraceSearch {
        &self.trace_search
    }

    /// Returns the subsystem that records and stores delivery traces.
    #[must_use]
    pub fn tracer(&self) -> &Tracer {
        &self.tracer
    }

    /// Returns the policy that classifies senders as trusted, contacts or strangers.
    #[must_use]
    pub fn trust_policy(&self) -> &TrustPolicy {
        &self.trust_policy
    }

    /// Returns the subsystem that validates logins and closes revoked sessions.
    #[must_use]
    pub fn access(&self) -> &AccessControl {
        &self.access
    }

    /// Returns the admission controller for session inboxes.
    #[must_use]
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Returns the producer of message events for webhooks and feeds.
    #[must_use]
    pub fn message_events(&self) -> &MessageEvents {
        &self.message_events
    }

    /// Returns the writer for the message log, which holds both offline messages and archives.
    #[must_use]
    pub fn message_log(&self) -> &MessageLog {
        &self.message_log
    }

    /// Returns the subsystem that replays stored messages to sessions.
    #[must_use]
    pub fn replayer(&self) -> &Replayer {
        &self.replayer
    }

    /// Returns the subsystem that moves sessions between nodes.
    #[must_use]
    pub fn transfers(&self) -> &SessionTransfers {
        &self.transfers
    }

    /// Returns the subsystem that handles changes to this node's cluster membership. It closes the local sessions if
    /// the node is partitioned from its cluster, and announces them to peers when the node joins one.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Creates a handle for features and services.
    #[must_use]
    pub fn context(self: &Arc<Self>) -> Context {
        self.context_for(None)
    }

    /// Like [`Self::context`], but attributes the stanzas sent through the handle to an
    /// [initiator](RoutingState::initiator).
    pub fn context_for(self: &Arc<Self>, initiator: Option<Jid>) -> Context {
        let router = self.clone();
        Context { router, initiator }
    }

    /// Notifies all features that their settings may have changed.
    pub async fn notify_settings_changed(self: &Arc<Self>) {
        let cx = self.context();
        for feature in self.features.iter() {
            feature.settings_changed(&cx).await;
        }
    }

    /// Returns this node's view of its peers and their sessions.
    pub fn cluster_state(&self) -> &Arc<ClusterState> {
        &self.cluster_state
    }

    /// Returns the settings that the router was created with.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }
}
