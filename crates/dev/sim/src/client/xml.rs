//! Builds and parses the workload's stanzas. IQs get their `id` when they are sent.

use protocol::{
    Element, ns,
    xep::disco::{Caps, Identity, Info},
};

use crate::{
    Room, User,
    cast::{Device, Entity},
    history::{Delivery, DeliveryPath, View},
};

/// The PEP node that devices publish and subscribe to (XEP-0172).
const NICK: &str = "http://jabber.org/protocol/nick";

pub(super) fn iq_get(payload: Element) -> Element {
    Element::new("iq", ns::CLIENT).attr("type", "get").child(payload)
}

pub(super) fn iq_set(payload: Element) -> Element {
    Element::new("iq", ns::CLIENT).attr("type", "set").child(payload)
}

pub(super) fn message(id: &str, to: Entity) -> Element {
    let kind = match to {
        Entity::User(_) => "chat",
        Entity::Room(_) => "groupchat",
    };
    Element::new("message", ns::CLIENT)
        .attr("id", id)
        .attr("to", to.jid())
        .attr("type", kind)
        .child(Element::new("body", ns::CLIENT).text(id))
        .child(Element::new("origin-id", ns::STANZA_IDS).attr("id", id))
}

pub(super) fn capabilities() -> Info {
    Info {
        identities: vec![Identity::new("client", "pc", "Model client")],
        features: vec![ns::DISCO_INFO.to_owned(), format!("{NICK}+notify")],
        ..Info::default()
    }
}

pub(super) fn presence(status: &str) -> Element {
    let caps = Caps {
        hash: Some("sha-1".to_owned()),
        node: "urn:example:sim".to_owned(),
        ver: capabilities().verification_string().expect("the features are distinct"),
    };
    Element::new("presence", ns::CLIENT)
        .child(Element::new("status", ns::CLIENT).text(status))
        .child(caps.to_element())
}

pub(crate) fn subscription(kind: &str, to: &str) -> Element {
    Element::new("presence", ns::CLIENT).attr("type", kind).attr("to", to)
}

pub(crate) fn join(room: Room, device: Device) -> Element {
    let no_history = Element::new("history", ns::MUC).attr("maxstanzas", "0");
    Element::new("presence", ns::CLIENT)
        .attr("to", format!("{}/{device:?}", room.jid()))
        .child(Element::new("x", ns::MUC).child(no_history))
}

pub(crate) fn set_affiliation(room: Room, user: User, affiliation: &str) -> Element {
    let item = Element::new("item", ns::MUC_ADMIN)
        .attr("jid", user.jid())
        .attr("affiliation", affiliation);
    iq_set(Element::new("query", ns::MUC_ADMIN).child(item)).attr("to", room.jid())
}

/// Builds a push registration (XEP-0357), which lets the session hibernate although the push service does not exist.
pub(super) fn enable_push() -> Element {
    iq_set(
        Element::new("enable", ns::PUSH)
            .attr("jid", "push.example")
            .attr("node", "phone"),
    )
}

pub(crate) fn get_roster() -> Element {
    iq_get(Element::new("query", ns::ROSTER))
}

pub(super) fn set_roster_name(jid: &str, name: &str) -> Element {
    let item = Element::new("item", ns::ROSTER).attr("jid", jid).attr("name", name);
    iq_set(Element::new("query", ns::ROSTER).child(item))
}

pub(crate) fn get_blocklist() -> Element {
    iq_get(Element::new("blocklist", ns::BLOCKING))
}

pub(crate) fn set_blocked(jid: &str, is_blocked: bool) -> Element {
    let action = if is_blocked { "block" } else { "unblock" };
    iq_set(Element::new(action, ns::BLOCKING).child(Element::new("item", ns::BLOCKING).attr("jid", jid)))
}

pub(crate) fn get_nickname() -> Element {
    iq_get(Element::new("pubsub", ns::PUBSUB).child(Element::new("items", ns::PUBSUB).attr("node", NICK)))
}

