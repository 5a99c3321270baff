//! The room service: receives the stanzas for all rooms of this server, and talks to the service on other nodes.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Once, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use base::{
    jobs::{Done, HOUR, Job},
    limits::{Bound, Budget, Limit, Unit},
};
use bytes::Bytes;
use i18n::StaticText;
use parking_lot::Mutex;
use protocol::{Condition, Jid, Stanza, StanzaError, xep::disco::Item};
use router::{Context, Flow, Registration, Router, Service, async_trait};
use storage::{HostId, RoomList, RoomService, RoomServiceConfig, Storage, StorageError};
use tokio::{
    sync::{mpsc::unbounded_channel, watch},
    time::timeout,
};

use crate::{
    absent,
    arrival::is_arrival,
    directory,
    lasting::is_remote,
    lookups::RoomArchive,
    message_memory::MessageMemory,
    occupant_counts::CountTable,
    occupant_store::OccupantStore,
    ownership::Ownership,
    queues::{self, Queue},
    rates::Rates,
    relays::{RelayEvent, Relays},
    room::RoomResync,
    screening,
    settings::LiveSettings,
    standing::counts_by_domain,
    unloaded,
    visits::VisitLog,
    wire::{Content, Message, Packet, Report, STANZA_MAX_BYTES, Update},
};

/// Name of the service among all that talk to other nodes.
pub(crate) const NAME: &str = "rooms";
/// Name of the secret for occupant ids.
const SECRET: &str = "muc-occupant-ids";
/// Rooms that are read at once.
const PAGE_SIZE: u32 = 500;
/// Maximum number of rooms that are loaded at the same time. Each can need megabytes for a moment.
const LOADING_MAX: usize = 8;
/// Those of them that are read for one sender.
const LOADING_SHARE: usize = 2;
/// Time for which a block waits to learn how many occupants it has removed. Slower rooms remove theirs later.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) const LOADING: Limit = Limit {
    name: "muc_loading",
    subject: "Rooms that are read from the database at the same time",
    unit: Unit::Count,
    bounds: &[
        ("node", Bound::Fixed(LOADING_MAX)),
        ("account or remote domain", Bound::Fixed(LOADING_SHARE)),
    ],
    excess: "The stanza waits.",
};

/// The rooms of all hosts. Clones share them.
#[derive(Clone)]
pub struct Rooms(Arc<Inner>);

struct Inner {
    shared: Arc<Shared>,
    resync_registration: Once,
    /// Domains of the rooms, with their services.
    domains: Mutex<BTreeMap<String, (Served, Registration)>>,
}

/// A service for chat rooms.
#[derive(Clone)]
struct Served {
    host: String,
    /// `None` for the main service of the host.
    config: Option<RoomServiceConfig>,
}

/// Parts that all rooms of this node share.
pub(crate) struct Shared {
    pub(crate) settings: LiveSettings,
    pub(crate) ownership: Arc<dyn Ownership>,
    /// Secret of the deployment, for occupant ids.
    pub(crate) key: Arc<[u8]>,
    /// Random number of this process.
    pub(crate) process: u64,
    pub(crate) archive: OnceLock<Arc<dyn RoomArchive>>,
    pub(crate) relays: Relays,
    pub(crate) resync: Arc<RoomResync>,
    /// Stanzas that wait for any room.
    queue: Queue,
    pub(crate) rates: Rates,
    /// Rooms that are being read from the database, by the origin of the sender, or by the room if it is started.
    pub(crate) loading: Budget<String>,
    /// Number of occupants in the rooms that this node runs.
    pub(crate) counts: CountTable,
    /// Memory for the last messages of these rooms.
    pub(crate) messages: MessageMemory,
    /// Locked while the lists of a room are compared with their quota and stored.
    pub(crate) list_growth: tokio::sync::Mutex<()>,
    /// Users who enter and leave them.
    pub(crate) visits: VisitLog,
    /// Those who stay when this node ends.
    pub(crate) occupants: OccupantStore,
    /// Messages that wait for absent members, by room.
    pub(crate) absent: Budget<String>,
    is_draining: AtomicBool,
    is_stopping: AtomicBool,
    /// Has a receiver for each relay that waits for another node to take its remote occupants.
    pub(crate) handing_over: watch::Sender<()>,
}

