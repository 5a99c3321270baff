//! The MUC service, which receives the stanzas for all of this server's rooms and exchanges messages with the service
//! on peer nodes.
//!
//! Each room runs on a single *owner node*. The service hands a stanza to the room's *relay*, a task on this node that
//! forwards it to the owner node and delivers the responses.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Once, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use base::{
    jobs::{HOUR, Job, JobSuccess},
    limits::{Bound, Budget, Limit, Unit},
};
use bytes::Bytes;
use i18n::StaticText;
use parking_lot::Mutex;
use protocol::{Condition, Jid, Stanza, StanzaError, xep::disco::Item};
use router::{Context, Registration, Router, RoutingState, Service, async_trait};
use storage::{HostId, RoomList, RoomService, RoomServiceConfig, Storage, StorageError};
use tokio::{
    sync::{mpsc::unbounded_channel, watch},
    time::timeout,
};

use crate::{
    directory,
    durable_occupancy::is_remote,
    history_budget::HistoryBudget,
    lookups::RoomArchive,
    occupant_counts::CountTable,
    occupant_store::OccupantStore,
    offline_members,
    ownership::Ownership,
    policy_hooks,
    queues::{self, QueueBudget},
    rate_limits::RateLimiters,
    relay_registry::{RelayEvent, Relays},
    room::RoomResync,
    session_transfer::{confirm_when_queued, expected_nick, is_arrival, is_joining},
    settings::LiveSettings,
    throttle,
    trust_level::is_limited_by_domain,
    unloaded,
    visit_log::VisitLog,
    wire::{MAX_STANZA_BYTES, Message, Packet, Payload, Report, Update},
};

/// Service name used to route messages between nodes.
pub(crate) const NAME: &str = "rooms";
/// Name of the stored secret from which occupant IDs are derived.
const SECRET_NAME: &str = "muc-occupant-ids";
/// Number of rooms fetched per database query.
const PAGE_SIZE: u32 = 500;
/// Maximum number of concurrent room loads. Each can briefly use several megabytes.
const MAX_LOADS: usize = 8;
/// Maximum number of concurrent room loads for a single sender.
const MAX_LOADS_PER_SENDER: usize = 2;
/// Time to wait for rooms to report how many blocked occupants they removed. Slower rooms still remove theirs.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const CONCURRENT_LOADS: Limit = Limit {
    name: "muc_loading",
    subject: "Rooms being loaded from the database concurrently",
    unit: Unit::Count,
    bounds: &[
        ("node", Bound::Fixed(MAX_LOADS)),
        ("account or remote domain", Bound::Fixed(MAX_LOADS_PER_SENDER)),
    ],
    when_exceeded: "The stanza waits.",
};

/// Handle to the MUC service for all virtual hosts. Clones share the same rooms.
#[derive(Clone)]
pub struct Rooms(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    resync_registration: Once,
    /// The MUC domains registered with the router.
    domains: Mutex<BTreeMap<String, (ServiceDomain, Registration)>>,
}

/// The host and settings of one MUC domain.
#[derive(Clone)]
struct ServiceDomain {
    host: String,
    /// `None` for the host's main service.
    config: Option<RoomServiceConfig>,
}

/// State shared by all rooms and relays on this node.
pub(crate) struct Shared {
    pub(crate) settings: LiveSettings,
    pub(crate) ownership: Arc<dyn Ownership>,
    /// Deployment-wide secret for deriving occupant IDs.
    pub(crate) hmac_key: Arc<[u8]>,
    /// Random ID of this process.
    pub(crate) process_id: u64,
    pub(crate) archive: OnceLock<Arc<dyn RoomArchive>>,
    pub(crate) relays: Relays,
    pub(crate) resync: Arc<RoomResync>,
    /// Node-wide budget for queued stanzas.
    queue: QueueBudget,
    pub(crate) rate_limiters: RateLimiters,
    /// Limits concurrent room loads. Keyed by the sender's account or remote domain, or by room JID when a room task
    /// loads its own state.
    pub(crate) load_budget: Budget<String>,
    /// Occupant counts for the rooms that this node owns.
    pub(crate) counts: CountTable,
    /// Memory budget for the rooms' history caches.
    pub(crate) history_budget: HistoryBudget,
    /// Serializes checks of the per-creator quota for affiliations and hats. Held until the checked change is stored.
    pub(crate) list_quota_lock: tokio::sync::Mutex<()>,
    /// Background writer for joins and leaves.
    pub(crate) visit_log: VisitLog,
    /// Background writer for the occupants that must survive a node failure.
    pub(crate) occupant_store: OccupantStore,
    /// Memory budget for messages queued for absent members, keyed by room JID.
    pub(crate) absent_budget: Budget<String>,
    is_draining: AtomicBool,
    is_stopping: AtomicBool,
    /// Tracks the handover of remote occupants to peers during shutdown. Each relay holds a receiver until it has
    /// finished.
    pub(crate) pending_handovers: watch::Sender<()>,
}

