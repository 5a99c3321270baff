//! Personal Eventing Protocol (XEP-0163).

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::{Kind, Stanza, StanzaError, ns};
use router::{Context, Flow, Service, async_trait};
use storage::{NodeOwner, NodeOwnerId};
use testkit::{
    interests::{appears, works},
    test_router::Harness,
};

use crate::{JULIET, ROMEO, ask, does, event, form, get, interested, notice, owner_set, publish, set};

const MOOD: &str = "http://jabber.org/protocol/mood";
const HERS: &str = "juliet@localhost";

#[tokio::test]
async fn an_item_reaches_interested_clients_of_the_account_and_its_contacts() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[MOOD]).await;
    let mut phone = interested(&harness, "juliet@localhost/phone", &["urn:other"]).await;
    let mut romeo = interested(&harness, ROMEO, &[MOOD]).await;
    let mut old_client = harness.online("romeo@localhost/old").await;
    let mut tybalt = interested(&harness, "tybalt@localhost/street", &[MOOD]).await;
    for client in [&mut juliet, &mut phone, &mut romeo, &mut old_client] {
        client.skips();
    }
    juliet.sends(&publish(HERS, MOOD, "1")).await;
    // The response precedes the notification.
    juliet.receives(&format!(
        "<iq type='result' id='q' from='{HERS}' to='{JULIET}'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
         <publish node='{MOOD}'><item id='1'/></publish></pubsub></iq>"
    ));
    juliet.receives(&notice(HERS, JULIET, MOOD, "1"));
    romeo.receives(&notice(HERS, ROMEO, MOOD, "1"));
    for client in [&mut juliet, &mut phone, &mut romeo, &mut old_client, &mut tybalt] {
        client.receives_nothing();
    }
}

#[tokio::test]
async fn a_contact_whose_subscription_has_ended_reads_nothing_more() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = interested(&harness, ROMEO, &[MOOD]).await;
    does(&mut juliet, &publish(HERS, MOOD, "1")).await;
    romeo.receives(&notice(HERS, ROMEO, MOOD, "1"));
    let items = format!("<items node='{MOOD}'/>");
    assert!(ask(&mut romeo, &get(HERS, &items)).await.contains("id='1'"));
    does(
        &mut romeo,
        &set(HERS, &format!("<subscribe node='{MOOD}' jid='romeo@localhost'/>")),
    )
    .await;
    romeo.skips();

    juliet
        .sends("<presence type='unsubscribed' to='romeo@localhost'/>")
        .await;
    romeo.skips();
    juliet.skips();
    does(&mut juliet, &publish(HERS, MOOD, "2")).await;
    // Romeo's explicit subscription to the node is canceled as well.
    let ended = format!("<subscription node='{MOOD}' jid='romeo@localhost' subscription='none'/>");
    romeo.receives(&event(HERS, "romeo@localhost", &ended));
    romeo.receives_nothing();
    assert_eq!(ask(&mut romeo, &get(HERS, &items)).await, "item-not-found");
    does(&mut juliet, &publish(HERS, MOOD, "3")).await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn a_blocked_contact_gets_nothing() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = interested(&harness, ROMEO, &[MOOD]).await;
    let block = "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></block></iq>";
    does(&mut juliet, block).await;
    juliet.skips();
    romeo.skips();
    does(&mut juliet, &publish(HERS, MOOD, "1")).await;
    romeo.receives_nothing();
}

/// The contact must not be able to detect the block, and is notified again once unblocked.
#[tokio::test]
async fn a_blocked_contact_keeps_the_subscription_to_a_node() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = interested(&harness, ROMEO, &[]).await;
    does(&mut juliet, &publish(HERS, MOOD, "1")).await;
    let subscribe = format!("<subscribe node='{MOOD}' jid='romeo@localhost'/>");
    does(&mut romeo, &set(HERS, &subscribe)).await;
    let change = |name: &str| {
        format!("<iq type='set' id='b'><{name} xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></{name}></iq>")
    };
    does(&mut juliet, &change("block")).await;
    juliet.skips();
    romeo.skips();
    does(&mut juliet, &publish(HERS, MOOD, "2")).await;
    romeo.receives_nothing();
    does(&mut juliet, &change("unblock")).await;
    juliet.skips();
    romeo.skips();
    does(&mut juliet, &publish(HERS, MOOD, "3")).await;
    romeo.receives(&notice(HERS, "romeo@localhost", MOOD, "3"));
}