impl Rooms {
    /// Creates the service. It receives nothing before [`Rooms::serve`].
    ///
    /// # Errors
    /// If the database does not answer.
    ///
    /// # Panics
    /// If the system has no random numbers.
    pub async fn new(
        storage: &Storage,
        settings: LiveSettings,
        ownership: Arc<dyn Ownership>,
    ) -> Result<Self, StorageError> {
        let key = storage
            .secrets()
            .get_or_create(SECRET, || base::random::bytes::<32>().to_vec())
            .await?;
        let shared = Arc::new(Shared {
            settings,
            ownership,
            key: key.into(),
            process: u64::from_be_bytes(base::random::bytes()),
            archive: OnceLock::new(),
            relays: Relays::default(),
            resync: Arc::default(),
            queue: Queue::of_node(),
            rates: Rates::default(),
            loading: Budget::new(&LOADING, LOADING_MAX, LOADING_SHARE),
            counts: CountTable::default(),
            messages: MessageMemory::default(),
            list_growth: tokio::sync::Mutex::default(),
            visits: VisitLog::default(),
            occupants: OccupantStore::default(),
            absent: absent::budget(),
            is_draining: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            handing_over: watch::Sender::new(()),
        });
        Ok(Self(Arc::new(Inner {
            shared,
            resync_registration: Once::new(),
            domains: Mutex::default(),
        })))
    }

    /// Sets the archive that answers queries (XEP-0313). The first one stays.
    pub fn set_archive(&self, archive: Arc<dyn RoomArchive>) {
        let _ = self.0.shared.archive.set(archive);
    }

    /// Takes the domains of the rooms of all hosts, and releases others. Call it again when hosts or settings change.
    pub fn serve(&self, router: &Arc<Router>) {
        let (cx, shared) = (router.context(), &self.0.shared);
        self.0
            .resync_registration
            .call_once(|| cx.resync().register(shared.resync.clone()));
        let settings = shared.settings.load_full();
        let hosts = router.hosts().list();
        let served = |host: &String, config| Served {
            host: host.clone(),
            config,
        };
        let further = router.hosts().room_services();
        let further = further
            .iter()
            .map(|(domain, (host, config))| (domain.clone(), served(host, Some(config.clone()))));
        let main = hosts
            .iter()
            .filter_map(|host| Some((settings.domain_of(host)?, served(host, None))));
        let wanted: BTreeMap<String, Served> = further.chain(main).collect();
        let mut domains = self.0.domains.lock();
        let removed = domains.extract_if(.., |domain, _| !wanted.contains_key(domain));
        for (domain, (Served { host, .. }, _registration)) in removed.collect::<Vec<_>>() {
            shared.relays.stop_domain(&cx, &domain);
            if let Some(host) = host.parse::<Jid>().ok().filter(|_| !hosts.contains(&host)) {
                shared.relays.notify_all(&cx, || RelayEvent::Forget(host.clone()));
            }
        }
        for (domain, served) in wanted {
            if let Some((known, _)) = domains.get_mut(&domain) {
                *known = served;
                continue;
            }
            match router.services().register(&domain, Arc::new(self.clone())) {
                Ok(registration) => _ = domains.insert(domain, (served, registration)),
                Err(error) => tracing::warn!(
                    target: "muc", %error,
                    "a service for chat rooms is not available; change its subdomain"
                ),
            }
        }
    }

    /// The job that calls [`Rooms::clean_up`].
    #[must_use]
    pub fn job(&self, router: &Arc<Router>) -> Job {
        Job::new(
            StaticText("Delete leftover chat room data"),
            HOUR,
            (self.clone(), router.context()),
            |(rooms, cx)| async move {
                rooms.clean_up(&cx).await?;
                Ok(Done::quietly())
            },
        )
    }

