//! Personal Eventing Protocol (XEP-0163).

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::{Kind, Stanza, StanzaError, ns};
use router::{Context, RoutingState, Service, async_trait};
use storage::{NodeOwner, NodeOwnerId};
use testkit::{
    pep_interests::{announce_interests, yield_and_settle},
    test_router::Harness,
};

use crate::{
    JULIET, ROMEO, assert_succeeds, event, form, get, interested_client, item_notification, owner_set, publish,
    send_iq, set,
};

const MOOD: &str = "http://jabber.org/protocol/mood";
const JULIET_BARE: &str = "juliet@localhost";

#[tokio::test]
async fn item_reaches_interested_clients_of_account_and_contacts() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[MOOD]).await;
    let mut phone = interested_client(&harness, "juliet@localhost/phone", &["urn:other"]).await;
    let mut romeo = interested_client(&harness, ROMEO, &[MOOD]).await;
    let mut old_client = harness.online("romeo@localhost/old").await;
    let mut tybalt = interested_client(&harness, "tybalt@localhost/street", &[MOOD]).await;
    for client in [&mut juliet, &mut phone, &mut romeo, &mut old_client] {
        client.skips();
    }
    juliet.sends(&publish(JULIET_BARE, MOOD, "1")).await;
    // The response precedes the notification.
    juliet.receives(&format!(
        "<iq type='result' id='q' from='{JULIET_BARE}' to='{JULIET}'><pubsub xmlns='http://jabber.org/protocol/pubsub'>\
         <publish node='{MOOD}'><item id='1'/></publish></pubsub></iq>"
    ));
    juliet.receives(&item_notification(JULIET_BARE, JULIET, MOOD, "1"));
    romeo.receives(&item_notification(JULIET_BARE, ROMEO, MOOD, "1"));
    for client in [&mut juliet, &mut phone, &mut romeo, &mut old_client, &mut tybalt] {
        client.receives_nothing();
    }
}

#[tokio::test]
async fn contact_loses_access_with_presence_subscription() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = interested_client(&harness, ROMEO, &[MOOD]).await;
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "1")).await;
    romeo.receives(&item_notification(JULIET_BARE, ROMEO, MOOD, "1"));
    let items = format!("<items node='{MOOD}'/>");
    assert!(send_iq(&mut romeo, &get(JULIET_BARE, &items)).await.contains("id='1'"));
    assert_succeeds(
        &mut romeo,
        &set(
            JULIET_BARE,
            &format!("<subscribe node='{MOOD}' jid='romeo@localhost'/>"),
        ),
    )
    .await;
    romeo.skips();

    juliet
        .sends("<presence type='unsubscribed' to='romeo@localhost'/>")
        .await;
    romeo.skips();
    juliet.skips();
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "2")).await;
    // Romeo's explicit subscription to the node is canceled as well.
    let ended = format!("<subscription node='{MOOD}' jid='romeo@localhost' subscription='none'/>");
    romeo.receives(&event(JULIET_BARE, "romeo@localhost", &ended));
    romeo.receives_nothing();
    assert_eq!(send_iq(&mut romeo, &get(JULIET_BARE, &items)).await, "item-not-found");
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "3")).await;
    romeo.receives_nothing();
}

#[tokio::test]
async fn blocked_contact_receives_no_notifications() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = interested_client(&harness, ROMEO, &[MOOD]).await;
    let block = "<iq type='set' id='b'><block xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></block></iq>";
    assert_succeeds(&mut juliet, block).await;
    juliet.skips();
    romeo.skips();
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "1")).await;
    romeo.receives_nothing();
}

/// The contact must not be able to detect the block, and is notified again once unblocked.
#[tokio::test]
async fn blocked_contact_keeps_node_subscription() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = interested_client(&harness, ROMEO, &[]).await;
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "1")).await;
    let subscribe = format!("<subscribe node='{MOOD}' jid='romeo@localhost'/>");
    assert_succeeds(&mut romeo, &set(JULIET_BARE, &subscribe)).await;
    let change = |name: &str| {
        format!("<iq type='set' id='b'><{name} xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></{name}></iq>")
    };
    assert_succeeds(&mut juliet, &change("block")).await;
    juliet.skips();
    romeo.skips();
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "2")).await;
    romeo.receives_nothing();
    assert_succeeds(&mut juliet, &change("unblock")).await;
    juliet.skips();
    romeo.skips();
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "3")).await;
    romeo.receives(&item_notification(JULIET_BARE, "romeo@localhost", MOOD, "3"));
}

