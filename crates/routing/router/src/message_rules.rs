//! Rules for messages: which ones wait for offline clients, which ones archives keep, and which ones the account's
//! other clients get, too.

use protocol::{
    Child, Kind, MessageType, Stanza, ns,
    xep::{
        carbons::{self, Carbon},
        hints::Hint,
    },
};

/// Elements with encrypted messages: of OMEMO, and of PGP in its new and its old form.
const ENCRYPTED: [(&str, &str); 4] = [
    ("encrypted", "eu.siacs.conversations.axolotl"),
    ("encrypted", "urn:xmpp:omemo:2"),
    ("openpgp", "urn:xmpp:openpgp:0"),
    ("x", "jabber:x:encrypted"),
];

/// Whether a message should be stored: a chat or normal message with content, unless its sender forbids it (XEP-0334
/// `no-store`). Chat states alone, headlines, errors and messages of rooms are not stored (XEP-0160 §3). Copies and
/// stored messages that a client has asked for are not stored again.
#[must_use]
pub fn should_store(stanza: &Stanza) -> bool {
    let Kind::Message(MessageType::Normal | MessageType::Chat) = stanza.kind else {
        return false;
    };
    if Hint::NoStore.is_in(stanza) || is_second_hand(stanza) {
        return false;
    }
    stanza.children.iter().any(|child| match child.ns() {
        ns::CLIENT => !matches!(child.name(), "thread" | "subject" | "error") || is_subject(child),
        ns::HINTS => child.name() == "store",
        ns::CHAT_STATES | ns::STANZA_IDS => false,
        _ => true,
    })
}

/// Whether a message belongs in the archives of its sender and its recipient (XEP-0313 §6.1.1): one that is part of a
/// conversation. The others are only stored until they are delivered.
#[must_use]
pub fn should_archive(stanza: &Stanza) -> bool {
    should_store(stanza) && !Hint::NoPermanentStore.is_in(stanza) && stanza.children.iter().any(is_conversation)
}

/// Whether the account's other clients get a copy of a message (XEP-0280 §6.1). Errors have a rule of their own
/// (`carbons`).
pub fn should_copy(stanza: &Stanza, direction: Carbon) -> bool {
    let is_chat = match stanza.kind {
        Kind::Message(MessageType::Chat) => true,
        Kind::Message(MessageType::Normal) => false,
        _ => return false,
    };
    if carbons::is_private(stanza) || is_second_hand(stanza) {
        return false;
    }
    if direction == Carbon::Received && is_from_occupant(stanza) {
        return false;
    }
    is_chat || stanza.children.iter().any(is_for_chats)
}

/// Whether a message only tells what its sender does at the moment, such as typing, or is a copy of such a message.
#[must_use]
pub fn is_transient(stanza: &Stanza) -> bool {
    let is_state =
        |stanza: &Stanza| !is_second_hand(stanza) && !should_store(stanza) && !stanza.has("body", ns::CLIENT);
    // Rooms and their servers add some elements to each message.
    let is_no_content = |child: &Child| {
        [ns::CHAT_STATES, ns::HINTS, ns::STANZA_IDS, ns::OCCUPANT_ID, ns::DELAY].contains(&child.ns())
            || child.is("thread", ns::CLIENT)
    };
    match stanza.kind {
        Kind::Message(MessageType::Chat) => {
            carbons::copied(stanza).map_or_else(|| is_state(stanza), |(_, copied)| is_state(&copied))
        }
        Kind::Message(MessageType::Groupchat) => stanza.children.iter().all(is_no_content),
        _ => false,
    }
}

/// Whether a message has something from one person for another: a text, an invitation, or a call (XEP-0353). Typing
/// notifications, receipts and the like are not.
#[must_use]
pub fn has_readable_content(message: &Stanza) -> bool {
    message.children.iter().any(is_readable)
}

/// Whether an element is [readable content](has_readable_content).
pub(crate) fn is_readable(child: &Child) -> bool {
    match child.name() {
        "body" => child.is_in(ns::CLIENT),
        "propose" => child.ns().starts_with(ns::JINGLE_MESSAGE_PREFIX),
        "x" if child.is_in(ns::CONFERENCE) => true,
        // Without a payload, OMEMO only exchanges keys.
        "encrypted" if !child.to_element().elements().any(|part| part.name == "payload") => false,
        name => ENCRYPTED.iter().any(|(known, ns)| *known == name && child.is_in(ns)),
    }
}

