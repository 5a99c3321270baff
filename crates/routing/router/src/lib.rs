//! Routes stanzas between local clients, services and other nodes, and keeps the table of live sessions.
//!
//! This crate knows no SQL, Raft, TLS or HTTP. Its README describes the components.
//!
//! | to find | look in |
//! |---|---|
//! | assembly | `core_components`, `extensions` |
//! | stanzas with several recipients | `multicast` |
//! | accepting stanzas, and finishing those that wait for the database | `slow_stanzas`, `database_timeout` |
//! | filters of the sender, errors to the sender | `route`, `filter`; after a panic: `panics` |
//! | stages, and those that the router provides | `stage`, `builtin` |
//! | interfaces to abuse prevention | `abuse` |
//! | rules and hooks of administrators; events for other programs | `policy`; `message_events` |
//! | stanzas that programs send for an account | `on_behalf` |
//! | choosing the service of the recipient's domain | `service`, `hosts` |
//! | streams with many senders: order of their stanzas, and errors for them | `sender_queues`, `undeliverable` |
//! | messages: the choice of sessions | `deliver`; copies for other clients: `carbons` |
//! | contacts and strangers | `trust` |
//! | author, recipient and visible text, for all content barriers | `view`; requested events and results: `solicited` |
//! | rules and hooks | `policy`; for PubSub notifications: `published` |
//! | addresses that users have written to | `correspondents` |
//! | room for strangers and contacts in the inbox of a session | `admission` |
//! | which messages are stored, archived and copied | `message_rules` |
//! | interfaces to push and hibernation | `devices`, `hibernation`; what a user must see: `attention` |
//! | IQs, and requests sent by the server itself | `iq`, `pending_requests` |
//! | presence | `presence` |
//! | stored messages, and acknowledgements that wait for the database | `message_store`, `pending_acks`, `in_flight` |
//! | stanzas for one session | `inbox`; messages that do not fit into it: `inbox_overflow`; time of late ones: `delay` |
//! | start and end of a session | `bind`, `session_end`; validity of its login: `access` |
//! | keeping in-memory copies in line with the database | `resync` |
//! | replay of stored messages | `available`, without those of `archive_reads` |
//! | sessions that a login above the session limit replaces | `suspended` |
//! | live sessions | `session_table`, `directory`, `session`, `session_stats`, `stanza_capture`, `recent_recipients` |
//! | the way of each message, for operators | `trace` |
//! | accounts in memory | `accounts`, `account` |
//! | accounts that see each other's presence | `audience` |
//! | accounts and hosts that are deleted | `removal` |
//! | accounts that were invited | `invited` |
//! | sessions on other nodes | `peers` |
//! | shared groups | `sharing` |
//! | extensions of the protocol | `feature`, `ports`, `features`, `context`, `flow` |
//!
//! A [`Feature`] filters stanzas and answers requests; a [`Service`] receives all stanzas for a domain. Both act
//! through their [`Context`].

mod abuse;
mod access;
mod account;
mod accounts;
mod admission;
mod archive_reads;
mod attention;
mod audience;
mod available;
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
mod directory;
pub mod errors;
mod extensions;
mod feature;
mod features;
mod filter;
mod flow;
mod hibernation;
mod hosts;
mod in_flight;
mod inbox;
mod inbox_overflow;
mod invited;
mod iq;
mod message_events;
mod message_rules;
mod message_store;
mod multicast;
mod on_behalf;
mod panics;
mod peers;
mod pending_acks;
mod pending_requests;
mod policy;
mod ports;
mod presence;
mod published;
mod recent_recipients;
mod recipients;
mod removal;
mod resync;
mod route;
mod sender_queues;
mod service;
mod session;
mod session_end;
mod session_stats;
mod session_table;
mod settings;
mod sharing;
mod slow_stanzas;
mod solicited;
mod stage;
mod stanza_capture;
mod suspended;
mod trace;
mod trust;
mod undeliverable;
mod view;

use std::sync::Arc;

use carbons::Carbons;
use correspondents::CorrespondentLog;
use deliver::MessageDelivery;
use peers::Inbound;
use pending_requests::OwnRequests;
use protocol::Jid;
use stage::Pipeline;
use storage::Storage;