#[tokio::test]
async fn account_owns_its_nodes() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "1")).await;
    let affiliations = send_iq(&mut juliet, &get(JULIET_BARE, "<affiliations/>")).await;
    let expected = format!("<affiliation node='{MOOD}' affiliation='owner'/>");
    assert!(affiliations.contains(&expected), "{affiliations}");
}

#[tokio::test]
async fn whitelist_node_is_readable_only_by_members() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    harness.make_contacts(JULIET_BARE, "nurse@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &["urn:x:secret"]).await;
    let mut romeo = interested_client(&harness, ROMEO, &["urn:x:secret"]).await;
    let mut nurse = interested_client(&harness, "nurse@localhost/room", &["urn:x:secret"]).await;
    juliet.skips();
    romeo.skips();
    let config = form("node_config", &[("access_model", "whitelist")]);
    let create = format!("<create node='urn:x:secret'/><configure>{config}</configure>");
    assert_succeeds(&mut juliet, &set(JULIET_BARE, &create)).await;
    let members =
        "<affiliations node='urn:x:secret'><affiliation jid='nurse@localhost' affiliation='member'/></affiliations>";
    assert_succeeds(&mut juliet, &owner_set(JULIET_BARE, members)).await;
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, "urn:x:secret", "1")).await;
    juliet.receives(&item_notification(JULIET_BARE, JULIET, "urn:x:secret", "1"));
    nurse.receives(&item_notification(
        JULIET_BARE,
        "nurse@localhost/room",
        "urn:x:secret",
        "1",
    ));
    romeo.receives_nothing();
    let items = get(JULIET_BARE, "<items node='urn:x:secret'/>");
    assert!(send_iq(&mut nurse, &items).await.contains("id='1'"));
    assert_eq!(send_iq(&mut romeo, &items).await, "not-allowed closed-node");
}

/// Private items must not leak, and the owner must be able to repair the node.
#[tokio::test]
async fn node_with_corrupt_configuration_fails_closed() {
    let harness = Harness::open().await;
    harness.make_contacts(JULIET_BARE, "romeo@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = harness.online(ROMEO).await;
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "1")).await;
    let owner = NodeOwner {
        jid: JULIET_BARE.to_owned(),
        id: NodeOwnerId::Account(juliet.session.account.id),
    };
    let mut change = harness.router.storage().pubsub().begin(&owner).await.unwrap();
    let (node, _) = change.lock_node(MOOD, JULIET_BARE).await.unwrap().unwrap();
    change.configure(&node, "<x", None).await.unwrap();
    change.commit().await.unwrap();
    let items = get(JULIET_BARE, &format!("<items node='{MOOD}'/>"));
    assert_eq!(send_iq(&mut romeo, &items).await, "not-allowed closed-node");
    let config = form("node_config", &[("access_model", "presence")]);
    let configure = format!("<configure node='{MOOD}'>{config}</configure>");
    assert_succeeds(&mut juliet, &owner_set(JULIET_BARE, &configure)).await;
    assert!(send_iq(&mut romeo, &items).await.contains("id='1'"));
}

#[tokio::test]
async fn roster_group_controls_read_access() {
    let harness = Harness::open().await;
    for (contact, group) in [("romeo", "Friends"), ("nurse", "House")] {
        harness
            .make_contacts(JULIET_BARE, &format!("{contact}@localhost"))
            .await;
        let mut juliet = harness.client(JULIET).await;
        juliet
            .sends(&format!(
                "<iq type='set' id='r'><query xmlns='jabber:iq:roster'><item jid='{contact}@localhost'>\
                 <group>{group}</group></item></query></iq>"
            ))
            .await;
        juliet.leaves().await;
    }
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let mut romeo = interested_client(&harness, ROMEO, &[MOOD]).await;
    let mut nurse = interested_client(&harness, "nurse@localhost/room", &[MOOD]).await;
    romeo.skips();
    juliet.skips();
    let options = form(
        "publish-options",
        &[("access_model", "roster"), ("roster_groups_allowed", "Friends")],
    );
    let item = "<item id='1'><p xmlns='urn:p'/></item>";
    let content = format!("<publish node='{MOOD}'>{item}</publish><publish-options>{options}</publish-options>");
    assert_succeeds(&mut juliet, &set(JULIET_BARE, &content)).await;
    romeo.receives(&item_notification(JULIET_BARE, ROMEO, MOOD, "1"));
    nurse.receives_nothing();
    let items = get(JULIET_BARE, &format!("<items node='{MOOD}'/>"));
    assert_eq!(send_iq(&mut nurse, &items).await, "not-authorized not-in-roster-group");
}

