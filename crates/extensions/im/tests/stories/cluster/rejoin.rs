//! A node leaves the cluster and rejoins with its sessions intact. Messages sent in between arrive in order.

#![allow(clippy::unwrap_used)]

use std::{sync::Arc, time::Duration};

use protocol::{StreamCondition, StreamError};
use router::{ClientInfo, ConflictPolicy, SessionEntry};
use storage::Invalidation;
use testkit::{
    test_cluster::ClusterHarness,
    test_rooms::{accept_defaults, join},
    test_router::jid,
    wait::until,
};

use crate::cluster::{
    conflict::ResyncGate,
    offline::{ids, numbered, pin_sequencer, romeo_and_juliet, with_remote_sequencer},
    order::receives,
};

#[tokio::test]
async fn messages_stored_during_absence_arrive_before_new_ones() {
    let (cluster, mut romeo, mut juliet) = romeo_and_juliet(2).await;
    let mut number = 0;
    for round in 0..2 {
        cluster.leave(2).await;
        for _ in 0..3 {
            number += 1;
            romeo.sends(&numbered(number)).await;
        }
        cluster.join(2).await;
        for _ in 0..3 {
            number += 1;
            romeo.sends(&numbered(number)).await;
        }
        cluster.settle().await;
        let expected: Vec<_> = (number - 5..=number).map(|it| it.to_string()).collect();
        assert_eq!(ids(&mut juliet), expected, "round {round}");
        juliet.acknowledges();
    }
}

/// Stored messages are replayed in pages of 200.
#[tokio::test]
async fn new_messages_are_not_delayed_when_backlog_fills_page() {
    for stored in [199, 200, 201, 400] {
        let (cluster, mut romeo, mut juliet) = with_remote_sequencer(2).await;
        cluster.leave(2).await;
        for number in 1..=stored {
            romeo.sends(&numbered(number)).await;
        }
        // Keep node 2 from reading the log until the new message has told it which row to wait for.
        cluster.time_out_requests(1, u32::MAX);
        cluster.join(2).await;
        cluster.settle().await;
        cluster.time_out_requests(1, 0);
        romeo.sends(&numbered(stored + 1)).await;
        let mut received = Vec::new();
        for _page in 0..4 {
            cluster.settle().await;
            received.extend(ids(&mut juliet));
        }
        let expected: Vec<_> = (1..=stored + 1).map(|it| it.to_string()).collect();
        assert_eq!(received, expected, "{stored} stored messages");
        romeo.sends(&numbered(0)).await;
        cluster.settle().await;
        assert_eq!(ids(&mut juliet), ["0"], "after {stored} stored messages");
    }
}

#[tokio::test]
async fn messages_sent_before_absence_precede_those_stored_during_it() {
    let (cluster, mut romeo, mut juliet) = with_remote_sequencer(2).await;
    cluster.expel(2).await;
    romeo.sends(&numbered(1)).await;
    cluster.time_out_requests(1, u32::MAX);
    cluster.join(2).await;
    romeo.sends(&numbered(2)).await;
    cluster.settle().await;
    assert_eq!(
        ids(&mut juliet),
        [""; 0],
        "nothing should arrive until the first message's owner is known"
    );
    cluster.expel(2).await;
    romeo.sends(&numbered(3)).await;
    cluster.time_out_requests(1, 0);
    cluster.join(2).await;
    romeo.sends(&numbered(4)).await;
    // `settle` does not wait for a gap fill that is being retried.
    assert_eq!(receives(&cluster, &mut juliet, 4).await, ["1", "2", "3", "4"]);
}

#[tokio::test]
async fn unreadable_backlog_does_not_block_new_messages_forever() {
    let cluster = ClusterHarness::open(2).await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    pin_sequencer(&cluster, 1).await;
    romeo.sends(&numbered(1)).await;
    cluster.cut(2, 1);
    let mut juliet = cluster.harness(2).online("juliet@localhost/balcony").await;
    juliet.skips();
    romeo.sends(&numbered(2)).await;
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), [""; 0], "stored messages come first");
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(60)).await;
    tokio::time::resume();
    // `settle` does not wait for the task that abandons the backlog.
    let arrived = async {
        loop {
            cluster.settle().await;
            match ids(&mut juliet) {
                none if none.is_empty() => tokio::task::yield_now().await,
                ids => return ids,
            }
        }
    };
    let arrived = tokio::time::timeout(Duration::from_secs(5), arrived).await;
    assert_eq!(arrived.expect("the message should arrive after the timeout"), ["2"]);
}

