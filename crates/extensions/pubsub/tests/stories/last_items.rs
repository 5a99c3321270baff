//! Delivery of last items to clients that come online, and discovery of their interests.

use protocol::{Stanza, ns};
use testkit::{
    interests::{appears, works},
    test_router::{Client, Harness},
};

use crate::{JULIET, ROMEO, SERVICE, create, does, form, interested, notice, publish, set, subscribe};

const MOOD: &str = "http://jabber.org/protocol/mood";

/// Returns the sorted senders of the notifications in `received`, asserting that each has a delay stamp.
fn notices(received: &[Stanza]) -> Vec<String> {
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
async fn a_client_that_comes_online_gets_the_last_items_of_everybody_it_sees() {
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
    let received = appears(&harness, &mut juliet, &[MOOD]).await;
    assert_eq!(notices(&received), ["juliet@localhost", "nurse@localhost"]);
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
async fn subscribers_get_the_last_item_when_they_come_online() {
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
        does(&mut juliet, &publish(SERVICE, node, "1")).await;
        romeo.skips();
    }
    romeo.leaves().await;
    let mut romeo = harness.client(ROMEO).await;
    romeo.sends("<presence/>").await;
    let received: Vec<Stanza> = std::iter::from_fn(|| romeo.next_stanza()).collect();
    assert_eq!(notices(&received), [SERVICE]);
    assert!(received.iter().any(|stanza| stanza.to_xml().contains("node='often'")));
}

#[tokio::test]
async fn a_new_contact_gets_the_last_items() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[MOOD]).await;
    let mut romeo = interested(&harness, ROMEO, &[MOOD]).await;
    does(&mut juliet, &publish("juliet@localhost", MOOD, "1")).await;
    romeo.receives_nothing();
    romeo.sends("<presence type='subscribe' to='juliet@localhost'/>").await;
    juliet.sends("<presence type='subscribed' to='romeo@localhost'/>").await;
    works(&harness).await;
    let received: Vec<Stanza> = std::iter::from_fn(|| romeo.next_stanza()).collect();
    assert_eq!(notices(&received), ["juliet@localhost"]);
}

/// Clients running the same software share a hash, so the server queries only the first one.
#[tokio::test]
async fn a_hash_is_asked_for_once() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[MOOD]).await;
    let presence = juliet.session.presence().unwrap();
    let caps = presence.find("c", ns::CAPS).unwrap().to_element().to_xml();
    let mut phone = harness.client("juliet@localhost/phone").await;
    phone.sends(&format!("<presence>{caps}</presence>")).await;
    works(&harness).await;
    let requests = std::iter::from_fn(|| phone.next_stanza()).filter(|stanza| stanza.has("query", ns::DISCO_INFO));
    assert_eq!(requests.count(), 0);
    juliet.skips();
    does(&mut juliet, &publish("juliet@localhost", MOOD, "1")).await;
    phone.receives(&notice("juliet@localhost", "juliet@localhost/phone", MOOD, "1"));
}

/// Otherwise one client could poison the cache for every client with the same hash.
#[tokio::test]
async fn a_wrong_answer_counts_for_its_sender_alone() {
    let harness = Harness::open().await;
    let honest = interested(&harness, "nurse@localhost/x", &[MOOD]).await;
    let presence = honest.session.presence().unwrap().to_element().to_xml();
    let harness = Harness::open().await;
    let mut tybalt = harness.client("tybalt@localhost/street").await;
    tybalt.sends(&presence).await;
    for _ in 0..20 {
        while let Some(stanza) = tybalt.next_stanza() {
            if let (true, Some(id)) = (stanza.has("query", ns::DISCO_INFO), &stanza.id) {
                let answer =
                    "<query xmlns='http://jabber.org/protocol/disco#info'><feature var='urn:x:other+notify'/></query>";
                tybalt
                    .sends(&format!("<iq type='result' id='{id}' to='localhost'>{answer}</iq>"))
                    .await;
            }
        }
        works(&harness).await;
    }
    let mut juliet = interested(&harness, JULIET, &[MOOD]).await;
    does(&mut juliet, &publish("juliet@localhost", MOOD, "1")).await;
    juliet.receives(&notice("juliet@localhost", JULIET, MOOD, "1"));
    does(&mut tybalt, &publish("tybalt@localhost", "urn:x:other", "1")).await;
    tybalt.receives(&notice(
        "tybalt@localhost",
        "tybalt@localhost/street",
        "urn:x:other",
        "1",
    ));
}