/// Otherwise anyone could enumerate accounts.
#[tokio::test]
async fn stranger_learns_nothing_from_errors() {
    let harness = Harness::open().await;
    harness.account("paris@localhost").await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "1")).await;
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
        let mut responses = Vec::new();
        for account in ["juliet", "paris", "nobody"] {
            let to = format!("{account}@localhost");
            let request = if is_set { set(&to, &content) } else { get(&to, &content) };
            responses.push(send_iq(&mut tybalt, &request).await);
        }
        assert_eq!(responses, ["item-not-found"; 3], "{content}");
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
            assert_eq!(send_iq(&mut tybalt, &request).await, "item-not-found", "{content}");
        }
    }
}

#[tokio::test]
async fn open_node_is_readable_by_anyone() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    assert_succeeds(
        &mut juliet,
        &publish(JULIET_BARE, "urn:xmpp:omemo:2:devices", "current"),
    )
    .await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let items = get(JULIET_BARE, "<items node='urn:xmpp:omemo:2:devices'/>");
    assert!(send_iq(&mut tybalt, &items).await.contains("id='current'"));
    // Open access does not allow publishing.
    let rejected = send_iq(
        &mut tybalt,
        &publish(JULIET_BARE, "urn:xmpp:omemo:2:devices", "current"),
    )
    .await;
    assert_eq!(rejected, "item-not-found");
}

#[tokio::test]
async fn guests_have_no_nodes() {
    let harness = Harness::open().await;
    let mut guest = harness.guest("guest@localhost/x").await;
    assert_eq!(
        send_iq(&mut guest, &publish("guest@localhost", MOOD, "1")).await,
        "not-allowed text"
    );
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    assert_succeeds(
        &mut juliet,
        &publish(JULIET_BARE, "urn:xmpp:omemo:2:devices", "current"),
    )
    .await;
    let subscribe = "<subscribe node='urn:xmpp:omemo:2:devices' jid='guest@localhost'/>";
    assert_eq!(
        send_iq(&mut guest, &set(JULIET_BARE, subscribe)).await,
        "forbidden text"
    );
}

#[tokio::test]
async fn deleted_account_has_no_nodes_or_subscriptions() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    assert_succeeds(
        &mut juliet,
        &publish(JULIET_BARE, "urn:xmpp:omemo:2:devices", "current"),
    )
    .await;
    let remove = "<iq type='set' id='r'><query xmlns='jabber:iq:register'><remove/></query></iq>";
    juliet.sends(remove).await;
    yield_and_settle(&harness).await;
    let mut tybalt = harness.online("tybalt@localhost/street").await;
    let items = get(JULIET_BARE, "<items node='urn:xmpp:omemo:2:devices'/>");
    assert_eq!(send_iq(&mut tybalt, &items).await, "item-not-found");
}

#[tokio::test]
async fn new_interest_delivers_last_item() {
    let harness = Harness::open().await;
    let mut juliet = interested_client(&harness, JULIET, &["urn:other"]).await;
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "1")).await;
    let received = announce_interests(&harness, &mut juliet, &["urn:other", MOOD]).await;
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
struct RemoteServer(Arc<Mutex<Vec<Stanza>>>);

#[async_trait]
impl Service for RemoteServer {
    async fn receive(&self, _cx: &Context, flow: &mut RoutingState<'_>) -> Result<(), StanzaError> {
        self.0.lock().push(flow.take_stanza());
        Ok(())
    }
}

impl RemoteServer {
    /// Returns the non-presence stanzas received since the last call.
    async fn received(&self, harness: &Harness) -> Vec<Stanza> {
        for _ in 0..10 {
            yield_and_settle(harness).await;
        }
        let mut received = std::mem::take(&mut *self.0.lock());
        received.retain(|stanza| !matches!(stanza.kind, Kind::Presence(_)));
        received
    }
}