/// Whether a message is a copy of another one, or was sent because the client has asked for it: from an archive, or
/// from the offline messages (XEP-0013 §2.4).
pub(crate) fn is_second_hand(stanza: &Stanza) -> bool {
    carbons::is_carbon(stanza) || is_archive_result(stanza) || stanza.has("offline", ns::OFFLINE)
}

/// Whether a message is a result of a query of an archive (XEP-0313 §4.2).
pub fn is_archive_result(stanza: &Stanza) -> bool {
    let mut children = stanza.children.iter();
    children.any(|child| child.name() == "result" && child.ns().starts_with(ns::MAM_PREFIX))
}

/// Whether somebody in a room has sent the message to one person there. The room sends it to all clients that have
/// joined.
fn is_from_occupant(stanza: &Stanza) -> bool {
    let is_full = stanza.from.as_ref().is_some_and(|from| !from.is_bare());
    let mut children = stanza.children.iter();
    is_full && children.any(|child| child.is("x", ns::MUC_USER) && !is_invitation(child))
}

/// Whether a room passes an invitation on (XEP-0045 §7.8.2).
pub(crate) fn is_invitation(child: &Child) -> bool {
    child.is("x", ns::MUC_USER) && child.to_element().find("invite", ns::MUC_USER).is_some()
}

/// Whether the element is content that clients show later, too.
fn is_conversation(child: &Child) -> bool {
    match child.ns() {
        ns::CLIENT => child.name() == "body" || is_subject(child),
        ns::HINTS => child.name() == "store",
        ns::RECEIPTS => child.name() == "received",
        ns::MARKERS => child.name() != "markable",
        ns::MUC_USER => is_invitation(child),
        ns::CONFERENCE | ns::ENCRYPTION | ns::REACTIONS | ns::RETRACT | ns::FASTEN => true,
        other => other.starts_with(ns::JINGLE_MESSAGE_PREFIX),
    }
}

/// Whether the element is a subject with a text.
fn is_subject(child: &Child) -> bool {
    child.name() == "subject" && !child.text().is_empty()
}

