//! Remote occupants and hibernating sessions stay in a room when their node goes down.

#![allow(clippy::unwrap_used, reason = "tests should panic on failure")]

use std::{sync::Arc, time::Duration};

use muc::{Rooms, RoomsFeature, Settings};
use parking_lot::Mutex;
use protocol::{Condition, Jid, Stanza, StanzaError, ns};
use router::{Context, Feature, RoutingState, Service, async_trait};
use storage::{OccupantsChange, RoomAffiliation, RoomId};
use testkit::{
    fake_remote_servers::FakeRemoteServers,
    test_cluster::ClusterHarness,
    test_rooms::{accept_defaults, join},
    test_router::Client,
    wire::DEADLINE,
};
use tokio::time::{self, sleep, timeout};

use crate::cluster::support::{Coven, ROOM, delivered, full_jid, join_on_node, lost, message};

const REMY: &str = "remy@far.example/a";

/// One set of mock remote servers per node.
struct Remotes(Vec<FakeRemoteServers>);

impl Remotes {
    fn new(cluster: &ClusterHarness) -> Self {
        let nodes = cluster.harnesses().iter();
        Self(
            nodes
                .map(|harness| FakeRemoteServers::attach(&harness.router))
                .collect(),
        )
    }

    /// Joins Remy through `node` and waits until he is stored as an occupant.
    async fn join(&self, cluster: &ClusterHarness, node: u64) {
        remy_sends(cluster, node, &join(&format!("{ROOM}/remy"))).await;
        wait_for_rows(cluster, |rows| rows.contains(&REMY)).await;
        self.take();
    }

    /// Drains the stanzas sent by all nodes, each summarized as a nickname followed by the body or by the type and
    /// status codes.
    fn take(&self) -> Vec<String> {
        let stanzas = self.0.iter().flat_map(FakeRemoteServers::take);
        stanzas.map(|stanza| summary(&stanza)).collect()
    }
}

fn summary(stanza: &Stanza) -> String {
    let element = stanza.to_element();
    let nick = stanza.from.as_ref().unwrap().resource().unwrap_or_default();
    if let Some(body) = element.find("body", ns::CLIENT) {
        return format!("{nick}: {}", body.own_text());
    }
    let user = element.find("x", ns::MUC_USER).into_iter();
    let codes = user
        .flat_map(protocol::Element::elements)
        .filter_map(|it| it.get("code"));
    let words = [nick, element.get("type").unwrap_or("available")].into_iter();
    words.chain(codes).collect::<Vec<_>>().join(" ")
}

/// Injects a stanza from Remy at `node`.
async fn remy_sends(cluster: &ClusterHarness, node: u64, stanza: &str) {
    let stanza = stanza.replacen(' ', &format!(" from='{REMY}' "), 1);
    cluster.harness(node).inject(&stanza).await;
    cluster.settle().await;
}

async fn stored_room(cluster: &ClusterHarness) -> (storage::Rooms, RoomId) {
    let cx = cluster.harness(2).router.context();
    let rooms = cx.storage().rooms().clone();
    let host = cx.hosts().id("localhost").unwrap();
    let room = rooms.find(host, "coven").await.unwrap().unwrap().id;
    (rooms, room)
}

