//! Retry and bounce rules for stanzas that cannot be delivered to a remote server or a component.

use std::{
    borrow::Borrow,
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use protocol::{Condition, Element, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};

use crate::Router;

/// The application-specific condition used by [`delivery_unknown_error`], as `(name, namespace)`.
const IN_DOUBT_CONDITION: (&str, &str) = ("unconfirmed", "urn:hearth:errors");
/// The application-specific condition used by [`over_quota_error`], as `(name, namespace)`.
const OVER_QUOTA_CONDITION: (&str, &str) = ("over-quota", "urn:hearth:errors");
/// Time for which a room's stanzas stay queued for an unreachable occupant. Long enough to outlast a server restart.
pub const ROOM_RETRY_TIME: Duration = Duration::from_secs(5 * 60);
/// Time for which the presence announcing an occupant's removal from a room stays queued.
const REMOVAL_RETRY_TIME: Duration = Duration::from_secs(24 * 60 * 60);

impl Router {
    /// Returns how long to keep a stanza queued while its server or component is unreachable.
    ///
    /// This is zero except for stanzas from a local room to a client. Other senders can retry after a bounce, but a
    /// room cannot.
    #[must_use]
    pub fn retry_time(&self, stanza: &Stanza) -> Duration {
        let is_for_client = stanza.to.as_ref().is_some_and(|to| !to.is_bare());
        let is_from_room = || {
            stanza
                .from
                .as_ref()
                .is_some_and(|from| self.trust_policy.is_relay(from))
        };
        match stanza.kind {
            _ if !is_for_client || !is_from_room() => Duration::ZERO,
            Kind::Iq(kind) if kind.is_request() => Duration::ZERO,
            Kind::Presence(PresenceType::Unavailable) if is_self_presence(stanza) => REMOVAL_RETRY_TIME,
            _ => ROOM_RETRY_TIME,
        }
    }

    /// Bounces stanzas that will no longer be retried. A room receives one error per occupant who missed anything, even
    /// just presence. It then removes the occupant, whose client rejoins.
    pub async fn bounce_all(self: &Arc<Self>, stanzas: Vec<Stanza>, error: &StanzaError) {
        let mut reported = HashSet::new();
        for stanza in stanzas {
            if self.retry_time(&stanza) != ROOM_RETRY_TIME {
                self.return_to_sender(&stanza, error).await;
                continue;
            }
            self.tracer.trace_rejection(&stanza, error);
            if let Some(response) = stanza.bounce(error)
                && reported.insert((stanza.from.as_ref().map(Jid::to_bare), stanza.to))
            {
                base::metrics::STANZAS_BOUNCED
                    .with(error.condition.as_str())
                    .increment();
                self.route_bounce(response).await;
            }
        }
    }

    /// Bounces an undeliverable stanza if its sender [expects a response](expects_response).
    pub async fn return_to_sender(self: &Arc<Self>, stanza: &Stanza, error: &StanzaError) {
        self.tracer.trace_rejection(stanza, error);
        self.return_error(stanza, error).await;
    }

    /// Like [`Self::return_to_sender`], but for a stanza that is malformed or too large.
    pub async fn reject_malformed(self: &Arc<Self>, stanza: &Stanza, error: &StanzaError) {
        self.tracer.trace_malformed(stanza, error);
        self.return_error(stanza, error).await;
    }

    async fn return_error(self: &Arc<Self>, stanza: &Stanza, error: &StanzaError) {
        if expects_response(stanza)
            && let Some(response) = stanza.bounce(error)
        {
            base::metrics::STANZAS_BOUNCED
                .with(error.condition.as_str())
                .increment();
            self.route_bounce(response).await;
        }
    }
}

/// Drops a queued presence that announces an occupant's removal from a room, along with the room's earlier stanzas for
/// that occupant. Does nothing if no such presence is queued. See
/// [`Service::withdraw_removal`](crate::Service::withdraw_removal).
pub fn drop_stale_removal<T: Borrow<Stanza>>(queue: &mut VecDeque<T>, room: &Jid, occupant: &Jid) {
    let is_for_occupant = |stanza: &Stanza| {
        stanza.to.as_ref() == Some(occupant) && stanza.from.as_ref().map(Jid::bare_str) == Some(room.as_str())
    };
    let is_removal = |stanza: &Stanza| {
        stanza.kind == Kind::Presence(PresenceType::Unavailable) && is_for_occupant(stanza) && is_self_presence(stanza)
    };
    if let Some(last) = queue.iter().rposition(|entry| is_removal(entry.borrow())) {
        let mut later = queue.split_off(last + 1);
        queue.retain(|entry| !is_for_occupant(entry.borrow()));
        queue.append(&mut later);
    }
}

/// Returns whether a room's presence is a self-presence (XEP-0045 §7.2.2, status 110).
fn is_self_presence(presence: &Stanza) -> bool {
    let is_self = |child: &Element| child.is("status", ns::MUC_USER) && child.get("code") == Some("110");
    let user = presence.find("x", ns::MUC_USER);
    user.is_some_and(|user| user.to_element().elements().any(is_self))
}

/// Returns the error for a stanza that may or may not have arrived before its stream broke.
#[must_use]
pub fn delivery_unknown_error() -> StanzaError {
    let text = "the connection to the remote server was lost before it acknowledged this stanza";
    StanzaError::with_text(Condition::RemoteServerTimeout, text)
        .with_application(Element::new(IN_DOUBT_CONDITION.0, IN_DOUBT_CONDITION.1))
}

/// Returns whether this is a [`delivery_unknown_error`]. Such an error does not mean that the recipient is gone,
/// because the stream is shared and another sender's stanza may have broken it.
#[must_use]
pub fn is_delivery_unknown(error: &StanzaError) -> bool {
    (error.application.as_ref()).is_some_and(|condition| condition.is(IN_DOUBT_CONDITION.0, IN_DOUBT_CONDITION.1))
}

/// Returns the error for a private room message that exceeds the recipient's quota. Unlike errors for broadcast
/// messages, a local room relays it to the author.
#[must_use]
pub fn over_quota_error() -> StanzaError {
    let text = "too many messages are queued for this occupant; try again later";
    StanzaError::with_text(Condition::ResourceConstraint, text)
        .with_application(Element::new(OVER_QUOTA_CONDITION.0, OVER_QUOTA_CONDITION.1))
}

/// Returns whether this is an [`over_quota_error`] error.
#[must_use]
pub fn is_over_quota(error: &StanzaError) -> bool {
    (error.application.as_ref()).is_some_and(|condition| condition.is(OVER_QUOTA_CONDITION.0, OVER_QUOTA_CONDITION.1))
}

/// Returns whether the sender should be notified if the stanza cannot be delivered.
///
/// Headlines are fire-and-forget, and presence is broadcast widely and resent anyway. The exception is a room join, for
/// which the client awaits a response (XEP-0045 §7.2).
#[must_use]
pub fn expects_response(stanza: &Stanza) -> bool {
    match stanza.kind {
        Kind::Presence(PresenceType::Available) => stanza.has("x", ns::MUC),
        Kind::Presence(_) => false,
        Kind::Message(kind) => !matches!(kind, MessageType::Headline | MessageType::Error),
        Kind::Iq(kind) => kind.is_request(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_stanzas_expecting_response_are_bounced() {
        for (xml, expected) in [
            ("<message/>", true),
            ("<message type='headline'/>", false),
            ("<message type='error'/>", false),
            ("<iq type='get' id='1'><ping xmlns='urn:xmpp:ping'/></iq>", true),
            ("<iq type='result' id='1'/>", false),
            ("<presence/>", false),
            ("<presence type='probe'/>", false),
            ("<presence type='subscribe'/>", false),
            ("<presence><x xmlns='http://jabber.org/protocol/muc'/></presence>", true),
            (
                "<presence type='unavailable'><x xmlns='http://jabber.org/protocol/muc'/></presence>",
                false,
            ),
        ] {
            let stanza = Stanza::parse(xml.as_bytes()).unwrap();
            assert_eq!(expects_response(&stanza), expected, "{xml}");
        }
    }
}