#[tokio::test]
async fn an_account_owns_its_nodes() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    does(&mut juliet, &publish(HERS, MOOD, "1")).await;
    let affiliations = ask(&mut juliet, &get(HERS, "<affiliations/>")).await;
    let expected = format!("<affiliation node='{MOOD}' affiliation='owner'/>");
    assert!(affiliations.contains(&expected), "{affiliations}");
}

#[tokio::test]
async fn a_whitelist_lets_only_its_members_read() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    harness.make_contacts(HERS, "nurse@localhost").await;
    let mut juliet = interested(&harness, JULIET, &["urn:x:secret"]).await;
    let mut romeo = interested(&harness, ROMEO, &["urn:x:secret"]).await;
    let mut nurse = interested(&harness, "nurse@localhost/room", &["urn:x:secret"]).await;
    juliet.skips();
    romeo.skips();
    let config = form("node_config", &[("access_model", "whitelist")]);
    let create = format!("<create node='urn:x:secret'/><configure>{config}</configure>");
    does(&mut juliet, &set(HERS, &create)).await;
    let members =
        "<affiliations node='urn:x:secret'><affiliation jid='nurse@localhost' affiliation='member'/></affiliations>";
    does(&mut juliet, &owner_set(HERS, members)).await;
    does(&mut juliet, &publish(HERS, "urn:x:secret", "1")).await;
    juliet.receives(&notice(HERS, JULIET, "urn:x:secret", "1"));
    nurse.receives(&notice(HERS, "nurse@localhost/room", "urn:x:secret", "1"));
    romeo.receives_nothing();
    let items = get(HERS, "<items node='urn:x:secret'/>");
    assert!(ask(&mut nurse, &items).await.contains("id='1'"));
    assert_eq!(ask(&mut romeo, &items).await, "not-allowed closed-node");
}

/// Private items must not leak, and the owner must be able to repair the node.
#[tokio::test]
async fn a_node_with_a_damaged_configuration_is_closed() {
    let harness = Harness::open().await;
    harness.make_contacts(HERS, "romeo@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = harness.online(ROMEO).await;
    does(&mut juliet, &publish(HERS, MOOD, "1")).await;
    let owner = NodeOwner {
        jid: HERS.to_owned(),
        id: NodeOwnerId::Account(juliet.session.account.id),
    };
    let mut change = harness.router.storage().pubsub().change(&owner).await.unwrap();
    let (node, _) = change.node(MOOD, HERS).await.unwrap().unwrap();
    change.configure(&node, "<x", None).await.unwrap();
    change.commit().await.unwrap();
    let items = get(HERS, &format!("<items node='{MOOD}'/>"));
    assert_eq!(ask(&mut romeo, &items).await, "not-allowed closed-node");
    let config = form("node_config", &[("access_model", "presence")]);
    let configure = format!("<configure node='{MOOD}'>{config}</configure>");
    does(&mut juliet, &owner_set(HERS, &configure)).await;
    assert!(ask(&mut romeo, &items).await.contains("id='1'"));
}

#[tokio::test]
async fn a_roster_group_decides_who_reads() {
    let harness = Harness::open().await;
    for (contact, group) in [("romeo", "Friends"), ("nurse", "House")] {
        harness.make_contacts(HERS, &format!("{contact}@localhost")).await;
        let mut juliet = harness.client(JULIET).await;
        juliet
            .sends(&format!(
                "<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='{contact}@localhost'>\
                 <group>{group}</group></item></query></iq>"
            ))
            .await;
        juliet.leaves().await;
    }
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let mut romeo = interested(&harness, ROMEO, &[MOOD]).await;
    let mut nurse = interested(&harness, "nurse@localhost/room", &[MOOD]).await;
    romeo.skips();
    juliet.skips();
    let options = form(
        "publish-options",
        &[("access_model", "roster"), ("roster_groups_allowed", "Friends")],
    );
    let item = "<item id='1'><p xmlns='urn:p'/></item>";
    let content = format!("<publish node='{MOOD}'>{item}</publish><publish-options>{options}</publish-options>");
    does(&mut juliet, &set(HERS, &content)).await;
    romeo.receives(&notice(HERS, ROMEO, MOOD, "1"));
    nurse.receives_nothing();
    let items = get(HERS, &format!("<items node='{MOOD}'/>"));
    assert_eq!(ask(&mut nurse, &items).await, "not-authorized not-in-roster-group");
}

/// Otherwise anyone could enumerate accounts.
#[tokio::test]
async fn a_stranger_learns_nothing_from_errors() {
    let harness = Harness::open().await;
    harness.account("paris@localhost").await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    does(&mut juliet, &publish(HERS, MOOD, "1")).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    for (is_set, content) in [
        (false, format!("<items node='{MOOD}'/>")),
        (false, format!("<options node='{MOOD}' jid='tybalt@localhost'/>")),
        (true, format!("<subscribe node='{MOOD}' jid='tybalt@localhost'/>")),
        (true, format!("<unsubscribe node='{MOOD}' jid='tybalt@localhost'/>")),
        (
            true,
            format!("<publish node='{MOOD}'><item id='1'><p xmlns='urn:p'/></item></publish>"),
        ),
        (true, format!("<retract node='{MOOD}'><item id='1'/></retract>")),
        (true, "<create node='urn:x:new'/>".to_owned()),
    ] {
        let mut answers = Vec::new();
        for account in ["juliet", "paris", "nobody"] {
            let to = format!("{account}@localhost");
            let request = if is_set { set(&to, &content) } else { get(&to, &content) };
            answers.push(ask(&mut tybalt, &request).await);
        }
        assert_eq!(answers, ["item-not-found"; 3], "{content}");
    }
    for content in [
        format!("<configure node='{MOOD}'/>"),
        format!("<affiliations node='{MOOD}'/>"),
        format!("<subscriptions node='{MOOD}'/>"),
        format!("<delete node='{MOOD}'/>"),
        format!("<purge node='{MOOD}'/>"),
    ] {
        let is_set = content.starts_with("<delete") || content.starts_with("<purge");
        for account in ["juliet@localhost", "nobody@localhost"] {
            let request = if is_set {
                owner_set(account, &content)
            } else {
                crate::owner_get(account, &content)
            };
            assert_eq!(ask(&mut tybalt, &request).await, "item-not-found", "{content}");
        }
    }
}

#[tokio::test]
async fn an_open_node_is_for_everybody() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    does(&mut juliet, &publish(HERS, "urn:xmpp:omemo:2:devices", "current")).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let items = get(HERS, "<items node='urn:xmpp:omemo:2:devices'/>");
    assert!(ask(&mut tybalt, &items).await.contains("id='current'"));
    // Open access does not allow publishing.
    let refused = ask(&mut tybalt, &publish(HERS, "urn:xmpp:omemo:2:devices", "current")).await;
    assert_eq!(refused, "item-not-found");
}