/// Polls until the stored occupants' JIDs satisfy `is_expected`. The rows are written in the background.
async fn wait_for_rows(cluster: &ClusterHarness, is_expected: impl Fn(&[&str]) -> bool) {
    let (rooms, room) = stored_room(cluster).await;
    let waiting = async {
        loop {
            let rows = rooms.occupants(room).await.unwrap();
            if is_expected(&rows.iter().map(|row| row.jid.as_str()).collect::<Vec<_>>()) {
                return;
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(60), waiting).await.unwrap();
}

/// Starts a standalone node 1 with Alice in a temporary room. Node 2 plays the same server after a restart.
async fn single_server() -> (ClusterHarness, Vec<Rooms>, Client) {
    let cluster = ClusterHarness::standalone(2).await;
    let rooms = cluster.serve_rooms(Settings::default()).await;
    cluster.join(1).await;
    let mut alice = join_on_node(&cluster, 1, "alice").await;
    alice.sends(&accept_defaults(ROOM)).await;
    cluster.settle().await;
    (cluster, rooms, alice)
}

async fn restart(cluster: &ClusterHarness) {
    cluster.kill(1).await;
    cluster.join(2).await;
}

/// Marks a client's session as stored in the database, as enabling push does.
async fn make_durable(cluster: &ClusterHarness, rooms: &Rooms, node: u64, client: &Client) {
    let cx = cluster.harness(node).router.context();
    RoomsFeature::new(rooms).session_persisted(&cx, &client.session).await;
    cluster.settle().await;
    wait_for_rows(cluster, |rows| rows.contains(&client.session.jid.as_str())).await;
}

#[tokio::test]
async fn session_that_resumes_while_its_node_rejoins_sees_occupants_return() {
    let Coven {
        cluster,
        rooms,
        alice,
        mut bob,
        mut carol,
    } = Coven::open().await;
    let _dave = join_on_node(&cluster, 3, "dave").await;
    make_durable(&cluster, &rooms[2], 3, &carol).await;
    bob.skips();
    carol.skips();

    // Node 1's relay stalls on Dave's removal, which reaches Alice before Carol. The report and the move queue behind it.
    let stall = cluster.harness(1).stall_deliveries(&alice.session.account).await;
    cluster.expel(3).await;
    let removal = async {
        while bob.next_stanza().is_none() {
            cluster.deliver_frames().await;
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, removal).await.unwrap();
    cluster.join_router(4, &cluster.harness(3).router).await;
    cluster.harness(3).router.settled().await;
    cluster.deliver_frames().await;
    let mut moved = cluster.resume_unsettled(&carol, 3, 1).await;
    drop(stall);
    cluster.settle().await;

    let seen: Vec<String> = std::iter::from_fn(|| moved.next_stanza())
        .map(|stanza| summary(&stanza))
        .filter(|summary| summary.starts_with("dave"))
        .collect();
    assert_eq!(seen, ["dave unavailable 333", "dave available"]);
}

#[tokio::test]
async fn remote_occupant_survives_failure_of_owner_node_serving_it() {
    let Coven { cluster, mut bob, .. } = Coven::open().await;
    let remotes = Remotes::new(&cluster);
    remotes.join(&cluster, 1).await;
    bob.skips();
    cluster.kill(1).await;
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    assert_eq!(remotes.take(), ["alice unavailable 333", "bob: hi"]);
    bob.receives(&lost("alice", "bob", ""));
    bob.receives(&delivered("bob", "bob", "hi"));
    remy_sends(&cluster, 3, &message("ho")).await;
    bob.receives(&delivered("remy", "bob", "ho"));
}

#[tokio::test]
async fn remote_occupant_receives_messages_sent_while_its_node_was_failing() {
    let Coven { cluster, mut alice, .. } = Coven::open().await;
    let remotes = Remotes::new(&cluster);
    remotes.join(&cluster, 3).await;
    cluster.cut(1, 3);
    for body in ["one", "two"] {
        alice.sends(&message(body)).await;
    }
    cluster.settle().await;
    cluster.kill(3).await;
    alice.sends(&message("three")).await;
    cluster.settle().await;
    let expected = ["alice: one", "alice: two", "carol unavailable 333", "alice: three"];
    assert_eq!(remotes.take(), expected);
}

#[tokio::test]
async fn stopping_node_hands_remote_occupants_to_peer() {
    // Covers both the owner node and a non-owner.
    for (node, index) in [(1, 0), (3, 2)] {
        let Coven {
            cluster,
            rooms,
            mut bob,
            ..
        } = Coven::open().await;
        let remotes = Remotes::new(&cluster);
        remotes.join(&cluster, node).await;
        let router = &cluster.harness(node).router;
        rooms[index].stop(&router.context());
        tokio::join!(rooms[index].stopped(router), cluster.settle());
        bob.sends(&message("hi")).await;
        cluster.settle().await;
        remotes.0[index].receive_nothing();
        assert_eq!(remotes.take(), ["bob: hi"]);
    }
}

#[tokio::test]
async fn returning_node_does_not_remove_remote_occupant() {
    let Coven { cluster, mut bob, .. } = Coven::open().await;
    let remotes = Remotes::new(&cluster);
    remotes.join(&cluster, 3).await;
    cluster.expel(3).await;
    cluster.settle().await;
    cluster.join_router(4, &cluster.harness(3).router).await;
    cluster.settle().await;
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    assert_eq!(remotes.take(), ["carol unavailable 333", "carol available", "bob: hi"]);
}

#[tokio::test]
async fn last_node_notifies_remote_occupants_of_shutdown() {
    let (cluster, rooms, _alice) = single_server().await;
    let remotes = Remotes::new(&cluster);
    remotes.join(&cluster, 1).await;
    let router = &cluster.harness(1).router;
    rooms[0].stop(&router.context());
    rooms[0].stopped(router).await;
    assert_eq!(remotes.take(), ["remy unavailable 110 332"]);
    restart(&cluster).await;
    remy_sends(&cluster, 2, &message("hi")).await;
    let error = StanzaError::from_stanza(&remotes.0[1].take()[0]).unwrap();
    assert_eq!(error.condition, Condition::NotAcceptable);
}

#[tokio::test]
async fn remote_occupant_unreachable_at_shutdown_is_notified_after_restart() {
    let (cluster, rooms, _alice) = single_server().await;
    // Node 1 cannot reach remote servers.
    let remotes = Remotes(vec![FakeRemoteServers::attach(&cluster.harness(2).router)]);
    let router = &cluster.harness(1).router;
    router.services().set_remote(Arc::new(Unreachable::default()));
    remotes.join(&cluster, 1).await;
    rooms[0].stop(&router.context());
    rooms[0].stopped(router).await;
    restart(&cluster).await;
    rooms[1].clean_up(&cluster.harness(2).router.context()).await.unwrap();
    cluster.settle().await;
    assert_eq!(remotes.take(), ["remy unavailable 110 333"]);
}

/// A remote server to which nothing is ever sent. Records the room and occupant of each withdrawn removal.
#[derive(Default)]
struct Unreachable(Mutex<Vec<String>>);

#[async_trait]
impl Service for Unreachable {
    async fn receive(&self, _: &Context, _: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        Ok(())
    }

    async fn wait_until_sent(&self, _from: &Jid, _to: &Jid) -> bool {
        false
    }

    fn withdraw_removal(&self, room: &Jid, occupant: &Jid) {
        self.0.lock().push(format!("{room} {occupant}"));
    }
}

#[tokio::test]
async fn remote_rejoin_withdraws_pending_removal_on_all_nodes() {
    let Coven { cluster, .. } = Coven::open().await;
    let servers = [1, 2, 3].map(|node| {
        let server = Arc::new(Unreachable::default());
        cluster.harness(node).router.services().set_remote(server.clone());
        server
    });
    remy_sends(&cluster, 2, &join(&format!("{ROOM}/remy"))).await;
    remy_sends(&cluster, 2, &message("hi")).await;
    for server in servers {
        assert_eq!(*server.0.lock(), [format!("{ROOM} {REMY}")]);
    }
}

#[tokio::test]
async fn clients_cannot_forge_internal_session_probes() {
    let Coven {
        cluster,
        mut alice,
        mut carol,
        ..
    } = Coven::open().await;
    let remotes = Remotes::new(&cluster);
    remotes.join(&cluster, 2).await;
    let probe = |name| format!("<presence type='probe' to='{ROOM}'><{name} xmlns='urn:hearth:room'/></presence>");
    remy_sends(&cluster, 2, &probe("departing")).await;
    carol.sends(&probe("recorded")).await;
    cluster.settle().await;
    alice.skips();
    cluster.kill(3).await;
    cluster.settle().await;
    assert_eq!(summary(&alice.next_stanza().unwrap()), "carol unavailable 333");
    assert_eq!(remotes.0[1].take().len(), 1);
}

#[tokio::test]
async fn occupant_is_removed_if_its_jid_is_rebound_without_joining() {
    let Coven {
        cluster,
        rooms,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    make_durable(&cluster, &rooms[2], 3, &carol).await;
    // Make the session look like a new one bound to the same resource.
    let _ = carol.session.take_directed();
    for _ in 0..2 {
        alice.receives_nothing();
        time::pause();
        time::advance(Duration::from_secs(61)).await;
        time::resume();
        sleep(Duration::from_millis(10)).await;
        cluster.settle().await;
    }
    alice.waits_for_stanza().await;
    assert_eq!(summary(&alice.next_stanza().unwrap()), "carol unavailable 333");
    cluster.settle().await;
    alice.receives_nothing();
}

#[tokio::test]
async fn occupant_stored_before_password_change_is_not_restored() {
    for (is_stale, expected) in [(false, "remy: hi"), (true, "remy unavailable 110 333")] {
        let (cluster, _rooms, mut alice) = single_server().await;
        let remotes = Remotes::new(&cluster);
        remotes.join(&cluster, 1).await;
        let (rooms, room) = stored_room(&cluster).await;
        let put = rooms.occupants(room).await.unwrap();
        alice
            .sends(&format!(
                "<iq type='set' id='c' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#owner'>\
                 <x xmlns='jabber:x:data' type='submit'>\
                 <field var='muc#roomconfig_passwordprotectedroom'><value>1</value></field>\
                 <field var='muc#roomconfig_roomsecret'><value>cauldron</value></field></x></query></iq>"
            ))
            .await;
        cluster.settle().await;
        let rewriting = async {
            while rooms.occupants(room).await.unwrap() == put {
                sleep(Duration::from_millis(10)).await;
            }
        };
        timeout(Duration::from_secs(60), rewriting).await.unwrap();
        restart(&cluster).await;
        if is_stale {
            // Simulate an earlier version, which is unaware of these rows and leaves them stale.
            let removed = Vec::new();
            rooms
                .change_occupants(&[OccupantsChange { room, put, removed }])
                .await
                .unwrap();
        }
        remotes.take();
        remy_sends(&cluster, 2, &message("hi")).await;
        let got = remotes.take();
        assert!(got.iter().any(|it| it == expected), "{got:?}");
    }
}

#[tokio::test]
async fn remote_occupant_sees_lost_occupants_and_can_leave_after_crash() {
    let (cluster, _rooms, _alice) = single_server().await;
    let remotes = Remotes::new(&cluster);
    remotes.join(&cluster, 1).await;
    restart(&cluster).await;
    remy_sends(&cluster, 2, &format!("<presence to='{ROOM}/remy' type='unavailable'/>")).await;
    assert_eq!(remotes.take(), ["alice unavailable 333", "remy unavailable 110"]);
    let cx = cluster.harness(2).router.context();
    let room = cx.storage().rooms().find(cx.hosts().id("localhost").unwrap(), "coven");
    assert!(room.await.unwrap().is_some(), "the room waits for Alice to rejoin");
}

#[tokio::test]
async fn remote_occupant_is_removed_for_ban_stored_by_failed_owner() {
    let Coven { cluster, mut bob, .. } = Coven::open().await;
    let remotes = Remotes::new(&cluster);
    remotes.join(&cluster, 1).await;
    let (rooms, room) = stored_room(&cluster).await;
    let ban = RoomAffiliation::new("remy@far.example", "outcast");
    rooms.set_affiliations(room, &[ban], &[]).await.unwrap();
    cluster.kill(1).await;
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    assert_eq!(remotes.take(), ["remy unavailable 110 333"]);
    wait_for_rows(&cluster, |rows| rows.is_empty()).await;
}

#[tokio::test]
async fn durable_session_is_adopted_transparently() {
    // Covers a session on the owner node and one on a non-owner.
    for node in [1, 3] {
        let Coven {
            cluster,
            rooms,
            mut alice,
            mut bob,
            ..
        } = Coven::open().await;
        let dave = join_on_node(&cluster, node, "dave").await;
        alice
            .sends(&format!(
                "<iq type='set' id='a' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#admin'>\
                 <item role='moderator' nick='dave'/></query></iq>"
            ))
            .await;
        cluster.settle().await;
        make_durable(&cluster, &rooms[usize::from(node == 3) * 2], node, &dave).await;
        bob.skips();
        cluster.kill(node).await;
        cluster.settle().await;
        let gone = summary(&bob.next_stanza().unwrap());
        assert!(["alice unavailable 333", "carol unavailable 333"].contains(&gone.as_str()));
        // Dave's copy of this message bounces.
        bob.sends(&message("hi")).await;
        cluster.settle().await;
        bob.receives(&delivered("bob", "bob", "hi"));

        let mut dave = join_on_node(&cluster, 2, "dave").await;
        bob.receives_nothing();
        let all: String = std::iter::from_fn(|| dave.next_stanza())
            .map(|it| it.to_xml())
            .collect();
        let own = format!("role='moderator' jid='{}'", full_jid("dave"));
        assert!(all.contains(&own) && all.contains("<body>hi</body>"), "{all}");
    }
}

#[tokio::test]
async fn next_owner_does_not_attach_new_session_to_detached_occupant() {
    for node in [1, 2] {
        let Coven {
            cluster,
            rooms,
            mut bob,
            carol,
            ..
        } = Coven::open().await;
        make_durable(&cluster, &rooms[2], 3, &carol).await;
        cluster.kill(3).await;
        cluster.settle().await;
        let mut rebound = cluster.harness(node).online(&full_jid("carol")).await;
        cluster.settle().await;

        rooms[0].stop(&cluster.harness(1).router.context());
        cluster.settle().await;
        bob.sends(&message("hi")).await;
        cluster.settle().await;

        for (client, is_occupant) in [(&mut bob, true), (&mut rebound, false)] {
            let received: String = std::iter::from_fn(|| client.next_stanza())
                .map(|stanza| stanza.to_xml())
                .collect();
            assert_eq!(
                received.contains("<body>hi</body>"),
                is_occupant,
                "node {node}: {received}"
            );
        }
    }
}

#[tokio::test]
async fn unadopted_session_is_removed_after_timeout() {
    let Coven {
        cluster,
        rooms,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    make_durable(&cluster, &rooms[2], 3, &carol).await;
    cluster.kill(3).await;
    cluster.settle().await;
    alice.receives_nothing();
    time::pause();
    time::advance(Duration::from_secs(61)).await;
    time::resume();
    alice.waits_for_stanza().await;
    assert_eq!(summary(&alice.next_stanza().unwrap()), "carol unavailable 333");
    wait_for_rows(&cluster, |rows| rows.is_empty()).await;
}

#[tokio::test]
async fn temporary_room_with_durable_session_survives_restart() {
    let (cluster, rooms, mut alice) = single_server().await;
    alice.sends(&message("hi")).await;
    cluster.settle().await;
    make_durable(&cluster, &rooms[0], 1, &alice).await;
    rooms[0].stop(&cluster.harness(1).router.context());
    cluster.settle().await;
    restart(&cluster).await;
    rooms[1].clean_up(&cluster.harness(2).router.context()).await.unwrap();
    cluster.settle().await;
    let mut alice = join_on_node(&cluster, 2, "alice").await;
    let all: Vec<String> = std::iter::from_fn(|| alice.next_stanza())
        .map(|it| summary(&it))
        .collect();
    assert!(all.contains(&"alice: hi".to_owned()), "{all:?}");
}

#[tokio::test]
async fn temporary_room_survives_node_failure_of_last_occupant() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        carol: _carol,
        ..
    } = Coven::open().await;
    alice.sends(&message("hi")).await;
    for (client, nick) in [(&mut alice, "alice"), (&mut bob, "bob")] {
        client
            .sends(&format!("<presence type='unavailable' to='{ROOM}/{nick}'/>"))
            .await;
    }
    cluster.settle().await;
    cluster.kill(3).await;
    cluster.settle().await;
    // Any request makes the room check whether it is abandoned.
    bob.sends(&message("anybody there?")).await;
    cluster.settle().await;

    let mut carol = join_on_node(&cluster, 2, "carol").await;
    let all: Vec<String> = std::iter::from_fn(|| carol.next_stanza())
        .map(|it| summary(&it))
        .collect();
    assert!(all.contains(&"alice: hi".to_owned()), "{all:?}");
}

#[tokio::test]
async fn remote_presence_update_causes_no_write() {
    let (cluster, _rooms, _alice) = single_server().await;
    let remotes = Remotes::new(&cluster);
    remotes.join(&cluster, 1).await;
    let away = format!("<presence to='{ROOM}/remy'><show>away</show></presence>");
    remy_sends(&cluster, 1, &away).await;
    // Wait for a later change to be stored, by which time the presence would have been written as well.
    let _bob = join_on_node(&cluster, 1, "bob").await;
    wait_for_rows(&cluster, |rows| rows.len() == 3).await;
    let (rooms, room) = stored_room(&cluster).await;
    let remy = rooms.occupants(room).await.unwrap().pop().unwrap();
    assert_eq!(
        (remy.jid.as_str(), remy.presence.as_slice()),
        (REMY, &b"<presence/>"[..])
    );
}