#[tokio::test]
async fn stored_messages_arrive_when_node_rejoins_with_its_sessions() {
    for writer_killed in [false, true] {
        let (cluster, mut romeo, mut juliet) = romeo_and_juliet(3).await;
        cluster.expel(2).await;
        romeo.sends(&numbered(1)).await;
        cluster.settle().await;
        assert_eq!(ids(&mut juliet), [""; 0]);
        if writer_killed {
            cluster.kill(1).await;
        }
        cluster.join(2).await;
        cluster.settle().await;
        assert_eq!(ids(&mut juliet), ["1"], "writing node killed: {writer_killed}");
    }
}

#[tokio::test]
async fn messages_stored_during_rejoin_trigger_another_replay() {
    let (cluster, mut romeo, mut juliet) = with_remote_sequencer(2).await;
    cluster.expel(2).await;
    // Node 2 has already checked for stored messages, but node 1 does not yet know that it has rejoined.
    cluster.join(2).await;
    cluster.settle().await;
    let router = &cluster.harness(1).router;
    let entry = router.session_table().remote_sessions(&jid("juliet@localhost"))[0].clone();
    router.on_remote_session_ended(&entry.jid, entry.node, entry.generation);
    cluster.cut(1, 2);
    romeo.sends(&numbered(1)).await;
    router.settled().await;
    cluster.drop_frames(1, 2);
    cluster.heal(1, 2);
    assert_eq!(ids(&mut juliet), [""; 0]);
    router.on_remote_session(SessionEntry::clone(&entry));
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), ["1"]);
}

#[tokio::test]
async fn stored_messages_do_not_overtake_those_in_transit() {
    let (cluster, mut romeo, mut juliet) = with_remote_sequencer(3).await;
    cluster.cut(1, 2);
    romeo.sends(&numbered(1)).await;
    let router = &cluster.harness(1).router;
    let entry = router.session_table().remote_sessions(&jid("juliet@localhost"))[0].clone();
    router.on_remote_session_ended(&entry.jid, entry.node, entry.generation);
    romeo.sends(&numbered(2)).await;
    router.on_remote_session(SessionEntry::clone(&entry));
    romeo.sends(&numbered(3)).await;
    router.storage().log().flush().await.unwrap();
    cluster
        .harness(2)
        .router
        .replayer()
        .replay_to_any(&cluster.harness(2).router, &juliet.session.account)
        .await;
    assert_eq!(ids(&mut juliet), [""; 0]);
    cluster.heal(1, 2);
    cluster.settle().await;
    assert_eq!(ids(&mut juliet), ["1", "2", "3"]);
}

#[tokio::test]
async fn resumption_that_fails_during_rejoin_loses_no_message() {
    let (cluster, mut romeo, juliet) = romeo_and_juliet(3).await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;
    cluster.expel(2).await;

    // Node 2 is active again, but has yet to republish the session.
    cluster.fail_session_publications(2, u32::MAX);
    let resume = async {
        until(|| cluster.harness(2).router.is_active()).await;
        assert!(cluster.try_resume(&juliet, 2, 3).await.is_err());
        cluster.fail_session_publications(2, 0);
    };
    tokio::join!(cluster.join(2), resume);
    cluster.settle().await;

    // The next login displaces the session, which is frozen on node 2.
    let conflict = StreamError::with_text(StreamCondition::Conflict, "replaced");
    juliet.session.close(conflict);
    juliet.session.ended().await;
    let mut juliet = cluster.harness(3).client("juliet@localhost/balcony").await;
    juliet.sends("<presence/>").await;
    assert_eq!(receives(&cluster, &mut juliet, 1).await, ["1"]);
}

