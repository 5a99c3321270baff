//! A room's former owner must not make occupants miss the messages of its successor.

use std::time::Duration;

use protocol::{Jid, xep::stanza_id::StanzaId};
use storage::LogId;
use testkit::{test_cluster::ClusterHarness, test_router::Client, wire::DEADLINE};
use tokio::time::{sleep, timeout};

use crate::cluster::support::{Coven, ROOM, delivered, message};

#[tokio::test]
async fn occupant_of_expelled_owner_receives_missed_moderation_notice() {
    let Coven {
        cluster,
        mut alice,
        mut bob,
        mut carol,
        ..
    } = Coven::open().await;
    alice
        .sends(&format!(
            "<iq type='set' id='a' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#admin'>\
             <item affiliation='admin' jid='bob@localhost'/></query></iq>"
        ))
        .await;
    cluster.settle().await;
    bob.skips();

    carol.sends(&message("spam")).await;
    cluster.settle().await;
    let room: Jid = ROOM.parse().expect("the room JID is valid");
    let spam = bob.next_stanza().expect("Carol's message");
    let spam_id = StanzaId::find(&spam, &room).expect("the message is archived").id;

    // The harness revokes a claim as soon as it expels the node, so node 1 handles its last request beforehand. Its
    // clock is ahead, which gives that request a higher ID than the notice, as if it had been handled later.
    let router = &cluster.harness(1).router;
    let log = router.storage().log();
    cluster.cut(1, 2);
    cluster.cut(1, 3);
    log.observe(LogId::from_raw(log.next_id().raw() + (1 << 40)));
    alice
        .sends(&format!("<presence to='{ROOM}/alice'><show>away</show></presence>"))
        .await;
    cluster.settle().await;
    alice.skips();

    cluster.expel(1).await;
    bob.sends(&format!(
        "<iq type='set' id='m' to='{ROOM}'><moderate xmlns='urn:xmpp:message-moderate:1' id='{spam_id}'>\
         <retract xmlns='urn:xmpp:message-retract:1'/></moderate></iq>"
    ))
    .await;
    settle_until_received(&cluster, &mut carol, "<moderated ").await;

    cluster.join_router(4, router).await;
    cluster.settle().await;
    bob.sends(&message("welcome back")).await;
    let received = settle_until_received(&cluster, &mut alice, "<body>welcome back</body>").await;
    let notices = received.iter().filter(|xml| xml.contains("<moderated "));
    assert_eq!(notices.count(), 1, "{received:?}");
}

#[tokio::test]
async fn delayed_claim_retry_from_former_owner_loses_no_message() {
    delay_claim_retry(RaftLog::Current).await;
}

#[tokio::test]
async fn delayed_claim_retry_loses_no_message_while_raft_log_lags() {
    delay_claim_retry(RaftLog::Lagging).await;
}

/// Whether the receiver of the stale claim has applied the successor's claim.
#[derive(PartialEq)]
enum RaftLog {
    Current,
    Lagging,
}

async fn delay_claim_retry(raft_log: RaftLog) {
    let Coven {
        cluster,
        rooms,
        mut alice,
        mut bob,
        mut carol,
    } = Coven::open().await;

    // Both peers miss an update, so node 1 asks them to report on its next tick. The request to node 3 stays queued.
    cluster.cut(1, 3);
    cluster.set_window(Some(0));
    alice.sends(&message("one")).await;
    cluster.settle().await;
    cluster.set_window(None);
    settle_until_received(&cluster, &mut bob, "<body>one</body>").await;

    // Node 1 releases the room while its links are full, so no `NotOwner` is queued right behind that request.
    cluster.set_window(Some(0));
    rooms[0].stop(&cluster.harness(1).router.context());
    cluster.settle().await;
    cluster.set_window(None);
    if raft_log == RaftLog::Lagging {
        cluster.freeze_room_owners(3);
    }

    // Node 2 takes over and catches node 3 up.
    bob.sends(&message("two")).await;
    settle_until_received(&cluster, &mut carol, "<body>two</body>").await;

    // The stale request reaches node 3. Any report in response is delayed until node 2 has sent another update.
    cluster.cut(3, 1);
    cluster.heal(1, 3);
    cluster.settle().await;
    bob.sends(&message("three")).await;
    cluster.settle().await;
    cluster.heal(3, 1);
    cluster.settle().await;

    bob.sends(&message("four")).await;
    cluster.settle().await;
    carol.receives(&delivered("bob", "carol", "three"));
    carol.receives(&delivered("bob", "carol", "four"));
    carol.receives_nothing();
}

/// Settles the cluster until `client` receives a stanza that contains `marker`, which may take a room tick. Returns the
/// stanzas up to and including that one.
async fn settle_until_received(cluster: &ClusterHarness, client: &mut Client, marker: &str) -> Vec<String> {
    let mut received = Vec::new();
    let arrival = async {
        loop {
            cluster.settle().await;
            while let Some(stanza) = client.next_stanza() {
                let xml = stanza.to_xml();
                let is_match = xml.contains(marker);
                received.push(xml);
                if is_match {
                    return;
                }
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    let outcome = timeout(DEADLINE, arrival).await;
    assert!(outcome.is_ok(), "timed out waiting for {marker}: {received:?}");
    received
}
