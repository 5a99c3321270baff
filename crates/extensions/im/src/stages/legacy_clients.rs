//! Rewrites the nonconforming stanzas that apps written for Openfire send, so that later stages, policy hooks and
//! features see only the standard form.
//!
//! COMPAT(Openfire clients): most of Openfire's IQ handlers ignore the IQ type, and its presence router is similarly
//! lenient. Repairs that peers do not make apply only to the hosts in `compat.openfire_hosts`.

use std::sync::Arc;

use protocol::{Child, Element, IqType, Jid, Kind, PresenceType, Stanza, ns};
use router::{Hosts, Router, RoutingState, Verdict};

/// Repairs a stanza from a local client.
pub(super) fn repair<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    // A privileged component sends from the bare JID, and may have permission for only one IQ type.
    let Some(sender) = flow.sender_session.filter(|sender| !sender.jid.is_bare()) else {
        return Verdict::Continue;
    };
    let hosts = router.hosts();
    match flow.stanza.kind {
        Kind::Iq(IqType::Get | IqType::Set) => repair_iq_type(hosts, &sender.jid, &mut flow.stanza),
        Kind::Presence(PresenceType::Available | PresenceType::Unavailable) => {
            repair_presence(hosts, &sender.jid, &mut flow.stanza);
        }
        Kind::Iq(_) | Kind::Presence(_) | Kind::Message(_) => {}
    }
    Verdict::Continue
}

/// Sets the IQ type that the payload implies. Requests for other clients and other hosts are left untouched.
fn repair_iq_type(hosts: &Hosts, sender: &Jid, stanza: &mut Stanza) {
    let Some(payload) = stanza.children.first() else { return };
    let host = sender.domain();
    let to = stanza.to.as_ref();
    let is_for_own_server = to.is_none_or(|to| to.as_str() == host || to.as_str() == sender.bare_str());
    let is_lenient = || {
        hosts.is_openfire_compatible(host)
            && to.is_none_or(|to| to.is_bare() && hosts.is_openfire_compatible(to.domain()))
    };

    let implied = match payload.ns() {
        ns::OFFLINE if is_for_own_server => offline_type(&payload.to_element()),
        ns::CARBONS if is_for_own_server => Some(IqType::Set),
        ns::PUBSUB | ns::PUBSUB_OWNER if is_lenient() => pubsub_type(&payload.to_element()),
        ns::DISCO_INFO | ns::DISCO_ITEMS | ns::TIME | ns::LAST_ACTIVITY if is_lenient() => Some(IqType::Get),
        _ => None,
    };
    if let Some(implied) = implied {
        stanza.kind = Kind::Iq(implied);
    }
}

/// COMPAT(Smack, 3.2 to 4.0): it sends `<purge/>` and `remove` (XEP-0013 §2.5, §2.7) in a `get`.
fn offline_type(payload: &Element) -> Option<IqType> {
    let command = payload.elements().next()?;
    match (command.name.as_str(), command.get("action")) {
        ("purge", _) | ("item", Some("remove")) => Some(IqType::Set),
        ("fetch", _) | ("item", Some("view")) => Some(IqType::Get),
        _ => None,
    }
}

/// Returns `None` for the actions in which the IQ type distinguishes reading from writing.
fn pubsub_type(payload: &Element) -> Option<IqType> {
    let action = payload.elements().find(|action| action.ns == payload.ns)?;
    match action.name.as_str() {
        "create" | "delete" | "publish" | "purge" | "retract" | "subscribe" | "unsubscribe" => Some(IqType::Set),
        "default" | "items" => Some(IqType::Get),
        "affiliations" | "subscriptions" if payload.ns == ns::PUBSUB => Some(IqType::Get),
        _ => None,
    }
}

/// Turns presence addressed to the sender's host into a broadcast, and brings its priority into range.
fn repair_presence(hosts: &Hosts, sender: &Jid, stanza: &mut Stanza) {
    if !hosts.is_openfire_compatible(sender.domain()) {
        return;
    }
    if !stanza.has("addresses", ns::ADDRESSES) {
        stanza.to.take_if(|to| to.as_str() == sender.domain());
    }

    for child in &mut stanza.children {
        if child.is("priority", ns::CLIENT) {
            let priority: i64 = child.text().trim().parse().unwrap_or_default();
            let priority = priority.clamp(i8::MIN.into(), i8::MAX.into());
            *child = Child::from_element(&Element::new("priority", ns::CLIENT).text(priority.to_string()));
        }
    }
}
