//! Classifies XML elements by what they show to a user. Text in an unknown element counts as visible.

use protocol::{Element, element::Node, ns};

use super::Content;

const OMEMO_LEGACY: &str = "eu.siacs.conversations.axolotl";
const OMEMO: &str = "urn:xmpp:omemo:2";
const OPENPGP: &str = "urn:xmpp:openpgp:0";
const PGP_LEGACY: &str = "jabber:x:encrypted";
const XHTML: &str = "http://www.w3.org/1999/xhtml";
pub(super) const FILE_SHARING: &str = "urn:xmpp:sfs:0";

/// Attributes that hold text or a link.
pub(super) const TEXT_ATTRIBUTES: [&str; 10] = [
    "reason", "href", "src", "alt", "uri", "url", "target", "title", "desc", "label",
];

/// Prefixes of the namespaces that carry binary data or call parameters. Such data is not treated as text, because it
/// can happen to resemble a forbidden word or link, and masking the match would corrupt it.
const MACHINE_DATA_NAMESPACES: [&str; 9] = [
    PGP_LEGACY,
    "jabber:x:signed",
    "urn:xmpp:hashes:",
    "urn:xmpp:bob",
    "http://jabber.org/protocol/ibb",
    "urn:xmpp:jingle:apps:rtp:",
    "urn:xmpp:jingle:apps:dtls:",
    "urn:xmpp:jingle:transports:",
    "http://gultsch.de/xmpp/drafts/omemo/",
];

/// Returns the most significant content in an element and its descendants.
pub(super) fn classify_tree(element: &Element) -> Content {
    if is_form_type(element) {
        return Content::Data;
    }
    if !is_machine_data(element) && own_texts(element).next().is_some() {
        return Content::Visible;
    }
    element
        .elements()
        .map(classify_tree)
        .fold(classify(&element.name, &element.ns), Ord::max)
}

/// Returns the content that an element represents even when it is empty.
pub(super) fn classify(name: &str, namespace: &str) -> Content {
    match (namespace, name) {
        (ns::CLIENT, "body" | "subject")
        | (ns::MUC_USER, "invite" | "decline")
        | (OMEMO | OMEMO_LEGACY, "payload")
        | (OPENPGP, "openpgp")
        | (ns::CONFERENCE | ns::OUT_OF_BAND | ns::XHTML_IM | FILE_SHARING | PGP_LEGACY, _)
        | (ns::REACTIONS | ns::RETRACT | ns::LEGACY_RETRACT, _) => Content::Visible,
        (_, "propose") if namespace.starts_with(ns::JINGLE_MESSAGE_PREFIX) => Content::Visible,
        (OMEMO | OMEMO_LEGACY, "encrypted") => Content::Data,
        (ns::PUBSUB_EVENT | ns::FORWARD | ns::RSM, _) | (ns::CLIENT, "message") => Content::Metadata,
        (ns::RECEIPTS | ns::MARKERS, _) | (ns::HINTS, "store") => Content::Receipt,
        (ns::CLIENT, "thread" | "error")
        | (ns::MUC_USER, "x" | "status")
        | (ns::CARBONS, "private")
        | (ns::CHAT_STATES | ns::HINTS | ns::STANZA_IDS | ns::OCCUPANT_ID | ns::DELAY, _)
        | (ns::HEADERS | ns::ADDRESSES | ns::STANZA_ERRORS, _) => Content::Empty,
        _ if namespace.starts_with(ns::MAM_PREFIX) || is_key_or_avatar(namespace) => Content::Metadata,
        _ => Content::Data,
    }
}

/// Appends the visible text of an element and its descendants to `texts`.
///
/// Text that contains markup is also appended as a single string, so that `sp<b>a</b>m` yields "spam". `is_joined` is
/// `true` if this has already been done for an ancestor.
pub(super) fn collect_texts(element: &Element, is_joined: bool, texts: &mut Vec<String>) {
    if is_form_type(element) {
        return;
    }
    let should_join = !is_joined && is_marked_up(element);
    if !is_machine_data(element) {
        texts.extend(own_texts(element).map(str::to_owned));
    }
    if should_join {
        // A client either skips unknown markup along with its text or displays that text inline, so record both
        // renderings.
        texts.push(element.own_text());
        texts.push(joined_text(element));
    }
    for child in element.elements() {
        collect_texts(child, is_joined || should_join, texts);
    }
}

/// Returns whether a namespace or PEP node is for encryption keys or avatars, which clients exchange automatically.
pub(crate) fn is_key_or_avatar(name: &str) -> bool {
    [OMEMO_LEGACY, OMEMO, OPENPGP, "urn:xmpp:avatar:"]
        .iter()
        .any(|prefix| name.starts_with(prefix))
}

/// Returns whether the element's own text and attributes are machine data. Its children are classified separately.
pub(super) fn is_machine_data(element: &Element) -> bool {
    // RSM cursors appear in the message that ends a `urn:xmpp:mam:0` page.
    let is_cursor = element.ns == ns::RSM && matches!(element.name.as_str(), "first" | "last" | "count");
    if is_cursor || element.is("thread", ns::CLIENT) || element.is("header", ns::HEADERS) {
        return !element.own_text().contains(char::is_whitespace);
    }
    is_key_or_avatar(&element.ns)
        || MACHINE_DATA_NAMESPACES
            .iter()
            .any(|prefix| element.ns.starts_with(prefix))
}

/// Returns whether the element is a hidden `FORM_TYPE` field (XEP-0068), whose value usually looks like a link.
pub(super) fn is_form_type(element: &Element) -> bool {
    element.is("field", ns::DATA_FORMS)
        && element.get("var") == Some("FORM_TYPE")
        && matches!(element.get("type"), None | Some("hidden"))
        && element.elements().all(|value| {
            value.is("value", ns::DATA_FORMS)
                && value.elements().next().is_none()
                && value.own_text().starts_with("http://jabber.org/protocol/")
        })
}

/// Returns whether the element is prose that contains child elements.
pub(super) fn is_marked_up(element: &Element) -> bool {
    let is_prose = || {
        element.ns == XHTML
            || matches!(
                element.name.as_str(),
                "body" | "subject" | "status" | "reason" | "text" | "url" | "reaction"
            )
            || !element.own_text().trim().is_empty()
    };
    element.elements().next().is_some() && is_prose() && !is_machine_data(element)
}

/// Concatenates the character data of an element and its descendants, in document order.
pub(super) fn joined_text(element: &Element) -> String {
    let mut joined = String::new();
    for node in &element.nodes {
        match node {
            Node::Text(text) => joined.push_str(text),
            Node::Element(child) => joined.push_str(&joined_text(child)),
        }
    }
    joined
}

fn own_texts(element: &Element) -> impl Iterator<Item = &str> {
    let attributes = TEXT_ATTRIBUTES.into_iter().filter_map(|name| element.get(name));
    let nodes = element.nodes.iter().filter_map(|node| match node {
        Node::Text(text) => Some(text.as_str()),
        Node::Element(_) => None,
    });
    attributes.chain(nodes).filter(|text| !text.trim().is_empty())
}
