//! Recognizes the archive (MAM) results and PubSub events that a user has requested from a remote entity.
//!
//! Messages from strangers (senders who are not contacts) are subject to spam limits. Results and events that the user
//! asked for should be exempt, but a spammer can disguise any message as one of them. The server therefore records each
//! request, and only exempts the messages that match a recorded request.
//!
//! A request is recorded as a *key*: the target's JID with a resourcepart that identifies what was requested, such as
//! `room@muc.example/mam` or `alice@example.org/pubsub:news`. Keys are stored in the account's list of JIDs that the
//! user has written to (see `correspondents`), which reaches all nodes and survives a restart. Because a key is a full
//! JID, it does not make the target's bare JID a contact.

use protocol::{Child, IqType, Jid, Kind, Stanza, ns};

use crate::{Account, StanzaView, stanza_content::is_key_or_avatar};

/// Returns the key to record for a MAM query (XEP-0313 §4) or a PubSub subscription request (XEP-0060 §6.1), or `None`
/// for any other stanza.
pub(crate) fn key_for_request(request: &Stanza) -> Option<Jid> {
    let (Kind::Iq(IqType::Set), Some(to), Some(payload)) = (request.kind, &request.to, request.children.first()) else {
        return None;
    };
    if payload.name() == "query" && payload.ns().starts_with(ns::MAM_PREFIX) {
        return archive_key(to);
    }
    let pubsub = request.find("pubsub", ns::PUBSUB)?.to_element();
    let node = pubsub.find("subscribe", ns::PUBSUB)?.get("node")?;
    // Clients automatically subscribe to anyone's encryption keys and avatar, including a spammer's, so such a request
    // does not show that the user wants messages from the target. Genuine key and avatar events are not treated as spam
    // in the first place.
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
    let is_recorded = |key: Option<Jid>| key.is_some_and(|key| account.correspondents.contains(key.as_str()));
    let is_requested = |wrapper: &Child| {
        if !wrapper.is_in(ns::PUBSUB_EVENT) {
            return is_recorded(archive_key(from));
        }
        let event = wrapper.to_element();
        let mut nodes = event.elements().map(|change| change.get("node")).peekable();
        nodes.peek().is_some() && nodes.all(|node| is_recorded(node.and_then(|node| node_key(from, node))))
    };
    view.is_notification() && view.wrappers().all(is_requested)
}

fn archive_key(archive: &Jid) -> Option<Jid> {
    archive.with_resource("mam").ok()
}

fn node_key(service: &Jid, node: &str) -> Option<Jid> {
    service.with_resource(&format!("pubsub:{node}")).ok()
}
