//! An account's messages have one order, without gaps or duplicates, even if its sequencer changes or fails.

use std::time::Duration;

use im::{OfflinePolicy, Settings};
use protocol::{
    Condition, StanzaError, ns,
    xep::carbons::{Carbon, unwrap_carbon},
};
use storage::ArchiveFilter;
use testkit::{test_cluster::ClusterHarness, test_router::Client};
use tokio::time::{self, timeout};

use crate::cluster::offline::{pin_sequencer, remove_quota, romeo, romeo_and_juliet};

const JULIET: &str = "juliet@localhost";
const ROMEO: &str = "romeo@localhost";
/// The group that `list_member` records.
const GROUP: u128 = 7;
/// Turns a hang into a failure.
const DEADLINE: Duration = Duration::from_secs(30);
/// Limits each wait for the cluster, which never settles while commits are blocked.
const SETTLE_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy)]
enum Failure {
    SequencerKilled,
    DeviceNodeExpelled,
}

#[tokio::test]
async fn devices_see_archive_order_despite_cut_link() {
    for sequencer in 1..=3 {
        let cluster = ClusterHarness::open(3).await;
        pin_sequencer(&cluster, sequencer).await;
        let mut phone = device(&cluster, 1, "phone").await;
        let mut desk = device(&cluster, 2, "desk").await;
        let mut romeo = romeo(&cluster).await;
        let mut nurse = cluster.harness(2).online("nurse@localhost/kitchen").await;

        cluster.cut(2, 1);
        nurse.sends(&chat(JULIET, 1)).await;
        cluster.settle().await;
        romeo.sends(&chat(JULIET, 2)).await;
        cluster.settle().await;
        cluster.heal(2, 1);
        cluster.settle().await;

        let on_phone = messages(&mut phone);
        assert_eq!(on_phone.len(), 2, "sequencer {sequencer}");
        assert_eq!(messages(&mut desk), on_phone, "sequencer {sequencer}");
        assert_eq!(archive(&mut desk).await, on_phone, "sequencer {sequencer}");
    }
}

#[tokio::test]
async fn message_between_single_device_accounts_takes_one_hop() {
    let (cluster, mut romeo, mut juliet) = romeo_and_juliet(3).await;
    // The first message also records the correspondent.
    romeo.sends(&chat(JULIET, 1)).await;
    cluster.settle().await;

    let before = cluster.frames_sent();
    cluster.cut(2, 1);
    romeo.sends(&chat(JULIET, 2)).await;
    cluster.settle().await;
    assert_eq!(messages(&mut juliet), ["1", "2"]);

    cluster.heal(2, 1);
    cluster.settle().await;
    assert_eq!(romeo.handled(), 2);
    assert_eq!(cluster.frames_sent() - before, 2, "the message and its confirmation");
}

#[tokio::test]
async fn gap_is_filled_before_newer_messages() {
    for failure in [Failure::SequencerKilled, Failure::DeviceNodeExpelled] {
        for direction in [Carbon::Received, Carbon::Sent] {
            let case = format!("{failure:?}, {direction:?}");
            let cluster = ClusterHarness::open(3).await;
            pin_sequencer(&cluster, 3).await;
            let mut desk = device(&cluster, 1, "desk").await;
            let mut phone = device(&cluster, 2, "phone").await;
            let mut romeo = romeo(&cluster).await;
            let mut send = async |number: u32| {
                match direction {
                    Carbon::Received => romeo.sends(&chat(JULIET, number)).await,
                    Carbon::Sent => desk.sends(&chat(ROMEO, number)).await,
                }
                cluster.settle().await;
                // The ack takes the message out of the offline queue, so only the archive can fill the gap.
                desk.skips();
                desk.acknowledges();
                cluster.settle().await;
            };

            send(1).await;
            cluster.cut(3, 2);
            send(2).await;
            send(3).await;
            assert_eq!(messages(&mut phone), ["1"], "{case}");

            match failure {
                Failure::SequencerKilled => cluster.kill(3).await,
                Failure::DeviceNodeExpelled => {
                    cluster.expel(2).await;
                    cluster.heal(3, 2);
                    cluster.join(2).await;
                }
            }
            send(4).await;

            assert_eq!(
                wait_for_messages(&cluster, &mut phone, 3).await,
                ["2", "3", "4"],
                "{case}"
            );
            cluster.settle().await;
            assert_eq!(messages(&mut phone), [""; 0], "{case}");
            assert_eq!(phone.close_error(), None, "{case}");
        }
    }
}

