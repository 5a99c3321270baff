//! Delivery of last items to clients that come online, and discovery of their interests.

use std::{collections::HashSet, time::Duration};

use protocol::{MessageType, Stanza, ns, xep::pubsub::Event};
use storage::ShownTo;
use testkit::{
    groups::TestGroup,
    pep_interests::{announce_interests, yield_and_settle},
    test_router::{Client, Harness},
    wire::DEADLINE,
};
use tokio::time::{sleep, timeout};

use crate::{
    JULIET, ROMEO, SERVICE, assert_succeeds, create, form, interested_client, item_notification, publish, set,
    subscribe,
};

const MOOD: &str = "http://jabber.org/protocol/mood";

/// Returns the sorted senders of the notifications in `received`, asserting that each has a delay stamp.
fn notification_senders(received: &[Stanza]) -> Vec<String> {
    let notices = received.iter().filter(|stanza| stanza.has("event", ns::PUBSUB_EVENT));
    let mut from: Vec<String> = notices
        .map(|stanza| {
            assert!(stanza.has("delay", ns::DELAY), "{}", stanza.to_xml());
            stanza.from.as_ref().unwrap().to_string()
        })
        .collect();
    from.sort();
    from
}

#[tokio::test]
async fn initial_presence_delivers_own_and_contacts_last_items() {
    let harness = Harness::open().await;
    for name in ["nurse", "peter", "tybalt", "juliet"] {
        let own = format!("{name}@localhost");
        if name != "tybalt" && name != "juliet" {
            harness.make_contacts("juliet@localhost", &own).await;
        }
        let mut client = harness.online(&format!("{own}/x")).await;
        for (node, id) in [(MOOD, "1"), (MOOD, "2"), ("urn:x:other", "1")] {
            client.sends(&publish(&own, node, id)).await;
        }
        if name == "peter" {
            let config = form("node_config", &[("send_last_published_item", "never")]);
            client
                .sends(&crate::owner_set(
                    &own,
                    &format!("<configure node='{MOOD}'>{config}</configure>"),
                ))
                .await;
        }
        client.leaves().await;
    }
    let mut juliet = harness.client(JULIET).await;
    let received = announce_interests(&harness, &mut juliet, &[MOOD]).await;
    assert_eq!(notification_senders(&received), ["juliet@localhost", "nurse@localhost"]);
    let is_last = |stanza: &Stanza| stanza.to_xml().contains("<item id='2'>");
    assert!(
        received
            .iter()
            .filter(|stanza| stanza.has("event", ns::PUBSUB_EVENT))
            .all(is_last)
    );
}

/// On a service, the node's owner has to opt in to this.
#[tokio::test]
async fn subscribers_receive_last_item_on_initial_presence() {
    let harness = Harness::open().await;
    let mut juliet = harness.online(JULIET).await;
    let mut romeo = harness.online(ROMEO).await;
    create(&mut juliet, "rarely", &[]).await;
    create(
        &mut juliet,
        "often",
        &[("send_last_published_item", "on_sub_and_presence")],
    )
    .await;
    for node in ["rarely", "often"] {
        subscribe(&mut romeo, node).await;
        assert_succeeds(&mut juliet, &publish(SERVICE, node, "1")).await;
        romeo.skips();
    }
    romeo.leaves().await;
    let mut romeo = harness.client(ROMEO).await;
    romeo.sends("<presence/>").await;
    let received: Vec<Stanza> = std::iter::from_fn(|| romeo.next_stanza()).collect();
    assert_eq!(notification_senders(&received), [SERVICE]);
    assert!(received.iter().any(|stanza| stanza.to_xml().contains("node='often'")));
}

#[tokio::test]
async fn new_contact_receives_last_items() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[MOOD]).await;
    let mut romeo = interested_client(&harness, ROMEO, &[MOOD]).await;
    assert_succeeds(&mut juliet, &publish("juliet@localhost", MOOD, "1")).await;
    romeo.receives_nothing();
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    yield_and_settle(&harness).await;
    let received: Vec<Stanza> = std::iter::from_fn(|| romeo.next_stanza()).collect();
    assert_eq!(notification_senders(&received), ["juliet@localhost"]);
}

