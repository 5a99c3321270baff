//! Decides which stanzas need the user's attention, for example to wake a device with a push notification. The decision
//! depends on a stanza's content, and is the same for one-to-one chats and rooms.

use protocol::{
    Child, IqType, Jid, Kind, MessageType, PresenceType, Stanza, ns,
    xep::{data_forms::Form, retraction},
};

use crate::message_rules::{is_carbon_or_query_result, is_invitation, is_user_content};

/// XEP-0166: calls and file transfers.
const JINGLE: &str = "urn:xmpp:jingle:1";
/// XEP-0095: legacy file transfers.
const STREAM_INITIATION: &str = "http://jabber.org/protocol/si";
/// XEP-0045 §8.6: form that asks a moderator for voice.
const VOICE_REQUEST: &str = "http://jabber.org/protocol/muc#request";
/// Elements that offer a file: XEP-0066 and XEP-0447.
const FILE_OFFER_ELEMENTS: [(&str, &str); 2] = [("x", "jabber:x:oob"), ("file-sharing", "urn:xmpp:sfs:0")];

/// Returns whether a stanza needs the user's immediate attention: a human-written message, an invitation, a call, a
/// file or a subscription request.
///
/// All encrypted messages qualify, because the server cannot inspect them. Carbons and query results do not.
#[must_use]
pub fn needs_attention(stanza: &Stanza) -> bool {
    match stanza.kind {
        Kind::Message(MessageType::Groupchat) if is_moderation(stanza) => false,
        Kind::Message(MessageType::Normal | MessageType::Chat | MessageType::Groupchat) => {
            !is_carbon_or_query_result(stanza) && stanza.children.iter().any(|child| is_user_visible(stanza, child))
        }
        Kind::Presence(PresenceType::Subscribe) => true,
        Kind::Iq(IqType::Set) => stanza.children.iter().any(is_offer),
        _ => false,
    }
}

/// Returns whether this is a room's moderation notice (XEP-0425), whose body is only a fallback for older clients.
fn is_moderation(message: &Stanza) -> bool {
    message.from.as_ref().is_some_and(Jid::is_bare) && retraction::find(message).is_some()
}

fn is_user_visible(message: &Stanza, child: &Child) -> bool {
    match child.ns() {
        ns::CLIENT if child.name() == "body" => !child.text().is_empty(),
        // The XEP-0380 marker identifies an encrypted message, but also appears on OMEMO key exchanges, which have no
        // content. If there is an `<encrypted/>` element, ignore the marker and let that element decide.
        ns::ENCRYPTION => message.children.iter().all(|child| child.name() != "encrypted"),
        ns::DATA_FORMS => {
            Form::parse(&child.to_element()).is_some_and(|form| form.get("FORM_TYPE") == Some(VOICE_REQUEST))
        }
        _ => {
            is_user_content(child)
                || is_invitation(child)
                || FILE_OFFER_ELEMENTS.iter().any(|(name, ns)| child.is(name, ns))
        }
    }
}

/// Returns whether an IQ payload initiates a call or a file transfer.
fn is_offer(child: &Child) -> bool {
    child.is("si", STREAM_INITIATION)
        || child.is("jingle", JINGLE) && child.attr("action").as_deref() == Some("session-initiate")
}

/// Returns whether a message is part of a room's discussion history (XEP-0045 §7.2.14).
///
/// In history, the `from` attribute of `<delay/>` is the room, or the author in older implementations. A delay added by
/// the sending client has no `from`, and one added by a server carries that server's domain.
pub fn is_history(stanza: &Stanza) -> bool {
    let (Kind::Message(MessageType::Groupchat), Some(room)) = (stanza.kind, &stanza.from) else {
        return false;
    };
    let delays = stanza.children.iter().filter(|child| child.is("delay", ns::DELAY));
    delays
        .filter_map(|delay| delay.attr("from")?.parse::<Jid>().ok())
        .any(|delayed_by| delayed_by.local().is_some() || delayed_by.domain() == room.domain())
}
