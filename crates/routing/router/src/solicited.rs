//! Distinguishes the MAM results and PubSub events that a user requested from a remote stranger from forged ones.
//!
//! Each request is recorded as a correspondent whose resourcepart identifies what was requested. The record therefore
//! reaches all nodes and survives a restart, without making the bare JID a contact.

use protocol::{Child, IqType, Jid, Kind, Stanza, ns};

use crate::{Account, StanzaView, view::is_key_or_avatar};

/// Returns the correspondent to record for a MAM query (XEP-0313 §4) or a subscription (XEP-0060 §6.1).
pub(crate) fn requested_by(request: &Stanza) -> Option<Jid> {
    let (Kind::Iq(IqType::Set), Some(to), Some(payload)) = (request.kind, &request.to, request.children.first()) else {
        return None;
    };
    if payload.name() == "query" && payload.ns().starts_with(ns::MAM_PREFIX) {
        return archive_key(to);
    }
    let pubsub = request.find("pubsub", ns::PUBSUB)?.to_element();
    let node = pubsub.find("subscribe", ns::PUBSUB)?.get("node")?;
    // Clients subscribe to these automatically, even if they are a spammer's, and genuine events need no exemption.
    if is_key_or_avatar(node) {
        return None;
    }
    node_key(to, node)
}

/// Returns whether a message contains only events and results that the account requested from its sender.
pub fn is_solicited(account: &Account, view: &StanzaView<'_>) -> bool {
    let Some(from) = view.author().filter(|from| from.is_bare()) else {
        return false;
    };
    let is_known = |key: Option<Jid>| key.is_some_and(|key| account.correspondents.contains(key.as_str()));
    let is_requested = |wrapper: &Child| {
        if !wrapper.is_in(ns::PUBSUB_EVENT) {
            return is_known(archive_key(from));
        }
        let event = wrapper.to_element();
        let mut nodes = event.elements().map(|change| change.get("node")).peekable();
        nodes.peek().is_some() && nodes.all(|node| is_known(node.and_then(|node| node_key(from, node))))
    };
    view.is_notification() && view.wrappers().all(is_requested)
}

fn archive_key(archive: &Jid) -> Option<Jid> {
    archive.with_resource("mam").ok()
}

fn node_key(service: &Jid, node: &str) -> Option<Jid> {
    service.with_resource(&format!("pubsub:{node}")).ok()
}