impl Rooms {
    /// Creates the service. It receives no stanzas until [`Rooms::serve`] is called.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    ///
    /// # Panics
    /// Panics if the system's random number generator is unavailable.
    pub async fn new(
        storage: &Storage,
        settings: LiveSettings,
        ownership: Arc<dyn Ownership>,
    ) -> Result<Self, StorageError> {
        let hmac_key = storage
            .secrets()
            .get_or_create(SECRET_NAME, || base::random::bytes::<32>().to_vec())
            .await?;
        let shared = Arc::new(Shared {
            settings,
            ownership,
            hmac_key: hmac_key.into(),
            process_id: u64::from_be_bytes(base::random::bytes()),
            archive: OnceLock::new(),
            relays: Relays::default(),
            resync: Arc::default(),
            queue: QueueBudget::for_node(),
            rate_limiters: RateLimiters::default(),
            load_budget: Budget::new(&CONCURRENT_LOADS, MAX_LOADS, MAX_LOADS_PER_SENDER),
            counts: CountTable::default(),
            history_budget: HistoryBudget::default(),
            list_quota_lock: tokio::sync::Mutex::default(),
            visit_log: VisitLog::default(),
            occupant_store: OccupantStore::default(),
            absent_budget: offline_members::budget(),
            is_draining: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            pending_handovers: watch::Sender::new(()),
        });
        Ok(Self(Arc::new(Inner {
            shared,
            resync_registration: Once::new(),
            domains: Mutex::default(),
        })))
    }

    /// Sets the handler for archive queries (XEP-0313). Only the first call has any effect.
    pub fn set_archive(&self, archive: Arc<dyn RoomArchive>) {
        let _ = self.0.shared.archive.set(archive);
    }

    /// Registers every host's MUC domains with the router and unregisters obsolete ones. Call this again whenever hosts
    /// or properties change.
    pub fn serve(&self, router: &Arc<Router>) {
        let cx = router.context();
        let shared = &self.0.shared;
        self.0
            .resync_registration
            .call_once(|| cx.resync().register(shared.resync.clone()));

        let settings = shared.settings.load_full();
        let hosts = router.hosts().list();
        let service_domain = |host: &String, config| ServiceDomain {
            host: host.clone(),
            config,
        };
        let additional = router.hosts().room_services();
        let additional = additional
            .iter()
            .map(|(domain, (host, config))| (domain.clone(), service_domain(host, Some(config.clone()))));
        let main = hosts
            .iter()
            .filter_map(|host| Some((settings.service_domain(host)?, service_domain(host, None))));
        let configured_domains: BTreeMap<String, ServiceDomain> = additional.chain(main).collect();

        let mut domains = self.0.domains.lock();
        let removed = domains.extract_if(.., |domain, _| !configured_domains.contains_key(domain));
        for (domain, (ServiceDomain { host, .. }, _registration)) in removed.collect::<Vec<_>>() {
            shared.relays.stop_domain(&cx, &domain);
            if !hosts.contains(&host)
                && let Ok(host) = host.parse::<Jid>()
            {
                shared.relays.notify_all(&cx, || RelayEvent::Purge(host.clone()));
            }
        }

        for (domain, service_domain) in configured_domains {
            if let Some((existing, _)) = domains.get_mut(&domain) {
                *existing = service_domain;
                continue;
            }
            match router.services().register(&domain, Arc::new(self.clone())) {
                Ok(registration) => _ = domains.insert(domain, (service_domain, registration)),
                Err(error) => tracing::warn!(
                    target: "muc", %error,
                    "failed to register chat room service; change its subdomain"
                ),
            }
        }
    }