/// Clients running the same software share a hash, so the server queries only the first one.
#[tokio::test]
async fn caps_hash_is_queried_once() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[MOOD]).await;
    let presence = juliet.session.presence().unwrap();
    let caps = presence.find("c", ns::CAPS).unwrap().to_element().to_xml();
    let mut phone = harness.client("juliet@localhost/phone").await;
    phone.sends(&format!("<presence>{caps}</presence>")).await;
    yield_and_settle(&harness).await;
    let requests = std::iter::from_fn(|| phone.next_stanza()).filter(|stanza| stanza.has("query", ns::DISCO_INFO));
    assert_eq!(requests.count(), 0);
    juliet.skips();
    assert_succeeds(&mut juliet, &publish("juliet@localhost", MOOD, "1")).await;
    phone.receives(&item_notification(
        "juliet@localhost",
        "juliet@localhost/phone",
        MOOD,
        "1",
    ));
}

/// Otherwise one client could poison the cache for every client with the same hash.
#[tokio::test]
async fn mismatched_caps_response_affects_only_its_sender() {
    let harness = Harness::open().await;
    let honest = interested_client(&harness, "nurse@localhost/x", &[MOOD]).await;
    let presence = honest.session.presence().unwrap().to_element().to_xml();
    let harness = Harness::open().await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    tybalt.sends(&presence).await;
    for _ in 0..20 {
        while let Some(stanza) = tybalt.next_stanza() {
            if let (true, Some(id)) = (stanza.has("query", ns::DISCO_INFO), &stanza.id) {
                let response =
                    "<query xmlns='http://jabber.org/protocol/disco#info'><feature var='urn:x:other+notify'/></query>";
                tybalt
                    .sends(&format!("<iq type='result' id='{id}' to='localhost'>{response}</iq>"))
                    .await;
            }
        }
        yield_and_settle(&harness).await;
    }
    let mut juliet = interested_client(&harness, JULIET, &[MOOD]).await;
    assert_succeeds(&mut juliet, &publish("juliet@localhost", MOOD, "1")).await;
    juliet.receives(&item_notification("juliet@localhost", JULIET, MOOD, "1"));
    assert_succeeds(&mut tybalt, &publish("tybalt@localhost", "urn:x:other", "1")).await;
    tybalt.receives(&item_notification(
        "tybalt@localhost",
        "tybalt@localhost/street",
        "urn:x:other",
        "1",
    ));
}

#[tokio::test]
async fn notification_is_deferred_until_caps_response() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut phone = harness.client("juliet@localhost/phone").await;
    // The node never resends its last item, so the live notification is the only chance to receive it.
    let options = form("publish-options", &[("send_last_published_item", "never")]);
    let item = "<item id='1'><p xmlns='urn:p'/></item>";
    let request = format!("<publish node='{MOOD}'>{item}</publish><publish-options>{options}</publish-options>");
    phone.sends(&presence_with(0)).await;
    juliet.skips();
    assert_succeeds(&mut juliet, &set("juliet@localhost", &request)).await;
    let (_, received) = respond_to_disco(&harness, &mut phone).await;
    assert_eq!(
        received
            .iter()
            .filter(|stanza| stanza.has("event", ns::PUBSUB_EVENT))
            .count(),
        1
    );
}

#[tokio::test]
async fn overtaken_notification_is_corrected_on_busy_node() {
    let harness = Harness::open().await;
    let cx = harness.router.context();
    let nurse = harness.client("nurse@localhost/kitchen").await;
    let mut juliet = interested_client(&harness, JULIET, &[MOOD]).await;
    let mut phone = harness.client("juliet@localhost/phone").await;
    phone.sends(&presence_with(0)).await;
    juliet.skips();
    assert_succeeds(&mut juliet, &publish("juliet@localhost", MOOD, "old")).await;

    // This hash is already resolved, so the next notification does not wait for the phone's response.
    let presence = juliet.session.presence().unwrap();
    let caps = presence.find("c", ns::CAPS).unwrap().to_element().to_xml();
    phone.sends(&format!("<presence>{caps}</presence>")).await;
    for _ in 0..20 {
        yield_and_settle(&harness).await;
    }
    juliet.skips();
    assert_succeeds(&mut juliet, &publish("juliet@localhost", MOOD, "new")).await;

    let other = &nurse.session.account.jid;
    for number in 0..2000 {
        let event = Event::Published(None).to_element(&format!("urn:x:{number}"));
        let notification = Stanza::message(MessageType::Headline).from(other.clone()).child(&event);
        cx.send_to_account_nodes("pubsub", other, notification).await;
    }
    let (_, mut received) = respond_to_disco(&harness, &mut phone).await;
    cx.resync().run(&cx).await.unwrap();
    yield_and_settle(&harness).await;
    received.extend(std::iter::from_fn(|| phone.next_stanza()));

    let last = received.iter().rfind(|stanza| stanza.has("event", ns::PUBSUB_EVENT));
    let last = last.expect("the phone should be notified").to_xml();
    assert!(last.contains("id='new'"), "{last}");
}

