//! A resync recovers changes whose notifications never reached a peer.

use std::{
    future::ready,
    sync::{Arc, Mutex},
    time::Duration,
};

use protocol::{Condition, Kind, PresenceType, Stanza, ns, xep::avatar::Avatar};
use router::{Context, Gap, ResyncHandler, StaleSet, async_trait};
use storage::{Invalidation, ListQuota, StorageError};
use testkit::{
    stanza_errors::send_expecting_error,
    test_cluster::ClusterHarness,
    test_router::{Client, jid},
};
use tokio::time::{sleep, timeout};

async fn resync(cluster: &ClusterHarness, node: u64) {
    let cx = cluster.harness(node).router.context();
    cx.resync().run(&cx).await.expect("database call should succeed");
}

/// Starts two nodes, with Juliet on node 1 and her contact Romeo on node 2.
async fn contacts_on_two_nodes() -> (ClusterHarness, Client, Client) {
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    cluster.settle().await;
    juliet.skips();
    (cluster, juliet, romeo)
}

/// Runs the resync for a session that has moved from node 1 to node 2.
async fn resync_after_move(cluster: &ClusterHarness) {
    cluster.settle().await;
    for node in [1, 2] {
        resync(cluster, node).await;
        cluster.settle().await;
    }
}

/// Makes the client's node read its account's profile again, without pushing any changes.
async fn reload_profile(cluster: &ClusterHarness, node: u64, client: &Client) {
    let router = &cluster.harness(node).router;
    let account = &client.session.account;
    router.accounts().reload_profile(account.jid.as_str());
    account.profile(router.storage()).await.expect("profile should load");
}

/// Sends an IQ set from Juliet on node 1 and drops the resulting frames, so that node 2 misses the change.
async fn set_during_partition(cluster: &ClusterHarness, payload: &str) {
    cluster.cut(1, 2);
    let mut laptop = cluster.harness(1).client("juliet@localhost/laptop").await;
    laptop.sends(&format!("<iq type='set' id='set'>{payload}</iq>")).await;
    cluster.settle().await;
    cluster.drop_frames(1, 2);
    cluster.heal(1, 2);
}