    /// Deletes what is left over: the remains of destroyed rooms, and old visits. Starts the rooms whose lasting
    /// occupants have no node, and orphaned temporary rooms, which delete themselves unless somebody rejoins. One node
    /// has to call it from time to time.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn clean_up(&self, cx: &Context) -> Result<(), StorageError> {
        let shared = &self.0.shared;
        let reserved_since = cx.storage().cutoff_days(shared.settings.load().reserved_days);
        cx.storage().rooms().delete_remains(reserved_since).await?;
        let visits_since = cx.storage().cutoff_days(shared.settings.load().visit_days);
        cx.storage().rooms().delete_visits(visits_since).await?;
        let domains: Vec<String> = self.0.domains.lock().keys().cloned().collect();
        for domain in domains {
            for list in [RoomList::Occupied, RoomList::Temporary] {
                self.check_rooms(cx, &domain, list).await?;
            }
        }
        Ok(())
    }

    async fn check_rooms(&self, cx: &Context, domain: &str, list: RoomList) -> Result<(), StorageError> {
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
                let Ok(address) = Jid::from_parts(Some(room.name.as_str()), domain, None) else {
                    continue;
                };
                if shared.ownership.owner(address.as_str()).is_none() {
                    shared.relays.send(cx, shared, &address, RelayEvent::Check);
                }
            }
        }
    }

    /// Call this before disconnecting clients for a shutdown. Temporary rooms then wait [`rejoin_secs`] for those
    /// clients instead of ending with them.
    ///
    /// [`rejoin_secs`]: crate::Settings::rejoin_secs
    pub fn begin_drain(&self) {
        self.0.shared.is_draining.store(true, Ordering::Release);
    }

    /// Hands the rooms of this node over to other nodes. Without another node, remote occupants are told that the service
    /// stops. [`Rooms::stopped`] waits until that is done.
    pub fn stop(&self, cx: &Context) {
        self.0.shared.is_stopping.store(true, Ordering::Release);
        self.0.shared.relays.notify_all(cx, || RelayEvent::Stop);
    }

    /// Waits for the end of [`Rooms::stop`]. Then this node sends no more stanzas of rooms to other servers.
    pub async fn stopped(&self, router: &Router) {
        router.settled().await;
        self.0.shared.handing_over.closed().await;
    }

    /// Number of occupants in the rooms that this node runs.
    pub(crate) fn count_table(&self) -> &CountTable {
        &self.0.shared.counts
    }

    /// Whether there are rooms at this domain.
    pub(crate) fn has_domain(&self, domain: &str) -> bool {
        self.0.domains.lock().contains_key(domain)
    }

    /// Removes the users on the server's block list from the rooms that this node runs. Returns their number.
    pub(crate) async fn remove_blocked(&self, cx: &Context) -> u64 {
        // Each room answers once.
        let (answer, mut answers) = unbounded_channel();
        let relays = &self.0.shared.relays;
        relays.notify_all(cx, || RelayEvent::RemoveBlocked(answer.clone()));
        drop(answer);
        let mut removed = 0;
        let counting = async {
            while let Some(count) = answers.recv().await {
                removed += count;
            }
        };
        let _ = timeout(REMOVAL_TIMEOUT, counting).await;
        removed
    }

    /// Removes a deleted account from all rooms that are in memory, on all nodes.
    pub(crate) fn forget(&self, cx: &Context, account: &Jid) {
        let message = Message::Forget(account.clone());
        for node in cx.nodes() {
            // A node that does not get it is dead, or will be soon.
            let _ = cx.send_to_service(node, &message);
        }
        self.0
            .shared
            .relays
            .notify_all(cx, || RelayEvent::Forget(account.clone()));
    }

    /// Tells the rooms of this node that groups have changed. There may be thousands of rooms, so the database is asked
    /// once for all that have no groups of their own.
    pub(crate) async fn groups_changed(&self, cx: &Context) {
        // If the database does not answer, each room asks it later.
        let groups = cx.storage().rooms().group_affiliations().await;
        let groups = groups.ok().map(Arc::new);
        let relays = &self.0.shared.relays;
        relays.notify_all(cx, || RelayEvent::GroupsChanged(groups.clone()));
    }
}

impl Shared {
    /// Whether this node is disconnecting its clients for a shutdown.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Acquire)
    }

    /// Whether this node stops, and must not run any more rooms.
    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Host that a room belongs to.
    pub(crate) fn host_of(&self, cx: &Context, room: &Jid) -> Option<HostId> {
        Some(self.service_at(cx, room.domain())?.host)
    }

    /// The service with this domain.
    pub(crate) fn service_at(&self, cx: &Context, domain: &str) -> Option<RoomService> {
        let main = domain.strip_prefix(self.settings.load().subdomain.as_str());
        if let Some(host) = main.and_then(|rest| cx.hosts().id(rest.strip_prefix('.')?)) {
            return Some(host.into());
        }
        let further = cx.hosts().room_services();
        let (host, config) = further.get(domain)?;
        Some(RoomService {
            host: cx.hosts().id(host)?,
            subdomain: config.subdomain.clone(),
        })
    }

    /// Sends the service on another node something about a room. Returns false if that node is dead or too far behind.
    pub(crate) fn send(&self, cx: &Context, node: u64, room: &Jid, content: Content) -> bool {
        let room = room.clone();
        let message = Message::Room(Packet { room, content });
        cx.send_to_service(node, &message)
    }

    /// Whether a client of this server has no session any more, on any node. Nothing is known of other clients.
    pub(crate) fn is_gone(&self, cx: &Context, client: &Jid) -> bool {
        cx.hosts().contains(client.domain()) && cx.node_of(client).is_none()
    }

    fn receive_packet(self: &Arc<Self>, cx: &Context, node: u64, Packet { room, content }: Packet) {
        let answer = match &content {
            // These may concern somebody whose session has moved here, so they start a relay.
            Content::Update(_) => {
                let event = RelayEvent::Packet {
                    node: Some(node),
                    content,
                };
                return self.relays.send(cx, self, &room, event);
            }
            Content::Claimed { .. } => Some(Content::Report(Report {
                is_complete: true,
                ..Report::default()
            })),
            Content::Request(_) | Content::Report(_) => Some(Content::NotOwner),
            Content::NotOwner | Content::Moved { .. } | Content::Delivered(_) => None,
        };
        let event = RelayEvent::Packet {
            node: Some(node),
            content,
        };
        if !self.relays.notify(cx, &room, event)
            && let Some(answer) = answer
        {
            self.send(cx, node, &room, answer);
        }
    }
}