/// The items span two pages and two lists of node names, and more sessions log in than may run large queries.
#[tokio::test]
async fn office_that_logs_in_at_once_receives_every_last_item() {
    let harness = Harness::open().await;
    let group = TestGroup::create(&harness.router, "localhost", "Office", ShownTo::Members, &[]).await;
    let names: Vec<String> = (0..35).map(|number| format!("urn:x:{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut expected = Vec::new();
    for number in 0..30 {
        let member = format!("user{number}@localhost");
        let mut client = harness.client(&format!("{member}/setup")).await;
        for name in &names {
            assert_succeeds(&mut client, &publish(&member, name, "1")).await;
            expected.push(member.clone());
        }
        group.add(&[&client.session.account.jid]).await;
        client.leaves().await;
    }
    expected.sort();
    harness.router.refresh_shared_groups().await.unwrap();

    // This client makes the capabilities known, so that the others are not queried.
    let stranger = interested_client(&harness, JULIET, &names).await;
    let caps = stranger
        .session
        .presence()
        .unwrap()
        .find("c", ns::CAPS)
        .unwrap()
        .to_element();
    let presence = format!("<presence>{}</presence>", caps.to_xml());
    let log_in = async |jid: &str| {
        let mut client = harness.client(jid).await;
        client.sends_without_waiting(&presence).await;
        let mut received = Vec::new();
        let complete = async {
            while notification_senders(&received).len() < expected.len() {
                sleep(Duration::from_millis(10)).await;
                received.extend(std::iter::from_fn(|| client.next_stanza()));
            }
        };
        let _ = timeout(DEADLINE, complete).await;
        assert_eq!(notification_senders(&received), expected, "{jid}");
    };
    tokio::join!(
        log_in("user0@localhost/desk"),
        log_in("user1@localhost/desk"),
        log_in("user2@localhost/desk"),
        log_in("user29@localhost/desk"),
    );
}

/// The new members have more items than can be deferred for one session.
#[tokio::test]
async fn slow_client_receives_every_last_item_of_new_group_members() {
    let bounds = router::Settings {
        inbox_stanzas: 200,
        ..router::Settings::default()
    };
    let harness = Harness::with_router_settings(Default::default(), bounds).await;
    let names: Vec<String> = (0..75).map(|number| format!("urn:x:{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut members = Vec::new();
    for number in 0..30 {
        let member = format!("user{number}@localhost");
        let mut client = harness.client(&format!("{member}/setup")).await;
        for name in &names {
            assert_succeeds(&mut client, &publish(&member, name, "1")).await;
        }
        members.push(client.session.account.jid.clone());
        client.leaves().await;
    }
    let mut juliet = interested_client(&harness, JULIET, &names).await;

    let group = TestGroup::create(&harness.router, "localhost", "Office", ShownTo::Members, &[]).await;
    group.add(&[&juliet.session.account.jid]).await;
    group.add(&members.iter().collect::<Vec<_>>()).await;
    harness.router.refresh_shared_groups().await.unwrap();
    harness.settled().await;

    let cx = harness.router.context();
    let expected = members.len() * names.len();
    let mut received = HashSet::new();
    let mut stanzas = 0;
    while received.len() < expected {
        let next = async {
            loop {
                if let Some(stanza) = juliet.next_stanza() {
                    return stanza;
                }
                cx.resync().run(&cx).await.unwrap();
                sleep(Duration::from_millis(10)).await;
            }
        };
        let stanza = timeout(DEADLINE, next).await.expect("some items are missing");
        received.extend(Event::extract_node(&stanza).map(|node| (stanza.from.clone(), node)));

        stanzas += 1;
        assert!(stanzas < 3 * expected, "the same items are being sent repeatedly");
    }
}

/// Otherwise a slow client's session would be closed after every login.
#[tokio::test]
async fn last_items_exceeding_inbox_arrive_gradually() {
    let bounds = router::Settings {
        inbox_stanzas: 10,
        ..router::Settings::default()
    };
    let harness = Harness::with_router_settings(Default::default(), bounds).await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let names: Vec<String> = (0..30).map(|number| format!("urn:x:{number}")).collect();
    let text = "x".repeat(5_000);
    for name in &names {
        let item = format!("<item id='1'><p xmlns='urn:p'>{text}</p></item>");
        let content = format!("<publish node='{name}'>{item}</publish>");
        assert_succeeds(&mut juliet, &set("juliet@localhost", &content)).await;
    }
    let mut phone = harness.client("juliet@localhost/phone").await;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut received = announce_interests(&harness, &mut phone, &names).await;
    while notification_senders(&received).len() < names.len() && phone.close_error().is_none() {
        tokio::task::yield_now().await;
        received.extend(std::iter::from_fn(|| phone.next_stanza()));
    }
    assert_eq!(phone.close_error(), None);
    assert_eq!(notification_senders(&received).len(), names.len());
    assert!(
        received
            .iter()
            .all(|stanza| !stanza.has("event", ns::PUBSUB_EVENT) || stanza.to_xml().contains(&text))
    );
}

/// Otherwise a client that never reads could make the server queue the same items repeatedly.
#[tokio::test]
async fn deferred_last_items_are_deduplicated() {
    let bounds = router::Settings {
        inbox_stanzas: 100,
        ..router::Settings::default()
    };
    let harness = Harness::with_router_settings(Default::default(), bounds).await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let names: Vec<String> = (0..80).map(|number| format!("urn:x:{number}")).collect();
    for name in &names {
        assert_succeeds(&mut juliet, &publish("juliet@localhost", name, "1")).await;
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut phone = harness.client("juliet@localhost/phone").await;
    let mut received = announce_interests(&harness, &mut phone, &names).await;
    while notification_senders(&received).len() < names.len() {
        tokio::task::yield_now().await;
        received.extend(std::iter::from_fn(|| phone.next_stanza()));
    }
    let presence = phone.session.presence().unwrap().to_element().to_xml();
    for _ in 0..4 {
        phone.sends("<presence type='unavailable'/>").await;
        phone.sends(&presence).await;
    }
    received.clear();
    let is_last = |stanza: &Stanza| stanza.to_xml().contains("node='urn:x:79'");
    while !received.iter().any(is_last) {
        tokio::task::yield_now().await;
        received.extend(std::iter::from_fn(|| phone.next_stanza()));
    }
    for _ in 0..20 {
        yield_and_settle(&harness).await;
        received.extend(std::iter::from_fn(|| phone.next_stanza()));
    }
    assert_eq!(phone.close_error(), None);
    let count = notification_senders(&received).len();
    assert!((names.len()..2 * names.len()).contains(&count), "{count}");
}

#[tokio::test]
async fn deferred_last_items_are_withheld_once_access_is_revoked() {
    for is_revoked in [false, true] {
        let bounds = router::Settings {
            inbox_stanzas: 30,
            ..router::Settings::default()
        };
        let harness = Harness::with_router_settings(Default::default(), bounds).await;
        harness.make_contacts("juliet@localhost", "romeo@localhost").await;
        harness.make_contacts("nurse@localhost", "romeo@localhost").await;
        let mut juliet = harness.online(JULIET).await;
        let mut nurse = harness.online("nurse@localhost/x").await;
        let mut tybalt = harness.online("tybalt@localhost/street").await;
        let mut romeo = harness.online(ROMEO).await;

        // Last items are sent in order of node creation, and deferred once the inbox is half full.
        for number in 0..20 {
            publish_to_subscriber(&mut nurse, "nurse@localhost", &format!("filler{number}"), &mut romeo).await;
        }
        publish_to_subscriber(&mut juliet, "juliet@localhost", "contacts-only", &mut romeo).await;
        publish_to_subscriber(&mut juliet, SERVICE, "banned", &mut romeo).await;
        publish_to_subscriber(&mut tybalt, SERVICE, "blocked", &mut romeo).await;
        publish_to_subscriber(&mut nurse, "nurse@localhost", "final", &mut romeo).await;
        let mut phone = harness.client("romeo@localhost/phone").await;
        phone.sends("<presence/>").await;

        if is_revoked {
            let block = "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@localhost'/></block>";
            romeo.sends(&format!("<iq type='set' id='b'>{block}</iq>")).await;
            let outcast = "<affiliation jid='romeo@localhost' affiliation='outcast'/>";
            let ban = format!("<affiliations node='banned'>{outcast}</affiliations>");
            juliet.sends(&crate::owner_set(SERVICE, &ban)).await;
            juliet
                .sends("<presence type='unsubscribed' to='romeo@localhost'/>")
                .await;
        }

        let mut received = String::new();
        testkit::wait::until(|| {
            received.extend(std::iter::from_fn(|| phone.next_stanza()).map(|stanza| stanza.to_xml()));
            received.contains("<items node='final'")
        })
        .await;
        for node in ["contacts-only", "banned", "blocked"] {
            let is_received = received.contains(&format!("<items node='{node}'"));
            assert_eq!(is_received, !is_revoked, "{node}");
        }
    }
}

/// Creates a node at `to` that sends its last item on presence, subscribes `subscriber` and publishes an item.
async fn publish_to_subscriber(owner: &mut Client, to: &str, node: &str, subscriber: &mut Client) {
    let config = form("node_config", &[("send_last_published_item", "on_sub_and_presence")]);
    let creation = format!("<create node='{node}'/><configure>{config}</configure>");
    owner.skips();
    assert_succeeds(owner, &set(to, &creation)).await;

    let subscription = format!("<subscribe node='{node}' jid='{}'/>", subscriber.session.account.jid);
    subscriber.skips();
    assert_succeeds(subscriber, &set(to, &subscription)).await;

    owner.skips();
    assert_succeeds(owner, &publish(to, node, "1")).await;
}

/// Builds presence with an unverifiable hash, which forces the server to query each client.
fn presence_with(version: usize) -> String {
    format!(
        "<presence><c xmlns='{}' hash='md5' node='urn:odd' ver='{version}'/></presence>",
        ns::CAPS
    )
}

/// Responds to every disco#info query with an interest in moods. Returns the number of queries and all other stanzas
/// received.
async fn respond_to_disco(harness: &Harness, client: &mut Client) -> (usize, Vec<Stanza>) {
    let mut requests = 0;
    let mut received = Vec::new();
    let features = format!(
        "<query xmlns='{}'><feature var='{MOOD}+notify'/></query>",
        ns::DISCO_INFO
    );
    for _ in 0..20 {
        while let Some(stanza) = client.next_stanza() {
            match (stanza.has("query", ns::DISCO_INFO), &stanza.id) {
                (true, Some(id)) => {
                    requests += 1;
                    client
                        .sends(&format!("<iq type='result' id='{id}' to='localhost'>{features}</iq>"))
                        .await;
                }
                _ => received.push(stanza),
            }
        }
        yield_and_settle(harness).await;
    }
    (requests, received)
}

/// Otherwise every presence update could leave a task behind.
#[tokio::test]
async fn repeated_caps_changes_deliver_last_items_once() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    assert_succeeds(&mut juliet, &publish("juliet@localhost", MOOD, "1")).await;
    let mut phone = harness.client("juliet@localhost/phone").await;
    for version in 0..50 {
        phone.sends(&presence_with(version)).await;
        yield_and_settle(&harness).await;
    }
    let (requests, received) = respond_to_disco(&harness, &mut phone).await;
    assert_eq!(requests, 50, "a pending query should not delay the next one");
    assert_eq!(notification_senders(&received), ["juliet@localhost"]);
    phone.sends(&presence_with(50)).await;
    let (requests, received) = respond_to_disco(&harness, &mut phone).await;
    assert!(
        requests == 1 && notification_senders(&received).is_empty(),
        "unchanged interests should trigger no notifications"
    );
}

// Not `caps_hash_is_queried_once`: each node has its own capabilities cache.
testkit::across_nodes![
    subscribers_receive_last_item_on_initial_presence,
    new_contact_receives_last_items,
    mismatched_caps_response_affects_only_its_sender,
    notification_is_deferred_until_caps_response,
    repeated_caps_changes_deliver_last_items_once,
];