/// The rejoining node still has the client's previous session, which holds the first message until it is displaced.
#[tokio::test]
async fn login_during_rejoin_waits_for_messages_of_its_previous_session() {
    let (cluster, mut romeo, previous) = with_remote_sequencer(2).await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;
    cluster.expel(2).await;

    cluster.fail_session_publications(2, u32::MAX);
    let log_in = async {
        until(|| cluster.harness(2).router.is_active()).await;
        let harness = cluster.harness(1);
        let account = harness.account("juliet@localhost").await;
        let client = ClientInfo {
            bound_at: storage::time(600_000_000),
            ..previous.session.client.clone()
        };
        let full = previous.session.jid.clone();
        let bound = harness.router.bind(&account, full, client, ConflictPolicy::Kick).await;
        let mut juliet = harness.client_for_session(bound.unwrap());
        juliet.sends("<presence/>").await;
        romeo.sends(&numbered(2)).await;
        cluster.settle().await;
        cluster.fail_session_publications(2, 0);
        juliet
    };
    let ((), mut juliet) = tokio::join!(cluster.join(2), log_in);
    cluster.settle().await;
    assert!(previous.session.inbox.is_closed(), "the login should displace it");
    previous.drop_connection().await;

    assert_eq!(receives(&cluster, &mut juliet, 2).await, ["1", "2"]);
}

#[tokio::test]
async fn login_waits_for_messages_of_session_that_is_ending_on_peer() {
    for is_fenced in [false, true] {
        let (cluster, mut romeo, previous) = with_remote_sequencer(2).await;
        romeo.sends(&numbered(1)).await;
        cluster.settle().await;

        match is_fenced {
            true => cluster.fence(2, true),
            false => previous.session.close(StreamCondition::ConnectionTimeout.into()),
        }
        let mut juliet = cluster.harness(1).client("juliet@localhost/garden").await;
        juliet.sends("<presence/>").await;
        romeo.sends(&numbered(2)).await;
        cluster.settle().await;
        previous.drop_connection().await;
        cluster.fence(2, false);

        let received = receives(&cluster, &mut juliet, 2).await;
        assert_eq!(received, ["1", "2"], "fenced: {is_fenced}");
    }
}

/// Such a session can take minutes to end, which is too long to hold back the account's newer messages.
#[tokio::test]
async fn login_does_not_wait_for_session_that_is_sending_throttled_stanzas() {
    const ROOM: &str = "coven@conference.localhost";
    let (cluster, mut romeo, mut previous) = with_remote_sequencer(2).await;
    let settings = muc::Settings {
        user_rate: 1,
        ..muc::Settings::default()
    };
    let _rooms = cluster.serve_rooms(settings).await;
    previous.sends(&join(&format!("{ROOM}/juliet"))).await;
    cluster.settle().await;
    previous.sends(&accept_defaults(ROOM)).await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;
    let message = format!("<message type='groupchat' to='{ROOM}'><body>hi</body></message>");
    for _ in 0..60 {
        previous.sends_without_waiting(&message).await;
    }
    let session = previous.session.clone();
    until(|| session.is_throttled()).await;

    let log_in = async {
        let mut juliet = cluster.harness(1).client("juliet@localhost/garden").await;
        juliet.sends("<presence/>").await;
        let newer = "<message type='chat' id='2' to='juliet@localhost/garden'><body>2</body></message>";
        romeo.sends(newer).await;
        // `settle` would wait for the backlog.
        let mut received = Vec::new();
        while received.is_empty() {
            cluster.deliver_frames().await;
            tokio::task::yield_now().await;
            received = ids(&mut juliet);
        }
        assert_eq!(received, ["2"]);
        assert!(session.is_throttled(), "the backlog should still be draining");
        session.close(StreamCondition::PolicyViolation.into());
        juliet
    };
    let ((), mut juliet) = tokio::join!(biased; previous.drop_connection(), Box::pin(log_in));

    assert_eq!(receives(&cluster, &mut juliet, 1).await, ["1"]);
}

/// The session's teardown is deferred until its node is active, by which time the client has logged in elsewhere.
#[tokio::test]
async fn messages_of_session_that_ended_while_fenced_reach_its_successor() {
    let (cluster, mut romeo, previous) = romeo_and_juliet(2).await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;
    cluster.fence(2, true);
    cluster.expel(2).await;
    previous.drop_connection().await;

    let mut juliet = cluster.harness(1).client("juliet@localhost/balcony").await;
    let gate = Arc::new(ResyncGate::default());
    let stall = gate.0.lock().await;
    let context = cluster.harness(2).router.context();
    context.resync().register(gate.clone());
    context.resync().request(Invalidation::Everything);
    let log_in = async {
        juliet.sends("<presence/>").await;
        drop(stall);
    };
    tokio::join!(biased; cluster.join(2), log_in);

    assert_eq!(receives(&cluster, &mut juliet, 1).await, ["1"]);
}
