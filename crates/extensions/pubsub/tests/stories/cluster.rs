//! PubSub in a cluster, where each cluster node notifies its own clients.

use std::time::Duration;

use protocol::{Kind, PresenceType, ns, xep::avatar::Avatar};
use storage::ShownTo;
use testkit::{
    groups::TestGroup, pep_interests::announce_interests, test_cluster::ClusterHarness, test_router::Client,
    wire::DEADLINE,
};
use tokio::time::{sleep, timeout};

const MOOD: &str = "http://jabber.org/protocol/mood";
const JULIET_BARE: &str = "juliet@localhost";

async fn interested_client(cluster: &ClusterHarness, node: u64, full: &str, nodes: &[&str]) -> Client {
    let mut client = cluster.harness(node).client(full).await;
    announce_interests(cluster.harness(node), &mut client, nodes).await;
    cluster.settle().await;
    client.skips();
    client
}

fn publish(to: &str, node: &str, id: &str) -> String {
    format!(
        "<iq type='set' id='q' to='{to}'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
         <publish node='{node}'><item id='{id}'><p xmlns='urn:p'/></item></publish></pubsub></iq>"
    )
}

fn item_notification(from: &str, to: &str, node: &str, id: &str) -> String {
    format!(
        "<message type='headline' id='*' from='{from}' to='{to}'><event xmlns='http://jabber.org/protocol/pubsub#event'>\
         <items node='{node}'><item id='{id}'><p xmlns='urn:p'/></item></items></event></message>"
    )
}

#[tokio::test]
async fn notification_is_sent_once_per_peer() {
    let cluster = ClusterHarness::open(2).await;
    let friends = ["romeo", "nurse", "peter"];
    for friend in friends {
        cluster
            .harness(1)
            .make_contacts(JULIET_BARE, &format!("{friend}@localhost"))
            .await;
    }
    let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
    let mut phone = interested_client(&cluster, 2, "juliet@localhost/phone", &[MOOD]).await;
    let mut others = Vec::new();
    for friend in friends {
        others.push(interested_client(&cluster, 2, &format!("{friend}@localhost/x"), &[MOOD]).await);
    }
    let mut uninterested = interested_client(&cluster, 2, "romeo@localhost/old", &["urn:x:other"]).await;
    let mut stranger = interested_client(&cluster, 2, "tybalt@localhost/street", &[MOOD]).await;
    cluster.settle().await;
    for client in others.iter_mut().chain([&mut juliet, &mut phone]) {
        client.skips();
    }
    let before = cluster.frames_sent();
    juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    cluster.settle().await;
    assert_eq!(cluster.frames_sent(), before + 1);
    phone.receives(&item_notification(JULIET_BARE, "juliet@localhost/phone", MOOD, "1"));
    for (friend, client) in friends.iter().zip(&mut others) {
        client.receives(&item_notification(
            JULIET_BARE,
            &format!("{friend}@localhost/x"),
            MOOD,
            "1",
        ));
        client.receives_nothing();
    }
    uninterested.receives_nothing();
    stranger.receives_nothing();
}

