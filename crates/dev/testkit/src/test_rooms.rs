//! MUC support for [`Harness`] and [`ClusterHarness`].

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use im::RoomArchives;
use muc::{LiveSettings, Ownership, RoomArchive, RoomClaim, RoomClaimOutcome, Rooms, RoomsFeature, Settings};
use parking_lot::Mutex;
use router::{Account, Context, Feature, Router, Session, SharedGroupChange, async_trait};

use crate::{
    test_cluster::ClusterHarness,
    test_router::{Client, Harness},
};

/// Polling interval for changes to room claims.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A standalone node with MUC services at `conference.localhost` and `conference.example.net`.
pub struct RoomHarness {
    /// The underlying router harness.
    pub harness: Harness,
    /// The MUC service under test.
    pub rooms: Rooms,
    /// Live MUC settings, which tests may change at any time.
    pub settings: LiveSettings,
    table: RoomTable,
}

impl RoomHarness {
    /// Starts a server with default settings.
    pub async fn open() -> Self {
        Self::with_settings(Settings::default()).await
    }

    /// Starts a server with custom MUC settings.
    pub async fn with_settings(settings: Settings) -> Self {
        Self::with_archive(settings, None).await
    }

    /// Starts a server with custom MUC settings and, optionally, a custom room archive.
    pub async fn with_archive(settings: Settings, archive: Option<Arc<dyn RoomArchive>>) -> Self {
        let feature = Arc::new(RoomFeature::default());
        let harness = Harness::with_feature(Arc::clone(&feature) as _).await;
        let settings = settings.live();
        let table = RoomTable::default();
        let rooms = serve(&harness, &settings, &table, archive).await;
        feature.attach(&rooms);
        Self {
            harness,
            rooms,
            settings,
            table,
        }
    }

    /// Adds a MUC service to an existing router. Its rooms are not notified of account or group changes.
    pub async fn from_harness(harness: Harness) -> Self {
        let settings = Settings::default().live();
        let table = RoomTable::default();
        let rooms = serve(&harness, &settings, &table, None).await;
        Self {
            harness,
            rooms,
            settings,
            table,
        }
    }

    /// Waits until an empty room has been unloaded from memory. Requires a short [`Settings::unload_after_secs`].
    pub async fn wait_until_unloaded(&self, room: &str) {
        while self.table.0.lock().claims.contains_key(room) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Binds an available client whose actions return only after the rooms have processed them.
    pub async fn online(&self, full: &str) -> Client {
        self.harness.online(full).await.waiting_for_tasks()
    }

    /// Binds an available client, joins a room as `occupant` (`room@service/nick`) and discards the responses.
    pub async fn occupant(&self, full: &str, occupant: &str) -> Client {
        let mut client = self.online(full).await;
        client.sends(&join(occupant)).await;
        client.skips();
        client
    }

    /// Like [`RoomHarness::occupant`], but creates the room and accepts its default configuration.
    pub async fn owner(&self, full: &str, occupant: &str) -> Client {
        let mut client = self.occupant(full, occupant).await;
        client.sends(&accept_defaults(occupant)).await;
        client.skips();
        client
    }
}

/// Builds the presence that joins a room as `occupant`.
#[must_use]
pub fn join(occupant: &str) -> String {
    format!("<presence to='{occupant}'><x xmlns='http://jabber.org/protocol/muc'/></presence>")
}

/// Builds the owner request that accepts a new room's default configuration (XEP-0045 §10.1.2). Any nickname in `room`
/// is ignored.
#[must_use]
pub fn accept_defaults(room: &str) -> String {
    let room = room.split('/').next().unwrap_or_default();
    format!(
        "<iq type='set' id='open' to='{room}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
         <x xmlns='jabber:x:data' type='submit'/></query></iq>"
    )
}

/// Builds a room registration that opts in to or out of receiving the room's messages while absent.
#[must_use]
pub fn offline_delivery_registration(room: &str, nick: &str, enabled: bool) -> String {
    format!(
        "<iq type='set' id='r' to='{room}'><query xmlns='jabber:iq:register'><x xmlns='jabber:x:data' type='submit'>\
         <field var='FORM_TYPE'><value>http://jabber.org/protocol/muc#register</value></field>\
         <field var='muc#register_roomnick'><value>{nick}</value></field>\
         <field var='{{http://tigase.org/protocol/muc}}offline'><value>{enabled}</value></field></x></query></iq>"
    )
}

impl ClusterHarness {
    /// Starts a MUC service on every node and returns the services in node order.
    pub async fn serve_rooms(&self, settings: Settings) -> Vec<Rooms> {
        let settings = settings.live();
        let mut services = Vec::new();
        for (harness, feature) in self.harnesses().iter().zip(&self.room_features) {
            let rooms = serve(harness, &settings, &self.rooms, None).await;
            feature.attach(&rooms);
            services.push(rooms);
        }
        services
    }

