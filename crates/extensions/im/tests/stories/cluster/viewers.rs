//! A contact who loses access receives unavailable presence from exactly the sessions that it has seen.

use std::time::Duration;

use protocol::{Kind, PresenceType};
use router::Gap;
use testkit::{test_cluster::ClusterHarness, test_router::Client, wire::DEADLINE};
use tokio::time::{sleep, timeout};

const ROMEO: &str = "romeo@localhost/orchard";
const BLOCK: &str =
    "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='juliet@localhost'/></block></iq>";
const UNBLOCK: &str =
    "<iq type='set' id='u'><unblock xmlns='urn:xmpp:blocking'><item jid='juliet@localhost'/></unblock></iq>";
const APPROVE: &str = "<presence type='subscribed' to='juliet@localhost'/>";
const CANCEL: &str = "<presence type='unsubscribed' to='juliet@localhost'/>";
const REMOVE: &str = "<iq type='set' id='r'><query xmlns='jabber:iq:roster'>\
                      <item jid='juliet@localhost' subscription='remove'/></query></iq>";
const INVISIBLE: &str =
    "<iq type='set' id='i'><query xmlns='jabber:iq:privacy'><active name='invisible'/></query></iq>";
const VISIBLE: &str = "<iq type='set' id='v'><query xmlns='jabber:iq:privacy'><active name='visible'/></query></iq>";
const AVAILABLE: &str = "<presence/>";
const UNAVAILABLE: &str = "<presence type='unavailable'/>";

#[derive(Debug, Clone, Copy)]
enum Location {
    Unchanged,
    Moved,
    Adopted,
}

const LOCATIONS: [Location; 3] = [Location::Unchanged, Location::Moved, Location::Adopted];

#[tokio::test]
async fn removing_blocked_contact_reveals_no_session() {
    let mut leaks = Vec::new();
    for (name, history) in [
        ("newer", vec![BLOCK, AVAILABLE]),
        ("invisible", vec![INVISIBLE, AVAILABLE, BLOCK, VISIBLE]),
        ("turned invisible", vec![AVAILABLE, INVISIBLE, BLOCK, VISIBLE]),
        ("unavailable", vec![AVAILABLE, UNAVAILABLE, BLOCK, AVAILABLE]),
        ("already hidden", vec![AVAILABLE, BLOCK]),
    ] {
        for location in LOCATIONS {
            if count_unavailable(&history, location, REMOVE).await > 0 {
                leaks.push((name, location));
            }
        }
    }
    assert!(leaks.is_empty(), "{leaks:?}");
}

#[tokio::test]
async fn session_that_was_seen_is_hidden_once() {
    for history in [vec![AVAILABLE], vec![INVISIBLE, AVAILABLE, VISIBLE]] {
        for location in LOCATIONS {
            for revocation in [BLOCK, REMOVE] {
                let count = count_unavailable(&history, location, revocation).await;
                assert_eq!(count, 1, "{history:?}, {location:?}, {revocation}");
            }
        }
    }
}

#[tokio::test]
async fn lost_session_is_not_revealed_while_blocklist_is_unreadable() {
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    for contact in ["juliet@localhost", "nurse@localhost", "friar@localhost"] {
        cluster.harness(2).make_contacts(contact, "romeo@localhost").await;
    }
    // Romeo is online first, so node 1 has no reason to load his profile.
    let mut romeo = cluster.harness(2).client(ROMEO).await;
    romeo.sends(BLOCK).await;
    romeo.sends(AVAILABLE).await;
    cluster.settle().await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let mut nurse = harness.online("nurse@localhost/kitchen").await;
    let mut friar = harness.online("friar@localhost/cell").await;
    cluster.settle().await;
    for client in [&mut juliet, &mut nurse, &mut friar] {
        client.skips();
    }
    // Forget that the friar has seen Romeo, as a node does beyond its limit of tracked viewers.
    harness
        .router
        .context()
        .resync()
        .presence
        .on_unavailable(&romeo.session.jid, friar.session.account.id);

    let outage = async {
        cluster.kill(2).await;
        cluster.settle().await;
        juliet.receives_nothing();
        friar.receives_nothing();
        nurse.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='nurse@localhost'/>");
    };
    cluster.without_profiles(Box::pin(outage)).await;

    friar.waits_for_stanza().await;
    friar.receives("<presence type='unavailable' from='romeo@localhost/orchard' to='friar@localhost'/>");
    juliet.receives_nothing();
}

