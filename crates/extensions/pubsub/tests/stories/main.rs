//! PubSub scenario tests, run without sockets. Each story sends stanzas and checks who receives what, and often that a
//! stanza does *not* arrive.
#![allow(clippy::unwrap_used, missing_docs)]

mod client_software;
mod cluster;
mod collections;
mod contacts;
mod discovery;
mod hostile;
mod last_items;
mod legacy;
mod limits;
mod owners;
mod pep;
mod publishing;
mod reading;
mod removal;
mod strangers;
mod subscriptions;

use protocol::{IqType, Kind, ns};
use testkit::{
    pep_interests::announce_interests,
    test_router::{Client, Harness},
};

pub(crate) const JULIET: &str = "juliet@localhost/balcony";
pub(crate) const ROMEO: &str = "romeo@localhost/orchard";
pub(crate) const SERVICE: &str = "pubsub.localhost";

/// Connects a client that advertises interest in `nodes`, and drains its inbox.
pub(crate) async fn interested_client(harness: &Harness, full: &str, nodes: &[&str]) -> Client {
    let mut client = harness.client(full).await;
    announce_interests(harness, &mut client, nodes).await;
    client
}

/// Changes the PubSub settings at runtime, as an administrator would.
pub(crate) async fn change_settings(harness: &Harness, pubsub: pubsub::Settings) {
    let mut settings = (**harness.settings.load()).clone();
    settings.pubsub = pubsub;
    harness.settings.store(settings.into());
    harness.announce_settings().await;
}

/// Builds a request to publish an item with the payload `<p xmlns='urn:p'/>`.
pub(crate) fn publish(to: &str, node: &str, id: &str) -> String {
    set(
        to,
        &format!("<publish node='{node}'><item id='{id}'><p xmlns='urn:p'/></item></publish>"),
    )
}

/// Builds an IQ set that wraps `content` in `<pubsub/>`.
pub(crate) fn set(to: &str, content: &str) -> String {
    iq("set", to, "", content)
}

pub(crate) fn get(to: &str, content: &str) -> String {
    iq("get", to, "", content)
}

/// Builds an IQ set in the `#owner` namespace.
pub(crate) fn owner_set(to: &str, content: &str) -> String {
    iq("set", to, "#owner", content)
}

pub(crate) fn owner_get(to: &str, content: &str) -> String {
    iq("get", to, "#owner", content)
}

fn iq(kind: &str, to: &str, suffix: &str, content: &str) -> String {
    format!(
        "<iq type='{kind}' id='q' to='{to}'><pubsub xmlns='http://jabber.org/protocol/pubsub{suffix}'>{content}</pubsub></iq>"
    )
}

/// Builds the expected notification for an item sent with [`publish`].
pub(crate) fn item_notification(from: &str, to: &str, node: &str, id: &str) -> String {
    event(
        from,
        to,
        &format!("<items node='{node}'><item id='{id}'><p xmlns='urn:p'/></item></items>"),
    )
}

/// Builds the expected notification with the given event content.
pub(crate) fn event(from: &str, to: &str, content: &str) -> String {
    format!(
        "<message type='headline' id='*' from='{from}' to='{to}'>\
         <event xmlns='http://jabber.org/protocol/pubsub#event'>{content}</event></message>"
    )
}

/// Sends a request and returns the response payload or, for an error, the space-separated names of its child elements.
pub(crate) async fn send_iq(client: &mut Client, request: &str) -> String {
    client.sends(request).await;
    loop {
        let stanza = client.next_stanza().expect("request should get a response");
        if !matches!(stanza.kind, Kind::Iq(_)) {
            continue;
        }
        let Some(error) = stanza.find("error", ns::CLIENT) else {
            return stanza
                .children
                .first()
                .map_or_default(|child| child.to_element().to_xml());
        };
        let names: Vec<String> = error
            .to_element()
            .elements()
            .map(|part| part.name.to_string())
            .collect();
        return names.join(" ");
    }
}

/// Asserts that a request succeeds and that only presence arrives before the response.
pub(crate) async fn assert_succeeds(client: &mut Client, request: &str) {
    client.sends(request).await;
    let response = std::iter::from_fn(|| client.next_stanza()).find(|stanza| !matches!(stanza.kind, Kind::Presence(_)));
    let response = response.expect("request should get a response");
    assert!(
        response.kind == Kind::Iq(IqType::Result),
        "{request}\n{}",
        response.to_xml()
    );
}

/// Builds a submitted form with the given `pubsub#` fields.
pub(crate) fn form(kind: &str, fields: &[(&str, &str)]) -> String {
    let fields: String = fields
        .iter()
        .map(|(var, value)| format!("<field var='pubsub#{var}'><value>{value}</value></field>"))
        .collect();
    format!(
        "<x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE' type='hidden'>\
         <value>http://jabber.org/protocol/pubsub#{kind}</value></field>{fields}</x>"
    )
}

/// Creates a service node with the given configuration.
pub(crate) async fn create(client: &mut Client, node: &str, fields: &[(&str, &str)]) {
    let form = form("node_config", fields);
    assert_succeeds(
        client,
        &set(
            SERVICE,
            &format!("<create node='{node}'/><configure>{form}</configure>"),
        ),
    )
    .await;
}

/// Subscribes a client's bare JID to a service node.
pub(crate) async fn subscribe(client: &mut Client, node: &str) {
    let jid = client.session.account.jid.clone();
    assert_succeeds(
        client,
        &set(SERVICE, &format!("<subscribe node='{node}' jid='{jid}'/>")),
    )
    .await;
}