/// The memory budget applies only to notifications deferred for clients with unknown interests.
#[tokio::test]
async fn large_notification_reaches_many_remote_clients() {
    const CLIENTS: usize = 50;
    let harness = Harness::open().await;
    let remote = RemoteServer::default();
    harness.router.services().set_remote(Arc::new(remote.clone()));
    let mut juliet = interested_client(&harness, JULIET, &[MOOD]).await;
    let presence = juliet.session.presence().unwrap();
    let caps = presence.find("c", ns::CAPS).unwrap().to_element().to_xml();
    let romeo = "romeo@montague.example";
    harness
        .inject(&format!(
            "<presence type='subscribe' from='{romeo}' to='{JULIET_BARE}'/>"
        ))
        .await;
    juliet
        .sends(&format!("<presence type='subscribed' to='{romeo}'/>"))
        .await;
    for number in 0..CLIENTS {
        harness
            .inject(&format!(
                "<presence from='{romeo}/{number}' to='{JULIET_BARE}'>{caps}</presence>"
            ))
            .await;
    }
    remote.received(&harness).await;
    let item = format!("<item id='1'><p xmlns='urn:p'>{}</p></item>", "x".repeat(200_000));
    juliet
        .sends(&set(JULIET_BARE, &format!("<publish node='{MOOD}'>{item}</publish>")))
        .await;
    let received = remote.received(&harness).await;
    let notices = received.iter().filter(|stanza| stanza.has("event", ns::PUBSUB_EVENT));
    assert_eq!(notices.count(), CLIENTS);
}

/// Anyone can send presence, but only presence subscribers may learn that the account is online.
#[tokio::test]
async fn remote_strangers_are_not_queried_for_interests() {
    let harness = Harness::open().await;
    let remote = RemoteServer::default();
    harness.router.services().set_remote(Arc::new(remote.clone()));
    let mut juliet = interested_client(&harness, JULIET, &[]).await;
    let romeo = "romeo@montague.example";
    let presence_of = |from: &str| {
        let caps = "<c xmlns='http://jabber.org/protocol/caps' hash='sha-1' node='urn:x' ver='x'/>";
        format!("<presence from='{from}/x' to='{JULIET_BARE}'>{caps}</presence>")
    };
    harness.inject(&presence_of("room@rooms.example")).await;
    juliet
        .sends(&format!("<presence type='subscribe' to='{romeo}'/>"))
        .await;
    harness
        .inject(&format!(
            "<presence type='subscribed' from='{romeo}' to='{JULIET_BARE}'/>"
        ))
        .await;
    harness.inject(&presence_of(romeo)).await;
    let received = remote.received(&harness).await;
    assert!(received.is_empty(), "{received:?}");

    // Romeo now subscribes to Juliet's presence as well.
    harness
        .inject(&format!(
            "<presence type='subscribe' from='{romeo}' to='{JULIET_BARE}'/>"
        ))
        .await;
    juliet
        .sends(&format!("<presence type='subscribed' to='{romeo}'/>"))
        .await;
    let received = remote.received(&harness).await;
    assert!(
        received.len() == 1 && received[0].has("query", ns::DISCO_INFO),
        "{received:?}"
    );
    let id = received[0].id.as_ref().unwrap();
    let response = format!(
        "<query xmlns='{}'><feature var='{MOOD}+notify'/></query>",
        ns::DISCO_INFO
    );
    harness
        .inject(&format!(
            "<iq type='result' id='{id}' from='{romeo}/x' to='{JULIET_BARE}'>{response}</iq>"
        ))
        .await;
    assert!(remote.received(&harness).await.is_empty());
    juliet.skips();
    assert_succeeds(&mut juliet, &publish(JULIET_BARE, MOOD, "1")).await;
    let received = remote.received(&harness).await;
    assert!(
        received.len() == 1 && received[0].has("event", ns::PUBSUB_EVENT),
        "{received:?}"
    );
}

testkit::across_nodes![
    item_reaches_interested_clients_of_account_and_contacts,
    contact_loses_access_with_presence_subscription,
    blocked_contact_receives_no_notifications,
    blocked_contact_keeps_node_subscription,
    whitelist_node_is_readable_only_by_members,
    node_with_corrupt_configuration_fails_closed,
    roster_group_controls_read_access,
    stranger_learns_nothing_from_errors,
    open_node_is_readable_by_anyone,
    guests_have_no_nodes,
    deleted_account_has_no_nodes_or_subscriptions,
];