#[tokio::test]
async fn lost_session_is_not_revealed_to_contact_who_lost_access_while_offline() {
    for revocation in [BLOCK, REMOVE] {
        let cluster = ClusterHarness::open(2).await;
        let harness = cluster.harness(1);
        harness.make_contacts("juliet@localhost", "romeo@localhost").await;
        let juliet = harness.online("juliet@localhost/balcony").await;
        let mut romeo = cluster.harness(2).online(ROMEO).await;
        cluster.settle().await;
        juliet.leaves().await;
        cluster.settle().await;

        romeo.sends(revocation).await;
        cluster.settle().await;
        let mut juliet = harness.online("juliet@localhost/balcony").await;
        cluster.settle().await;
        juliet.skips();

        cluster.kill(2).await;
        cluster.settle().await;
        resync(&cluster, 1).await;
        assert_eq!(take_unavailable(&mut juliet), 0, "{revocation}");
    }
}

#[tokio::test]
async fn late_revocation_hides_session_that_is_no_longer_visible() {
    for change in [INVISIBLE, UNAVAILABLE] {
        let (cluster, mut romeo, mut juliet) = with_delayed_revocation(BLOCK).await;
        romeo.sends(change).await;
        cluster.heal(1, 2);
        cluster.settle().await;
        assert_eq!(take_unavailable(&mut juliet), 1, "{change}");
    }
}

#[tokio::test]
async fn session_that_ends_ahead_of_revocation_notice_is_hidden() {
    for revocation in [BLOCK, REMOVE] {
        let (cluster, romeo, mut juliet) = with_delayed_revocation(revocation).await;
        romeo.leaves().await;
        cluster.heal(1, 2);
        cluster.settle().await;
        assert_eq!(take_unavailable(&mut juliet), 1, "{revocation}");
    }
}

#[tokio::test]
async fn session_that_moves_during_fault_is_hidden_despite_lost_notice() {
    let (cluster, romeo, mut juliet) = with_delayed_revocation(BLOCK).await;
    cluster.drop_frames(1, 2);
    cluster.heal(1, 2);
    let moved = cluster.resume(&romeo, 2, 1).await;
    let cx = cluster.harness(1).router.context();
    cx.resync()
        .gaps
        .add(&moved.session.jid, moved.session.account.id, [Gap::Unknown]);

    resync(&cluster, 1).await;
    assert_eq!(take_unavailable(&mut juliet), 1);
}

/// When a session that has missed a change moves to a third node.
#[derive(Debug, Clone, Copy)]
enum Move {
    Never,
    BeforeResync,
    DuringResync,
}

