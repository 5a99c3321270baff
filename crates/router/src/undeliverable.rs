//! Stanzas that another server or a component does not get.

use std::sync::Arc;

use protocol::{Condition, Element, Kind, MessageType, PresenceType, Stanza, StanzaError, ns};

use crate::Router;

/// Name and namespace of the application-specific condition of [`in_doubt`].
const IN_DOUBT: (&str, &str) = ("unconfirmed", "urn:hearth:errors");

impl Router {
    /// Returns an undeliverable stanza with an error to its sender, if that [expects an answer](expects_answer).
    pub async fn return_to_sender(self: &Arc<Self>, stanza: &Stanza, error: &StanzaError) {
        if expects_answer(stanza)
            && let Some(answer) = stanza.bounce(error)
        {
            monitoring::STANZAS_RETURNED.with(error.condition.as_str()).increment();
            self.route_bounce(answer).await;
        }
    }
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
