//! Sessions that move between nodes with unacknowledged messages (XEP-0198 §5).

use std::{sync::Arc, time::Duration};

use protocol::{PresenceType, Stanza};
use testkit::test_cluster::ClusterHarness;

use crate::cluster::offline::{ids, numbered, romeo_and_juliet, with_remote_sequencer};

#[tokio::test]
async fn row_that_moves_to_its_writer_is_released_on_every_node() {
    for moves in [vec![(2, 1)], vec![(2, 3), (3, 1)]] {
        let (cluster, mut romeo, mut juliet) = with_remote_sequencer(3).await;
        romeo.sends(&numbered(1)).await;
        cluster.settle().await;
        for &(from, to) in &moves {
            juliet = cluster.resume(&juliet, from, to).await;
        }
        assert_eq!(ids(&mut juliet), ["1"]);
        juliet.acknowledges();
        cluster.settle().await;

        for node in 1..=3 {
            let account = cluster.harness(node).account("juliet@localhost").await;
            assert_eq!(account.in_flight_usage().rows, 0, "node {node} after {moves:?}");
        }
    }
}

#[tokio::test]
async fn session_can_return_before_old_node_has_handled_move() {
    let (cluster, mut romeo, juliet) = romeo_and_juliet(3).await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;
    let moved = cluster.resume_unsettled(&juliet, 2, 3).await;

    let late_frames = async {
        // Longer than node 3 may wait for the database before responding.
        tokio::time::sleep(Duration::from_millis(400)).await;
        cluster.settle().await;
    };
    let (mut juliet, ()) = tokio::join!(cluster.resume_unsettled(&moved, 3, 2), late_frames);
    romeo.sends(&numbered(2)).await;
    cluster.settle().await;

    // A replay that became due during the move holds back new messages until the client's first read requests it.
    let mut received = ids(&mut juliet);
    cluster.settle().await;
    received.extend(ids(&mut juliet));
    assert_eq!(received, ["1", "2"]);
}

#[tokio::test]
async fn failed_takeover_passes_its_postponed_replay_to_another_session() {
    let (cluster, mut romeo, juliet) = with_remote_sequencer(3).await;
    let mut desk = cluster.harness(1).client("juliet@localhost/desk").await;
    romeo.sends(&numbered(1)).await;
    cluster.settle().await;

    cluster.delay_decisions(true);
    let lose_old_node = async {
        let directory = cluster.harness(1).router.directory();
        while directory.find(&juliet.session.jid).is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        cluster.kill(2).await;
        cluster.settle().await;
        desk.sends("<presence/>").await;
        cluster.settle().await;
        cluster.delay_decisions(false);
    };
    let (resumed, ()) = tokio::join!(cluster.try_resume(&juliet, 2, 1), lose_old_node);
    assert!(resumed.is_err());

    cluster.settle().await;
    assert_eq!(ids(&mut desk), ["1"]);
}

#[tokio::test]
async fn unfinished_replay_on_old_node_does_not_withhold_rows() {
    let cluster = ClusterHarness::open(2).await;
    // The node with the lower ID does not yield its row locks.
    let old_node = cluster.harness(1);
    old_node.account("juliet@localhost").await;
    let mut sender = old_node.online("romeo@localhost/orchard").await;
    sender.sends(&numbered(1)).await;
    cluster.settle().await;
    let juliet = old_node.client("juliet@localhost/balcony").await;
    cluster.settle().await;

    // The replay locks the row, and then waits for node 2 to confirm that it is free.
    cluster.stall_next_request(1);
    let presence = Arc::new(Stanza::presence(PresenceType::Available).from(juliet.session.jid.clone()));
    let replay = old_node.router.make_available(&juliet.session, presence, 0);
    let resume = async {
        while juliet.session.account.in_flight_usage().rows == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let mut moved = cluster.resume(&juliet, 1, 2).await;
        moved.sends("<presence/>").await;
        let mut received = ids(&mut moved);
        cluster.settle().await;
        received.extend(ids(&mut moved));
        assert_eq!(received, ["1"]);
    };
    tokio::join!(replay, resume);
}

#[tokio::test]
async fn late_move_notice_does_not_replace_newer_location() {
    let (cluster, _romeo, juliet) = romeo_and_juliet(3).await;
    let juliet = cluster.resume_unsettled(&juliet, 2, 3).await;
    let juliet = cluster.resume(&juliet, 3, 1).await;

    let entries = cluster
        .harness(2)
        .router
        .session_table()
        .remote_sessions(&juliet.session.account.jid);
    let nodes: Vec<u64> = entries.iter().map(|entry| entry.node).collect();
    assert_eq!(nodes, [1]);
}