pub use abuse::{AbuseControl, Blocklist};
pub use access::AccessControl;
pub use account::{Account, Blocked, Contacts, Profile, PushLock, RegisteredRooms, YoungLimits};
pub use accounts::Accounts;
pub use admission::{Admission, removed_from_room};
pub use async_trait::async_trait;
pub use attention::{is_history, must_see};
pub use available::{ReplayEnd, Replayer};
pub use bind::ConflictPolicy;
pub use context::Context;
pub use core_components::Core;
pub use database_timeout::{unavailable, within_timeout};
pub use delay::add_delay;
pub use devices::{DeliveryObserver, DeviceHooks, DeviceState};
pub use directory::{Directory, Sessions};
pub use extensions::Extensions;
pub use feature::{Answer, Disco, Feature, IqPayload, To};
pub use features::Features;
pub use filter::{FilterResult, Phase, Side};
pub use flow::{Flow, Request, UndeliveredMessage};
pub use hibernation::{HibernatedSession, Hibernation, LostStream, SleepEvent, SleepingStream};
pub use hosts::Hosts;
pub use inbox::{
    Delivery, INBOX_BYTES_MAX, INBOX_BYTES_OWN, INBOX_BYTES_SHARED, Inbox, InboxEvent, InboxPermit, Refused, Waiting,
    slow_reader,
};
pub use iq::{UNGUESSABLE_RESOURCE, is_unusual_sender};
pub use message_events::{MessageEvents, content_of, is_news};
pub use message_rules::{
    has_readable_content, is_archive_result, is_transient, should_archive, should_copy, should_store,
};
pub use message_store::{MessageLog, read_stored, stored_bytes};
pub use on_behalf::Sent;
pub use panics::catch_panic;
pub use peers::{
    ActivityGate, ClusterState, DetachResult, DetachedStream, FlushStatus, Forwarder, LockError, LogCursor, Membership,
    Peers, PublishError, Replay, SERVICE_MESSAGE_MAX, SessionEntry, SessionSnapshot, Standalone, Streams,
    TransferError, TransferredSession, Transfers, WorkGuard,
};
pub use pending_acks::{AckGuard, PendingAcks};
pub use pending_requests::RequestError;
pub use policy::Policy;
pub use ports::{Alert, Archive, Expanded, MessageStore, Multicast, Ports, PresenceHandler, Push, Subscriptions};
pub use protocol::xep::Xep;
pub use recent_recipients::RecentRecipients;
pub use recipients::NewRecipients;
pub use resync::{Holder, Resync, Stale};
pub use sender_queues::SenderQueues;
pub use service::{AnswerPermit, DomainTaken, Registration, Service, Services};
pub use session::{ClientInfo, ClientTls, EnteredRoom, Session, Standing};
pub use session_stats::{Acks, SessionStats, Traffic};
pub use session_table::SessionTable;
pub use settings::{DOMAINS, IqSenders, Settings, TrustSettings};
pub use sharing::{Affected, SHARED_CONTACTS_MAX, Share, Sharing, SharingChange, SharingIndex, View};
pub use solicited::is_solicited;
pub use stage::{Point, Stage, Verdict};
pub use stanza_capture::{
    CAPTURED_BYTES_MAX, CAPTURED_STANZAS_MAX, CaptureBatch, CapturedStanza, Direction, StanzaCapture,
};
pub use trace::{
    FoundMessage, FoundStep, FoundTraces, GapCause, Step, Trace, TraceGap, TraceQuery, TraceSearch, TraceSettings,
    Tracer,
};
pub use trust::{Sender, Trust, TrustPolicy, inviters};
pub use undeliverable::{
    ROOM_RETRY_TIME, drop_former_visit, expects_answer, in_doubt, is_in_doubt, is_over_quota, over_quota,
};
pub use view::{Content, ContentBarrier, StanzaView, replace_body, rewrite_texts, without_error_content};

/// The encoding of frames, for extensions that send or store values of their own.
pub mod frame {
    pub use base::rpc::encode;

    pub use crate::peers::frame::bytes;
}

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &sender_queues::BEHIND_HOOKS,
    &published::AWAITING_HOOKS,
    &admission::INBOX,
    &correspondents::REMEMBERED,
    &correspondents::UNWRITTEN,
    &trace::SHARES,
    &trace::UNWRITTEN,
];

/// Size at which a list is cut if it goes to another server, in bytes. Some servers close the stream for a stanza of more
/// than 128 KiB.
pub const REMOTE_ANSWER_BYTES: usize = 120 * 1024;

/// XEPs that routing follows.
pub const XEPS: &[Xep] = &[Xep(334, "1.0.0")];

/// Future in a box, for traits and tables of async functions.
pub type BoxFuture<T> = futures_util::future::BoxFuture<'static, T>;

