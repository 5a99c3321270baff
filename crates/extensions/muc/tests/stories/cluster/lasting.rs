//! Remote occupants and hibernating sessions stay in a room when their node goes down.

#![allow(clippy::unwrap_used, reason = "a failed step ends the test")]

use std::{sync::Arc, time::Duration};

use muc::{RoomAccounts, Rooms, Settings};
use parking_lot::Mutex;
use protocol::{Condition, Jid, Stanza, StanzaError, ns};
use router::{Context, Feature, Flow, Service, async_trait};
use storage::{OccupantsChange, RoomAffiliation, RoomNumber};
use testkit::{
    other_servers::OtherServers,
    test_cluster::ClusterHarness,
    test_rooms::{accept_defaults, join},
    test_router::Client,
};
use tokio::time::{self, sleep, timeout};

use crate::cluster::support::{Coven, ROOM, enter, full, heard, lost, message};

const REMY: &str = "remy@far.example/a";

/// One set of mock remote servers per node.
struct Far(Vec<OtherServers>);

impl Far {
    fn of(cluster: &ClusterHarness) -> Self {
        let nodes = cluster.harnesses().iter();
        Self(nodes.map(|harness| OtherServers::of(&harness.router)).collect())
    }

    /// Joins Remy through `node` and waits until he is stored as an occupant.
    async fn enter(&self, cluster: &ClusterHarness, node: u64) {
        sends(cluster, node, &join(&format!("{ROOM}/remy"))).await;
        wait_for_rows(cluster, |rows| rows.contains(&REMY)).await;
        self.take();
    }