#[tokio::test]
async fn guests_have_no_nodes() {
    let harness = Harness::open().await;
    let mut guest = harness.guest("guest@localhost/x").await;
    assert_eq!(
        ask(&mut guest, &publish("guest@localhost", MOOD, "1")).await,
        "not-allowed text"
    );
    let mut juliet = interested(&harness, JULIET, &[]).await;
    does(&mut juliet, &publish(HERS, "urn:xmpp:omemo:2:devices", "current")).await;
    let subscribe = "<subscribe node='urn:xmpp:omemo:2:devices' jid='guest@localhost'/>";
    assert_eq!(ask(&mut guest, &set(HERS, subscribe)).await, "forbidden text");
}

#[tokio::test]
async fn a_deleted_account_has_no_nodes_and_no_subscriptions() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &[]).await;
    does(&mut juliet, &publish(HERS, "urn:xmpp:omemo:2:devices", "current")).await;
    let remove = "<iq type='set' id='r'><query xmlns='jabber:iq:register'><remove/></query></iq>";
    juliet.sends(remove).await;
    works(&harness).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let items = get(HERS, "<items node='urn:xmpp:omemo:2:devices'/>");
    assert_eq!(ask(&mut tybalt, &items).await, "item-not-found");
}

#[tokio::test]
async fn clients_that_change_their_interests_get_what_they_missed() {
    let harness = Harness::open().await;
    let mut juliet = interested(&harness, JULIET, &["urn:other"]).await;
    does(&mut juliet, &publish(HERS, MOOD, "1")).await;
    let received = appears(&harness, &mut juliet, &["urn:other", MOOD]).await;
    let events: Vec<String> = received
        .iter()
        .filter(|stanza| stanza.has("event", ns::PUBSUB_EVENT))
        .map(Stanza::to_xml)
        .collect();
    assert_eq!(events.len(), 1, "{events:?}");
    assert!(events[0].contains("urn:xmpp:delay"), "{events:?}");
}

/// A fake remote server that records every stanza it receives.
#[derive(Clone, Default)]
struct OtherServer(Arc<Mutex<Vec<Stanza>>>);

#[async_trait]
impl Service for OtherServer {
    async fn receive(&self, _cx: &Context, flow: &mut Flow<'_>) -> Result<(), StanzaError> {
        self.0.lock().push(flow.take_stanza());
        Ok(())
    }
}