#[tokio::test]
async fn replay_in_progress_does_not_release_messages_held_for_a_gap() {
    let cluster = ClusterHarness::open(3).await;
    pin_sequencer(&cluster, 3).await;
    let mut desk = device(&cluster, 1, "desk").await;
    let mut phone = device(&cluster, 2, "phone").await;
    let mut romeo = romeo(&cluster).await;
    let mut nurse = cluster.harness(2).online("nurse@localhost/kitchen").await;
    cluster.harness(2).account("peter@localhost").await;
    cluster.settle().await;
    cluster.cut(3, 2);
    desk.sends(&chat(ROMEO, 1)).await;
    cluster.settle().await;

    // The replay waits for a queued write before it reads, and is then not polled until the gap has opened.
    let cx = cluster.harness(2).router.context();
    let account = phone.session.account.clone();
    let mut replay = Box::pin(cx.trigger_replay(&account));
    let start = async {
        nurse.sends_without_waiting(&chat("peter@localhost", 0)).await;
        assert!(timeout(SETTLE_TIMEOUT, &mut replay).await.is_err());
    };
    cluster.without_commits(start).await;

    cluster.kill(3).await;
    romeo.sends_without_waiting(&chat(JULIET, 2)).await;
    let commit = async {
        while count_archived(&cluster).await < 2 {
            let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
        }
    };
    timeout(DEADLINE, commit).await.expect("the message should be stored");
    cluster.deliver_frames().await;

    replay.await;
    assert_eq!(wait_for_messages(&cluster, &mut phone, 2).await, ["1", "2"]);
}

#[tokio::test]
async fn gap_is_filled_in_order_if_the_session_moves_meanwhile() {
    let cluster = ClusterHarness::open(4).await;
    pin_sequencer(&cluster, 3).await;
    let mut desk = device(&cluster, 1, "desk").await;
    let mut phone = device(&cluster, 2, "phone").await;
    let _romeo = romeo(&cluster).await;
    cluster.settle().await;

    cluster.cut(3, 2);
    desk.sends(&chat(ROMEO, 1)).await;
    cluster.settle().await;

    // Node 2 cannot fill the gap until it reaches every peer, so it holds back the next carbon.
    cluster.cut(2, 4);
    cluster.kill(3).await;
    let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
    desk.sends(&chat(ROMEO, 2)).await;
    phone.skips();
    let held = async {
        while phone.session.inbox.queued_count() == 0 {
            let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
            phone.skips();
        }
    };
    timeout(DEADLINE, held).await.expect("the carbon should be held back");

    // Node 2 forwards that carbon, and reads the archive while it waits for node 1's flush notice.
    cluster.cut(1, 2);
    let mut moved = cluster.resume_unsettled(&phone, 2, 4).await;
    let forwarded = async {
        while !phone.session.has_moved() {
            let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
        }
    };
    timeout(DEADLINE, forwarded).await.expect("the session should move");
    cluster.heal(2, 4);
    cluster.settle().await;
    cluster.heal(1, 2);

    assert_eq!(wait_for_messages(&cluster, &mut moved, 2).await, ["1", "2"]);
    cluster.settle().await;
    assert_eq!(messages(&mut moved), [""; 0]);
    assert_eq!(moved.close_error(), None);
}