/// A remote session enters a room. Any node may have served it before, and may still try to tell it of its removal.
fn withdraw_removal(cx: &Context, room: Jid, session: Jid) {
    cx.withdraw_removal(&room, &session);
    let message = Message::Entering { room, session };
    for node in cx.nodes() {
        // A node that does not get it is dead, or will be soon.
        let _ = cx.send_to_service(node, &message);
    }
}

#[async_trait]
impl Service for Rooms {
    fn is_relay(&self) -> bool {
        true
    }

    async fn receive(&self, cx: &Context, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        let shared = &self.0.shared;
        let Some(to) = flow.stanza.to.clone() else {
            return Ok(());
        };
        if to.local().is_none() {
            return directory::receive(cx, shared, flow).await;
        }
        if absent::is_bounce(&flow.stanza) {
            return Ok(());
        }
        // A room answers no probes. It believes those of this server, which say where a session is.
        let is_from_outside = || flow.sender.is_some() || flow.stanza.from.as_ref().is_some_and(|it| is_remote(cx, it));
        if is_arrival(&flow.stanza) && is_from_outside() {
            return Ok(());
        }
        let room = to.to_bare();
        let queue = shared.relays.queue_of(&room);
        let is_running = queue.is_some() || shared.ownership.owner(room.as_str()).is_some();
        let is_join = unloaded::is_join(&flow.stanza);
        if is_join {
            self.check_room_limit(cx, &flow.stanza)?;
        }
        if !is_running && !is_join && unloaded::answer(cx, shared, &room, &flow.stanza).await {
            return Ok(());
        }
        let from = flow.stanza.from.as_ref().ok_or(Condition::BadRequest)?;
        if flow.stanza.size() > STANZA_MAX_BYTES {
            let text = "the stanza is too large for a room";
            return Err(StanzaError::with_text(Condition::PolicyViolation, text));
        }
        if !is_running && counts_by_domain(cx, from) {
            shared.rates.of_start(cx.trust_policy().origin(from)).pay(cx, from)?;
        }
        let is_from_room = from.local().is_some() && self.has_domain(from.domain());
        let entering = (is_join && is_remote(cx, from)).then(|| from.clone());
        let reserved = queues::reserve(cx, (&shared.queue, queue.as_ref()), &mut flow.stanza, is_from_room).await?;
        if let Some(session) = entering {
            withdraw_removal(cx, room.clone(), session);
        }
        shared.relays.send_stanza(cx, shared, &room, flow, reserved);
        Ok(())
    }

    async fn final_recipients(&self, cx: &Context, stanza: &Stanza) -> Result<Vec<Jid>, StanzaError> {
        screening::final_recipients(self, cx, stanza).await
    }

    fn has_rooms_of(&self, domain: &str, host: &str) -> bool {
        let domains = self.0.domains.lock();
        domains
            .get(domain)
            .is_some_and(|(served, _)| served.host == host && served.config.is_none())
    }

    fn disco_item(&self, domain: &str, host: &str) -> Option<Item> {
        let domains = self.0.domains.lock();
        let (served, _) = domains.get(domain).filter(|(served, _)| served.host == host)?;
        let is_hidden = served.config.as_ref().is_some_and(|config| config.is_hidden);
        Some(Item {
            jid: domain.parse().ok().filter(|_| !is_hidden)?,
            node: None,
            name: Some(directory::title(served.config.as_ref()).to_owned()),
        })
    }

    fn name(&self) -> &'static str {
        NAME
    }

    async fn node_message(&self, cx: &Context, node: u64, message: Bytes) {
        match base::rpc::decode(node, &message) {
            Some(Message::Room(packet)) => self.0.shared.receive_packet(cx, node, packet),
            Some(Message::Forget(address)) => {
                self.0
                    .shared
                    .relays
                    .notify_all(cx, || RelayEvent::Forget(address.clone()));
            }
            Some(Message::Entering { room, session }) => cx.withdraw_removal(&room, &session),
            None => {}
        }
    }

    fn register_rpc(&self, handlers: &base::rpc::Handlers) {
        self.0.shared.counts.register_rpc(handlers);
    }

    async fn messages_undelivered(&self, cx: &Context, node: u64, messages: Vec<Bytes>) {
        for message in messages {
            if let Some(Message::Room(Packet { room, content })) = base::rpc::decode(node, &message)
                && let Content::Update(Update { deliveries, .. }) = content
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
