//! Strips spoofed elements from stanzas, such as those that only a server, a room or another user may add.

use protocol::{
    Child, Condition, IqType, Jid, Kind, ns,
    xep::{delay::Delay, mam, stanza_id::StanzaId},
};
use router::{Feature, FilterResult, Phase, RoutingState, Side};

/// Namespace for legacy delayed delivery (XEP-0091).
const LEGACY_DELAY: &str = "jabber:x:delay";

/// Sanitizes stanzas on both the sending and the receiving side.
pub(crate) struct Sanitizer;

impl Feature for Sanitizer {
    fn name(&self) -> &'static str {
        "sanitize"
    }

    fn filters(&self) -> &'static [(Side, Phase)] {
        &[
            (Side::Sending, Phase::Guard),
            (Side::Receiving, Phase::Guard),
            (Side::Sending, Phase::Modify),
            (Side::Receiving, Phase::Modify),
        ]
    }

    fn filter(&self, side: Side, phase: Phase, flow: &mut RoutingState<'_>) -> FilterResult {
        match (side, phase) {
            (_, Phase::Guard) => return reject_forged_push(flow),
            // In an IQ, these elements are requests rather than server annotations (see XEP-0013 §2.4).
            _ if matches!(flow.stanza.kind, Kind::Iq(_)) => {}
            (Side::Sending, _) => strip_sent(flow),
            (Side::Receiving, _) => strip_received(flow),
        }
        FilterResult::Continue
    }
}

/// Rejects roster and blocklist IQs sent to a client by anyone but its own server. Only the server may push these lists
/// (RFC 6121 §2.1.6), and no one may query a client for them.
fn reject_forged_push(flow: &RoutingState<'_>) -> FilterResult {
    let stanza = &flow.stanza;
    let is_push = matches!(stanza.kind, Kind::Iq(IqType::Get | IqType::Set))
        && stanza.to.as_ref().is_some_and(|to| !to.is_bare())
        && stanza
            .children
            .iter()
            .any(|child| matches!(child.ns(), ns::ROSTER | ns::BLOCKING | ns::PRIVACY_LISTS));
    let is_server = flow.sender_session.is_none()
        && flow
            .recipient
            .as_ref()
            .is_some_and(|account| stanza.from.as_ref() == Some(&account.jid));
    if is_push && !is_server {
        return FilterResult::Reject(Condition::ServiceUnavailable.into());
    }
    FilterResult::Continue
}

/// Strips elements that a local client may never send.
fn strip_sent(flow: &mut RoutingState<'_>) {
    if let Some(sender) = flow.sender_session {
        flow.stanza
            .children
            .retain_mut(|child| may_client_send(child, &sender.jid));
    }
}

/// Strips elements that may not be sent to a local account. Stanzas that the server sends on behalf of its own accounts
/// are left untouched.
fn strip_received(flow: &mut RoutingState<'_>) {
    let Some(account) = &flow.recipient else { return };
    if flow.sender_session.is_some() {
        let is_copy = flow.is_multicast_copy();
        flow.stanza
            .children
            .retain(|child| may_client_send_to_account(child, is_copy));
        return;
    }
    let host = account.jid.domain();
    // Only this server can send from the account's domain.
    let is_from_host = flow.stanza.from.as_ref().is_some_and(|from| from.domain() == host);
    if !is_from_host {
        flow.stanza.children.retain(|child| may_remote_server_send(child, host));
    }
}

/// Returns whether a client may send `child`. Rewrites a `<delay/>` in place to name the sender.
fn may_client_send(child: &mut Child, sender: &Jid) -> bool {
    match child.name() {
        "stanza-id" => !child.is_in(ns::STANZA_IDS),
        "occupant-id" => !child.is_in(ns::OCCUPANT_ID),
        "sent" | "received" => !child.is_in(ns::CARBONS),
        "offline" => !child.is_in(ns::OFFLINE),
        _ if mam::is_response_part(child) => false,
        "x" => !child.is_in(LEGACY_DELAY),
        "delay" if child.is_in(ns::DELAY) => add_delay_sender(child, sender),
        _ => true,
    }
}

/// Sets a delay's `from` to the sender. Returns `false` if the delay is malformed or claims to be from another entity.
fn add_delay_sender(child: &mut Child, sender: &Jid) -> bool {
    let element = child.to_element();
    let (Some(delay), claimed) = (Delay::parse(&element), element.get("from")) else {
        return false;
    };
    if claimed.is_some() && delay.from.as_ref().map(Jid::bare_str) != Some(sender.bare_str()) {
        return false;
    }
    let own = Delay {
        from: Some(sender.clone()),
        ..delay
    };
    *child = Child::from_element(&own.to_element());
    true
}

/// Returns whether a client may send `child` to an account, as opposed to a room or service. `<addresses/>` is allowed
/// in a multicast copy, where the server generated it.
fn may_client_send_to_account(child: &Child, is_copy: bool) -> bool {
    match child.name() {
        "x" => !child.is_in(ns::MUC_USER),
        "addresses" => is_copy || !child.is_in(ns::ADDRESSES),
        _ => true,
    }
}

/// Returns whether a remote server or a service may send `child` to an account on `host`. Elements that claim to
/// originate from that host are not allowed.
fn may_remote_server_send(child: &Child, host: &str) -> bool {
    let is_local = |jid: &Jid| jid.domain() == host;
    match child.name() {
        "stanza-id" if child.is_in(ns::STANZA_IDS) => StanzaId::parse(child).is_some_and(|id| !is_local(&id.by)),
        "delay" if child.is_in(ns::DELAY) => {
            let delay = Delay::parse(&child.to_element());
            delay.is_some_and(|delay| !delay.from.as_ref().is_some_and(is_local))
        }
        "sent" | "received" => !child.is_in(ns::CARBONS),
        "offline" => !child.is_in(ns::OFFLINE),
        _ => true,
    }
}