#[tokio::test]
async fn a_notice_waits_until_the_client_has_answered() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut phone = harness.client("juliet@localhost/phone").await;
    // The node never resends its last item, so the live notification is the only chance to receive it.
    let options = form("publish-options", &[("send_last_published_item", "never")]);
    let item = "<item id='1'><p xmlns='urn:p'/></item>";
    let request = format!("<publish node='{MOOD}'>{item}</publish><publish-options>{options}</publish-options>");
    phone.sends(&presence_with(0)).await;
    juliet.skips();
    does(&mut juliet, &set("juliet@localhost", &request)).await;
    let (_, received) = answers(&harness, &mut phone).await;
    assert_eq!(
        received
            .iter()
            .filter(|stanza| stanza.has("event", ns::PUBSUB_EVENT))
            .count(),
        1
    );
}

/// Otherwise a slow client's session would be closed after every login.
#[tokio::test]
async fn more_last_items_than_the_inbox_takes_arrive_bit_by_bit() {
    let bounds = router::Settings {
        inbox_stanzas: 10,
        ..router::Settings::default()
    };
    let harness = Harness::bounded(Default::default(), bounds).await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let names: Vec<String> = (0..30).map(|number| format!("urn:x:{number}")).collect();
    let text = "x".repeat(5_000);
    for name in &names {
        let item = format!("<item id='1'><p xmlns='urn:p'>{text}</p></item>");
        let content = format!("<publish node='{name}'>{item}</publish>");
        does(&mut juliet, &set("juliet@localhost", &content)).await;
    }
    let mut phone = harness.client("juliet@localhost/phone").await;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut received = appears(&harness, &mut phone, &names).await;
    while notices(&received).len() < names.len() && phone.close_error().is_none() {
        tokio::task::yield_now().await;
        received.extend(std::iter::from_fn(|| phone.next_stanza()));
    }
    assert_eq!(phone.close_error(), None);
    assert_eq!(notices(&received).len(), names.len());
    assert!(
        received
            .iter()
            .all(|stanza| !stanza.has("event", ns::PUBSUB_EVENT) || stanza.to_xml().contains(&text))
    );
}

/// Otherwise a client that never reads could make the server queue the same items repeatedly.
#[tokio::test]
async fn last_items_that_wait_for_a_slow_client_wait_once() {
    let bounds = router::Settings {
        inbox_stanzas: 100,
        ..router::Settings::default()
    };
    let harness = Harness::bounded(Default::default(), bounds).await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let names: Vec<String> = (0..80).map(|number| format!("urn:x:{number}")).collect();
    for name in &names {
        does(&mut juliet, &publish("juliet@localhost", name, "1")).await;
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut phone = harness.client("juliet@localhost/phone").await;
    let mut received = appears(&harness, &mut phone, &names).await;
    while notices(&received).len() < names.len() {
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
        works(&harness).await;
        received.extend(std::iter::from_fn(|| phone.next_stanza()));
    }
    assert_eq!(phone.close_error(), None);
    let count = notices(&received).len();
    assert!((names.len()..2 * names.len()).contains(&count), "{count}");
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
async fn answers(harness: &Harness, client: &mut Client) -> (usize, Vec<Stanza>) {
    let (mut requests, mut received) = (0, Vec::new());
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
        works(harness).await;
    }
    (requests, received)
}

/// Otherwise every presence update could leave a task behind.
#[tokio::test]
async fn a_client_that_changes_its_features_again_and_again_gets_last_items_once() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    does(&mut juliet, &publish("juliet@localhost", MOOD, "1")).await;
    let mut phone = harness.client("juliet@localhost/phone").await;
    for version in 0..50 {
        phone.sends(&presence_with(version)).await;
        works(&harness).await;
    }
    let (requests, received) = answers(&harness, &mut phone).await;
    assert_eq!(requests, 50, "a pending query should not delay the next one");
    assert_eq!(notices(&received), ["juliet@localhost"]);
    phone.sends(&presence_with(50)).await;
    let (requests, received) = answers(&harness, &mut phone).await;
    assert!(
        requests == 1 && notices(&received).is_empty(),
        "unchanged interests should trigger no notifications"
    );
}

// Not `a_hash_is_asked_for_once`: each node has its own capabilities cache.
testkit::across_nodes![
    subscribers_get_the_last_item_when_they_come_online,
    a_new_contact_gets_the_last_items,
    a_wrong_answer_counts_for_its_sender_alone,
    a_notice_waits_until_the_client_has_answered,
    a_client_that_changes_its_features_again_and_again_gets_last_items_once,
];
