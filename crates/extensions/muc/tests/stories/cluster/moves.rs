//! Stream resumption on a different node. The session moves without any effect visible in the room.

use std::time::Duration;

use protocol::{PresenceType, Stanza, ns};
use router::JoinState;
use testkit::{test_cluster::ClusterHarness, test_rooms::join, test_router::Client};
use tokio::time;

use crate::cluster::support::{Coven, ROOM, delivered, full_jid, join_as_successor, join_on_node, lost, message};

#[tokio::test]
async fn moved_client_misses_nothing_when_previous_node_fails() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        carol,
        ..
    } = Coven::open().await;
    let mut carol = cluster.resume(&carol, 3, 2).await;
    // The room must no longer route through the previous node.
    cluster.cut(1, 3);
    alice.sends(&message("hi")).await;
    cluster.settle().await;
    cluster.kill(3).await;
    cluster.settle().await;
    for (client, name) in [(&mut alice, "alice"), (&mut bob, "bob"), (&mut carol, "carol")] {
        client.receives(&delivered("alice", name, "hi"));
        client.receives_nothing();
    }
}

/// Stanzas routed through the previous node must arrive before those routed through the new one.
#[tokio::test]
async fn moving_client_receives_messages_in_order() {
    let Coven {
        cluster,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    cluster.cut(1, 3);
    alice.sends(&message("one")).await;
    cluster.settle().await;
    let mut carol = cluster.resume(&carol, 3, 2).await;
    alice.sends(&message("two")).await;
    cluster.settle().await;
    cluster.heal(1, 3);
    cluster.settle().await;
    for body in ["one", "two"] {
        carol.receives(&delivered("alice", "carol", body));
    }
    carol.receives_nothing();
}

#[tokio::test]
async fn moving_client_is_disconnected_rather_than_skipping_a_lost_message() {
    let Coven {
        cluster,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    cluster.cut(1, 3);
    alice.sends(&message("one")).await;
    cluster.settle().await;
    let mut carol = cluster.resume(&carol, 3, 2).await;
    alice.sends(&message("two")).await;
    cluster.settle().await;
    cluster.kill(3).await;

    cluster.settle().await;
    assert!(carol.close_error().is_some(), "the stream should not continue");
    carol.receives_nothing();
}

/// Before the move, only the failed node had a record of the client's session.
#[tokio::test]
async fn moved_client_survives_failure_of_previous_owner_node() {
    let Coven { cluster, mut bob, .. } = Coven::open().await;
    let mut dave = join_on_node(&cluster, 1, "dave").await;
    dave.skips();
    let mut dave = cluster.resume(&dave, 1, 2).await;
    bob.skips();
    cluster.kill(1).await;
    cluster.settle().await;
    for (client, name) in [(&mut bob, "bob"), (&mut dave, "dave")] {
        client.receives(&lost("alice", name, ""));
        client.receives_nothing();
    }
    bob.sends(&message("hi")).await;
    cluster.settle().await;
    for (client, name) in [(&mut bob, "bob"), (&mut dave, "dave")] {
        client.receives(&delivered("bob", name, "hi"));
        client.receives_nothing();
    }
}

#[tokio::test]
async fn room_presence_in_flight_to_previous_node_follows_the_session() {
    let Coven { cluster, carol, .. } = Coven::open().await;
    let to = full_jid("carol");
    let stanzas = [
        lost("dave", "carol", ""),
        format!("<message type='groupchat' from='{ROOM}/bob' to='{to}'><body>hi</body></message>"),
        lost("bob", "carol", ""),
    ];
    cluster.cut(1, 3);
    // A relay routes stanzas like this if their recipient is no longer on its node.
    let cx = cluster.harness(1).router.context();
    for xml in &stanzas {
        cx.send(Stanza::parse(xml.as_bytes()).expect("valid stanza")).await;
    }

    let mut carol = cluster.resume(&carol, 3, 2).await;
    cluster.heal(1, 3);
    cluster.settle().await;
    for xml in &stanzas {
        carol.receives(xml);
    }
    carol.receives_nothing();
}

/// A new login is not a move, even if it reuses the full JID.
#[tokio::test]
async fn new_session_does_not_receive_room_traffic_of_its_predecessor() {
    let Coven {
        cluster,
        mut bob,
        carol,
        ..
    } = Coven::open().await;
    // The room does not learn that the session has ended.
    cluster.cut(3, 1);
    carol.leaves().await;
    cluster.settle().await;
    let mut successor = cluster.harness(2).online(&full_jid("carol")).await;
    cluster.settle().await;
    successor.skips();

    bob.sends(&message("hi")).await;
    cluster.settle().await;
    bob.receives(&delivered("bob", "bob", "hi"));
    successor.receives_nothing();
}

/// In a rolling restart, clients log in again while their previous node is leaving.
#[tokio::test]
async fn new_session_stays_in_room_if_previous_node_leaves_without_confirming() {
    for learns_of_move_late in [false, true] {
        let Coven {
            cluster,
            mut alice,
            carol,
            ..
        } = Coven::open().await;
        // The room does not learn that the session has ended, and its node does not learn of the successor's join.
        cluster.cut(3, 1);
        let previous = carol.session.clone();
        carol.leaves().await;
        cluster.settle().await;
        cluster.cut(1, 3);
        if learns_of_move_late {
            cluster.cut(1, 2);
        }
        let mut successor = join_as_successor(&cluster, 2, &previous).await;

        cluster.kill(3).await;
        cluster.settle().await;
        cluster.heal(1, 2);
        alice.sends(&message("hi")).await;
        cluster.settle().await;

        let received: String = std::iter::from_fn(|| successor.next_stanza())
            .map(|stanza| stanza.to_xml())
            .collect();
        assert_eq!(received.matches("code='110'").count(), 1, "{received}");
        assert!(received.contains("<body>hi</body>"), "{received}");
        assert_eq!(received_after_timeouts(&cluster, &mut successor).await, "");
    }
}

#[tokio::test]
async fn new_session_receives_no_room_message_before_its_join_is_confirmed() {
    let Coven {
        cluster,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    // Without a departure, the previous relay keeps routing to the full JID.
    drop(carol.session.take_directed());
    carol.leaves().await;
    cluster.settle().await;
    let mut successor = cluster.harness(2).online(&full_jid("carol")).await;
    cluster.settle().await;
    successor.skips();

    alice.sends(&message("before the join")).await;
    cluster.settle().await;
    successor.receives_nothing();

    cluster.cut(2, 1);
    successor.sends(&join(&format!("{ROOM}/carol"))).await;
    alice.sends(&message("during the join")).await;
    cluster.settle().await;
    successor.receives_nothing();

    cluster.heal(2, 1);
    cluster.settle().await;
    successor.skips();
    alice.sends(&message("after the join")).await;
    cluster.settle().await;
    successor.receives(&delivered("alice", "carol", "after the join"));
}

#[tokio::test]
async fn message_sent_just_before_leaving_is_reflected() {
    let Coven { cluster, mut carol, .. } = Coven::open().await;
    cluster.cut(1, 3);
    carol.sends(&message("bye")).await;
    carol
        .sends(&format!("<presence type='unavailable' to='{ROOM}/carol'/>"))
        .await;
    cluster.heal(1, 3);
    cluster.settle().await;
    carol.receives(&delivered("carol", "carol", "bye"));
}

#[tokio::test]
async fn message_sent_just_before_leaving_is_reflected_after_a_move() {
    let Coven { cluster, mut carol, .. } = Coven::open().await;
    // The transfer completes before the room sees either stanza.
    cluster.cut(3, 1);
    carol.sends(&message("bye")).await;
    carol
        .sends(&format!("<presence type='unavailable' to='{ROOM}/carol'/>"))
        .await;
    cluster.settle().await;
    let mut carol = cluster.resume(&carol, 3, 2).await;

    cluster.heal(3, 1);
    cluster.settle().await;
    carol.receives(&delivered("carol", "carol", "bye"));
}

#[tokio::test]
async fn message_sent_just_before_leaving_is_reflected_after_a_join_crossed_a_kick() {
    let Coven { cluster, mut carol, .. } = coven_after_join_crossed_kick().await;
    cluster.cut(1, 3);
    carol.sends(&message("bye")).await;
    carol
        .sends(&format!("<presence type='unavailable' to='{ROOM}/carol'/>"))
        .await;
    cluster.heal(1, 3);
    cluster.settle().await;
    carol.receives(&delivered("carol", "carol", "bye"));
}

#[tokio::test]
async fn nickname_conflict_does_not_stop_messages_after_a_join_crossed_a_kick() {
    let Coven {
        cluster,
        mut alice,
        mut carol,
        ..
    } = coven_after_join_crossed_kick().await;
    // The room rejects this join, and keeps the occupant under its current nickname.
    carol.sends(&join(&format!("{ROOM}/bob"))).await;
    cluster.settle().await;
    let response = carol.next_stanza().expect("the room responds").to_xml();
    assert!(response.contains("<conflict "), "{response}");

    alice.sends(&message("hi")).await;
    cluster.settle().await;
    carol.receives(&delivered("alice", "carol", "hi"));
}

/// Kicks Carol, who joins again before the kick reaches her node and so ends up in the room.
async fn coven_after_join_crossed_kick() -> Coven {
    let kick = format!(
        "<iq type='set' id='k' to='{ROOM}'><query xmlns='{}'><item nick='carol' role='none'/></query></iq>",
        ns::MUC_ADMIN
    );
    let mut coven = Coven::open().await;
    coven.cluster.cut(1, 3);
    coven.alice.sends(&kick).await;
    coven.cluster.settle().await;
    coven.carol.sends(&join(&format!("{ROOM}/carol"))).await;
    coven.cluster.heal(1, 3);
    coven.cluster.settle().await;

    let received: String = std::iter::from_fn(|| coven.carol.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert!(received.contains("code='307'"), "{received}");
    assert_eq!(received.matches("code='110'").count(), 2, "{received}");
    coven
}

#[tokio::test]
async fn departure_handled_during_teardown_does_not_reach_new_session() {
    let Coven { cluster, carol, .. } = Coven::open().await;
    cluster.cut(1, 3);
    // Run the first steps of teardown, so that the relay sees the departure while the session is still bound.
    drop(carol.session.inbox.close_and_take());
    let cx = cluster.harness(3).router.context();
    for to in carol.session.take_directed() {
        let departure = Stanza::presence(PresenceType::Unavailable).from(carol.session.jid.clone());
        cx.send(departure.to(to)).await;
    }
    cluster.settle().await;
    carol.leaves().await;
    let mut successor = join_on_node(&cluster, 2, "carol").await;
    successor.skips();

    cluster.heal(1, 3);
    cluster.settle().await;
    successor.receives_nothing();
}

#[tokio::test]
async fn join_confirmed_through_previous_node_is_tracked() {
    let Coven { cluster, .. } = Coven::open().await;
    let to = full_jid("dave");
    let mut dave = cluster.harness(3).online(&to).await;
    cluster.settle().await;
    // The room never sees the join, so the only confirmation is the one below.
    cluster.cut(3, 1);
    cluster.cut(1, 3);
    dave.sends(&join(&format!("{ROOM}/dave"))).await;
    let xml = format!(
        "<presence from='{ROOM}/dave' to='{to}'><x xmlns='http://jabber.org/protocol/muc#user'>\
         <item affiliation='none' role='participant'/><status code='110'/></x></presence>"
    );
    let cx = cluster.harness(1).router.context();
    cx.send(Stanza::parse(xml.as_bytes()).expect("valid stanza")).await;

    let dave = cluster.resume(&dave, 3, 2).await;
    cluster.heal(1, 3);
    cluster.settle().await;
    let states: Vec<_> = dave.session.joined_rooms().iter().map(|room| room.standing).collect();
    assert_eq!(states, [JoinState::Occupant]);
}

#[tokio::test]
async fn moving_session_does_not_inherit_the_position_of_its_predecessor() {
    let Coven {
        cluster,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    // This session keeps the account on node 3, so that the login does not wait for the link.
    let _other_device = cluster.harness(3).client("carol@localhost/b").await;
    // The room sees neither the departure nor the successor's join, only its arrival.
    cluster.cut(3, 1);
    carol.leaves().await;
    cluster.settle().await;
    let successor = join_on_node(&cluster, 3, "carol").await;
    let mut successor = cluster.resume(&successor, 3, 2).await;
    alice.sends(&message("hi")).await;
    cluster.settle().await;

    let received = received_after_timeouts(&cluster, &mut successor).await;
    assert!(received.contains("code='333'"), "{received}");
    assert!(!received.contains("<body>"), "{received}");
}

#[tokio::test]
async fn join_lost_with_previous_node_is_answered() {
    let Coven { cluster, .. } = Coven::open().await;
    let mut dave = cluster.harness(3).online(&full_jid("dave")).await;
    cluster.settle().await;
    cluster.cut(3, 1);
    dave.sends(&join(&format!("{ROOM}/dave"))).await;
    let mut dave = cluster.resume(&dave, 3, 2).await;
    cluster.kill(3).await;
    cluster.settle().await;

    let received = received_after_timeouts(&cluster, &mut dave).await;
    assert_eq!(received.matches("<remote-server-timeout").count(), 1, "{received}");
}

#[tokio::test]
async fn removal_forwarded_by_previous_node_is_tracked_unless_superseded() {
    let to = full_jid("carol");
    let self_presence = |kind: &str, status: &str| {
        format!(
            "<presence {kind} from='{ROOM}/carol' to='{to}'><x xmlns='http://jabber.org/protocol/muc#user'>\
             <status code='110'/>{status}</x></presence>"
        )
    };
    let joined = self_presence("", "");
    let kicked = self_presence("type='unavailable'", "<status code='307'/>");
    let dropped = self_presence("type='unavailable'", "<status code='333'/>");
    for (forwarded, expected) in [
        ([&joined, &kicked], None),
        ([&joined, &dropped], Some(JoinState::Dropped)),
        ([&kicked, &joined], Some(JoinState::Occupant)),
    ] {
        let Coven { cluster, carol, .. } = Coven::open().await;
        cluster.cut(1, 3);
        let cx = cluster.harness(1).router.context();
        for xml in forwarded {
            cx.send(Stanza::parse(xml.as_bytes()).expect("valid stanza")).await;
        }

        let carol = cluster.resume(&carol, 3, 2).await;
        cluster.heal(1, 3);
        cluster.settle().await;
        assert_eq!(carol.session.joined_rooms().first().map(|room| room.standing), expected);
    }
}

#[tokio::test]
async fn late_leave_or_removal_request_does_not_apply_to_successor() {
    let from = full_jid("carol");
    let error = "<error type='wait'><resource-constraint xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    for xml in [
        format!("<presence type='unavailable' from='{from}' to='{ROOM}/carol'/>"),
        format!("<presence type='error' from='{from}' to='{ROOM}'>{error}</presence>"),
    ] {
        let Coven {
            cluster,
            mut bob,
            carol,
            ..
        } = Coven::open().await;
        cluster.cut(3, 1);
        let cx = cluster.harness(3).router.context();
        cx.send(Stanza::parse(xml.as_bytes()).expect("valid stanza")).await;
        cluster.settle().await;
        let previous = carol.session.clone();
        carol.leaves().await;
        cluster.settle().await;
        let mut successor = join_as_successor(&cluster, 2, &previous).await;
        successor.skips();

        cluster.heal(3, 1);
        cluster.settle().await;
        bob.sends(&message("hi")).await;
        cluster.settle().await;
        successor.receives(&delivered("bob", "carol", "hi"));
        successor.receives_nothing();
    }
}

#[tokio::test]
async fn arrival_does_not_continue_another_session_that_ended_silently() {
    let Coven {
        cluster,
        mut alice,
        carol,
        ..
    } = Coven::open().await;
    let _other_device = cluster.harness(3).client("carol@localhost/b").await;
    cluster.cut(3, 1);
    // Without a departure, the previous relay has no gap to report.
    let previous = carol.session.clone();
    drop(previous.take_directed());
    carol.leaves().await;
    cluster.settle().await;
    let successor = join_as_successor(&cluster, 3, &previous).await;
    let mut successor = cluster.resume(&successor, 3, 2).await;
    alice.sends(&message("hi")).await;
    cluster.settle().await;

    let received = received_after_timeouts(&cluster, &mut successor).await;
    assert!(received.contains("code='333'"), "{received}");
    assert!(!received.contains("<body>"), "{received}");
}

#[tokio::test]
async fn leave_lost_with_previous_node_still_removes_the_occupant() {
    let Coven {
        cluster,
        mut bob,
        mut carol,
        ..
    } = Coven::open().await;
    cluster.cut(3, 1);
    carol
        .sends(&format!("<presence type='unavailable' to='{ROOM}/carol'/>"))
        .await;
    let _resumed = cluster.resume(&carol, 3, 2).await;
    cluster.kill(3).await;
    cluster.settle().await;

    let received = received_after_timeouts(&cluster, &mut bob).await;
    assert_eq!(received.matches("code='333'").count(), 1, "{received}");
}

#[tokio::test]
async fn displaced_survivor_is_told_to_rejoin_after_owner_fails() {
    let Coven { cluster, mut carol, .. } = Coven::open().await;
    // The arrival of another session with a later bind time, which the directory does not list.
    let from = full_jid("carol");
    let xml =
        format!("<presence type='probe' from='{from}' to='{ROOM}'><bound xmlns='urn:hearth:room' at='1'/></presence>");
    let cx = cluster.harness(1).router.context();
    cx.send(Stanza::parse(xml.as_bytes()).expect("valid stanza")).await;
    cluster.settle().await;
    cluster.kill(1).await;
    cluster.settle().await;

    let received = received_after_timeouts(&cluster, &mut carol).await;
    assert_eq!(received.matches("code='110'").count(), 1, "{received}");
    assert!(received.contains("code='333'"), "{received}");
}

/// Lets the relays' timeouts expire, and returns everything that the client has received.
async fn received_after_timeouts(cluster: &ClusterHarness, client: &mut Client) -> String {
    time::pause();
    time::advance(Duration::from_secs(11)).await;
    time::resume();
    time::sleep(Duration::from_millis(10)).await;
    cluster.settle().await;
    std::iter::from_fn(|| client.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect()
}