#[tokio::test]
async fn message_whose_confirmation_is_lost_is_stored_once_and_acknowledged() {
    let (cluster, mut romeo, mut phone) = stored_but_unconfirmed().await;
    cluster.kill(3).await;
    cluster.settle().await;

    assert_eq!(romeo.handled(), 1);
    romeo.receives_nothing();
    assert_eq!(messages(&mut phone), [""; 0]);
    assert_eq!(archive(&mut phone).await, ["1"]);
    assert_eq!(archive(&mut romeo).await, ["1"]);
}

#[tokio::test]
async fn abandoned_submission_is_stored_by_its_sequencer_but_not_acknowledged() {
    let cluster = ClusterHarness::open(3).await;
    pin_sequencer(&cluster, 3).await;
    let mut phone = device(&cluster, 2, "phone").await;
    let mut romeo = romeo(&cluster).await;
    router::resend::on_enabled(&cluster.harness(1).router, &romeo.session);

    let outage = async {
        romeo.sends(&chat(JULIET, 1)).await;
        assert_eq!(wait_for_messages(&cluster, &mut phone, 1).await, ["1"]);
        let origin = &cluster.harness(1).router;
        origin.forwarder().abandon_unconfirmed(origin);
    };
    cluster.without_commits(Box::pin(outage)).await;
    cluster.settle().await;
    cluster.leave(1).await;
    cluster.settle().await;

    assert_eq!(romeo.handled(), 0, "the sender must resend the message");
    assert_eq!(archive(&mut phone).await, ["1"]);
}

#[tokio::test]
async fn submission_in_transit_is_stored_once_when_clustering_is_disabled() {
    let cluster = ClusterHarness::open(3).await;
    pin_sequencer(&cluster, 3).await;
    let mut phone = device(&cluster, 2, "phone").await;
    let mut romeo = romeo(&cluster).await;

    let storage = cluster.harness(3).router.storage();
    let group = cluster.list_member(3).await;

    cluster.cut(1, 3);
    romeo.sends(&chat(JULIET, 1)).await;
    cluster.settle().await;
    // The origin leaves first, and its submission arrives before the sequencer notices.
    cluster.leave_unnoticed(1).await;
    let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
    cluster.heal(1, 3);
    assert_eq!(wait_for_messages(&cluster, &mut phone, 1).await, ["1"]);

    storage.log().flush().await.expect("the log flushes");
    assert!(storage.cluster().release(group, 3).await.expect("the database is up"));
    cluster.settle().await;
    cluster.leave(1).await;
    cluster.settle().await;

    assert_eq!(romeo.handled(), 1);
    assert_eq!(archive(&mut phone).await, ["1"]);
}

#[tokio::test]
async fn submission_in_transit_is_stored_once_if_the_database_fails_while_clustering_is_disabled() {
    let cluster = ClusterHarness::open(3).await;
    pin_sequencer(&cluster, 3).await;
    let mut phone = device(&cluster, 2, "phone").await;
    let mut romeo = romeo(&cluster).await;
    let group = cluster.list_member(3).await;

    cluster.cut(1, 3);
    romeo.sends(&chat(JULIET, 1)).await;
    cluster.settle().await;
    // The outage outlasts the wait for a failed member, and the origin is the first to reach the database again.
    let outage = Box::pin(async {
        cluster.leave_unnoticed(1).await;
        let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
        time::pause();
        time::advance(Duration::from_secs(8)).await;
        time::resume();
    });
    cluster.without_cluster_row(outage).await;
    let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
    cluster.heal(1, 3);
    assert_eq!(wait_for_messages(&cluster, &mut phone, 1).await, ["1"]);

    let storage = cluster.harness(3).router.storage();
    storage.log().flush().await.expect("the log flushes");
    assert!(storage.cluster().release(group, 3).await.expect("the database is up"));
    cluster.settle().await;
    cluster.leave(1).await;
    cluster.settle().await;

    assert_eq!(romeo.handled(), 1);
    assert_eq!(archive(&mut phone).await, ["1"]);
}