#[tokio::test]
async fn missed_block_is_enforced_and_pushed() {
    let cluster = ClusterHarness::open(2).await;
    let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
    let mut tybalt = cluster.harness(2).online("tybalt@localhost/street").await;
    phone
        .sends("<iq type='get' id='list'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    phone.skips();
    let block = format!("<block xmlns='{}'><item jid='tybalt@localhost'/></block>", ns::BLOCKING);
    set_during_partition(&cluster, &block).await;
    phone.receives_nothing();

    resync(&cluster, 2).await;
    let message = "<message type='chat' to='juliet@localhost'><body>Draw</body></message>";
    assert_eq!(
        send_expecting_error(&mut tybalt, message).await,
        Condition::ServiceUnavailable
    );
    phone.waits_for_stanza().await;
    phone.receives(&format!(
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/phone'>{block}</iq>"
    ));
}

#[tokio::test]
async fn stale_cache_does_not_undo_roster_push() {
    let cluster = ClusterHarness::open(2).await;
    let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
    let mut desk = cluster.harness(1).online("juliet@localhost/desk").await;
    let rename = |name: &str| {
        format!(
            "<query xmlns='{}'><item jid='nurse@localhost' name='{name}'/></query>",
            ns::ROSTER
        )
    };
    set_during_partition(&cluster, &rename("first")).await;

    // Node 2 reads the missed changes from the database, but cannot reload its cache.
    let failing_reloads = async {
        desk.sends(&format!("<iq type='set' id='set'>{}</iq>", rename("second")))
            .await;
        cluster.settle().await;
        resync(&cluster, 2).await;
        cluster.settle().await;
    };
    cluster.without_profiles(Box::pin(failing_reloads)).await;
    resync(&cluster, 2).await;
    cluster.settle().await;

    let pushes = std::iter::from_fn(|| phone.next_stanza());
    let mut names: Vec<String> = pushes
        .filter_map(|push| Some(push.find("query", ns::ROSTER)?.to_element()))
        .filter_map(|query| Some(query.elements().next()?.get("name").unwrap_or("(removed)").to_owned()))
        .collect();
    names.dedup();
    assert_eq!(names, ["second"]);
}

#[tokio::test]
async fn recreated_account_does_not_inherit_gaps() {
    let cluster = ClusterHarness::open(1).await;
    let cx = cluster.harness(1).router.context();
    let former = cluster.harness(1).online("juliet@localhost/phone").await;
    let jid = former.session.jid.clone();
    let former_id = former.session.account.id;
    former.leaves().await;
    resync(&cluster, 1).await;
    cx.storage()
        .accounts()
        .delete(former_id)
        .await
        .expect("database call should succeed");
    resync(&cluster, 1).await;

    let mut phone = cluster.harness(1).online("juliet@localhost/phone").await;
    phone
        .sends("<iq type='get' id='list'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    cluster.settle().await;
    phone.skips();
    for (account, item) in [
        (former_id, "paris@localhost"),
        (phone.session.account.id, "tybalt@localhost"),
    ] {
        cx.resync()
            .gaps
            .add(&jid, account, [Gap::BlocklistItem(item.to_owned())]);
    }

    resync(&cluster, 1).await;
    cluster.settle().await;
    phone.receives(
        "<iq type='set' id='*' from='juliet@localhost' to='juliet@localhost/phone'>\
         <unblock xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></unblock></iq>",
    );
    phone.receives_nothing();
}

#[tokio::test]
async fn missed_avatar_appears_in_presence() {
    let cluster = ClusterHarness::open(2).await;
    let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
    let avatar = Avatar {
        image: vec![0x89, b'P', b'N', b'G'],
        media_type: "image/png".to_owned(),
    };
    let vcard = format!("<vCard xmlns='{}'>{}</vCard>", ns::VCARD, avatar.to_photo().to_xml());
    set_during_partition(&cluster, &vcard).await;
    phone.receives_nothing();

    resync(&cluster, 2).await;
    phone.waits_for_stanza().await;
    let presence = phone.session.presence().expect("the phone is online").to_xml();
    assert!(presence.contains(&avatar.id()), "{presence}");
}

#[tokio::test]
async fn list_change_is_pushed_once_whether_its_notice_is_prompt_late_or_lost() {
    for payload in [
        "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></block>",
        "<query xmlns='jabber:iq:roster'><item jid='tybalt@localhost'/></query>",
    ] {
        for notice in ["prompt", "late", "lost"] {
            let cluster = ClusterHarness::open(2).await;
            let mut laptop = cluster.harness(1).client("juliet@localhost/laptop").await;
            let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
            phone
                .sends("<iq type='get' id='list'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
                .await;
            cluster.settle().await;
            phone.skips();

            if notice != "prompt" {
                cluster.cut(1, 2);
            }
            laptop.sends(&format!("<iq type='set' id='set'>{payload}</iq>")).await;
            cluster.settle().await;
            if notice == "lost" {
                cluster.drop_frames(1, 2);
            }

            // An unrelated reload must not hide the change from the resync.
            reload_profile(&cluster, 2, &phone).await;
            resync(&cluster, 2).await;
            phone.waits_for_stanza().await;
            let push = phone.next_stanza().expect("a push should arrive").to_xml();
            assert!(push.contains("tybalt@localhost"), "{notice}: {push}");

            cluster.heal(1, 2);
            cluster.settle().await;
            phone.receives_nothing();
        }
    }
}

#[tokio::test]
async fn owed_unavailable_presence_survives_its_node() {
    for stanza in [
        "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='juliet@localhost'/></block></iq>",
        "<iq type='set' id='i'><query xmlns='jabber:iq:privacy'><active name='invisible'/></query></iq>",
        "<presence type='unsubscribed' to='juliet@localhost'/>",
    ] {
        let (cluster, mut juliet, mut romeo) = contacts_on_two_nodes().await;

        cluster.cut(2, 1);
        romeo.sends(stanza).await;
        resync(&cluster, 1).await;
        cluster.kill(2).await;
        cluster.settle().await;
        resync(&cluster, 1).await;
        cluster.settle().await;

        let received = std::iter::from_fn(|| juliet.next_stanza());
        let unavailable = received.filter(|presence| presence.kind == Kind::Presence(PresenceType::Unavailable));
        assert_eq!(unavailable.count(), 1, "{stanza}");
    }
}

/// A rejoining node announces the sessions that it lost while it resyncs, and either can finish first.
#[tokio::test]
async fn session_lost_before_a_rejoin_becomes_unavailable_once() {
    let block = "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='juliet@localhost'/></block></iq>";
    for (is_resync_first, is_blocked) in [(false, false), (true, false), (false, true), (true, true)] {
        let (cluster, mut juliet, mut romeo) = contacts_on_two_nodes().await;
        let router = &cluster.harness(1).router;

        if is_blocked {
            cluster.cut(2, 1);
            romeo.sends(block).await;
        }
        cluster.expel(1).await;
        cluster.kill(2).await;

        let lost = router.session_table().take_ended_remote_sessions(|_| true);
        cluster.join(1).await;
        if is_resync_first {
            resync(&cluster, 1).await;
            cluster.settle().await;
        }
        router.on_sessions_lost(lost, |node| node == 2).await;
        resync(&cluster, 1).await;
        cluster.settle().await;

        let received = std::iter::from_fn(|| juliet.next_stanza());
        let unavailable = received.filter(|presence| presence.kind == Kind::Presence(PresenceType::Unavailable));
        assert_eq!(
            unavailable.count(),
            1,
            "resync first: {is_resync_first}, blocked: {is_blocked}"
        );
    }
}

/// A node that joins rechecks presence in its next resync, by which time the session may have been lost.
#[tokio::test]
async fn session_lost_right_after_a_join_becomes_unavailable_once() {
    let mut counts = Vec::new();
    for is_resync_first in [false, true] {
        let (cluster, balcony, _romeo) = contacts_on_two_nodes().await;
        let router = &cluster.harness(1).router;
        let desk = cluster.harness(1).online("juliet@localhost/desk").await;
        cluster.expel(1).await;
        cluster.join(1).await;
        cluster.settle().await;
        let mut devices = [balcony, desk];
        devices.iter_mut().for_each(Client::skips);

        cluster.cut(2, 1);
        let lost = router.session_table().take_ended_remote_sessions(|_| true);
        if is_resync_first {
            resync(&cluster, 1).await;
            cluster.settle().await;
        }
        router.on_sessions_lost(lost, |node| node == 2).await;
        resync(&cluster, 1).await;
        cluster.settle().await;

        for device in &mut devices {
            let received = std::iter::from_fn(|| device.next_stanza());
            let unavailable = received.filter(|presence| presence.kind == Kind::Presence(PresenceType::Unavailable));
            counts.push(unavailable.count());
        }
    }
    assert_eq!(counts, [1; 4]);
}

#[tokio::test]
async fn late_revocation_does_not_reveal_newer_resource() {
    for stanza in [
        "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='juliet@localhost'/></block></iq>",
        "<presence type='unsubscribed' to='juliet@localhost'/>",
    ] {
        for notice in ["late", "lost"] {
            let cluster = ClusterHarness::open(2).await;
            let harness = cluster.harness(2);
            cluster
                .harness(1)
                .make_contacts("juliet@localhost", "romeo@localhost")
                .await;
            let mut juliet = harness.online("juliet@localhost/balcony").await;
            let _old = harness.online("romeo@localhost/old").await;
            let mut new = harness.client("romeo@localhost/new").await;
            let mut laptop = cluster.harness(1).client("romeo@localhost/laptop").await;
            cluster.settle().await;
            juliet.skips();

            cluster.cut(1, 2);
            laptop.sends(stanza).await;
            cluster.settle().await;
            harness.router.accounts().reload_profile("romeo@localhost");
            // A negative priority skips the offline replay, which would need the cut link.
            new.sends("<presence><priority>-1</priority></presence>").await;
            if notice == "lost" {
                cluster.drop_frames(1, 2);
                resync(&cluster, 2).await;
            }
            cluster.heal(1, 2);
            cluster.settle().await;

            // The resync sends its presence in the background, possibly after a roster push.
            let mut hidden = Vec::new();
            while hidden.is_empty() {
                juliet.waits_for_stanza().await;
                cluster.settle().await;
                hidden = std::iter::from_fn(|| juliet.next_stanza())
                    .filter(|presence| presence.kind == Kind::Presence(PresenceType::Unavailable))
                    .filter_map(|presence| presence.from.as_ref()?.resource().map(str::to_owned))
                    .collect();
            }
            hidden.dedup();
            assert_eq!(hidden, ["old"], "{notice}: {stanza}");
        }
    }
}

/// Records how many profiles each run covers.
#[derive(Default)]
struct Recorder {
    runs: Mutex<Vec<usize>>,
    fails_once: bool,
}

#[async_trait]
impl ResyncHandler for Recorder {
    async fn resync(&self, cx: &Context, stale: &StaleSet) -> Result<(), StorageError> {
        let mut runs = self.runs.lock().expect("lock should not be poisoned");
        runs.push(stale.accounts(cx, Invalidation::Profile).len());
        if self.fails_once && runs.len() == 1 {
            return Err(StorageError::timed_out("the pool is busy"));
        }
        Ok(())
    }
}

#[tokio::test]
async fn full_resync_is_batched_and_repeats_only_failed_work() {
    let cluster = ClusterHarness::open(1).await;
    let mut clients = Vec::new();
    for number in 0..260 {
        clients.push(
            cluster
                .harness(1)
                .online(&format!("user{number}@localhost/phone"))
                .await,
        );
    }
    resync(&cluster, 1).await;
    let cx = cluster.harness(1).router.context();
    let healthy = Arc::new(Recorder::default());
    let failing = Arc::new(Recorder {
        fails_once: true,
        ..Recorder::default()
    });
    cx.resync().register(failing.clone());
    cx.resync().register(healthy.clone());

    cx.resync().request(Invalidation::Everything);
    assert!(cx.resync().run(&cx).await.is_err());
    for _ in 0..3 {
        resync(&cluster, 1).await;
    }

    assert_eq!(*healthy.runs.lock().expect("lock should not be poisoned"), [260, 10]);
    assert_eq!(
        *failing.runs.lock().expect("lock should not be poisoned"),
        [260, 260, 10]
    );
}

#[tokio::test]
async fn old_node_discards_presence_of_moved_session() {
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut juliet = harness.online("juliet@localhost/balcony").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut moved = cluster.resume(&romeo, 1, 2).await;
    moved.sends("<presence><status>new</status></presence>").await;
    cluster.settle().await;
    juliet.skips();

    // This stands in for a background stanza that outlasts the transfer.
    romeo.sends("<presence><status>old</status></presence>").await;
    cluster.settle().await;
    juliet.receives_nothing();
}

#[tokio::test]
async fn session_that_moves_while_presence_waits_for_profile_receives_it() {
    #[derive(Debug, PartialEq)]
    enum Delay {
        BroadcastToEarlierRecipient,
        BroadcastToViewer,
        Directed,
    }

    for delay in [
        Delay::BroadcastToEarlierRecipient,
        Delay::BroadcastToViewer,
        Delay::Directed,
    ] {
        let cluster = ClusterHarness::open(2).await;
        let harness = cluster.harness(1);
        let router = &harness.router;
        harness.make_contacts("juliet@localhost", "romeo@localhost").await;
        let phone = harness.online("juliet@localhost/phone").await;
        let nurse = harness.online("nurse@localhost/kitchen").await;
        let romeo = harness.online("romeo@localhost/orchard").await;
        cluster.settle().await;

        // An unfinished change keeps the account's profile from being reloaded.
        let slow = if delay == Delay::BroadcastToEarlierRecipient {
            &nurse
        } else {
            &phone
        };
        let slow = &slow.session.account;
        let blocked = [jid("tybalt@localhost")];
        let quota = ListQuota { items: 1, bytes: 100 };
        let mut change = Box::pin(slow.block(router.storage(), &blocked, quota));
        cluster.without_commits(start(&mut change)).await;
        router.accounts().reload_profile(slow.jid.as_str());

        let presence = Stanza::parse(b"<presence from='romeo@localhost/orchard'><status>new</status></presence>");
        let presence = Arc::new(presence.expect("valid presence"));
        romeo.session.set_available(presence.clone(), 0);
        let juliet = jid("juliet@localhost");
        let mut delivery = Box::pin(async {
            match delay {
                Delay::Directed => router.route(Stanza::clone(&presence).to(juliet)).await,
                _ => {
                    router
                        .broadcast_presence(&presence, [jid("nurse@localhost"), juliet])
                        .await;
                }
            }
        });
        start(&mut delivery).await;

        let mut moved = cluster.resume(&phone, 1, 2).await;
        drop(change);
        delivery.await;
        resync_after_move(&cluster).await;
        let is_new = |stanza: Stanza| stanza.to_xml().contains("<status>new");
        assert!(std::iter::from_fn(|| moved.next_stanza()).any(is_new), "{delay:?}");
    }
}

#[tokio::test]
async fn presence_that_never_reached_a_failed_node_is_not_sent_to_other_devices() {
    let cluster = ClusterHarness::open(3).await;
    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut desk = harness.online("juliet@localhost/desk").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let phone = cluster.harness(2).online("juliet@localhost/phone").await;
    cluster.settle().await;
    romeo.sends("<presence><status>old</status></presence>").await;
    cluster.settle().await;

    // The transfer carries the phone's unread presence, and never arrives.
    cluster.cut(2, 3);
    let _moved = cluster.resume_unsettled(&phone, 2, 3).await;
    desk.skips();
    romeo.sends("<presence><status>new</status></presence>").await;
    cluster.kill(3).await;
    cluster.settle().await;

    let statuses: Vec<String> = std::iter::from_fn(|| desk.next_stanza())
        .filter_map(|stanza| Some(stanza.find("status", ns::CLIENT)?.text()))
        .collect();
    assert_eq!(statuses, ["new"]);
}

#[tokio::test]
async fn probe_response_that_never_reached_a_failed_node_is_not_sent_to_a_later_session() {
    for sender in ["romeo@localhost/orchard", "juliet@localhost/desk"] {
        for (update, is_available) in [
            ("<presence><status>new</status></presence>", true),
            ("<presence type='unavailable'/>", false),
        ] {
            let cluster = ClusterHarness::open(3).await;
            let harness = cluster.harness(1);
            harness.make_contacts("juliet@localhost", "romeo@localhost").await;
            let mut contact = harness.client(sender).await;
            contact.sends("<presence><status>old</status></presence>").await;
            cluster.settle().await;
            let mut phone = cluster.harness(2).client("juliet@localhost/phone").await;
            phone.sends("<presence/>").await;
            cluster.settle().await;

            // The transfer carries the unread response to the phone's probe, and never arrives.
            cluster.cut(2, 3);
            let moved = cluster.resume_unsettled(&phone, 2, 3).await;
            cluster.settle().await;
            moved.leaves().await;
            contact.sends(update).await;
            let mut successor = harness.client("juliet@localhost/phone").await;
            successor.sends("<presence/>").await;
            cluster.settle().await;
            cluster.kill(3).await;
            cluster.settle().await;

            let statuses: Vec<String> = std::iter::from_fn(|| successor.next_stanza())
                .filter(|stanza| stanza.from == Some(jid(sender)))
                .filter_map(|stanza| Some(stanza.find("status", ns::CLIENT)?.text()))
                .collect();
            assert!(statuses.iter().all(|it| it == "new"), "{sender}: {statuses:?}");
            assert_eq!(!statuses.is_empty(), is_available, "{sender}");
        }
    }
}

#[tokio::test]
async fn subscription_change_that_never_reached_a_failed_node_is_not_applied_again() {
    let cluster = ClusterHarness::open(3).await;
    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let mut desk = harness.online("juliet@localhost/desk").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    let mut phone = cluster.harness(2).online("juliet@localhost/phone").await;
    phone
        .sends("<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>")
        .await;
    romeo
        .sends("<presence type='unsubscribe' to='juliet@localhost'/>")
        .await;
    cluster.settle().await;
    romeo.sends(SUBSCRIBE).await;
    desk.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    cluster.settle().await;

    // The transfer carries the phone's unread stanzas, and never arrives.
    cluster.cut(2, 3);
    let _moved = cluster.resume_unsettled(&phone, 2, 3).await;
    cluster.kill(3).await;
    cluster.settle().await;

    assert!(desk.session.account.shares_presence_with("romeo@localhost"));
}

#[tokio::test]
async fn presence_hidden_while_the_directory_is_behind_is_restored() {
    for gap in [
        Gap::Departure("romeo@localhost/orchard".to_owned()),
        Gap::Resources("romeo@localhost".to_owned()),
    ] {
        let cluster = ClusterHarness::open(2).await;
        cluster
            .harness(1)
            .make_contacts("juliet@localhost", "romeo@localhost")
            .await;
        let mut desk = cluster.harness(2).online("juliet@localhost/desk").await;
        cluster.settle().await;

        cluster.delay_directory(2);
        let romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
        cluster.settle().await;
        let cx = cluster.harness(2).router.context();
        cx.resync()
            .gaps
            .add(&desk.session.jid, desk.session.account.id, [gap.clone()]);
        resync(&cluster, 2).await;
        cluster.settle().await;
        desk.skips();

        cluster.catch_up_directory(2);
        resync(&cluster, 2).await;
        cluster.settle().await;
        let presence = desk.next_stanza().expect("the presence should be fetched again");
        assert_eq!(presence.from, Some(romeo.session.jid.clone()), "{gap:?}");
        assert_eq!(presence.kind, Kind::Presence(PresenceType::Available), "{gap:?}");
    }
}

#[tokio::test]
async fn presence_hidden_between_directory_entries_of_one_jid_is_restored() {
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    let orchard = "romeo@localhost/orchard";
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let predecessor = harness.online(orchard).await;
    let mut desk = cluster.harness(2).online("juliet@localhost/desk").await;
    cluster.settle().await;

    // The successor's presence arrives while node 2 still lists the predecessor.
    cluster.delay_directory(2);
    predecessor.leaves().await;
    let _successor = harness.online(orchard).await;
    cluster.settle().await;
    let cx = cluster.harness(2).router.context();
    while cx.is_bound(&jid(orchard)) {
        assert!(cluster.apply_directory_change(2));
    }
    let gap = Gap::Departure(orchard.to_owned());
    cx.resync().gaps.add(&desk.session.jid, desk.session.account.id, [gap]);
    resync(&cluster, 2).await;
    cluster.settle().await;
    desk.skips();

    cluster.catch_up_directory(2);
    resync(&cluster, 2).await;
    cluster.settle().await;
    let presence = desk.next_stanza().expect("the presence should be fetched again");
    assert_eq!(presence.from, Some(jid(orchard)));
    assert_eq!(presence.kind, Kind::Presence(PresenceType::Available));
}

#[tokio::test]
async fn missed_probe_is_answered_once_its_sender_is_listed() {
    let cluster = ClusterHarness::open(2).await;
    let harness = cluster.harness(1);
    harness.make_contacts("juliet@localhost", "romeo@localhost").await;
    let romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    cluster.settle().await;

    cluster.delay_directory(2);
    let mut desk = harness.client("juliet@localhost/desk").await;
    let cx = cluster.harness(2).router.context();
    let gap = Gap::Probe(desk.session.jid.to_string());
    cx.resync()
        .gaps
        .add(&romeo.session.jid, romeo.session.account.id, [gap]);
    resync(&cluster, 2).await;
    cluster.settle().await;
    desk.receives_nothing();

    cluster.catch_up_directory(2);
    let answer = async {
        loop {
            cluster.settle().await;
            match desk.next_stanza() {
                Some(presence) => break presence,
                None => sleep(Duration::from_millis(10)).await,
            }
        }
    };
    let presence = timeout(Duration::from_secs(20), answer).await;
    let presence = presence.expect("the probe should be answered");
    assert_eq!(presence.from, Some(romeo.session.jid.clone()));
}

#[tokio::test]
async fn moved_session_learns_that_remote_resource_left() {
    let cluster = ClusterHarness::open(3).await;
    let mut phone = cluster.harness(1).online("juliet@localhost/phone").await;
    phone
        .sends("<presence type='subscribe' to='paris@elsewhere.example'/>")
        .await;
    let approval = Stanza::presence(PresenceType::Subscribed).from(jid("paris@elsewhere.example"));
    let router = &cluster.harness(1).router;
    router.route(approval.to(jid("juliet@localhost"))).await;
    cluster.settle().await;
    assert!(phone.session.account.can_see_presence("paris@elsewhere.example"));

    cluster.cut(3, 1);
    let departure = Stanza::presence(PresenceType::Unavailable).from(jid("paris@elsewhere.example/tomb"));
    let to_juliet = departure.clone().to(jid("juliet@localhost"));
    cluster.harness(3).router.route(to_juliet).await;
    let mut moved = cluster.resume(&phone, 1, 2).await;
    cluster.heal(3, 1);
    resync_after_move(&cluster).await;

    let is_departure = |stanza: Stanza| stanza.kind == departure.kind && stanza.from == departure.from;
    assert!(std::iter::from_fn(|| moved.next_stanza()).any(is_departure));
}

/// Sends `presence` from node 3, so that it reaches node 1 after Juliet's phone has moved from there to node 2. Returns
/// whether the phone ends up seeing `sender` as available.
async fn is_seen_after_move(cluster: &ClusterHarness, sender: &str, presence: impl Future<Output = ()>) -> bool {
    let phone = cluster.harness(1).online("juliet@localhost/phone").await;
    cluster.settle().await;

    cluster.cut(3, 1);
    presence.await;
    let mut moved = cluster.resume(&phone, 1, 2).await;
    cluster.heal(3, 1);
    resync_after_move(cluster).await;

    let from_sender = std::iter::from_fn(|| moved.next_stanza()).filter(|stanza| stanza.from == Some(jid(sender)));
    from_sender.last().map(|stanza| stanza.kind) == Some(Kind::Presence(PresenceType::Available))
}

#[tokio::test]
async fn moved_session_receives_directed_presence_unless_it_was_withdrawn() {
    let block = format!(
        "<iq type='set' id='b'><block xmlns='{}'><item jid='juliet@localhost'/></block></iq>",
        ns::BLOCKING
    );
    for to in ["juliet@localhost", "juliet@localhost/phone"] {
        let withdrawal = format!("<presence type='unavailable' to='{to}'/>");
        for (afterwards, is_seen) in [
            ("<presence/>", true),
            (&withdrawal, false),
            ("<presence type='unavailable' to='juliet@localhost'/>", false),
            (&block, false),
        ] {
            let cluster = ClusterHarness::open(3).await;
            let sender = "paris@localhost/tomb";
            let mut paris = cluster.harness(3).online(sender).await;
            let presence = async {
                paris.sends(&format!("<presence to='{to}'/>")).await;
                paris.sends(afterwards).await;
            };
            let actual = is_seen_after_move(&cluster, sender, presence).await;
            assert_eq!(actual, is_seen, "{to}, then {afterwards}");
        }
    }
}

#[tokio::test]
async fn moved_session_receives_directed_presence_from_remote_server() {
    use PresenceType::{Available, Unavailable};

    for (to, kinds, is_seen) in [
        ("juliet@localhost", &[Available][..], true),
        ("juliet@localhost/phone", &[Available], true),
        ("juliet@localhost/desk", &[Available], false),
        ("juliet@localhost", &[Available, Unavailable], false),
        ("juliet@localhost", &[Unavailable, Available], true),
    ] {
        let cluster = ClusterHarness::open(3).await;
        let _desk = cluster.harness(1).online("juliet@localhost/desk").await;
        let sender = "paris@elsewhere.example/tomb";
        let presence = async {
            for kind in kinds {
                let stanza = Stanza::presence(*kind).from(jid(sender)).to(jid(to));
                cluster.harness(3).router.route(stanza).await;
            }
        };
        let actual = is_seen_after_move(&cluster, sender, presence).await;
        assert_eq!(actual, is_seen, "{kinds:?} to {to}");
    }
}

#[tokio::test]
async fn moved_session_learns_that_a_stranger_left_even_if_the_stranger_is_over_its_quota() {
    let cluster = ClusterHarness::open(3).await;
    let sender = "paris@elsewhere.example/tomb";
    let router = &cluster.harness(3).router;
    let presence = async {
        let flood = std::iter::repeat_n(PresenceType::Available, 1000);
        for kind in flood.chain([PresenceType::Unavailable]) {
            let stanza = Stanza::presence(kind).from(jid(sender));
            router.route(stanza.to(jid("juliet@localhost"))).await;
        }
    };
    assert!(!is_seen_after_move(&cluster, sender, presence).await);
}

/// Polls a future once, and expects it to suspend.
async fn start(future: impl Future) {
    tokio::select! {
        biased;
        _ = future => panic!("the future should suspend"),
        () = ready(()) => {}
    }
}

#[tokio::test]
async fn stopping_node_hands_over_gaps_of_moved_session() {
    let cluster = ClusterHarness::open(2).await;
    let mut phone = cluster.harness(1).online("juliet@localhost/phone").await;
    phone
        .sends("<iq type='get' id='list'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    let cx = cluster.harness(1).router.context();
    let gap = Gap::BlocklistItem("tybalt@localhost".to_owned());
    let mut moved = cluster.resume(&phone, 1, 2).await;
    cx.resync()
        .gaps
        .add(&phone.session.jid, phone.session.account.id, [gap]);

    cx.resync().gaps.hand_over(&cx).await;
    cluster.leave(1).await;
    resync(&cluster, 2).await;
    cluster.settle().await;
    assert!(std::iter::from_fn(|| moved.next_stanza()).any(|stanza| stanza.find("unblock", ns::BLOCKING).is_some()));
}

#[tokio::test]
async fn gaps_of_moved_session_survive_crash_of_old_node() {
    let cluster = ClusterHarness::open(2).await;
    let mut phone = cluster.harness(1).online("juliet@localhost/phone").await;
    phone
        .sends("<iq type='get' id='list'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
        .await;
    let cx = cluster.harness(1).router.context();
    let gap = Gap::BlocklistItem("tybalt@localhost".to_owned());
    cx.resync()
        .gaps
        .add(&phone.session.jid, phone.session.account.id, [gap]);
    let mut moved = cluster.resume(&phone, 1, 2).await;

    cluster.kill(1).await;
    cluster.settle().await;
    resync(&cluster, 2).await;
    cluster.settle().await;
    assert!(std::iter::from_fn(|| moved.next_stanza()).any(|stanza| stanza.find("unblock", ns::BLOCKING).is_some()));
}

#[tokio::test]
async fn list_change_known_only_to_crashed_former_node_is_pushed() {
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></block>";
    let unblock_all = "<unblock xmlns='urn:xmpp:blocking'/>";
    let add = "<query xmlns='jabber:iq:roster'><item jid='tybalt@localhost'/></query>";
    let remove = "<query xmlns='jabber:iq:roster'><item jid='tybalt@localhost' subscription='remove'/></query>";
    for (setup, change, name, namespace) in [
        (block, unblock_all, "unblock", ns::BLOCKING),
        (unblock_all, block, "block", ns::BLOCKING),
        (add, remove, "query", ns::ROSTER),
    ] {
        let cluster = ClusterHarness::open(3).await;
        let mut laptop = cluster.harness(3).client("juliet@localhost/laptop").await;
        laptop.sends(&format!("<iq type='set' id='setup'>{setup}</iq>")).await;
        cluster.settle().await;
        let mut phone = cluster.harness(1).online("juliet@localhost/phone").await;
        phone
            .sends("<iq type='get' id='list'><blocklist xmlns='urn:xmpp:blocking'/></iq>")
            .await;
        cluster.settle().await;

        // Dropping the notice stands in for node 1 crashing before it has handled it.
        cluster.cut(3, 1);
        laptop.sends(&format!("<iq type='set' id='change'>{change}</iq>")).await;
        cluster.settle().await;
        cluster.drop_frames(3, 1);
        cluster.heal(3, 1);
        let mut moved = cluster.resume(&phone, 1, 2).await;
        moved.skips();
        cluster.kill(1).await;

        // The first pass schedules the changed roster items for the second.
        for _ in 0..2 {
            resync(&cluster, 2).await;
            cluster.settle().await;
        }
        let mut stanzas = std::iter::from_fn(|| moved.next_stanza());
        assert!(stanzas.any(|stanza| stanza.find(name, namespace).is_some()), "{change}");
    }
}

#[tokio::test]
async fn many_roster_changes_that_crashed_former_node_had_not_pushed_are_pushed() {
    let cluster = ClusterHarness::open(3).await;
    let mut laptop = cluster.harness(3).client("juliet@localhost/laptop").await;
    let phone = cluster.harness(1).online("juliet@localhost/phone").await;
    cluster.settle().await;

    cluster.cut(3, 1);
    let mut missing: Vec<String> = (0..40).map(|number| format!("guest{number}@localhost")).collect();
    for contact in &missing {
        let query = format!("<query xmlns='jabber:iq:roster'><item jid='{contact}'/></query>");
        laptop.sends(&format!("<iq type='set' id='add'>{query}</iq>")).await;
    }
    cluster.settle().await;
    cluster.drop_frames(3, 1);
    cluster.heal(3, 1);

    // Node 1 caches the changes, and crashes before a resync has pushed them.
    reload_profile(&cluster, 1, &phone).await;
    let mut moved = cluster.resume(&phone, 1, 2).await;
    cluster.kill(1).await;

    for _ in 0..2 {
        resync(&cluster, 2).await;
        cluster.settle().await;
    }
    while let Some(stanza) = moved.next_stanza() {
        if stanza.has("query", ns::ROSTER) {
            let push = stanza.to_xml();
            missing.retain(|contact| !push.contains(contact.as_str()));
        }
    }
    assert_eq!(missing, [""; 0]);
}

const SUBSCRIBE: &str = "<presence type='subscribe' to='juliet@localhost'/>";

fn take_requests(client: &mut Client) -> usize {
    std::iter::from_fn(|| client.next_stanza())
        .filter(|stanza| stanza.kind == Kind::Presence(PresenceType::Subscribe))
        .count()
}

#[tokio::test]
async fn initial_presence_interrupted_by_move_is_repeated_once() {
    let cluster = ClusterHarness::open(2).await;
    let phone = cluster.harness(1).client("juliet@localhost/phone").await;
    let mut romeo = cluster.harness(1).online("romeo@localhost/orchard").await;
    romeo.sends(SUBSCRIBE).await;
    cluster.settle().await;

    // Interrupt the initial presence after it has made the session available.
    let presence = Arc::new(Stanza::presence(PresenceType::Available).from(phone.session.jid.clone()));
    let lock = phone.session.account.delivery_lock().await;
    tokio::select! {
        biased;
        () = cluster.harness(1).router.make_available(&phone.session, presence.clone(), 0) => {}
        () = ready(()) => {}
    }
    phone.session.set_available(presence, 0);
    drop(lock);
    let mut moved = cluster.resume(&phone, 1, 2).await;

    for expected in [1, 0] {
        moved.sends("<presence/>").await;
        cluster.settle().await;
        assert_eq!(take_requests(&mut moved), expected);
    }
}

#[tokio::test]
async fn subscription_request_follows_moving_session() {
    let cluster = ClusterHarness::open(3).await;
    let phone = cluster.harness(1).online("juliet@localhost/phone").await;
    let mut romeo = cluster.harness(3).online("romeo@localhost/orchard").await;
    cluster.settle().await;

    cluster.cut(3, 1);
    romeo.sends(SUBSCRIBE).await;
    let mut moved = cluster.resume(&phone, 1, 2).await;
    cluster.heal(3, 1);
    resync_after_move(&cluster).await;
    assert_eq!(take_requests(&mut moved), 1);
}

/// Moves Juliet from node 1 through `path`, without a subscription request and a presence update that node 1 received.
async fn move_with_missed_stanzas(cluster: &ClusterHarness, path: &[u64]) -> Client {
    let harness = cluster.harness(3);
    harness.make_contacts("juliet@localhost", "nurse@localhost").await;
    let mut phone = cluster.harness(1).online("juliet@localhost/phone").await;
    let mut nurse = harness.online("nurse@localhost/kitchen").await;
    let mut romeo = harness.online("romeo@localhost/orchard").await;
    nurse.sends("<presence><status>cooking</status></presence>").await;
    romeo.sends(SUBSCRIBE).await;
    cluster.settle().await;

    let mut from = 1;
    for &to in path {
        phone = cluster.resume(&phone, from, to).await;
        from = to;
    }
    resync(cluster, from).await;
    cluster.settle().await;
    phone.skips();
    phone
}

#[tokio::test]
async fn crash_of_empty_former_node_resyncs_moved_session() {
    for (path, node) in [(&[2][..], 2), (&[2, 3][..], 3)] {
        let cluster = ClusterHarness::open(3).await;
        let mut moved = move_with_missed_stanzas(&cluster, path).await;

        cluster.kill(1).await;
        // The first pass schedules each contact's presence for the second.
        for _ in 0..2 {
            resync(&cluster, node).await;
            cluster.settle().await;
        }

        let stanzas: Vec<_> = std::iter::from_fn(|| moved.next_stanza()).collect();
        let request = Kind::Presence(PresenceType::Subscribe);
        assert!(stanzas.iter().any(|stanza| stanza.kind == request), "{path:?}");
        assert!(
            stanzas.iter().any(|stanza| stanza.to_xml().contains("cooking")),
            "{path:?}"
        );
    }
}

#[tokio::test]
async fn clean_stop_of_former_node_does_not_resync_moved_session() {
    let cluster = ClusterHarness::open(3).await;
    let mut moved = move_with_missed_stanzas(&cluster, &[2]).await;

    let cx = cluster.harness(1).router.context();
    cx.resync().gaps.hand_over(&cx).await;
    cluster.settle().await;
    cluster.leave(1).await;
    resync(&cluster, 2).await;
    cluster.settle().await;
    assert_eq!(take_requests(&mut moved), 0);
}

#[tokio::test]
async fn stop_of_busy_former_node_resyncs_moved_session() {
    let cluster = ClusterHarness::open(3).await;
    let mut moved = move_with_missed_stanzas(&cluster, &[2]).await;

    let cx = cluster.harness(1).router.context();
    let work = cx.begin_work();
    cx.resync().gaps.hand_over(&cx).await;
    drop(work);
    cluster.settle().await;
    cluster.leave(1).await;
    resync(&cluster, 2).await;
    cluster.settle().await;
    assert_eq!(take_requests(&mut moved), 1);
}

#[tokio::test]
async fn moved_session_keeps_advertising_its_avatar() {
    let cluster = ClusterHarness::open(2).await;
    let mut phone = cluster.harness(1).online("juliet@localhost/phone").await;
    let avatar = Avatar {
        image: vec![0x89, b'P', b'N', b'G'],
        media_type: "image/png".to_owned(),
    };
    let vcard = format!("<vCard xmlns='{}'>{}</vCard>", ns::VCARD, avatar.to_photo().to_xml());
    phone.sends(&format!("<iq type='set' id='set'>{vcard}</iq>")).await;
    resync(&cluster, 2).await;

    let mut moved = cluster.resume(&phone, 1, 2).await;
    moved.sends("<presence><show>away</show></presence>").await;
    resync(&cluster, 2).await;
    while !moved
        .session
        .presence()
        .is_some_and(|presence| presence.to_xml().contains(&avatar.id()))
    {
        moved.skips();
        moved.waits_for_stanza().await;
    }
}
