//! Chat rooms on the routers of [`Harness`] and [`ClusterHarness`].

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, OnceLock, Weak},
    time::Duration,
};

use im::RoomArchives;
use muc::{Claimed, LiveSettings, Ownership, RoomAccounts, RoomArchive, RoomClaim, Rooms, Settings};
use parking_lot::Mutex;
use router::{Account, Context, Feature, Router, Session, SharingChange, async_trait};

use crate::{
    test_cluster::ClusterHarness,
    test_router::{Client, Harness},
};

/// Interval at which a claim looks whether it is still valid.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A single server with chat rooms at `conference.localhost` and `conference.example.net`.
pub struct RoomHarness {
    /// The router, with its accounts.
    pub harness: Harness,
    /// The rooms.
    pub rooms: Rooms,
    /// Settings of the rooms; may be changed at any time.
    pub settings: LiveSettings,
    table: RoomTable,
}

impl RoomHarness {
    /// Opens a server with the default settings.
    pub async fn open() -> Self {
        Self::with(Settings::default()).await
    }

    /// Opens a server with other settings of the rooms.
    pub async fn with(settings: Settings) -> Self {
        Self::archived_by(settings, None).await
    }

    /// Opens a server with other settings of the rooms, and another archive.
    pub async fn archived_by(settings: Settings, archive: Option<Arc<dyn RoomArchive>>) -> Self {
        let feature = Arc::new(RoomFeature::default());
        let harness = Harness::adding(Arc::clone(&feature) as _).await;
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

    /// Adds rooms to an existing router. They are not notified of account or group changes.
    pub async fn on(harness: Harness) -> Self {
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

    /// Waits until an empty room is no longer in memory. That needs a short [`Settings::unload_after_secs`].
    pub async fn wait_until_unloaded(&self, room: &str) {
        while self.table.0.lock().claims.contains_key(room) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Binds an available client. Whenever it does something, the rooms have handled that.
    pub async fn online(&self, full: &str) -> Client {
        self.harness.online(full).await.waiting_for_tasks()
    }

    /// Binds an available client that enters a room, and discards what it receives. `occupant` is the address of the
    /// room with a nickname.
    pub async fn occupant(&self, full: &str, occupant: &str) -> Client {
        let mut client = self.online(full).await;
        client.sends(&join(occupant)).await;
        client.skips();
        client
    }

    /// Same as [`RoomHarness::occupant`], for the first one in a new room, who accepts the default configuration.
    pub async fn owner(&self, full: &str, occupant: &str) -> Client {
        let mut client = self.occupant(full, occupant).await;
        client.sends(&accept_defaults(occupant)).await;
        client.skips();
        client
    }
}

/// Presence with which a client enters a room.
#[must_use]
pub fn join(occupant: &str) -> String {
    format!("<presence to='{occupant}'><x xmlns='http://jabber.org/protocol/muc'/></presence>")
}

/// Request with which the creator of a room accepts the default configuration (XEP-0045 §10.1.2). `room` may have a
/// nickname.
#[must_use]
pub fn accept_defaults(room: &str) -> String {
    let room = room.split('/').next().unwrap_or_default();
    format!(
        "<iq type='set' id='open' to='{room}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
         <x xmlns='jabber:x:data' type='submit'/></query></iq>"
    )
}

/// Registration with a room that asks for its messages while absent, or not.
#[must_use]
pub fn ask_for_messages(room: &str, nick: &str, is_wanted: bool) -> String {
    format!(
        "<iq type='set' id='r' to='{room}'><query xmlns='jabber:iq:register'><x xmlns='jabber:x:data' type='submit'>\
         <field var='FORM_TYPE'><value>http://jabber.org/protocol/muc#register</value></field>\
         <field var='muc#register_roomnick'><value>{nick}</value></field>\
         <field var='{{http://tigase.org/protocol/muc}}offline'><value>{is_wanted}</value></field></x></query></iq>"
    )
}

impl ClusterHarness {
    /// Starts chat rooms on all nodes, in their order.
    pub async fn serve_rooms(&self, settings: Settings) -> Vec<Rooms> {
        let settings = settings.live();
        let mut all = Vec::new();
        for (harness, feature) in self.harnesses().iter().zip(&self.room_features) {
            let rooms = serve(harness, &settings, &self.rooms, None).await;
            feature.attach(&rooms);
            all.push(rooms);
        }
        all
    }
}

/// What the rooms of all nodes share when a story runs across nodes.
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
    let node = NodeOfTest {
        table: table.clone(),
        router: Arc::downgrade(router),
    };
    let rooms = Rooms::new(router.storage(), Arc::clone(settings), Arc::new(node)).await;
    let rooms = rooms.expect("the database answers");
    rooms.set_archive(archive.unwrap_or_else(|| Arc::new(RoomArchives::new(&harness.settings))));
    router.services().connect(Arc::new(rooms.clone()));
    rooms.serve(router);
    rooms
}

/// Passes events of accounts to the rooms, which need the router and so come after its features.
#[derive(Default)]
pub(crate) struct RoomFeature(OnceLock<RoomAccounts>);

impl RoomFeature {
    fn attach(&self, rooms: &Rooms) {
        // Nobody else sets it.
        let _ = self.0.set(RoomAccounts::new(rooms));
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

    async fn sharing_changed(&self, cx: &Context, change: &SharingChange) {
        if let Some(rooms) = self.0.get() {
            rooms.sharing_changed(cx, change).await;
        }
    }

    async fn session_recorded(&self, cx: &Context, session: &Arc<Session>) {
        if let Some(rooms) = self.0.get() {
            rooms.session_recorded(cx, session).await;
        }
    }

    async fn session_moved(&self, cx: &Context, session: &Arc<Session>) {
        if let Some(rooms) = self.0.get() {
            rooms.session_moved(cx, session).await;
        }
    }
}

/// Nodes that run rooms, the same for all nodes of a test.
#[derive(Clone, Default)]
pub(crate) struct RoomTable(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    /// Node and number of the claim, by room.
    claims: HashMap<String, (u64, u64)>,
    last_claim: u64,
    /// Nodes that were declared dead.
    gone: HashSet<u64>,
}

impl RoomTable {
    pub(crate) fn add_node(&self, node: u64) {
        self.0.lock().gone.remove(&node);
    }

    pub(crate) fn remove_node(&self, node: u64) {
        let mut table = self.0.lock();
        table.gone.insert(node);
        table.claims.retain(|_, (owner, _)| *owner != node);
    }
}

/// Ownership, as one node sees it.
struct NodeOfTest {
    table: RoomTable,
    router: Weak<Router>,
}

#[async_trait]
impl Ownership for NodeOfTest {
    fn owner(&self, room: &str) -> Option<u64> {
        self.table.0.lock().claims.get(room).map(|(node, _)| *node)
    }

    async fn claim(&self, room: &str) -> Claimed {
        let Some(router) = self.router.upgrade() else {
            return Claimed::Undecided;
        };
        let node = router.context().node();
        let mut table = self.table.0.lock();
        if table.gone.contains(&node) || !router.is_active() {
            return Claimed::Undecided;
        }
        match table.claims.get(room) {
            Some((owner, _)) if *owner != node => return Claimed::There(*owner),
            Some(_) => return Claimed::Undecided,
            None => {}
        }
        table.last_claim += 1;
        let claim = (node, table.last_claim);
        table.claims.insert(room.to_owned(), claim);
        Claimed::Here(Box::new(TestClaim {
            table: self.table.clone(),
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
    claim: (u64, u64),
}

#[async_trait]
impl RoomClaim for TestClaim {
    fn is_valid(&self) -> bool {
        let is_active = self.router.upgrade().is_some_and(|router| router.is_active());
        is_active && self.table.0.lock().claims.get(&self.room) == Some(&self.claim)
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