    /// Returns the hourly scheduled job that runs [`Rooms::clean_up`].
    #[must_use]
    pub fn job(&self, router: &Arc<Router>) -> Job {
        Job::new(
            StaticText("Delete leftover chat room data"),
            HOUR,
            (self.clone(), router.context()),
            |(rooms, cx)| async move {
                rooms.clean_up(&cx).await?;
                Ok(JobSuccess::without_summary())
            },
        )
    }

    /// Deletes expired visit log entries and the leftover data of destroyed rooms. Must be run periodically on one
    /// node.
    ///
    /// Also starts two kinds of rooms that a crash may have left without an owner node: rooms that have stored
    /// occupants, and temporary rooms. The latter then delete themselves unless an occupant rejoins.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn clean_up(&self, cx: &Context) -> Result<(), StorageError> {
        let shared = &self.0.shared;
        let reserved_since = cx.storage().cutoff_days(shared.settings.load().reserved_days);
        cx.storage().rooms().purge_destroyed(reserved_since).await?;
        let visits_since = cx.storage().cutoff_days(shared.settings.load().visit_days);
        cx.storage().rooms().delete_visits(visits_since).await?;
        let domains: Vec<String> = self.0.domains.lock().keys().cloned().collect();
        for domain in domains {
            for list in [RoomList::Occupied, RoomList::Temporary] {
                self.start_orphaned_rooms(cx, &domain, list).await?;
            }
        }
        Ok(())
    }

    async fn start_orphaned_rooms(&self, cx: &Context, domain: &str, list: RoomList) -> Result<(), StorageError> {
        let shared = &self.0.shared;
        let Some(service) = shared.service_at(cx, domain) else {
            return Ok(());
        };
        let mut last = String::new();
        loop {
            let rooms = cx
                .storage()
                .rooms()
                .list(service.clone(), list, &last, PAGE_SIZE)
                .await?;
            let Some(end) = rooms.last() else { return Ok(()) };
            last.clone_from(&end.name);
            for room in rooms {
                let Ok(jid) = Jid::from_parts(Some(room.name.as_str()), domain, None) else {
                    continue;
                };
                if shared.ownership.owner(jid.as_str()).is_none() {
                    shared.relays.send(cx, shared, &jid, RelayEvent::EnsureOwner);
                }
            }
        }
    }

    /// Marks the node as draining. Call this before disconnecting clients for a shutdown, so that temporary rooms wait
    /// [`rejoin_secs`] for those clients instead of being deleted.
    ///
    /// [`rejoin_secs`]: crate::Settings::rejoin_secs
    pub fn begin_drain(&self) {
        self.0.shared.is_draining.store(true, Ordering::Release);
    }

    /// Starts handing this node's rooms over to its peers. If there are none, remote occupants are notified of the
    /// shutdown. Use [`Rooms::stopped`] to wait for completion.
    pub fn stop(&self, cx: &Context) {
        self.0.shared.is_stopping.store(true, Ordering::Release);
        self.0.shared.relays.notify_all(cx, || RelayEvent::Stop);
    }

    /// Waits for [`Rooms::stop`] to complete, after which this node sends no more room stanzas to remote servers.
    pub async fn stopped(&self, router: &Router) {
        router.settled().await;
        self.0.shared.pending_handovers.closed().await;
    }

    pub(crate) fn count_table(&self) -> &CountTable {
        &self.0.shared.counts
    }

    pub(crate) fn relays(&self) -> &Relays {
        &self.0.shared.relays
    }

    /// Returns whether `domain` is one of this server's MUC domains.
    pub(crate) fn has_domain(&self, domain: &str) -> bool {
        self.0.domains.lock().contains_key(domain)
    }

    /// Removes blocklisted users from the rooms that this node owns. Returns the number of occupants removed.
    pub(crate) async fn remove_blocked(&self, cx: &Context) -> u64 {
        // Effectively bounded, because each room replies once.
        let (response, mut responses) = unbounded_channel();
        let relays = &self.0.shared.relays;
        relays.notify_all(cx, || RelayEvent::RemoveBlocked(response.clone()));
        drop(response);
        let mut removed = 0;
        let sum_responses = async {
            while let Some(count) = responses.recv().await {
                removed += count;
            }
        };
        let _ = timeout(REMOVAL_TIMEOUT, sum_responses).await;
        removed
    }

    /// Removes a deleted account from all loaded rooms across the cluster.
    pub(crate) fn purge_account(&self, cx: &Context, account: &Jid) {
        let message = Message::Purge(account.clone());
        for node in cx.nodes() {
            // A peer that misses this message has failed or is about to.
            let _ = cx.send_to_service(node, &message);
        }
        self.0
            .shared
            .relays
            .notify_all(cx, || RelayEvent::Purge(account.clone()));
    }

    /// Notifies this node's rooms that groups have changed. There may be thousands of rooms, so a single query serves
    /// all those that have no groups of their own.
    pub(crate) async fn groups_changed(&self, cx: &Context) {
        // On failure, each room falls back to its own query.
        let groups = cx.storage().rooms().group_affiliations().await;
        let groups = groups.ok().map(Arc::new);
        let relays = &self.0.shared.relays;
        relays.notify_all(cx, || RelayEvent::GroupsChanged(groups.clone()));
    }
}