/// Routes the stanzas of one server.
pub struct Router {
    storage: Storage,
    hosts: Arc<Hosts>,
    accounts: Arc<Accounts>,
    directory: Arc<Directory>,
    services: Arc<Services>,
    session_table: Arc<SessionTable>,
    trust_policy: Arc<TrustPolicy>,
    forwarder: Arc<Forwarder>,
    tracer: Arc<Tracer>,
    message_events: Arc<MessageEvents>,
    access: Arc<AccessControl>,
    admission: Arc<Admission>,
    message_log: Arc<MessageLog>,
    carbons: Arc<Carbons>,
    correspondents: Arc<CorrespondentLog>,
    replayer: Arc<Replayer>,
    delivery: Arc<MessageDelivery>,
    transfers: Arc<Transfers>,
    inbound: Arc<Inbound>,
    own_requests: Arc<OwnRequests>,
    membership: Arc<Membership>,
    trace_search: Arc<TraceSearch>,
    features: Arc<Features>,
    pipeline: Pipeline,
    hook_queues: published::HookQueues,
    device_hooks: Arc<dyn DeviceHooks>,
    hibernation: Arc<dyn Hibernation>,
    settings: Settings,
    cluster_state: Arc<ClusterState>,
    sharing: Arc<Sharing>,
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
        let transfers = Arc::new(Transfers::new(&core, &replayer, &features, &extensions.device_hooks));
        let inbound = Arc::new(Inbound::new(
            &core,
            &admission,
            &correspondents,
            &replayer,
            &features,
            &extensions.device_hooks,
            &transfers,
        ));
        let own_requests = Arc::new(OwnRequests::new(&core));
        let membership = Arc::new(Membership::new(&core, &extensions.device_hooks));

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
            own_requests,
            membership,
            trace_search,
            blocklist: extensions.blocklist,
            abuse_control: extensions.abuse_control,
            features,
            pipeline: Pipeline::new(extensions.stages),
            hook_queues: published::HookQueues::default(),
            device_hooks: extensions.device_hooks,
            hibernation: extensions.hibernation,
        });

        peers::register_rpc(&router);
        trace::register_rpc(&router);
        router.abuse_control.register_rpc(&router);
        router
    }

    /// The database.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// The domains whose accounts are on this server.
    #[must_use]
    pub fn hosts(&self) -> &Hosts {
        &self.hosts
    }

    /// Local accounts.
    #[must_use]
    pub fn accounts(&self) -> &Accounts {
        &self.accounts
    }

    /// Live sessions.
    #[must_use]
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// Services by domain.
    #[must_use]
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// Features, in the order in which they are called.
    #[must_use]
    pub fn features(&self) -> &Features {
        &self.features
    }

    /// Forwards stanzas to other nodes, and accounts for the stored messages that are in flight there.
    #[must_use]
    pub fn forwarder(&self) -> &Forwarder {
        &self.forwarder
    }

    /// The sessions of all nodes.
    #[must_use]
    pub fn session_table(&self) -> &SessionTable {
        &self.session_table
    }

    /// The current index, and the session tables that tell guests from accounts.
    #[must_use]
    pub fn sharing(&self) -> &Sharing {
        &self.sharing
    }

    /// Searches the delivery traces of all nodes.
    #[must_use]
    pub fn trace_search(&self) -> &TraceSearch {
        &self.trace_search
    }

    /// Records delivery traces and writes them to the database.
    #[must_use]
    pub fn tracer(&self) -> &Tracer {
        &self.tracer
    }

    /// Classifies senders as trusted, contacts or strangers.
    #[must_use]
    pub fn trust_policy(&self) -> &TrustPolicy {
        &self.trust_policy
    }

    /// Ensures that every session is backed by a valid login.
    #[must_use]
    pub fn access(&self) -> &AccessControl {
        &self.access
    }

    /// Divides each session's inbox between classes of senders.
    #[must_use]
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Creates the events about messages that webhooks and feeds deliver.
    #[must_use]
    pub fn message_events(&self) -> &MessageEvents {
        &self.message_events
    }

    /// Writes messages to the log, which holds both offline messages and archives.
    #[must_use]
    pub fn message_log(&self) -> &MessageLog {
        &self.message_log
    }

    /// Replays stored messages to sessions, ahead of newer ones.
    #[must_use]
    pub fn replayer(&self) -> &Replayer {
        &self.replayer
    }

    /// Moves sessions between nodes.
    #[must_use]
    pub fn transfers(&self) -> &Transfers {
        &self.transfers
    }

    /// Closes this node's sessions while it is fenced, and republishes them when it joins a cluster.
    #[must_use]
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The handle that features and services get.
    #[must_use]
    pub fn context(self: &Arc<Self>) -> Context {
        self.context_for(None)
    }

    /// Like [`Self::context`], with the [initiator](Flow::initiator) of the stanzas that it sends.
    pub fn context_for(self: &Arc<Self>, initiator: Option<Jid>) -> Context {
        let router = self.clone();
        Context { router, initiator }
    }

    /// Informs the features that their settings may have changed.
    pub async fn announce_settings(self: &Arc<Self>) {
        let cx = self.context();
        for feature in self.features.iter() {
            feature.settings_changed(&cx).await;
        }
    }

    /// Other nodes and their sessions.
    pub fn cluster_state(&self) -> &Arc<ClusterState> {
        &self.cluster_state
    }

    /// Settings of the router.
    #[must_use]
    pub fn settings(&self) -> &Settings {
        &self.settings
    }
}
