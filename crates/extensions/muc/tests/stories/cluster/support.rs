//! Fixture and stanza builders for a room that spans three nodes.

use muc::{Rooms, Settings};
use router::{ClientInfo, ConflictPolicy, Session};
use testkit::{
    test_cluster::ClusterHarness,
    test_rooms::{accept_defaults, join},
    test_router::Client,
};

pub(crate) const ROOM: &str = "coven@conference.localhost";

/// A three-node cluster with one occupant on each node.
pub(crate) struct Coven {
    pub(crate) cluster: ClusterHarness,
    pub(crate) rooms: Vec<Rooms>,
    pub(crate) alice: Client,
    pub(crate) bob: Client,
    pub(crate) carol: Client,
}

impl Coven {
    pub(crate) async fn open() -> Self {
        Self::with(Settings::default()).await
    }

    pub(crate) async fn with(settings: Settings) -> Self {
        let cluster = ClusterHarness::open(3).await;
        let rooms = cluster.serve_rooms(settings).await;
        let mut alice = join_on_node(&cluster, 1, "alice").await;
        alice.sends(&accept_defaults(ROOM)).await;
        cluster.settle().await;
        let mut bob = join_on_node(&cluster, 2, "bob").await;
        let mut carol = join_on_node(&cluster, 3, "carol").await;
        for client in [&mut alice, &mut bob, &mut carol] {
            client.skips();
        }
        Self {
            cluster,
            rooms,
            alice,
            bob,
            carol,
        }
    }
}

/// Connects a client to `node` and joins the room, using `name` as both username and nickname.
pub(crate) async fn join_on_node(cluster: &ClusterHarness, node: u64, name: &str) -> Client {
    let mut client = cluster.harness(node).online(&full_jid(name)).await;
    client.sends(&join(&format!("{ROOM}/{name}"))).await;
    cluster.settle().await;
    client
}

/// Binds the full JID of `previous` on `node` and joins the room as `carol`. With the harness's fixed bind time, both
/// sessions would look like one that has moved.
pub(crate) async fn join_as_successor(cluster: &ClusterHarness, node: u64, previous: &Session) -> Client {
    let later_login = ClientInfo {
        bound_at: storage::time(1),
        ..previous.client.clone()
    };
    let node = cluster.harness(node);
    let account = node.account(previous.account.jid.as_str()).await;
    let bound = node
        .router
        .bind(&account, previous.jid.clone(), later_login, ConflictPolicy::Reject)
        .await;
    let mut client = node.client_for_session(bound.expect("the resource is free"));
    client.sends(&join(&format!("{ROOM}/carol"))).await;
    cluster.settle().await;
    client
}

pub(crate) fn full_jid(name: &str) -> String {
    format!("{name}@localhost/a")
}

/// Builds a groupchat message to the room.
pub(crate) fn message(body: &str) -> String {
    format!("<message type='groupchat' to='{ROOM}'><body>{body}</body></message>")
}

/// Builds the groupchat message that `to` is expected to receive.
pub(crate) fn delivered(from: &str, to: &str, body: &str) -> String {
    format!(
        "<message type='groupchat' from='{ROOM}/{from}' to='{}'><body>{body}</body>\
         <occupant-id xmlns='urn:xmpp:occupant-id:0' id='*'/>\
         <stanza-id xmlns='urn:xmpp:sid:0' id='*' by='{ROOM}'/></message>",
        full_jid(to)
    )
}

/// Builds the expected unavailable presence for an occupant whose node failed.
pub(crate) fn lost(who: &str, to: &str, occupant_id: &str) -> String {
    format!(
        "<presence type='unavailable' from='{ROOM}/{who}' to='{}'><x xmlns='http://jabber.org/protocol/muc#user'>\
         <item affiliation='none' role='none'/><status code='333'/></x>{occupant_id}</presence>",
        full_jid(to)
    )
}

/// Builds a participant's expected presence, as seen by another participant.
pub(crate) fn present(who: &str, to: &str) -> String {
    format!(
        "<presence from='{ROOM}/{who}' to='{}'><x xmlns='http://jabber.org/protocol/muc#user'>\
         <item affiliation='none' role='participant'/></x>\
         <occupant-id xmlns='urn:xmpp:occupant-id:0' id='*'/></presence>",
        full_jid(to)
    )
}