#[tokio::test]
async fn transfer_waits_until_slow_peer_flushes_or_is_gone() {
    for outcome in ["healed", "notice missing", "killed"] {
        let (cluster, _romeo, juliet) = romeo_and_juliet(3).await;
        cluster.cut(1, 2);
        let moved = cluster.resume(&juliet, 2, 3).await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(5)).await;
        tokio::time::resume();
        cluster.settle().await;
        let old_node = cluster.harness(2).router.transfers();
        assert!(old_node.has_pending_transfers(), "{outcome}");

        match outcome {
            "notice missing" => cluster.drop_frames(1, 2),
            "killed" => cluster.kill(1).await,
            _ => {}
        }
        cluster.heal(1, 2);
        while old_node.has_pending_transfers() {
            tokio::time::sleep(Duration::from_millis(20)).await;
            cluster.settle().await;
        }
        cluster.settle().await;
        let new_node = cluster.harness(3).router.transfers();
        assert!(new_node.wait_until_complete(&moved.session).await, "{outcome}");
    }
}

#[tokio::test]
async fn carbon_from_failed_transfer_does_not_reach_next_session() {
    let (cluster, _romeo, juliet) = romeo_and_juliet(3).await;
    juliet.session.set_carbons(true);
    let mut desk = cluster.harness(2).client("juliet@localhost/desk").await;
    desk.sends("<message type='chat' id='1' to='romeo@localhost'><body>hi</body></message>")
        .await;
    cluster.settle().await;

    cluster.resume_unsettled(&juliet, 2, 3).await.leaves().await;
    let mut successor = cluster.harness(3).client("juliet@localhost/balcony").await;
    cluster.settle().await;
    successor.receives_nothing();
}

#[tokio::test]
async fn unconfirmed_move_does_not_divert_messages_from_next_login() {
    for node in [1, 3] {
        let (cluster, _romeo, juliet) = romeo_and_juliet(3).await;
        let mut sender = cluster.harness(2).client("romeo@localhost/desk").await;
        // Keeps the account's sequencer on the old node.
        let _desk = cluster.harness(2).client("juliet@localhost/desk").await;
        cluster.settle().await;

        let moved = cluster.resume_unsettled(&juliet, 2, 3).await;
        cluster.cut(3, 2);
        moved.leaves().await;
        let directory = cluster.harness(2).router.directory();
        assert!(directory.find(&juliet.session.jid).is_none());
        juliet.session.ended().await;
        cluster.heal(3, 2);
        cluster.settle().await;

        let mut next = cluster.harness(node).client("juliet@localhost/balcony").await;
        cluster.settle().await;
        sender
            .sends("<message type='chat' id='1' to='juliet@localhost/balcony'><body>hi</body></message>")
            .await;
        cluster.settle().await;
        assert_eq!(ids(&mut next), ["1"], "login on node {node}");
    }
}

#[tokio::test]
async fn next_login_in_snapshot_retires_copy_of_unconfirmed_move() {
    for is_clock_behind in [false, true] {
        let (cluster, _romeo, juliet) = romeo_and_juliet(3).await;
        let moved = cluster.resume_unsettled(&juliet, 2, 3).await;
        cluster.cut(3, 2);

        // A snapshot shows the next login on node 1, but not the removal of the moved session's entry.
        let mut next_login = moved.session.entry();
        next_login.node = 1;
        if is_clock_behind {
            next_login.bound_at -= Duration::from_secs(1);
        } else {
            next_login.bound_at += Duration::from_secs(1);
        }
        let old_node = &cluster.harness(2).router;
        old_node.on_remote_session(next_login);

        let copy = old_node.directory().find(&juliet.session.jid);
        assert!(copy.is_none(), "clock behind: {is_clock_behind}");
        juliet.session.ended().await;
    }
}

#[tokio::test]
async fn next_login_in_snapshot_that_hides_move_retires_copy() {
    let (cluster, _romeo, juliet) = romeo_and_juliet(3).await;
    cluster.delay_decisions(true);
    let catch_up = async {
        let directory = cluster.harness(3).router.directory();
        while directory.find(&juliet.session.jid).is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }

        // Node 2 has seen neither the move nor the session's end, and node 1's clock is behind.
        let mut next_login = juliet.session.entry();
        next_login.node = 1;
        next_login.bound_at -= Duration::from_secs(1);
        let old_node = &cluster.harness(2).router;
        old_node.on_remote_session(next_login);

        assert!(old_node.directory().find(&juliet.session.jid).is_none());
        juliet.session.ended().await;
        cluster.delay_decisions(false);
    };
    let (_resumed, ()) = tokio::join!(cluster.try_resume(&juliet, 2, 3), catch_up);
}
