//! Writer for XEP-0227 documents.

use base64::{Engine, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use protocol::{Element, Stanza, ns, stream::tree, xep::datetime};
use storage::{RosterItem, ScramKeys};

use super::{AccountData, SCRAM_NS, nodes};

/// Serializes the document as a prefix and a suffix, between which the caller streams the archived messages.
pub(super) fn document(domain: &str, data: &AccountData) -> [String; 2] {
    let host = Element::new("host", ns::PORTABLE)
        .attr("jid", domain)
        .child(user_element(data));
    let xml = Element::new("server-data", ns::PORTABLE).child(host).to_xml();
    // `user` always contains at least a roster, so it is never self-closing.
    let (start, end) = xml.split_at(xml.rfind("</user>").unwrap_or(xml.len()));
    [
        format!(
            "<?xml version='1.0' encoding='UTF-8'?>\n{start}<archive xmlns='{}'>",
            ns::PORTABLE_ARCHIVE
        ),
        format!("</archive>{end}\n"),
    ]
}

fn user_element(data: &AccountData) -> Element {
    let keys = [
        ("SCRAM-SHA-1", &data.credentials.sha1),
        ("SCRAM-SHA-256", &data.credentials.sha256),
    ];
    let keys = keys
        .into_iter()
        .filter_map(|(name, keys)| Some(scram_element(name, keys.as_ref()?)));
    let listed = data.contacts.iter().filter(|item| item.listed);
    let roster = Element::new("query", ns::ROSTER).children_from(listed.map(roster_item_element));
    let mut user = Element::new("user", ns::PORTABLE)
        .attr("name", &data.localpart)
        .children_from(keys)
        .child(roster);

    let requests = data.contacts.iter().filter_map(|item| item.pending_in.as_deref());
    user = user.children_from(requests.filter_map(parse_stanza));
    let card = data.vcard.as_deref().and_then(|card| tree::parse(card, "").ok());
    user = user.children_from(card);
    if !data.blocked.is_empty() {
        let item = |jid: &String| Element::new("item", ns::BLOCKING).attr("jid", jid);
        let items = data.blocked.iter().map(item);
        user = user.child(Element::new("blocklist", ns::BLOCKING).children_from(items));
    }
    let private = data.private.iter().filter_map(|(_, _, xml)| tree::parse(xml, "").ok());
    let private: Vec<Element> = private.collect();
    if !private.is_empty() {
        user = user.child(Element::new("query", ns::PRIVATE).children_from(private));
    }
    user = user.children_from(nodes::write(&data.nodes));
    let messages: Vec<Element> = data
        .offline_messages
        .iter()
        .filter_map(|(_, xml)| parse_stanza(xml))
        .collect();
    if !messages.is_empty() {
        user = user.child(Element::new("offline-messages", ns::PORTABLE).children_from(messages));
    }
    user
}

fn scram_element(mechanism: &str, keys: &ScramKeys) -> Element {
    let part = |name: &str, text: String| Element::new(name, SCRAM_NS).text(text);
    Element::new("scram-credentials", SCRAM_NS)
        .attr("mechanism", mechanism)
        .child(part("iter-count", keys.iterations.to_string()))
        .child(part("salt", STANDARD.encode(&keys.salt)))
        .child(part("server-key", STANDARD.encode(&keys.server_key)))
        .child(part("stored-key", STANDARD.encode(&keys.stored_key)))
}

fn roster_item_element(item: &RosterItem) -> Element {
    let groups = item
        .groups
        .iter()
        .map(|group| Element::new("group", ns::ROSTER).text(group));
    Element::new("item", ns::ROSTER)
        .attr("jid", &item.jid)
        .maybe_attr("name", (!item.name.is_empty()).then_some(&item.name))
        .attr("subscription", item.subscription.name())
        .maybe_attr("ask", item.ask.then_some("subscribe"))
        .maybe_attr("approved", item.approved.then_some("true"))
        .children_from(groups)
}

fn parse_stanza(xml: &[u8]) -> Option<Element> {
    Stanza::parse(xml).ok().map(|stanza| stanza.to_element())
}

/// Stamps a message with its arrival time (XEP-0203), unless it already has a delay stamp.
pub(super) fn with_delay_stamp(xml: &[u8], at: Timestamp, domain: &str) -> Vec<u8> {
    let stanza = Stanza::parse(xml).ok();
    let Some(stanza) = stanza.filter(|stanza| !stanza.has("delay", ns::DELAY)) else {
        return xml.to_vec();
    };
    let delay = Element::new("delay", ns::DELAY)
        .attr("from", domain)
        .attr("stamp", datetime::format(at));
    let mut stamped = Vec::new();
    stanza.child(&delay).write_standalone(&mut stamped);
    stamped
}