    /// Drains the stanzas sent by all nodes, each summarized as a nickname followed by the body or by the type and
    /// status codes.
    fn take(&self) -> Vec<String> {
        let stanzas = self.0.iter().flat_map(OtherServers::take);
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
async fn sends(cluster: &ClusterHarness, node: u64, stanza: &str) {
    let stanza = stanza.replacen(' ', &format!(" from='{REMY}' "), 1);
    cluster.harness(node).arrives(&stanza).await;
    cluster.settle().await;
}

async fn stored_room(cluster: &ClusterHarness) -> (storage::Rooms, RoomNumber) {
    let cx = cluster.harness(2).router.context();
    let (rooms, host) = (cx.storage().rooms().clone(), cx.hosts().id("localhost").unwrap());
    let room = rooms.find(host, "coven").await.unwrap().unwrap().number;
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
    let mut alice = enter(&cluster, 1, "alice").await;
    alice.sends(&accept_defaults(ROOM)).await;
    cluster.settle().await;
    (cluster, rooms, alice)
}

async fn restart(cluster: &ClusterHarness) {
    cluster.kill(1).await;
    cluster.join(2).await;
}

/// Marks a client's session as stored in the database, as enabling push does.
async fn record(cluster: &ClusterHarness, rooms: &Rooms, node: u64, client: &Client) {
    let cx = cluster.harness(node).router.context();
    RoomAccounts::new(rooms).session_recorded(&cx, &client.session).await;
    cluster.settle().await;
    wait_for_rows(cluster, |rows| rows.contains(&client.session.jid.as_str())).await;
}

#[tokio::test]
async fn a_remote_occupant_stays_when_the_node_dies_that_has_the_room_and_his_connection() {
    let Coven { cluster, mut bob, .. } = Coven::open().await;
    let far = Far::of(&cluster);
    far.enter(&cluster, 1).await;
    bob.skips();
    cluster.kill(1).await;
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    assert_eq!(far.take(), ["alice unavailable 333", "bob: hi"]);
    bob.receives(&lost("alice", "bob", ""));
    bob.receives(&heard("bob", "bob", "hi"));
    sends(&cluster, 3, &message("ho")).await;
    bob.receives(&heard("remy", "bob", "ho"));
}

#[tokio::test]
async fn a_remote_occupant_gets_what_was_written_while_his_node_was_dying() {
    let Coven { cluster, mut alice, .. } = Coven::open().await;
    let far = Far::of(&cluster);
    far.enter(&cluster, 3).await;
    cluster.cut(1, 3);
    for body in ["one", "two"] {
        alice.sends(&message(body)).await;
    }
    cluster.settle().await;
    cluster.kill(3).await;
    alice.sends(&message("three")).await;
    cluster.settle().await;
    let expected = ["alice: one", "alice: two", "carol unavailable 333", "alice: three"];
    assert_eq!(far.take(), expected);
}

#[tokio::test]
async fn a_node_that_stops_leaves_its_remote_occupants_to_another_one() {
    // Covers both the owner node and a non-owner.
    for (node, index) in [(1, 0), (3, 2)] {
        let Coven {
            cluster,
            rooms,
            mut bob,
            ..
        } = Coven::open().await;
        let far = Far::of(&cluster);
        far.enter(&cluster, node).await;
        let router = &cluster.harness(node).router;
        rooms[index].stop(&router.context());
        tokio::join!(rooms[index].stopped(router), cluster.settle());
        bob.sends(&message("hi")).await;
        cluster.settle().await;
        far.0[index].receive_nothing();
        assert_eq!(far.take(), ["bob: hi"]);
    }
}

#[tokio::test]
async fn a_node_that_comes_back_does_not_remove_a_remote_occupant() {
    let Coven { cluster, mut bob, .. } = Coven::open().await;
    let far = Far::of(&cluster);
    far.enter(&cluster, 3).await;
    cluster.expel(3).await;
    cluster.settle().await;
    cluster.join_router(4, &cluster.harness(3).router).await;
    cluster.settle().await;
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    assert_eq!(far.take(), ["carol unavailable 333", "carol available", "bob: hi"]);
}

#[tokio::test]
async fn the_last_node_tells_remote_occupants_that_the_service_stops() {
    let (cluster, rooms, _alice) = single_server().await;
    let far = Far::of(&cluster);
    far.enter(&cluster, 1).await;
    let router = &cluster.harness(1).router;
    rooms[0].stop(&router.context());
    rooms[0].stopped(router).await;
    assert_eq!(far.take(), ["remy unavailable 110 332"]);
    restart(&cluster).await;
    sends(&cluster, 2, &message("hi")).await;
    let error = StanzaError::of(&far.0[1].take()[0]).unwrap();
    assert_eq!(error.condition, Condition::NotAcceptable);
}

#[tokio::test]
async fn a_remote_occupant_who_cannot_be_told_of_a_stop_is_told_after_the_start() {
    let (cluster, rooms, _alice) = single_server().await;
    // Node 1 cannot reach remote servers.
    let far = Far(vec![OtherServers::of(&cluster.harness(2).router)]);
    let router = &cluster.harness(1).router;
    router.services().set_remote(Arc::new(Unreachable::default()));
    far.enter(&cluster, 1).await;
    rooms[0].stop(&router.context());
    rooms[0].stopped(router).await;
    restart(&cluster).await;
    rooms[1].clean_up(&cluster.harness(2).router.context()).await.unwrap();
    cluster.settle().await;
    assert_eq!(far.take(), ["remy unavailable 110 333"]);
}

/// A remote server to which nothing is ever sent. Records the room and occupant of each withdrawn removal.
#[derive(Default)]
struct Unreachable(Mutex<Vec<String>>);

#[async_trait]
impl Service for Unreachable {
    async fn receive(&self, _: &Context, _: &mut Flow<'_>) -> Result<(), StanzaError> {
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
async fn no_node_tells_a_remote_occupant_of_a_removal_after_he_has_entered_again() {
    let Coven { cluster, .. } = Coven::open().await;
    let servers = [1, 2, 3].map(|node| {
        let server = Arc::new(Unreachable::default());
        cluster.harness(node).router.services().set_remote(server.clone());
        server
    });
    sends(&cluster, 2, &join(&format!("{ROOM}/remy"))).await;
    sends(&cluster, 2, &message("hi")).await;
    for server in servers {
        assert_eq!(*server.0.lock(), [format!("{ROOM} {REMY}")]);
    }
}

#[tokio::test]
async fn nobody_outside_can_say_which_node_serves_him_or_that_he_has_a_record() {
    let Coven {
        cluster,
        mut alice,
        mut carol,
        ..
    } = Coven::open().await;
    let far = Far::of(&cluster);
    far.enter(&cluster, 2).await;
    let probe = |name| format!("<presence type='probe' to='{ROOM}'><{name} xmlns='urn:hearth:room'/></presence>");
    sends(&cluster, 2, &probe("departing")).await;
    carol.sends(&probe("recorded")).await;
    cluster.settle().await;
    alice.skips();
    cluster.kill(3).await;
    cluster.settle().await;
    assert_eq!(summary(&alice.next_stanza().unwrap()), "carol unavailable 333");
    assert_eq!(far.0[1].take().len(), 1);
}

#[tokio::test]
async fn an_occupant_leaves_whose_jid_belongs_to_a_session_that_has_not_entered() {
    let Coven {
        cluster,
        rooms,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    record(&cluster, &rooms[2], 3, &carol).await;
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
    alice.waits().await;
    assert_eq!(summary(&alice.next_stanza().unwrap()), "carol unavailable 333");
    cluster.settle().await;
    alice.receives_nothing();
}

#[tokio::test]
async fn a_row_from_before_the_password_of_its_room_lets_nobody_in() {
    for (is_stale, expected) in [(false, "remy: hi"), (true, "remy unavailable 110 333")] {
        let (cluster, _rooms, mut alice) = single_server().await;
        let far = Far::of(&cluster);
        far.enter(&cluster, 1).await;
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
        far.take();
        sends(&cluster, 2, &message("hi")).await;
        let got = far.take();
        assert!(got.iter().any(|it| it == expected), "{got:?}");
    }
}

#[tokio::test]
async fn after_a_crash_a_remote_occupant_learns_who_has_gone_and_can_leave() {
    let (cluster, _rooms, _alice) = single_server().await;
    let far = Far::of(&cluster);
    far.enter(&cluster, 1).await;
    restart(&cluster).await;
    sends(&cluster, 2, &format!("<presence to='{ROOM}/remy' type='unavailable'/>")).await;
    assert_eq!(far.take(), ["alice unavailable 333", "remy unavailable 110"]);
    let cx = cluster.harness(2).router.context();
    let room = cx.storage().rooms().find(cx.hosts().id("localhost").unwrap(), "coven");
    assert!(room.await.unwrap().is_some(), "the room waits for Alice to rejoin");
}

#[tokio::test]
async fn a_remote_occupant_whose_ban_the_dead_owner_has_only_stored_is_told() {
    let Coven { cluster, mut bob, .. } = Coven::open().await;
    let far = Far::of(&cluster);
    far.enter(&cluster, 1).await;
    let (rooms, room) = stored_room(&cluster).await;
    let ban = RoomAffiliation::new("remy@far.example", "outcast");
    rooms.set_affiliations(room, &[ban], &[]).await.unwrap();
    cluster.kill(1).await;
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    assert_eq!(far.take(), ["remy unavailable 110 333"]);
    wait_for_rows(&cluster, |rows| rows.is_empty()).await;
}

#[tokio::test]
async fn a_session_with_a_record_is_adopted_and_nobody_notices() {
    // Covers a session on the owner node and one on a non-owner.
    for node in [1, 3] {
        let Coven {
            cluster,
            rooms,
            mut alice,
            mut bob,
            ..
        } = Coven::open().await;
        let dave = enter(&cluster, node, "dave").await;
        alice
            .sends(&format!(
                "<iq type='set' id='a' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#admin'>\
                 <item role='moderator' nick='dave'/></query></iq>"
            ))
            .await;
        cluster.settle().await;
        record(&cluster, &rooms[usize::from(node == 3) * 2], node, &dave).await;
        bob.skips();
        cluster.kill(node).await;
        cluster.settle().await;
        let gone = summary(&bob.next_stanza().unwrap());
        assert!(["alice unavailable 333", "carol unavailable 333"].contains(&gone.as_str()));
        // Dave's copy of this message bounces.
        bob.sends(&message("hi")).await;
        cluster.settle().await;
        bob.receives(&heard("bob", "bob", "hi"));

        let mut dave = enter(&cluster, 2, "dave").await;
        bob.receives_nothing();
        let all: String = std::iter::from_fn(|| dave.next_stanza())
            .map(|it| it.to_xml())
            .collect();
        let own = format!("role='moderator' jid='{}'", full("dave"));
        assert!(all.contains(&own) && all.contains("<body>hi</body>"), "{all}");
    }
}

#[tokio::test]
async fn a_session_that_nobody_adopts_leaves_after_a_minute() {
    let Coven {
        cluster,
        rooms,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    record(&cluster, &rooms[2], 3, &carol).await;
    cluster.kill(3).await;
    cluster.settle().await;
    alice.receives_nothing();
    time::pause();
    time::advance(Duration::from_secs(61)).await;
    time::resume();
    alice.waits().await;
    assert_eq!(summary(&alice.next_stanza().unwrap()), "carol unavailable 333");
    wait_for_rows(&cluster, |rows| rows.is_empty()).await;
}

#[tokio::test]
async fn a_temporary_room_outlasts_a_restart_for_a_session_with_a_record() {
    let (cluster, rooms, mut alice) = single_server().await;
    alice.sends(&message("hi")).await;
    cluster.settle().await;
    record(&cluster, &rooms[0], 1, &alice).await;
    rooms[0].stop(&cluster.harness(1).router.context());
    cluster.settle().await;
    restart(&cluster).await;
    rooms[1].clean_up(&cluster.harness(2).router.context()).await.unwrap();
    cluster.settle().await;
    let mut alice = enter(&cluster, 2, "alice").await;
    let all: Vec<String> = std::iter::from_fn(|| alice.next_stanza())
        .map(|it| summary(&it))
        .collect();
    assert!(all.contains(&"alice: hi".to_owned()), "{all:?}");
}

#[tokio::test]
async fn a_temporary_room_survives_the_node_of_its_last_occupant() {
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

    let mut carol = enter(&cluster, 2, "carol").await;
    let all: Vec<String> = std::iter::from_fn(|| carol.next_stanza())
        .map(|it| summary(&it))
        .collect();
    assert!(all.contains(&"alice: hi".to_owned()), "{all:?}");
}

#[tokio::test]
async fn the_presence_of_a_remote_occupant_causes_no_write() {
    let (cluster, _rooms, _alice) = single_server().await;
    let far = Far::of(&cluster);
    far.enter(&cluster, 1).await;
    let away = format!("<presence to='{ROOM}/remy'><show>away</show></presence>");
    sends(&cluster, 1, &away).await;
    // Wait for a later change to be stored, by which time the presence would have been written as well.
    let _bob = enter(&cluster, 1, "bob").await;
    wait_for_rows(&cluster, |rows| rows.len() == 3).await;
    let (rooms, room) = stored_room(&cluster).await;
    let remy = rooms.occupants(room).await.unwrap().pop().unwrap();
    assert_eq!(
        (remy.jid.as_str(), remy.presence.as_slice()),
        (REMY, &b"<presence/>"[..])
    );
}
