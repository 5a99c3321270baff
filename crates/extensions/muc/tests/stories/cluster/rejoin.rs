//! An expelled node rejoins with an occupant whose place in the room has changed in the meantime.

use std::{sync::Arc, time::Duration};

use router::Service;
use testkit::test_router::Client;
use tokio::time::{self, sleep};

use crate::cluster::support::{Coven, ROOM, delivered, join_as_successor, join_on_node, message};

#[tokio::test]
async fn adopted_session_keeps_its_place_when_its_rival_ends() {
    let Coven {
        cluster,
        mut bob,
        carol: rival,
        ..
    } = Coven::open().await;
    cluster.expel(3).await;
    cluster.settle().await;

    let mut adopted = join_as_successor(&cluster, 2, &rival.session).await;
    cluster.join_router(4, &cluster.harness(3).router).await;
    cluster.settle().await;

    rival.leaves().await;
    cluster.settle().await;
    assert_eq!(count_removals(&mut adopted), 0);

    bob.sends(&message("hi")).await;
    cluster.settle().await;
    adopted.receives(&delivered("bob", "carol", "hi"));
}

#[tokio::test]
async fn surviving_rival_is_told_to_rejoin_exactly_once() {
    for owner_changes in [false, true] {
        let Coven {
            cluster,
            rooms,
            carol: mut rival,
            ..
        } = Coven::open().await;
        cluster.expel(3).await;
        cluster.settle().await;
        let adopted = join_on_node(&cluster, 2, "carol").await;

        // The conflict stays unresolved for as long as the rival cannot be published.
        cluster.fail_session_publications(4, u32::MAX);
        let router = &cluster.harness(3).router;
        let conflict = Box::pin(async {
            let cx = router.context();
            while cx.node() != 4 || !cx.is_active() {
                sleep(Duration::from_millis(10)).await;
            }
            rooms[2].nodes_changed(&cx).await;
            cluster.settle().await;
            if owner_changes {
                rooms[0].stop(&cluster.harness(1).router.context());
                cluster.settle().await;
            }
            adopted.leaves().await;
            cluster.settle().await;
            cluster.fail_session_publications(4, 0);
        });
        tokio::join!(cluster.join_router(4, router), conflict);
        cluster.settle().await;
        if !owner_changes {
            assert_eq!(count_removals(&mut rival), 1);
        }

        time::pause();
        time::advance(Duration::from_secs(11)).await;
        time::resume();
        sleep(Duration::from_millis(10)).await;
        cluster.settle().await;
        assert_eq!(count_removals(&mut rival), usize::from(owner_changes));
    }
}

#[tokio::test]
async fn occupant_is_not_restored_after_missed_kick_demotion_or_ban() {
    for item in [
        "nick='carol' role='none'",
        "nick='carol' role='visitor'",
        "jid='carol@localhost' affiliation='outcast'",
    ] {
        let Coven {
            cluster,
            mut alice,
            mut bob,
            mut carol,
            ..
        } = Coven::open().await;
        cluster.cut(1, 3);
        alice
            .sends(&format!(
                "<iq type='set' id='a' to='{ROOM}'><query xmlns='http://jabber.org/protocol/muc#admin'>\
                 <item {item}/></query></iq>"
            ))
            .await;
        cluster.settle().await;
        cluster.expel(3).await;
        cluster.settle().await;
        bob.skips();

        cluster.join_router(4, &cluster.harness(3).router).await;
        cluster.settle().await;
        assert_eq!(count_removals(&mut carol), 1, "{item}");

        carol.sends(&message("hi")).await;
        cluster.settle().await;
        bob.receives_nothing();
    }
}

#[tokio::test]
async fn removal_of_abandoned_session_does_not_follow_the_join_of_its_successor() {
    let Coven {
        cluster,
        mut bob,
        carol,
        ..
    } = Coven::open().await;
    // This session keeps the account on node 2, so that the login does not wait for a cut link.
    let _other_device = cluster.harness(2).client("carol@localhost/b").await;
    let router = &cluster.harness(3).router;
    let previous = Arc::clone(&carol.session);

    // The session ends without a departure, so it stays in its relay's record.
    cluster.kill(3).await;
    router.membership().abandon_sessions();
    carol.leaves().await;
    previous.ended().await;
    cluster.settle().await;

    // The room answers that record with a removal, which is delayed.
    cluster.join_router(4, router).await;
    cluster.cut(1, 4);
    cluster.settle().await;
    let mut successor = join_as_successor(&cluster, 2, &previous).await;
    cluster.heal(1, 4);
    cluster.settle().await;

    let self_presence: Vec<String> = std::iter::from_fn(|| successor.next_stanza())
        .map(|stanza| stanza.to_xml())
        .filter(|xml| xml.contains("code='110'"))
        .collect();
    let latest = self_presence.last().expect("the join is answered");
    assert!(!latest.contains("type='unavailable'"), "{self_presence:?}");

    bob.sends(&message("hi")).await;
    cluster.settle().await;
    successor.receives(&delivered("bob", "carol", "hi"));
}

/// Drains a client's stanzas and counts the notices of its own removal with status 333.
fn count_removals(client: &mut Client) -> usize {
    std::iter::from_fn(|| client.next_stanza())
        .map(|stanza| stanza.to_xml())
        .filter(|xml| xml.contains("code='110'") && xml.contains("code='333'"))
        .count()
}