    /// Freezes `node`'s view of room ownership, as if its Raft log lagged. Its own claims still go to the leader.
    pub fn freeze_room_owners(&self, node: u64) {
        let mut table = self.rooms.0.lock();
        let view = table.claims.clone();
        table.frozen_views.insert(node, view);
    }
}

/// The state needed to start a MUC service on each additional node when `across_nodes!` reruns a single-node test on a
/// cluster.
pub(crate) struct RoomSetup {
    settings: LiveSettings,
    table: RoomTable,
    archive: Option<Arc<dyn RoomArchive>>,
}

impl RoomSetup {
    pub(crate) async fn serve(&self, node: &Harness, feature: &RoomFeature) {
        let rooms = serve(node, &self.settings, &self.table, self.archive.clone()).await;
        feature.attach(&rooms);
    }
}

async fn serve(
    harness: &Harness,
    settings: &LiveSettings,
    table: &RoomTable,
    archive: Option<Arc<dyn RoomArchive>>,
) -> Rooms {
    if let Some(cluster) = &harness.cluster {
        cluster.set_rooms(RoomSetup {
            settings: Arc::clone(settings),
            table: table.clone(),
            archive: archive.clone(),
        });
    }

    let router = &harness.router;
    let ownership = TestOwnership {
        shared: table.clone(),
        private: RoomTable::default(),
        router: Arc::downgrade(router),
    };
    let rooms = Rooms::new(router.storage(), Arc::clone(settings), Arc::new(ownership)).await;
    let rooms = rooms.expect("failed to start the MUC service");
    rooms.set_archive(archive.unwrap_or_else(|| Arc::new(RoomArchives::new(&harness.settings))));
    router.services().connect(Arc::new(rooms.clone()));
    rooms.serve(router);
    rooms
}

/// Forwards account events to the MUC service. The service is attached later, because it needs the router and so cannot
/// exist when features are registered.
#[derive(Default)]
pub(crate) struct RoomFeature(OnceLock<RoomsFeature>);

impl RoomFeature {
    fn attach(&self, rooms: &Rooms) {
        // This is the only place that sets the cell.
        let _ = self.0.set(RoomsFeature::new(rooms));
    }
}

#[async_trait]
impl Feature for RoomFeature {
    fn name(&self) -> &'static str {
        "rooms"
    }

    async fn account_removed(&self, cx: &Context, account: &Arc<Account>) {
        if let Some(rooms) = self.0.get() {
            rooms.account_removed(cx, account).await;
        }
    }

    async fn blocklist_grown(&self, cx: &Context) -> u64 {
        match self.0.get() {
            Some(rooms) => rooms.blocklist_grown(cx).await,
            None => 0,
        }
    }

    async fn sharing_changed(&self, cx: &Context, change: &SharedGroupChange) {
        if let Some(rooms) = self.0.get() {
            rooms.sharing_changed(cx, change).await;
        }
    }

    async fn session_persisted(&self, cx: &Context, session: &Arc<Session>) {
        if let Some(rooms) = self.0.get() {
            rooms.session_persisted(cx, session).await;
        }
    }

    fn session_yielded(&self, cx: &Context, session: &Session) {
        if let Some(feature) = self.0.get() {
            feature.session_yielded(cx, session);
        }
    }