/// Whether the element is typical of chats.
fn is_for_chats(child: &Child) -> bool {
    matches!(child.ns(), ns::CHAT_STATES | ns::RECEIPTS | ns::MARKERS) || is_conversation(child)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const BODY: &str = "<body>hi</body>";
    const TYPING: &str = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    const PRIVATE: &str = "<private xmlns='urn:xmpp:carbons:2'/>";
    const OCCUPANT: &str = "<x xmlns='http://jabber.org/protocol/muc#user'/>";
    const INVITATION: &str = "<x xmlns='http://jabber.org/protocol/muc#user'><invite from='a@b'/></x>";
    const ASKED_FOR: &str = "<offline xmlns='http://jabber.org/protocol/offline'><item node='1'/></offline>";
    const FORWARDED: &str = "<forwarded xmlns='urn:xmpp:forward:0'><message><body>hi</body></message></forwarded>";

    fn hint(name: &str) -> String {
        format!("<{name} xmlns='urn:xmpp:hints'/>")
    }

    /// Letters: `w` waits for offline clients, `a` is archived, `s` is copied when it is sent, `r` when it is received.
    #[test]
    fn each_kind_of_message_has_its_place() {
        for (kind, inside, expected) in [
            ("chat", BODY.to_owned(), "wasr"),
            ("normal", BODY.to_owned(), "wasr"),
            ("headline", BODY.to_owned(), ""),
            ("groupchat", BODY.to_owned(), ""),
            ("error", BODY.to_owned(), ""),
            ("chat", String::new(), "sr"),
            ("normal", String::new(), ""),
            ("chat", TYPING.to_owned(), "sr"),
            ("normal", TYPING.to_owned(), "sr"),
            ("normal", "<subject>x</subject>".to_owned(), "wasr"),
            ("normal", "<event xmlns='urn:x'/>".to_owned(), "w"),
            ("chat", "<origin-id xmlns='urn:xmpp:sid:0' id='1'/>".to_owned(), "sr"),
            // XEP-0184, XEP-0333, XEP-0444, XEP-0424, XEP-0308, XEP-0380, XEP-0353.
            (
                "normal",
                "<received xmlns='urn:xmpp:receipts' id='1'/>".to_owned(),
                "wasr",
            ),
            (
                "chat",
                "<displayed xmlns='urn:xmpp:chat-markers:0' id='1'/>".to_owned(),
                "wasr",
            ),
            (
                "chat",
                "<reactions xmlns='urn:xmpp:reactions:0' id='1'/>".to_owned(),
                "wasr",
            ),
            (
                "chat",
                "<retract xmlns='urn:xmpp:message-retract:1' id='1'/>".to_owned(),
                "wasr",
            ),
            (
                "chat",
                format!("{BODY}<replace xmlns='urn:xmpp:message-correct:0' id='1'/>"),
                "wasr",
            ),
            (
                "chat",
                "<encryption xmlns='urn:xmpp:eme:0' namespace='x'/>".to_owned(),
                "wasr",
            ),
            (
                "normal",
                "<propose xmlns='urn:xmpp:jingle-message:0' id='1'/>".to_owned(),
                "wasr",
            ),
            // XEP-0334 and XEP-0280 §8.
            ("normal", hint("store"), "wasr"),
            ("chat", format!("{TYPING}{}", hint("store")), "wasr"),
            ("chat", format!("{BODY}{}", hint("no-store")), "sr"),
            ("chat", format!("{BODY}{}", hint("no-permanent-store")), "wsr"),
            ("chat", format!("{BODY}{}", hint("no-copy")), "wa"),
            ("chat", format!("{BODY}{PRIVATE}"), "wa"),
            // XEP-0249 and XEP-0045.
            (
                "normal",
                "<x xmlns='jabber:x:conference' jid='room@muc'/>".to_owned(),
                "wasr",
            ),
            ("normal", INVITATION.to_owned(), "wasr"),
            ("chat", format!("{BODY}{OCCUPANT}"), "was"),
            // The message itself is stored already.
            (
                "chat",
                format!("<sent xmlns='urn:xmpp:carbons:2'>{FORWARDED}</sent>"),
                "",
            ),
            (
                "chat",
                format!("<received xmlns='urn:xmpp:carbons:2'>{FORWARDED}</received>"),
                "",
            ),
            (
                "normal",
                format!("<result xmlns='urn:xmpp:mam:2' id='1'>{FORWARDED}</result>"),
                "",
            ),
            ("chat", format!("{BODY}{ASKED_FOR}"), ""),
        ] {
            let xml = format!("<message type='{kind}' from='a@b/c'>{inside}</message>");
            let stanza = Stanza::parse(xml.as_bytes()).unwrap();
            let found: String = [
                ('w', should_store(&stanza)),
                ('a', should_archive(&stanza)),
                ('s', should_copy(&stanza, Carbon::Sent)),
                ('r', should_copy(&stanza, Carbon::Received)),
            ]
            .into_iter()
            .filter_map(|(letter, is_so)| is_so.then_some(letter))
            .collect();
            assert_eq!(found, expected, "{xml}");
        }
    }

    #[test]
    fn chat_states_and_their_copies_are_transient() {
        let copy = |inside: &str| {
            format!(
                "<sent xmlns='urn:xmpp:carbons:2'><forwarded xmlns='urn:xmpp:forward:0'>\
                 <message xmlns='jabber:client' type='chat'>{inside}</message></forwarded></sent>"
            )
        };
        for (kind, inside, expected) in [
            ("chat", TYPING.to_owned(), true),
            ("chat", BODY.to_owned(), false),
            ("chat", format!("{BODY}{}", hint("no-store")), false),
            ("groupchat", TYPING.to_owned(), true),
            ("groupchat", "<subject/>".to_owned(), false),
            ("chat", copy(TYPING), true),
            ("chat", copy(BODY), false),
            (
                "chat",
                format!("<received xmlns='urn:xmpp:receipts' id='1'/>{ASKED_FOR}"),
                false,
            ),
        ] {
            let stanza = Stanza::parse(format!("<message type='{kind}'>{inside}</message>").as_bytes()).unwrap();
            assert_eq!(is_transient(&stanza), expected, "{kind} {inside}");
        }
    }
}