impl Shared {
    /// Returns whether this node is disconnecting its clients for a shutdown.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Acquire)
    }

    /// Returns whether this node is shutting down and must not claim any more rooms.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Returns the virtual host that `room` belongs to.
    pub(crate) fn room_host(&self, cx: &Context, room: &Jid) -> Option<HostId> {
        Some(self.service_at(cx, room.domain())?.host)
    }

    /// Resolves `domain` to a host's main or additional MUC service.
    pub(crate) fn service_at(&self, cx: &Context, domain: &str) -> Option<RoomService> {
        let main = domain.strip_prefix(self.settings.load().subdomain.as_str());
        if let Some(host) = main.and_then(|rest| cx.hosts().id(rest.strip_prefix('.')?)) {
            return Some(host.into());
        }
        let additional = cx.hosts().room_services();
        let (host, config) = additional.get(domain)?;
        Some(RoomService {
            host: cx.hosts().id(host)?,
            subdomain: config.subdomain.clone(),
        })
    }

    /// Sends a room packet to a peer. Returns `false` if the peer has failed or is too far behind.
    pub(crate) fn send(&self, cx: &Context, node: u64, room: &Jid, payload: Payload) -> bool {
        let room = room.clone();
        let message = Message::Room(Packet { room, payload });
        cx.send_to_service(node, &message)
    }

    /// Returns whether a local client no longer has a session on any node. Always `false` for remote clients.
    pub(crate) fn is_gone(&self, cx: &Context, client: &Jid) -> bool {
        cx.hosts().contains(client.domain()) && cx.session_node(client).is_none()
    }

    /// Passes a peer's packet to the room's relay, or replies directly if this node has none.
    fn receive_packet(self: &Arc<Self>, cx: &Context, node: u64, Packet { room, payload }: Packet) {
        let response = match &payload {
            // These may concern a session that has just moved, so start a relay if necessary.
            Payload::Update(_) | Payload::Moved(_) | Payload::MovedAway(_) | Payload::Delivered(_) => {
                let event = RelayEvent::Packet {
                    node: Some(node),
                    payload,
                };
                return self.relays.send(cx, self, &room, event);
            }
            Payload::Forwarded(moved) => return confirm_when_queued(cx, self, &room, moved.clone()),
            Payload::Claimed { .. } => Some(Payload::Report(Report {
                is_last_part: true,
                ..Report::default()
            })),
            Payload::Request(_) | Payload::Report(_) => Some(Payload::NotOwner),
            Payload::NotOwner => None,
        };
        let event = RelayEvent::Packet {
            node: Some(node),
            payload,
        };
        if !self.relays.notify(cx, &room, event)
            && let Some(response) = response
        {
            self.send(cx, node, &room, response);
        }
    }
}

/// Cancels any unavailable presence that is still queued for a remote session that is rejoining, since the client would
/// mistake it for a new removal. Any node may have served the session before, so all are notified.
fn withdraw_removal(cx: &Context, room: Jid, session: Jid) {
    cx.withdraw_removal(&room, &session);
    let message = Message::RemoteJoin { room, session };
    for node in cx.nodes() {
        // A peer that misses this message has failed or is about to.
        let _ = cx.send_to_service(node, &message);
    }
}

#[async_trait]
impl Service for Rooms {
    fn is_relay(&self) -> bool {
        true
    }