    async fn session_moved(&self, cx: &Context, session: &Arc<Session>) {
        if let Some(rooms) = self.0.get() {
            rooms.session_moved(cx, session).await;
        }
    }
}

/// The room ownership table shared by all nodes in a test.
#[derive(Clone, Default)]
pub(crate) struct RoomTable(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// Maps each room to its owner node and claim number.
    claims: HashMap<String, (u64, u64)>,
    last_claim: u64,
    /// The outdated copies of `claims` that lagging nodes read.
    frozen_views: HashMap<u64, HashMap<String, (u64, u64)>>,
    /// Nodes that were declared dead.
    dead_nodes: HashSet<u64>,
    /// Whether standalone nodes ignore this table, as they do outside of tests.
    is_dissolving: bool,
}

impl RoomTable {
    pub(crate) fn add_node(&self, node: u64) {
        self.0.lock().dead_nodes.remove(&node);
    }

    pub(crate) fn dissolve(&self) {
        self.0.lock().is_dissolving = true;
    }

    pub(crate) fn remove_node(&self, node: u64) {
        let mut table = self.0.lock();
        table.dead_nodes.insert(node);
        table.claims.retain(|_, (owner, _)| *owner != node);
    }
}

/// One node's view of room ownership.
struct TestOwnership {
    shared: RoomTable,
    /// Takes over once this node has left a dissolving cluster.
    private: RoomTable,
    router: Weak<Router>,
}

impl TestOwnership {
    fn table(&self) -> &RoomTable {
        let is_dissolving = self.shared.0.lock().is_dissolving;
        let is_standalone = |router: Arc<Router>| router.context().is_standalone();
        if is_dissolving && self.router.upgrade().is_some_and(is_standalone) {
            &self.private
        } else {
            &self.shared
        }
    }
}

#[async_trait]
impl Ownership for TestOwnership {
    fn owner(&self, room: &str) -> Option<u64> {
        let node = self.router.upgrade().map(|router| router.context().node());
        let table = self.table().0.lock();
        let frozen_view = node.and_then(|node| table.frozen_views.get(&node));
        frozen_view.unwrap_or(&table.claims).get(room).map(|(owner, _)| *owner)
    }

    async fn claim(&self, room: &str) -> RoomClaimOutcome {
        let Some(router) = self.router.upgrade() else {
            return RoomClaimOutcome::Undecided;
        };
        let node = router.context().node();
        let handle = self.table();
        let mut table = handle.0.lock();
        if table.dead_nodes.contains(&node) || !router.is_active() {
            return RoomClaimOutcome::Undecided;
        }
        match table.claims.get(room) {
            Some((owner, _)) if *owner != node => return RoomClaimOutcome::OwnedBy(*owner),
            Some(_) => return RoomClaimOutcome::Undecided,
            None => {}
        }
        table.last_claim += 1;
        let claim = (node, table.last_claim);
        table.claims.insert(room.to_owned(), claim);
        RoomClaimOutcome::Acquired(Box::new(TestClaim {
            table: handle.clone(),
            router: self.router.clone(),
            room: room.to_owned(),
            claim,
        }))
    }
}

struct TestClaim {
    table: RoomTable,
    router: Weak<Router>,
    room: String,
    /// The owner node and claim number, as recorded in `Table::claims`.
    claim: (u64, u64),
}

#[async_trait]
impl RoomClaim for TestClaim {
    fn is_valid(&self) -> bool {
        let is_active = self.router.upgrade().is_some_and(|router| router.is_active());
        is_active && self.table.0.lock().claims.get(&self.room) == Some(&self.claim)
    }

    fn token(&self) -> u64 {
        self.claim.1
    }

    async fn lost(&self) {
        while self.is_valid() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn release(self: Box<Self>) {}
}

impl Drop for TestClaim {
    fn drop(&mut self) {
        let mut table = self.table.0.lock();
        if table.claims.get(&self.room) == Some(&self.claim) {
            table.claims.remove(&self.room);
        }
    }
}