#[tokio::test]
async fn identical_messages_both_survive_resubmission() {
    for is_second_stored in [false, true] {
        let case = format!("second message stored: {is_second_stored}");
        let (cluster, mut romeo, mut phone) = stored_but_unconfirmed().await;
        if !is_second_stored {
            cluster.cut(1, 3);
        }
        romeo.sends(&chat(JULIET, 1)).await;
        cluster.settle().await;
        cluster.kill(3).await;
        cluster.settle().await;

        assert_eq!(romeo.handled(), 2, "{case}");
        assert_eq!(messages(&mut phone), ["1"], "{case}");
        assert_eq!(archive(&mut phone).await, ["1", "1"], "{case}");
    }
}

#[tokio::test]
async fn chat_continues_across_handover_while_commits_are_blocked() {
    let cluster = ClusterHarness::open(3).await;
    let first_session = pin_sequencer(&cluster, 3).await;
    let mut phone = device(&cluster, 2, "phone").await;
    let mut romeo = romeo(&cluster).await;
    romeo.sends(&chat(JULIET, 1)).await;
    cluster.settle().await;

    let outage = async {
        romeo.sends(&chat(JULIET, 2)).await;
        assert_eq!(wait_for_messages(&cluster, &mut phone, 2).await, ["1", "2"]);

        // This submission reaches node 3 after it has released the lock.
        romeo.sends(&chat(JULIET, 3)).await;
        first_session.leaves().await;
        assert_eq!(wait_for_messages(&cluster, &mut phone, 1).await, ["3"]);
        assert_eq!(romeo.handled(), 1, "uncommitted messages must not be acknowledged");
    };
    cluster.without_commits(Box::pin(outage)).await;
    cluster.settle().await;

    assert_eq!(romeo.handled(), 3);
    assert_eq!(messages(&mut phone), [""; 0]);
    assert_eq!(archive(&mut phone).await, ["1", "2", "3"]);
}

#[tokio::test]
async fn message_waits_until_former_sequencer_reports_earlier_one() {
    #[derive(Debug, PartialEq)]
    enum Ending {
        LinkHeals,
        SequencerKilled,
        /// The origin exits without getting to store anything standalone.
        OriginStops,
    }

    for (is_sender_remote, is_recipient_online, ending) in [
        (false, true, Ending::LinkHeals),
        (false, true, Ending::SequencerKilled),
        (false, true, Ending::OriginStops),
        (false, false, Ending::LinkHeals),
        (false, false, Ending::SequencerKilled),
        (true, true, Ending::SequencerKilled),
        (true, false, Ending::SequencerKilled),
    ] {
        let case = format!("remote sender: {is_sender_remote}, online: {is_recipient_online}, {ending:?}");
        let cluster = ClusterHarness::open(3).await;
        let first_session = pin_sequencer(&cluster, 3).await;
        let mut phone = device(&cluster, 2, "phone").await;
        let mut romeo = romeo(&cluster).await;
        let origin = cluster.harness(1);
        let mut send = async |number: u32| {
            if is_sender_remote {
                origin.inject(&remote_chat(number)).await;
            } else {
                romeo.sends(&chat(JULIET, number)).await;
            }
        };

        // Node 3 hands the account over before it commits, and its confirmation is then held up.
        let handover = async {
            send(1).await;
            assert_eq!(wait_for_messages(&cluster, &mut phone, 1).await, ["1"], "{case}");
            first_session.leaves().await;
            let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
            cluster.cut(3, 1);
        };
        cluster.without_commits(Box::pin(handover)).await;
        cluster.settle().await;
        if !is_recipient_online {
            phone.leaves().await;
            cluster.settle().await;
        }

        send(2).await;
        cluster.settle().await;
        assert_eq!(count_archived(&cluster).await, 1, "{case}");

        match ending {
            Ending::LinkHeals => cluster.heal(3, 1),
            Ending::SequencerKilled => cluster.kill(3).await,
            Ending::OriginStops => {
                origin.router.forwarder().abandon_unconfirmed(&origin.router);
                cluster.settle().await;
                cluster.kill(1).await;
            }
        }
        cluster.settle().await;
        if !is_sender_remote && ending != Ending::OriginStops {
            assert_eq!(romeo.handled(), 2, "{case}");
        }
        let mut desk = cluster.harness(2).client("juliet@localhost/desk").await;
        assert_eq!(archive(&mut desk).await, ["1", "2"], "{case}");
    }
}