#[tokio::test]
async fn new_contact_on_peer_receives_last_items() {
    let cluster = ClusterHarness::open(2).await;
    let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
    let mut romeo = interested_client(&cluster, 2, "romeo@localhost/orchard", &[MOOD]).await;
    juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    cluster.settle().await;
    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    cluster.settle().await;
    let received: Vec<String> = std::iter::from_fn(|| romeo.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    let notices = received
        .iter()
        .filter(|xml| xml.contains("<event ") && xml.contains("<delay "));
    assert_eq!(notices.count(), 1, "{received:#?}");
}

async fn resync(cluster: &ClusterHarness) {
    cluster.settle().await;
    for harness in cluster.harnesses() {
        let cx = harness.router.context();
        cx.resync().run(&cx).await.expect("resync failed");
        cluster.settle().await;
    }
}

/// Runs every node's resync, and returns whether the client has received an item.
async fn has_item_after_resync(cluster: &ClusterHarness, client: &mut Client) -> bool {
    resync(cluster).await;
    std::iter::from_fn(|| client.next_stanza()).any(|stanza| stanza.to_xml().contains("<event "))
}

#[tokio::test]
async fn recent_items_are_resent_unless_departed_node_has_delivered_everything() {
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum Stop {
        Clean,
        WithStalledLink,
        WithClient,
        AsServiceWriter,
    }

    for stop in [
        Stop::Clean,
        Stop::WithStalledLink,
        Stop::WithClient,
        Stop::AsServiceWriter,
    ] {
        let cluster = ClusterHarness::open(2).await;
        cluster.harness(1).make_contacts(JULIET_BARE, "romeo@localhost").await;
        let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
        let mut romeo = interested_client(&cluster, 2, "romeo@localhost/orchard", &[MOOD]).await;
        assert!(!has_item_after_resync(&cluster, &mut romeo).await);

        let cx = cluster.harness(1).router.context();
        match stop {
            Stop::Clean | Stop::WithClient => {}
            Stop::WithStalledLink => cluster.cut(1, 2),
            Stop::AsServiceWriter => assert_eq!(cx.writer_node("pubsub.localhost").await, 1),
        }
        juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
        if stop != Stop::WithClient {
            juliet.leaves().await;
        }
        cluster.settle().await;
        cx.resync().gaps.hand_over(&cx).await;
        cluster.settle().await;
        romeo.skips();
        cluster.kill(1).await;

        let is_resent = has_item_after_resync(&cluster, &mut romeo).await;
        assert_eq!(is_resent, stop != Stop::Clean, "{stop:?}");
    }
}

#[tokio::test]
async fn write_forwarded_after_clean_stop_is_executed_locally() {
    let cluster = ClusterHarness::open(2).await;
    let balcony = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
    let mut phone = interested_client(&cluster, 2, "juliet@localhost/phone", &[]).await;
    // Node 2 still takes node 1 for the account's writer.
    cluster.delay_directory(2);
    balcony.leaves().await;
    cluster.settle().await;
    let cx = cluster.harness(1).router.context();
    cx.resync().gaps.hand_over(&cx).await;
    phone.skips();

    phone.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    cluster.settle().await;
    let received: String = std::iter::from_fn(|| phone.next_stanza())
        .map(|stanza| stanza.to_xml())
        .collect();
    assert!(received.contains("type='result'"), "{received}");
    assert!(!received.contains("<error"), "{received}");
}

#[tokio::test]
async fn item_published_during_unblock_on_peer_reaches_contact() {
    for (user, contact, stale_node) in [("juliet", "romeo", 1), ("romeo", "juliet", 2)] {
        let cluster = ClusterHarness::open(3).await;
        cluster.harness(1).make_contacts(JULIET_BARE, "romeo@localhost").await;
        let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
        let mut romeo = interested_client(&cluster, 2, "romeo@localhost/orchard", &[MOOD]).await;
        let mut phone = interested_client(&cluster, 3, &format!("{user}@localhost/phone"), &[]).await;
        let change = |name: &str| {
            let item = format!("<item jid='{contact}@localhost'/>");
            format!("<iq type='set' id='b'><{name} xmlns='urn:xmpp:blocking'>{item}</{name}></iq>")
        };
        phone.sends(&change("block")).await;
        assert!(!has_item_after_resync(&cluster, &mut romeo).await);

        cluster.cut(3, stale_node);
        phone.sends(&change("unblock")).await;
        cluster.settle().await;
        juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
        cluster.settle().await;
        cluster.heal(3, stale_node);
        assert!(has_item_after_resync(&cluster, &mut romeo).await, "{user} unblocked");
    }
}

/// How a viewer gains access to a contact's presence and items.
#[derive(Debug, Clone, Copy)]
enum Grant {
    Approval,
    Unblock,
    UnblockDomain,
}

/// When the viewer's session moves to a third node.
#[derive(Debug, Clone, Copy)]
enum Move {
    Never,
    BeforeResync,
    DuringResync,
}

#[tokio::test]
async fn session_that_missed_a_grant_receives_presence_and_items() {
    let mut failures = Vec::new();
    for grant in [Grant::Approval, Grant::Unblock, Grant::UnblockDomain] {
        for timing in [Move::Never, Move::BeforeResync, Move::DuringResync] {
            let (has_presence, has_item) = state_after_missed_grant(grant, timing).await;
            if !has_presence || !has_item {
                failures.push(format!(
                    "{grant:?}, {timing:?}: presence {has_presence}, item {has_item}"
                ));
            }
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Grants access on node 1, whose directory does not list the viewer's session on node 2 yet. Returns whether that
/// session ends up with the contact's presence, and with the item that the contact published just before the grant.
async fn state_after_missed_grant(grant: Grant, timing: Move) -> (bool, bool) {
    let cluster = ClusterHarness::open(3).await;
    let blocked = match grant {
        Grant::Approval => None,
        Grant::Unblock => Some(JULIET_BARE),
        Grant::UnblockDomain => Some("localhost"),
    };
    let change = |name: &str, jid: &str| {
        format!("<iq type='set' id='b'><{name} xmlns='urn:xmpp:blocking'><item jid='{jid}'/></{name}></iq>")
    };
    if blocked.is_some() {
        cluster.harness(1).make_contacts(JULIET_BARE, "romeo@localhost").await;
    }
    let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
    let mut phone = cluster.harness(1).client("romeo@localhost/phone").await;
    match blocked {
        Some(jid) => phone.sends(&change("block", jid)).await,
        None => phone.sends("<presence type='subscribe' to='juliet@localhost'/>").await,
    }
    juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    // Node 3 learns the viewer's capabilities hash from another client, so that it has no reason to resend items.
    let _stranger = interested_client(&cluster, 3, "tybalt@localhost/street", &[MOOD]).await;
    resync(&cluster).await;

    cluster.delay_directory(1);
    let mut romeo = interested_client(&cluster, 2, "romeo@localhost/orchard", &[MOOD]).await;
    match blocked {
        Some(jid) => phone.sends(&change("unblock", jid)).await,
        None => juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await,
    }
    cluster.settle().await;
    cluster.catch_up_directory(1);
    cluster.settle().await;
    romeo.receives_nothing();

    match timing {
        Move::Never => {}
        Move::BeforeResync => romeo = cluster.resume(&romeo, 2, 3).await,
        Move::DuringResync => {
            // The resync gives notifications some time to arrive before it repairs anything.
            resync(&cluster).await;
            romeo = cluster.resume(&romeo, 2, 3).await;
        }
    }

    let mut has_presence = false;
    let mut has_item = false;
    let converged = async {
        while !has_presence || !has_item {
            sleep(Duration::from_millis(10)).await;
            resync(&cluster).await;
            for stanza in std::iter::from_fn(|| romeo.next_stanza()) {
                if stanza.from.as_ref() == Some(&juliet.session.jid) {
                    has_presence = stanza.kind == Kind::Presence(PresenceType::Available);
                }
                has_item |= stanza.to_xml().contains("<event ");
            }
        }
    };
    let _ = timeout(DEADLINE, converged).await;
    (has_presence, has_item)
}

#[tokio::test]
async fn item_published_during_group_change_reaches_new_member() {
    let cluster = ClusterHarness::open(2).await;
    let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
    let mut romeo = interested_client(&cluster, 2, "romeo@localhost/orchard", &[MOOD]).await;
    let router = &cluster.harness(2).router;
    let group = TestGroup::create(router, "localhost", "Lovers", ShownTo::Members, &[]).await;
    group
        .add(&[&juliet.session.account.jid, &romeo.session.account.jid])
        .await;
    router.refresh_shared_groups().await.expect("refresh failed");
    assert!(!has_item_after_resync(&cluster, &mut romeo).await);

    juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    assert!(has_item_after_resync(&cluster, &mut romeo).await);
}

#[tokio::test]
async fn session_that_moves_during_caps_query_receives_last_items() {
    let cluster = ClusterHarness::open(2).await;
    let mut balcony = interested_client(&cluster, 2, "juliet@localhost/balcony", &[MOOD]).await;
    balcony.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    assert!(has_item_after_resync(&cluster, &mut balcony).await);

    // Only node 2 has resolved this hash, and the phone never responds to node 1's query.
    let presence = balcony.session.presence().expect("client should be available");
    let caps = presence.find("c", ns::CAPS).expect("presence should have caps");
    let caps = caps.to_element().to_xml();
    let mut phone = cluster.harness(1).client("juliet@localhost/phone").await;
    phone.sends(&format!("<presence>{caps}</presence>")).await;
    assert!(!has_item_after_resync(&cluster, &mut phone).await);

    let mut moved = cluster.resume(&phone, 1, 2).await;
    tokio::task::yield_now().await;
    assert!(has_item_after_resync(&cluster, &mut moved).await);
}

/// Moves a client to node 2, which has not resolved its capabilities hash.
async fn move_to_node_without_caps(cluster: &ClusterHarness, client: &mut Client) -> Client {
    assert!(!has_item_after_resync(cluster, client).await);
    let mut moved = cluster.resume(client, 1, 2).await;
    assert!(!has_item_after_resync(cluster, &mut moved).await);
    moved
}

/// Runs every node's resync, lets a client on node 2 respond to a disco query, and returns whether it has received an
/// item. Repeating its unchanged capabilities triggers neither a query nor last items.
async fn has_item_after_caps_query(cluster: &ClusterHarness, client: &mut Client) -> bool {
    resync(cluster).await;
    let received = announce_interests(cluster.harness(2), client, &[MOOD]).await;
    received.iter().any(|stanza| stanza.to_xml().contains("<event "))
}

#[tokio::test]
async fn moved_session_receives_last_items_when_unblocked() {
    let cluster = ClusterHarness::open(2).await;
    cluster.harness(1).make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
    let mut romeo = interested_client(&cluster, 1, "romeo@localhost/orchard", &[MOOD]).await;
    let change = |name: &str| {
        format!("<iq type='set' id='b'><{name} xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></{name}></iq>")
    };
    juliet.sends(&change("block")).await;
    juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    let mut moved = move_to_node_without_caps(&cluster, &mut romeo).await;

    juliet.sends(&change("unblock")).await;
    assert!(has_item_after_caps_query(&cluster, &mut moved).await);
}

#[tokio::test]
async fn moved_session_receives_last_items_of_new_group_contact() {
    let cluster = ClusterHarness::open(2).await;
    let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
    let mut romeo = interested_client(&cluster, 1, "romeo@localhost/orchard", &[MOOD]).await;
    juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    let mut moved = move_to_node_without_caps(&cluster, &mut romeo).await;

    let router = &cluster.harness(2).router;
    let group = TestGroup::create(router, "localhost", "Lovers", ShownTo::Members, &[]).await;
    group
        .add(&[&juliet.session.account.jid, &moved.session.account.jid])
        .await;
    router.refresh_shared_groups().await.expect("refresh failed");
    assert!(has_item_after_caps_query(&cluster, &mut moved).await);
}

#[tokio::test]
async fn late_notification_from_former_writer_is_corrected() {
    for romeo_node in [1, 3] {
        let cluster = ClusterHarness::open(3).await;
        cluster.harness(1).make_contacts(JULIET_BARE, "romeo@localhost").await;
        let mut balcony = interested_client(&cluster, 2, "juliet@localhost/balcony", &[]).await;
        let mut romeo = interested_client(&cluster, romeo_node, "romeo@localhost/orchard", &[MOOD]).await;
        assert!(!has_item_after_resync(&cluster, &mut romeo).await);

        cluster.cut(2, romeo_node);
        balcony.sends(&publish(JULIET_BARE, MOOD, "old")).await;
        // This login makes node 1 the writer.
        let mut phone = cluster.harness(1).client("juliet@localhost/phone").await;
        phone.sends(&publish(JULIET_BARE, MOOD, "new")).await;
        cluster.settle().await;
        cluster.heal(2, romeo_node);
        assert!(!has_item_after_resync(&cluster, &mut balcony).await);

        let last = last_item(&mut romeo).expect("contact should be notified");
        assert!(last.contains("id='new'"), "node {romeo_node}: {last}");
    }
}

#[tokio::test]
async fn notification_delayed_by_another_recipient_is_corrected() {
    let cluster = ClusterHarness::open(2).await;
    let router = &cluster.harness(2).router;
    let mut contacts = Vec::new();
    // Contacts are notified in any order. The publisher's own clients always follow the slow one.
    for name in ["nurse", "romeo", "peter", "paris", "tybalt", "mercutio"] {
        let contact = format!("{name}@localhost");
        cluster.harness(2).make_contacts(JULIET_BARE, &contact).await;
        contacts.push(interested_client(&cluster, 2, &format!("{contact}/x"), &[MOOD]).await);
    }
    let mut witness_1 = interested_client(&cluster, 1, "romeo@localhost/one", &[MOOD]).await;
    let mut witness_2 = interested_client(&cluster, 2, "romeo@localhost/two", &[MOOD]).await;
    let mut balcony = interested_client(&cluster, 2, "juliet@localhost/balcony", &[]).await;
    let mut laptop = interested_client(&cluster, 2, "juliet@localhost/laptop", &[MOOD]).await;
    resync(&cluster).await;

    let nurse = contacts[0].session.account.clone();
    let reload = cluster.harness(2).stall_deliveries(&nurse).await;

    let old = publish(JULIET_BARE, MOOD, "old");
    let overtake = async {
        wait_for_item(&cluster, &mut witness_1, "old").await;
        // This login makes node 1 the writer.
        let mut phone = cluster.harness(1).client("juliet@localhost/phone").await;
        phone.sends_without_waiting(&publish(JULIET_BARE, MOOD, "new")).await;
        wait_for_item(&cluster, &mut witness_2, "new").await;
        let cx = router.context();
        cx.resync().run(&cx).await.expect("resync failed");
        drop(reload);
    };
    tokio::join!(balcony.sends(&old), overtake);

    resync(&cluster).await;
    for client in contacts.iter_mut().chain([&mut laptop]) {
        let last = last_item(client).expect("client should be notified");
        assert!(last.contains("id='new'"), "{last}");
    }
}

/// Delivers frames until the client has received the item, even if other work is stalled.
async fn wait_for_item(cluster: &ClusterHarness, client: &mut Client, id: &str) {
    let received = async {
        while !last_item(client).is_some_and(|xml| xml.contains(&format!("id='{id}'"))) {
            cluster.deliver_frames().await;
            tokio::task::yield_now().await;
        }
    };
    timeout(DEADLINE, received).await.expect("the item should arrive");
}

/// Reads all of the client's stanzas, and returns the latest notification of an item.
fn last_item(client: &mut Client) -> Option<String> {
    std::iter::from_fn(|| client.next_stanza())
        .map(|stanza| stanza.to_xml())
        .filter(|xml| xml.contains("<item "))
        .last()
}

/// A service's PubSub nodes are shared across the cluster.
#[tokio::test]
async fn service_items_reach_subscribers_across_cluster() {
    let cluster = ClusterHarness::open(2).await;
    let mut juliet = cluster.harness(1).online("juliet@localhost/balcony").await;
    let mut romeo = cluster.harness(2).online("romeo@localhost/orchard").await;
    cluster.settle().await;
    let service = |content: &str| {
        format!(
            "<iq type='set' id='q' to='pubsub.localhost'><pubsub xmlns='http://jabber.org/protocol/pubsub'>{content}\
             </pubsub></iq>"
        )
    };
    juliet.sends(&service("<create node='news'/>")).await;
    romeo
        .sends(&service("<subscribe node='news' jid='romeo@localhost'/>"))
        .await;
    cluster.settle().await;
    romeo.skips();
    juliet.sends(&publish("pubsub.localhost", "news", "1")).await;
    cluster.settle().await;
    romeo.receives(&item_notification("pubsub.localhost", "romeo@localhost", "news", "1"));
    romeo.receives_nothing();
}

#[tokio::test]
async fn subscribers_receive_service_items_in_order() {
    let cluster = ClusterHarness::open(3).await;
    let mut juliet = cluster.harness(1).online("juliet@localhost/balcony").await;
    let mut nurse = cluster.harness(2).online("nurse@localhost/kitchen").await;
    let mut romeo = cluster.harness(3).online("romeo@localhost/orchard").await;
    cluster.settle().await;
    let service = |content: &str| {
        format!(
            "<iq type='set' id='q' to='pubsub.localhost'><pubsub xmlns='http://jabber.org/protocol/pubsub'>{content}\
             </pubsub></iq>"
        )
    };
    let options = "<configure><x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE' type='hidden'>\
                   <value>http://jabber.org/protocol/pubsub#node_config</value></field>\
                   <field var='pubsub#publish_model'><value>open</value></field></x></configure>";
    juliet.sends(&service(&format!("<create node='news'/>{options}"))).await;
    cluster.settle().await;
    romeo
        .sends(&service("<subscribe node='news' jid='romeo@localhost'/>"))
        .await;
    cluster.settle().await;
    romeo.skips();
    // Temporarily partition the first publisher's cluster node from the subscriber's.
    cluster.cut(1, 3);
    juliet.sends(&publish("pubsub.localhost", "news", "1")).await;
    nurse.sends(&publish("pubsub.localhost", "news", "2")).await;
    cluster.settle().await;
    cluster.heal(1, 3);
    cluster.settle().await;
    for id in ["1", "2"] {
        romeo.receives(&item_notification("pubsub.localhost", "romeo@localhost", "news", id));
    }
}

#[tokio::test]
async fn contacts_receive_pep_items_in_order() {
    let cluster = ClusterHarness::open(3).await;
    cluster.harness(1).make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
    let mut phone = interested_client(&cluster, 2, "juliet@localhost/phone", &[MOOD]).await;
    let mut romeo = interested_client(&cluster, 3, "romeo@localhost/orchard", &[MOOD]).await;
    phone.skips();
    // Temporarily partition the first client's cluster node from the contact's.
    cluster.cut(1, 3);
    juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    cluster.settle().await;
    phone.receives(&item_notification(JULIET_BARE, "juliet@localhost/phone", MOOD, "1"));
    phone.sends(&publish(JULIET_BARE, MOOD, "2")).await;
    cluster.settle().await;
    phone.receives(&format!(
        "<iq type='result' id='q' from='{JULIET_BARE}' to='juliet@localhost/phone'>\
         <pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='{MOOD}'><item id='2'/></publish>\
         </pubsub></iq>"
    ));
    phone.receives(&item_notification(JULIET_BARE, "juliet@localhost/phone", MOOD, "2"));
    phone.receives_nothing();
    cluster.heal(1, 3);
    cluster.settle().await;
    for id in ["1", "2"] {
        romeo.receives(&item_notification(JULIET_BARE, "romeo@localhost/orchard", MOOD, id));
    }
    romeo.receives_nothing();
}

/// The newest avatar wins, even when publishing it also evicts the oldest one.
#[tokio::test]
async fn new_avatar_appears_in_presence_across_cluster() {
    let cluster = ClusterHarness::open(2).await;
    let mut juliet = interested_client(&cluster, 1, "juliet@localhost/balcony", &[]).await;
    let phone = interested_client(&cluster, 2, "juliet@localhost/phone", &[]).await;
    let options = "<publish-options><x xmlns='jabber:x:data' type='submit'>\
                   <field var='pubsub#max_items'><value>2</value></field></x></publish-options>";
    for last in 1..=3 {
        let avatar = Avatar {
            image: vec![0x89, b'P', b'N', b'G', last],
            media_type: "image/png".to_owned(),
        };
        for (node, payload) in [
            (ns::AVATAR_DATA, avatar.to_data()),
            (ns::AVATAR_METADATA, avatar.to_metadata()),
        ] {
            let item = format!("<item id='{}'>{}</item>", avatar.id(), payload.to_xml());
            juliet
                .sends(&format!(
                    "<iq type='set' id='q' to='{JULIET_BARE}'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
                     <publish node='{node}'>{item}</publish>{options}</pubsub></iq>"
                ))
                .await;
        }
        cluster.settle().await;
        let presence = phone.session.presence().expect("the phone is available").to_xml();
        assert!(presence.contains(&avatar.id()), "{presence}");
    }
}