#[tokio::test]
async fn contact_converges_on_a_session_that_missed_a_change_of_access() {
    let mut failures = Vec::new();
    for (before, change, is_shown) in [
        (None, BLOCK, false),
        (None, CANCEL, false),
        (None, REMOVE, false),
        (Some(BLOCK), UNBLOCK, true),
        (Some(CANCEL), APPROVE, true),
    ] {
        for timing in [Move::Never, Move::BeforeResync, Move::DuringResync] {
            if !converges_after_missed_change(before, change, timing, is_shown).await {
                failures.push((change, timing));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Makes `change` on node 1, whose directory does not list Romeo's session on node 2 yet. Returns whether Juliet's view
/// of that session turns into `is_shown`.
async fn converges_after_missed_change(before: Option<&str>, change: &str, timing: Move, is_shown: bool) -> bool {
    let cluster = ClusterHarness::open(3).await;
    let resync = async || {
        for harness in cluster.harnesses() {
            let cx = harness.router.context();
            cx.resync().run(&cx).await.expect("resync failed");
            cluster.settle().await;
        }
    };
    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut phone = harness.client("romeo@localhost/phone").await;
    let mut juliet = cluster.harness(3).online("juliet@localhost/balcony").await;
    if let Some(before) = before {
        phone.sends(before).await;
        cluster.settle().await;
    }
    if change == APPROVE {
        juliet.sends("<presence type='subscribe' to='romeo@localhost'/>").await;
    }
    cluster.settle().await;
    resync().await;

    cluster.delay_directory(1);
    let romeo = cluster.harness(2).online(ROMEO).await;
    cluster.settle().await;
    phone.sends(change).await;
    cluster.settle().await;
    cluster.catch_up_directory(1);
    cluster.settle().await;
    assert_eq!(last_visibility(&mut juliet).unwrap_or(false), !is_shown, "{change}");

    let _moved = match timing {
        Move::Never => None,
        Move::BeforeResync => Some(cluster.resume(&romeo, 2, 3).await),
        Move::DuringResync => {
            // The resync gives notifications some time to arrive before it repairs anything.
            resync().await;
            Some(cluster.resume(&romeo, 2, 3).await)
        }
    };
    let converged = async {
        while last_visibility(&mut juliet) != Some(is_shown) {
            sleep(Duration::from_millis(10)).await;
            resync().await;
        }
    };
    timeout(DEADLINE, converged).await.is_ok()
}

/// Reads all of the client's stanzas, and returns whether the latest presence from Romeo's session was available.
fn last_visibility(client: &mut Client) -> Option<bool> {
    std::iter::from_fn(|| client.next_stanza())
        .filter(|stanza| stanza.from.as_ref().is_some_and(|from| from.as_str() == ROMEO))
        .map(|stanza| stanza.kind == Kind::Presence(PresenceType::Available))
        .last()
}

#[tokio::test]
async fn viewer_that_old_node_removes_during_move_is_hidden_by_new_node() {
    let (cluster, romeo, mut juliet) = with_delayed_revocation(BLOCK).await;
    cluster.heal(1, 2);
    // Node 2 handles the revocation after the takeover, but before it learns of it.
    let _moved = cluster.resume(&romeo, 2, 1).await;

    resync(&cluster, 2).await;
    resync(&cluster, 1).await;
    assert_eq!(take_unavailable(&mut juliet), 1);
}

#[tokio::test]
async fn viewer_that_old_node_adds_during_move_is_reported_to_new_node() {
    for (change, expected) in [(AVAILABLE, 0), (BLOCK, 1), (INVISIBLE, 1), (UNAVAILABLE, 1)] {
        let cluster = ClusterHarness::open(2).await;
        let harness = cluster.harness(1);
        harness.make_contacts("juliet@localhost", "romeo@localhost").await;
        let mut juliet = harness.online("juliet@localhost/balcony").await;
        let romeo = cluster.harness(2).online(ROMEO).await;
        cluster.settle().await;

        let mut moved = cluster.resume_unsettled(&romeo, 2, 1).await;
        // The old node does this when it responds to a probe.
        romeo.session.viewers.add([&juliet.session.jid]);
        cluster.settle().await;
        moved.sends(change).await;
        cluster.settle().await;
        juliet.skips();

        resync(&cluster, 2).await;
        resync(&cluster, 1).await;
        assert_eq!(take_unavailable(&mut juliet), expected, "{change}");
    }
}

/// Has Romeo send `revocation` on node 1. His session on node 2 has the new profile, but the link from node 1 is cut.
async fn with_delayed_revocation(revocation: &str) -> (ClusterHarness, Client, Client) {
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let mut laptop = harness.client("romeo@localhost/laptop").await;
    let romeo = cluster.harness(2).online(ROMEO).await;
    cluster.settle().await;
    juliet.skips();

    cluster.cut(1, 2);
    laptop.sends(revocation).await;
    let router = &cluster.harness(2).router;
    router.accounts().reload_profile("romeo@localhost");
    let account = &romeo.session.account;
    account.profile(router.storage()).await.expect("profile should load");
    (cluster, romeo, juliet)
}

async fn resync(cluster: &ClusterHarness, node: u64) {
    let cx = cluster.harness(node).router.context();
    cx.resync().run(&cx).await.expect("database call should succeed");
    cluster.settle().await;
}

/// Has Romeo send `history` and relocate, then counts the unavailable presence that `revocation` sends to Juliet.
async fn count_unavailable(history: &[&str], location: Location, revocation: &str) -> usize {
    let cluster = ClusterHarness::open(2).await;
    cluster
        .harness(1)
        .make_contacts("juliet@localhost", "romeo@localhost")
        .await;
    let mut juliet = cluster.harness(1).online("juliet@localhost/balcony").await;
    let mut romeo = cluster.harness(2).client(ROMEO).await;
    for stanza in history {
        romeo.sends(stanza).await;
        cluster.settle().await;
    }

    let mut relocated = match location {
        Location::Unchanged => romeo,
        Location::Moved => cluster.resume(&romeo, 2, 1).await,
        Location::Adopted => adopt(&cluster, &romeo).await,
    };
    cluster.settle().await;
    juliet.skips();

    relocated.sends(revocation).await;
    cluster.settle().await;
    take_unavailable(&mut juliet)
}

/// Reads all of Juliet's stanzas, and counts the unavailable presence from Romeo's session.
fn take_unavailable(juliet: &mut Client) -> usize {
    std::iter::from_fn(|| juliet.next_stanza())
        .filter(|stanza| stanza.kind == Kind::Presence(PresenceType::Unavailable))
        .filter(|stanza| stanza.from.as_ref().is_some_and(|from| from.as_str() == ROMEO))
        .count()
}

/// Kills node 2 and restores the client's session on node 1, as if from a hibernation record.
async fn adopt(cluster: &ClusterHarness, client: &Client) -> Client {
    let entry = client.session.entry();
    let snapshot = client.session.snapshot();
    cluster.kill(2).await;
    cluster.settle().await;

    let harness = cluster.harness(1);
    let router = &harness.router;
    let account = harness.account(entry.jid.bare_str()).await;
    account.profile(router.storage()).await.expect("profile should load");
    let session = router
        .session_table()
        .new_session(entry.jid.clone(), &account, client.session.client.clone());
    session.restore(&entry, snapshot);
    router
        .bind_adopted(&session)
        .await
        .expect("the resource should be free");
    harness.client_for_session(session)
}