#[tokio::test]
async fn message_stays_behind_earlier_one_whose_write_is_fenced() {
    #[derive(Debug, PartialEq)]
    enum Recovery {
        /// The origin keeps its incarnation, whose writer can commit again later.
        WriterRecovers,
        /// The origin resubmits both messages, and the new sequencer finds the first in a write queue.
        OriginRejoins,
        /// The origin gets a new writer and finds the recipient offline, so it stores both messages itself.
        OriginRejoinsAndTakesOver,
        /// The origin gets a new writer and is the sequencer again, so the second message never waits for a handover.
        OriginRejoinsAsSequencer,
    }

    for (sequencer, recovery) in [
        (1, Recovery::WriterRecovers),
        (3, Recovery::OriginRejoins),
        (1, Recovery::OriginRejoinsAndTakesOver),
        (1, Recovery::OriginRejoinsAsSequencer),
    ] {
        let case = format!("sequencer {sequencer}, {recovery:?}");
        let cluster = with_fenced_writer(3, sequencer).await;
        // A quota check could wait for the blocked commits.
        remove_quota(&cluster);
        let first_session = pin_sequencer(&cluster, sequencer).await;
        let mut phone = device(&cluster, 2, "phone").await;
        let origin = cluster.harness(1);
        let log = cluster.harness(sequencer).router.storage().log();
        let mut rejoin = Box::pin(cluster.join(1));

        // The first message stays in its sequencer's write queue while the second one arrives.
        let handover = async {
            origin.inject(&remote_chat(1)).await;
            assert_eq!(wait_for_messages(&cluster, &mut phone, 1).await, ["1"], "{case}");
            if recovery == Recovery::OriginRejoinsAsSequencer {
                cluster.fence(1, true);
            } else {
                first_session.leaves().await;
            }
            let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
            origin.inject(&remote_chat(2)).await;

            match recovery {
                Recovery::WriterRecovers => {}
                Recovery::OriginRejoins => {
                    cluster.expel(1).await;
                    rejoin.as_mut().await;
                }
                Recovery::OriginRejoinsAndTakesOver | Recovery::OriginRejoinsAsSequencer => {
                    cluster.expel(1).await;
                    phone.leaves().await;
                    log.join(GROUP, 11);
                    // The rejoin waits for the write queue, and stays suspended there until the write has failed.
                    let rejoined = timeout(SETTLE_TIMEOUT, rejoin.as_mut()).await;
                    assert!(rejoined.is_err(), "{case}");
                }
            }
            let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
        };
        cluster.without_commits(Box::pin(handover)).await;
        log.flush().await.expect("the log flushes");

        cluster.list_member(sequencer).await;
        if matches!(
            recovery,
            Recovery::OriginRejoinsAndTakesOver | Recovery::OriginRejoinsAsSequencer
        ) {
            rejoin.await;
        }
        let stored = async {
            while count_archived(&cluster).await < 2 {
                let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
            }
        };
        let _ = timeout(DEADLINE, stored).await;

        let mut desk = cluster.harness(2).client("juliet@localhost/desk").await;
        assert_eq!(archive(&mut desk).await, ["1", "2"], "{case}");
    }
}