    async fn receive(&self, cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        let shared = &self.0.shared;
        let Some(to) = flow.stanza.to.clone() else {
            return Ok(());
        };
        if to.local().is_none() {
            return directory::receive(cx, shared, flow).await;
        }
        if offline_members::is_bounce(&flow.stanza) {
            return Ok(());
        }
        // The server uses presence probes internally to announce that a session has moved (see `session_transfer`).
        // Rooms trust these, so drop any probe from a client or remote server.
        let is_from_outside =
            || flow.sender_session.is_some() || flow.stanza.from.as_ref().is_some_and(|jid| is_remote(cx, jid));
        if is_arrival(&flow.stanza) && is_from_outside() {
            return Ok(());
        }

        let room = to.to_bare();
        if !throttle::wait_for_turn(cx, shared, &room, flow).await? {
            return Ok(());
        }

        let queue = shared.relays.queue_budget(&room);
        let is_running = queue.is_some() || shared.ownership.owner(room.as_str()).is_some();
        let is_join = unloaded::is_join(&flow.stanza);
        if is_join {
            self.check_room_limit(cx, &flow.stanza)?;
        }
        let starts_room = is_join || is_joining(&flow.stanza) || expected_nick(&flow.stanza).is_some();
        if !is_running && !starts_room && unloaded::handle(cx, shared, &room, &flow.stanza).await {
            return Ok(());
        }

        let from = flow.stanza.from.as_ref().ok_or(Condition::BadRequest)?;
        if flow.stanza.size() > MAX_STANZA_BYTES {
            let text = "the stanza is too large for a room";
            return Err(StanzaError::with_text(Condition::PolicyViolation, text));
        }
        if !is_running && is_limited_by_domain(cx, from) {
            shared
                .rate_limiters
                .start_costs(cx.trust_policy().origin(from))
                .charge(cx, from)?;
        }

        let is_from_room = from.local().is_some() && self.has_domain(from.domain());
        let remote_joiner = (is_join && is_remote(cx, from)).then(|| from.clone());
        let reservation = queues::reserve(cx, (&shared.queue, queue.as_ref()), &mut flow.stanza, is_from_room).await?;
        if let Some(session) = remote_joiner {
            withdraw_removal(cx, room.clone(), session);
        }
        shared.relays.send_stanza(cx, shared, &room, flow, reservation);
        Ok(())
    }

    async fn final_recipients(&self, cx: &Context, stanza: &Stanza) -> Result<Vec<Jid>, StanzaError> {
        let recipients = policy_hooks::final_recipients(self, cx, stanza).await;
        recipients.map_err(|error| match &stanza.to {
            Some(to) => error.generated_by(to.to_bare()),
            None => error,
        })
    }

    fn is_main_room_service(&self, domain: &str, host: &str) -> bool {
        let domains = self.0.domains.lock();
        domains
            .get(domain)
            .is_some_and(|(service, _)| service.host == host && service.config.is_none())
    }

    fn disco_item(&self, domain: &str, host: &str) -> Option<Item> {
        let domains = self.0.domains.lock();
        let (service, _) = domains.get(domain).filter(|(service, _)| service.host == host)?;
        if service.config.as_ref().is_some_and(|config| config.is_hidden) {
            return None;
        }
        Some(Item {
            jid: domain.parse().ok()?,
            node: None,
            name: Some(directory::title(service.config.as_ref()).to_owned()),
        })
    }

    fn name(&self) -> &'static str {
        NAME
    }

    async fn on_peer_message(&self, cx: &Context, node: u64, message: Bytes) {
        match base::rpc::decode(node, &message) {
            Some(Message::Room(packet)) => self.0.shared.receive_packet(cx, node, packet),
            Some(Message::Purge(jid)) => {
                self.0.shared.relays.notify_all(cx, || RelayEvent::Purge(jid.clone()));
            }
            Some(Message::RemoteJoin { room, session }) => cx.withdraw_removal(&room, &session),
            None => {}
        }
    }

    fn register_rpc(&self, handlers: &base::rpc::Handlers) {
        self.0.shared.counts.register_rpc(handlers);
    }

    async fn messages_undelivered(&self, cx: &Context, node: u64, messages: Vec<Bytes>) {
        for message in messages {
            if let Some(Message::Room(Packet { room, payload })) = base::rpc::decode(node, &message)
                && let Payload::Update(Update { deliveries, .. }) = payload
            {
                let event = RelayEvent::Undelivered { node, deliveries };
                self.0.shared.relays.notify(cx, &room, event);
            }
        }
    }

    async fn nodes_changed(&self, cx: &Context) {
        self.0.shared.relays.notify_all(cx, || RelayEvent::NodesChanged);
    }
}