impl OtherServer {
    /// Returns the non-presence stanzas received since the last call.
    async fn received(&self, harness: &Harness) -> Vec<Stanza> {
        for _ in 0..10 {
            works(harness).await;
        }
        let mut received = std::mem::take(&mut *self.0.lock());
        received.retain(|stanza| !matches!(stanza.kind, Kind::Presence(_)));
        received
    }
}

/// The memory budget applies only to notifications deferred for clients with unknown interests.
#[tokio::test]
async fn a_large_notice_reaches_many_clients_on_other_servers() {
    const CLIENTS: usize = 50;
    let harness = Harness::open().await;
    let other = OtherServer::default();
    harness.router.services().set_remote(Arc::new(other.clone()));
    let mut juliet = interested(&harness, JULIET, &[MOOD]).await;
    let presence = juliet.session.presence().unwrap();
    let caps = presence.find("c", ns::CAPS).unwrap().to_element().to_xml();
    let romeo = "romeo@montague.example";
    harness
        .arrives(&format!("<presence type='subscribe' from='{romeo}' to='{HERS}'/>"))
        .await;
    juliet
        .sends(&format!("<presence type='subscribed' to='{romeo}'/>"))
        .await;
    for number in 0..CLIENTS {
        harness
            .arrives(&format!(
                "<presence from='{romeo}/{number}' to='{HERS}'>{caps}</presence>"
            ))
            .await;
    }
    other.received(&harness).await;
    let item = format!("<item id='1'><p xmlns='urn:p'>{}</p></item>", "x".repeat(200_000));
    juliet
        .sends(&set(HERS, &format!("<publish node='{MOOD}'>{item}</publish>")))
        .await;
    let received = other.received(&harness).await;
    let notices = received.iter().filter(|stanza| stanza.has("event", ns::PUBSUB_EVENT));
    assert_eq!(notices.count(), CLIENTS);
}

/// Anyone can send presence, but only presence subscribers may learn that the account is online.
#[tokio::test]
async fn strangers_on_other_servers_are_not_asked_for_their_interests() {
    let harness = Harness::open().await;
    let other = OtherServer::default();
    harness.router.services().set_remote(Arc::new(other.clone()));
    let mut juliet = interested(&harness, JULIET, &[]).await;
    let romeo = "romeo@montague.example";
    let presence_of = |from: &str| {
        let caps = "<c xmlns='http://jabber.org/protocol/caps' hash='sha-1' node='urn:x' ver='x'/>";
        format!("<presence from='{from}/x' to='{HERS}'>{caps}</presence>")
    };
    harness.arrives(&presence_of("room@rooms.example")).await;
    juliet
        .sends(&format!("<presence type='subscribe' to='{romeo}'/>"))
        .await;
    harness
        .arrives(&format!("<presence type='subscribed' from='{romeo}' to='{HERS}'/>"))
        .await;
    harness.arrives(&presence_of(romeo)).await;
    let received = other.received(&harness).await;
    assert!(received.is_empty(), "{received:?}");

    // Romeo now subscribes to Juliet's presence as well.
    harness
        .arrives(&format!("<presence type='subscribe' from='{romeo}' to='{HERS}'/>"))
        .await;
    juliet
        .sends(&format!("<presence type='subscribed' to='{romeo}'/>"))
        .await;
    let received = other.received(&harness).await;
    assert!(
        received.len() == 1 && received[0].has("query", ns::DISCO_INFO),
        "{received:?}"
    );
    let id = received[0].id.as_ref().unwrap();
    let answer = format!(
        "<query xmlns='{}'><feature var='{MOOD}+notify'/></query>",
        ns::DISCO_INFO
    );
    harness
        .arrives(&format!(
            "<iq type='result' id='{id}' from='{romeo}/x' to='{HERS}'>{answer}</iq>"
        ))
        .await;
    assert!(other.received(&harness).await.is_empty());
    juliet.skips();
    does(&mut juliet, &publish(HERS, MOOD, "1")).await;
    let received = other.received(&harness).await;
    assert!(
        received.len() == 1 && received[0].has("event", ns::PUBSUB_EVENT),
        "{received:?}"
    );
}

testkit::across_nodes![
    an_item_reaches_interested_clients_of_the_account_and_its_contacts,
    a_contact_whose_subscription_has_ended_reads_nothing_more,
    a_blocked_contact_gets_nothing,
    a_blocked_contact_keeps_the_subscription_to_a_node,
    a_whitelist_lets_only_its_members_read,
    a_node_with_a_damaged_configuration_is_closed,
    a_roster_group_decides_who_reads,
    a_stranger_learns_nothing_from_errors,
    an_open_node_is_for_everybody,
    guests_have_no_nodes,
    a_deleted_account_has_no_nodes_and_no_subscriptions,
];