#[tokio::test]
async fn fenced_sequencer_does_not_redeliver_until_it_can_commit() {
    for (sequencer, rejoins) in [(2, true), (2, false), (1, true), (1, false)] {
        let case = format!("sequencer {sequencer}, rejoins: {rejoins}");
        let cluster = with_fenced_writer(2, sequencer).await;
        let log = cluster.harness(sequencer).router.storage().log();
        pin_sequencer(&cluster, sequencer).await;
        let mut phone = device(&cluster, 2, "phone").await;
        let mut romeo = romeo(&cluster).await;

        romeo.sends(&chat(JULIET, 1)).await;
        cluster.settle().await;
        // Each step makes a resubmission due.
        for _ in 0..3 {
            time::pause();
            time::advance(Duration::from_millis(300)).await;
            time::resume();
            cluster.settle().await;
        }
        // The fence may be discovered before the first delivery, through the sender's row.
        let copies = messages(&mut phone).len();
        assert!(copies <= 1, "{case}: {copies} copies");
        assert_eq!(romeo.handled(), 0, "{case}");

        if rejoins {
            cluster.expel(sequencer).await;
            log.join(GROUP, sequencer + 10);
        }
        cluster.list_member(sequencer).await;
        if rejoins {
            cluster.join(sequencer).await;
        }
        let acknowledged = async {
            while romeo.handled() == 0 {
                let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
            }
        };
        timeout(DEADLINE, acknowledged)
            .await
            .expect("the message should commit");

        assert_eq!(wait_for_messages(&cluster, &mut phone, 1).await, ["1"], "{case}");
        cluster.settle().await;
        assert_eq!(archive(&mut phone).await, ["1"], "{case}");
    }
}

#[tokio::test]
async fn bounce_from_remote_sequencer_reaches_sender() {
    let cluster = ClusterHarness::open(2).await;
    pin_sequencer(&cluster, 2).await;
    let harness = cluster.harness(2);
    let mut settings = Settings::clone(&harness.settings.load());
    settings.offline.policy = OfflinePolicy::Bounce;
    harness.settings.store(settings.into());
    let mut romeo = romeo(&cluster).await;

    romeo.sends(&chat(JULIET, 1)).await;
    romeo.receives_nothing();
    cluster.settle().await;

    let bounce = romeo.next_stanza().expect("the message should bounce");
    let error = StanzaError::from_stanza(&bounce).expect("a bounce has an error");
    assert_eq!(bounce.id.as_deref(), Some("1"));
    assert_eq!(error.condition, Condition::ServiceUnavailable);
    assert_eq!(romeo.handled(), 1);
    romeo.receives_nothing();
}

#[tokio::test]
async fn block_applies_to_message_waiting_for_sequencer() {
    for is_resubmitted in [false, true] {
        let case = format!("resubmitted: {is_resubmitted}");
        let cluster = ClusterHarness::open(3).await;
        pin_sequencer(&cluster, 3).await;
        let mut phone = device(&cluster, 2, "phone").await;
        let mut romeo = romeo(&cluster).await;

        cluster.cut(1, 3);
        romeo.sends(&chat(JULIET, 1)).await;
        let block = format!("<block xmlns='urn:xmpp:blocking'><item jid='{ROMEO}'/></block>");
        phone.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
        cluster.settle().await;
        if is_resubmitted {
            cluster.kill(3).await;
        } else {
            cluster.heal(1, 3);
        }
        cluster.settle().await;

        assert_eq!(messages(&mut phone), [""; 0], "{case}");
        assert_eq!(archive(&mut phone).await, [""; 0], "{case}");
        let bounce = romeo.next_stanza().expect("the message should bounce");
        assert!(StanzaError::from_stanza(&bounce).is_some(), "{case}");
    }
}

