//! Stanzas that another server or a component does not get.

use std::{
    borrow::Borrow,
    collections::{HashSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use protocol::{Condition, Element, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};

use crate::Router;

/// Name and namespace of the application-specific condition of [`in_doubt`].
const IN_DOUBT: (&str, &str) = ("unconfirmed", "urn:hearth:errors");
/// Name and namespace of the application-specific condition of [`over_quota`].
const OVER_QUOTA: (&str, &str) = ("over-quota", "urn:hearth:errors");
/// Time for which the stanzas of a room wait for an occupant who cannot be reached. A restart of a server takes less.
pub const ROOM_RETRY_TIME: Duration = Duration::from_secs(5 * 60);
/// Time for which the presence waits that tells an occupant of the removal from a room.
const REMOVAL_RETRY_TIME: Duration = Duration::from_secs(24 * 60 * 60);

impl Router {
    /// Time for which a stanza waits while its server or component cannot be reached. It is zero unless a room of this
    /// server sends the stanza to a client. Other senders get an error and can try again; a room cannot.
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

    /// Returns stanzas that wait no longer. A room gets one error for each occupant who has missed something, also if
    /// that is only presence. It then removes the occupant, who enters again.
    pub async fn return_all(self: &Arc<Self>, stanzas: Vec<Stanza>, error: &StanzaError) {
        let mut reported = HashSet::new();
        for stanza in stanzas {
            if self.retry_time(&stanza) != ROOM_RETRY_TIME {
                self.return_to_sender(&stanza, error).await;
                continue;
            }
            self.tracer.trace_refusal(&stanza, error);
            if let Some(answer) = stanza.bounce(error)
                && reported.insert((stanza.from.as_ref().map(Jid::to_bare), stanza.to))
            {
                base::metrics::STANZAS_RETURNED
                    .with(error.condition.as_str())
                    .increment();
                self.route_bounce(answer).await;
            }
        }
    }

    /// Returns an undeliverable stanza with an error to its sender, if that [expects an answer](expects_answer).
    pub async fn return_to_sender(self: &Arc<Self>, stanza: &Stanza, error: &StanzaError) {
        self.tracer.trace_refusal(stanza, error);
        self.return_error(stanza, error).await;
    }

    /// Like [`Self::return_to_sender`], for a stanza that is malformed or too large.
    pub async fn refuse_malformed(self: &Arc<Self>, stanza: &Stanza, error: &StanzaError) {
        self.tracer.trace_malformed(stanza, error);
        self.return_error(stanza, error).await;
    }

    async fn return_error(self: &Arc<Self>, stanza: &Stanza, error: &StanzaError) {
        if expects_answer(stanza)
            && let Some(answer) = stanza.bounce(error)
        {
            base::metrics::STANZAS_RETURNED
                .with(error.condition.as_str())
                .increment();
            self.route_bounce(answer).await;
        }
    }
}

/// Drops the waiting presence that tells an occupant of the removal from a room, and that room's earlier stanzas for the
/// occupant. Without such presence nothing is dropped. See [`Service::withdraw_removal`](crate::Service::withdraw_removal).
pub fn drop_former_visit<T: Borrow<Stanza>>(waiting: &mut VecDeque<T>, room: &Jid, occupant: &Jid) {
    let is_of_visit = |stanza: &Stanza| {
        stanza.to.as_ref() == Some(occupant) && stanza.from.as_ref().map(Jid::bare_str) == Some(room.as_str())
    };
    let is_removal = |stanza: &Stanza| {
        stanza.kind == Kind::Presence(PresenceType::Unavailable) && is_of_visit(stanza) && is_self_presence(stanza)
    };
    if let Some(last) = waiting.iter().rposition(|it| is_removal(it.borrow())) {
        let mut later = waiting.split_off(last + 1);
        waiting.retain(|it| !is_of_visit(it.borrow()));
        waiting.append(&mut later);
    }
}

/// Whether presence of a room is about its recipient (XEP-0045 §7.2.2, status 110).
fn is_self_presence(presence: &Stanza) -> bool {
    let is_self = |child: &Element| child.is("status", ns::MUC_USER) && child.get("code") == Some("110");
    let user = presence.find("x", ns::MUC_USER);
    user.is_some_and(|user| user.to_element().elements().any(is_self))
}

/// Error for a stanza that may or may not have arrived, because its stream broke.
#[must_use]
pub fn in_doubt() -> StanzaError {
    let text = "the connection to the other server broke, and it did not confirm this stanza";
    StanzaError::with_text(Condition::RemoteServerTimeout, text).with_application(Element::new(IN_DOUBT.0, IN_DOUBT.1))
}

/// Whether an error is that of [`in_doubt`]. It says nothing about the recipient: anybody may have broken the stream.
#[must_use]
pub fn is_in_doubt(error: &StanzaError) -> bool {
    (error.application.as_ref()).is_some_and(|condition| condition.is(IN_DOUBT.0, IN_DOUBT.1))
}

/// Error for a private message of a room for which the recipient's quota has no space. A room of this server passes it on
/// to the writer, unlike the errors for what it has sent to all.
#[must_use]
pub fn over_quota() -> StanzaError {
    let text = "too many messages wait for this occupant; try again later";
    StanzaError::with_text(Condition::ResourceConstraint, text)
        .with_application(Element::new(OVER_QUOTA.0, OVER_QUOTA.1))
}

/// Whether an error is that of [`over_quota`].
#[must_use]
pub fn is_over_quota(error: &StanzaError) -> bool {
    (error.application.as_ref()).is_some_and(|condition| condition.is(OVER_QUOTA.0, OVER_QUOTA.1))
}

/// Whether the sender learns that a stanza was not delivered. A headline is for now or never. Presence goes to many
/// contacts, and is sent again anyway; but whoever enters a room waits for it (XEP-0045 §7.2).
#[must_use]
pub fn expects_answer(stanza: &Stanza) -> bool {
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
    fn only_stanzas_with_a_sender_who_waits_return() {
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
            assert_eq!(expects_answer(&stanza), expected, "{xml}");
        }
    }
}