pub(crate) fn publish_nickname(nickname: &str) -> Element {
    let item = Element::new("item", ns::PUBSUB)
        .attr("id", "current")
        .child(Element::new("nick", NICK).text(nickname));
    iq_set(Element::new("pubsub", ns::PUBSUB).child(Element::new("publish", ns::PUBSUB).attr("node", NICK).child(item)))
}

pub(crate) fn query_archive(archive: Entity, query_id: &str, after: Option<&str>) -> Element {
    let page = Element::new("set", ns::RSM)
        .child(Element::new("max", ns::RSM).text("100"))
        .children_from(after.map(|id| Element::new("after", ns::RSM).text(id)));
    iq_set(Element::new("query", ns::MAM).attr("queryid", query_id).child(page)).attr("to", archive.jid())
}

pub(crate) fn is_last_page(response: &Element) -> bool {
    descend(response, &["fin"]).and_then(|fin| fin.get("complete")) == Some("true")
}

/// Unwraps a chat message, however it arrived. Returns `None` for messages without a body.
pub(super) fn parse_delivery(stanza: &Element, device: Device) -> Option<Delivery> {
    let archive = Room::from_jid(sender(stanza).0).map_or(Entity::User(device.user), Entity::Room);
    let result = stanza.find("result", ns::MAM);
    let carbon = stanza.elements().find(|child| child.ns == ns::CARBONS);
    let (message, path) = match (result, carbon) {
        (Some(result), _) => (descend(result, &["forwarded", "message"])?, DeliveryPath::CatchUp),
        (_, Some(carbon)) => (descend(carbon, &["forwarded", "message"])?, DeliveryPath::Carbon),
        _ if stanza.find("delay", ns::DELAY).is_some() => (stanza, DeliveryPath::Delayed),
        _ => (stanza, DeliveryPath::Live),
    };

    let archive_jid = archive.jid();
    let id_element = message
        .elements()
        .find(|element| element.is("stanza-id", ns::STANZA_IDS) && element.get("by") == Some(&archive_jid));
    Some(Delivery {
        message: descend(message, &["body"])?.own_text(),
        device,
        archive,
        stanza_id: result
            .or(id_element)
            .and_then(|element| element.get("id"))
            .map(str::to_owned),
        path,
    })
}

/// Parses the response to a roster, blocklist or PEP query.
pub(crate) fn parse_view(response: &Element) -> View {
    response.elements().flat_map(items).map(parse_entry).collect()
}

pub(super) fn items(payload: &Element) -> impl Iterator<Item = &Element> {
    descend(payload, &["items"])
        .unwrap_or(payload)
        .elements()
        .filter(|child| child.name == "item")
}

pub(super) fn parse_entry(item: &Element) -> (String, String) {
    let key = item.get("jid").or(item.get("id")).unwrap_or_default();
    let attributes: Vec<_> = ["subscription", "name"]
        .into_iter()
        .filter_map(|name| item.get(name))
        .collect();
    let value = item
        .find("nick", NICK)
        .map_or_else(|| attributes.join(" "), Element::own_text);
    (key.to_owned(), value)
}

/// Returns the sender's bare JID and resourcepart.
pub(super) fn sender(stanza: &Element) -> (&str, Option<&str>) {
    let from = stanza.get("from").unwrap_or_default();
    from.split_once('/')
        .map_or((from, None), |(bare, resource)| (bare, Some(resource)))
}

/// Formats the condition and text of a stream or stanza error.
pub(super) fn describe_error(error: &Element) -> String {
    let parts = error.elements().map(|child| match child.name.as_str() {
        "text" => child.own_text(),
        condition => condition.to_owned(),
    });
    parts.collect::<Vec<_>>().join(": ")
}

/// Follows a path of child names, ignoring namespaces.
pub(crate) fn descend<'a>(element: &'a Element, path: &[&str]) -> Option<&'a Element> {
    path.iter().try_fold(element, |parent, name| {
        parent.elements().find(|child| child.name == *name)
    })
}