/// Has node 3 store and deliver a message without its confirmation reaching Romeo's node. Also returns Romeo and
/// Juliet's phone.
async fn stored_but_unconfirmed() -> (ClusterHarness, Client, Client) {
    let cluster = ClusterHarness::open(3).await;
    pin_sequencer(&cluster, 3).await;
    let mut phone = device(&cluster, 2, "phone").await;
    let mut romeo = romeo(&cluster).await;

    cluster.cut(3, 1);
    romeo.sends(&chat(JULIET, 1)).await;
    cluster.settle().await;
    assert_eq!(messages(&mut phone), ["1"]);
    assert_eq!(romeo.handled(), 0);
    (cluster, romeo, phone)
}

/// Starts a cluster in which the database rejects the rows of node `fenced` until `list_member` is called.
async fn with_fenced_writer(nodes: u64, fenced: u64) -> ClusterHarness {
    // The cluster row does not name that node's group, as after a failover that lost the takeover.
    let cluster = ClusterHarness::standalone(nodes).await;
    cluster.harness(fenced).router.storage().log().join(GROUP, fenced);
    for node in 1..=nodes {
        cluster.join(node).await;
    }
    cluster.settle().await;
    cluster
}

/// Connects one of Juliet's devices, with carbons enabled.
pub(crate) async fn device(cluster: &ClusterHarness, node: u64, resource: &str) -> Client {
    let mut client = cluster.harness(node).online(&format!("{JULIET}/{resource}")).await;
    client
        .sends("<iq type='set' id='c'><enable xmlns='urn:xmpp:carbons:2'/></iq>")
        .await;
    cluster.settle().await;
    client
}

fn chat(to: &str, number: u32) -> String {
    format!("<message type='chat' id='{number}' to='{to}'><body>{number}</body></message>")
}

/// Builds a message to Juliet from a user on a remote server.
fn remote_chat(number: u32) -> String {
    let from = "rosaline@elsewhere.example/garden";
    format!("<message type='chat' id='{number}' from='{from}' to='{JULIET}'><body>{number}</body></message>")
}

/// Runs the cluster until the client has `count` messages or the deadline passes, and returns their IDs.
pub(crate) async fn wait_for_messages(cluster: &ClusterHarness, client: &mut Client, count: usize) -> Vec<String> {
    let mut received = messages(client);
    let arrival = async {
        while received.len() < count {
            let _ = timeout(SETTLE_TIMEOUT, cluster.settle()).await;
            received.extend(messages(client));
        }
    };
    let _ = timeout(DEADLINE, arrival).await;
    received
}

/// Drains the client's stanzas and returns the IDs of its messages, including those inside carbons.
pub(crate) fn messages(client: &mut Client) -> Vec<String> {
    std::iter::from_fn(|| client.next_stanza())
        .filter(|stanza| stanza.kind.name() == "message")
        .map(|stanza| unwrap_carbon(&stanza).map_or(stanza, |(_, message)| message))
        .filter_map(|message| message.id.map(|id| id.to_string()))
        .collect()
}

/// Counts the messages in Juliet's archive. Unlike a query, this does not wait for the other nodes' commits.
async fn count_archived(cluster: &ClusterHarness) -> u32 {
    let harness = cluster.harness(2);
    let owner = harness.account(JULIET).await.id.into();
    let log = harness.router.storage().log();
    let count = log.count_archived(owner, &ArchiveFilter::default(), 10).await;
    count.expect("the archive is readable")
}

/// Returns the IDs of the messages in the client's archive, in order.
async fn archive(client: &mut Client) -> Vec<String> {
    client
        .sends("<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2'/></iq>")
        .await;
    std::iter::from_fn(|| client.next_stanza())
        .filter_map(|stanza| {
            let result = stanza.find("result", ns::MAM)?.to_element();
            let forwarded = result.elements().next()?;
            let message = forwarded.elements().find(|child| child.name == "message")?;
            message.get("id").map(str::to_owned)
        })
        .collect()
}
