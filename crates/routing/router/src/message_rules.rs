//! Rules that determine which messages are stored offline, archived and carbon-copied.

use protocol::{
    Child, Kind, MessageType, Stanza, ns,
    xep::{
        carbons::{self, Carbon},
        hints::Hint,
        mam,
    },
};

/// Elements that carry encrypted content, in the current and legacy forms of OMEMO and OpenPGP.
const ENCRYPTED_ELEMENTS: [(&str, &str); 4] = [
    ("encrypted", "eu.siacs.conversations.axolotl"),
    ("encrypted", "urn:xmpp:omemo:2"),
    ("openpgp", "urn:xmpp:openpgp:0"),
    ("x", "jabber:x:encrypted"),
];

/// Returns whether a message should be stored: it is a chat or normal message with content and no `no-store` hint
/// (XEP-0334).
///
/// Standalone chat states, headlines, errors and groupchat messages are not stored (XEP-0160 §3). Nor are carbons and
/// query results, which duplicate another message.
#[must_use]
pub fn should_store(stanza: &Stanza) -> bool {
    let Kind::Message(MessageType::Normal | MessageType::Chat) = stanza.kind else {
        return false;
    };
    if Hint::NoStore.is_in(stanza) || is_carbon_or_query_result(stanza) {
        return false;
    }
    stanza.children.iter().any(|child| match child.ns() {
        ns::CLIENT => !matches!(child.name(), "thread" | "subject" | "error") || is_nonempty_subject(child),
        ns::HINTS => child.name() == "store",
        ns::CHAT_STATES | ns::STANZA_IDS => false,
        _ => true,
    })
}

/// Returns whether a message is part of a conversation, and so belongs in the sender's and recipient's archives
/// (XEP-0313 §6.1.1). Other stored messages are only kept until delivery.
#[must_use]
pub fn should_archive(stanza: &Stanza) -> bool {
    should_store(stanza) && !Hint::NoPermanentStore.is_in(stanza) && stanza.children.iter().any(is_conversation_content)
}

/// Returns whether a message is eligible for carbons (XEP-0280 §6.1). Errors follow a separate rule in `carbons`.
pub fn should_carbon_copy(stanza: &Stanza, direction: Carbon) -> bool {
    let is_chat = match stanza.kind {
        Kind::Message(MessageType::Chat) => true,
        Kind::Message(MessageType::Normal) => false,
        _ => return false,
    };
    if carbons::is_private(stanza) || is_carbon_or_query_result(stanza) {
        return false;
    }
    if direction == Carbon::Received && is_from_occupant(stanza) {
        return false;
    }
    is_chat || stanza.children.iter().any(is_chat_payload)
}

/// Returns whether a message only conveys ephemeral state, such as typing, or is a carbon of such a message.
#[must_use]
pub fn is_transient(stanza: &Stanza) -> bool {
    let is_state = |stanza: &Stanza| {
        !is_carbon_or_query_result(stanza) && !should_store(stanza) && !stanza.has("body", ns::CLIENT)
    };
    // Ignore the metadata that rooms and their servers add to every message.
    let is_metadata = |child: &Child| {
        [ns::CHAT_STATES, ns::HINTS, ns::STANZA_IDS, ns::OCCUPANT_ID, ns::DELAY].contains(&child.ns())
            || child.is("thread", ns::CLIENT)
    };
    match stanza.kind {
        Kind::Message(MessageType::Chat) => {
            carbons::unwrap_carbon(stanza).map_or_else(|| is_state(stanza), |(_, copied)| is_state(&copied))
        }
        Kind::Message(MessageType::Groupchat) => stanza.children.iter().all(is_metadata),
        _ => false,
    }
}

/// Returns whether a message has content intended for a human: text, an invitation or a call (XEP-0353). Typing
/// notifications, receipts and the like do not count.
#[must_use]
pub fn has_user_content(message: &Stanza) -> bool {
    message.children.iter().any(is_user_content)
}

/// Returns whether an element is [readable content](has_user_content).
pub(crate) fn is_user_content(child: &Child) -> bool {
    match child.name() {
        "body" => child.is_in(ns::CLIENT),
        "propose" => child.ns().starts_with(ns::JINGLE_MESSAGE_PREFIX),
        "x" if child.is_in(ns::CONFERENCE) => true,
        // An OMEMO message without a payload is only a key exchange.
        "encrypted" if !child.to_element().elements().any(|part| part.name == "payload") => false,
        name => ENCRYPTED_ELEMENTS
            .iter()
            .any(|(element, ns)| *element == name && child.is_in(ns)),
    }
}

/// Returns whether a message is a carbon, or the result of querying an archive or the offline queue (XEP-0013 §2.4).
pub(crate) fn is_carbon_or_query_result(stanza: &Stanza) -> bool {
    carbons::is_carbon(stanza) || is_archive_result(stanza) || stanza.has("offline", ns::OFFLINE)
}

/// Returns whether a message is an archive query result (XEP-0313 §4.2), or the `<fin/>` that follows the results in
/// `urn:xmpp:mam:0`.
pub fn is_archive_result(stanza: &Stanza) -> bool {
    stanza.children.iter().any(mam::is_response_part)
}

/// Returns whether this is a private message from a room occupant, which the room already sends to every joined client.
fn is_from_occupant(stanza: &Stanza) -> bool {
    let is_full_jid = stanza.from.as_ref().is_some_and(|from| !from.is_bare());
    let mut children = stanza.children.iter();
    is_full_jid && children.any(|child| child.is("x", ns::MUC_USER) && !is_invitation(child))
}

/// Returns whether the element is a mediated room invitation (XEP-0045 §7.8.2).
pub(crate) fn is_invitation(child: &Child) -> bool {
    child.is("x", ns::MUC_USER) && child.to_element().find("invite", ns::MUC_USER).is_some()
}

/// Returns whether the element is content that clients display in conversation history.
fn is_conversation_content(child: &Child) -> bool {
    match child.ns() {
        ns::CLIENT => child.name() == "body" || is_nonempty_subject(child),
        ns::HINTS => child.name() == "store",
        ns::RECEIPTS => child.name() == "received",
        ns::MARKERS => child.name() != "markable",
        ns::MUC_USER => is_invitation(child),
        ns::CONFERENCE | ns::ENCRYPTION | ns::REACTIONS | ns::RETRACT | ns::FASTEN => true,
        other => other.starts_with(ns::JINGLE_MESSAGE_PREFIX),
    }
}

/// Returns whether the element is a non-empty subject.
fn is_nonempty_subject(child: &Child) -> bool {
    child.name() == "subject" && !child.text().is_empty()
}

/// Returns whether the element is a payload typically used in instant messaging.
fn is_chat_payload(child: &Child) -> bool {
    matches!(child.ns(), ns::CHAT_STATES | ns::RECEIPTS | ns::MARKERS) || is_conversation_content(child)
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
    const OFFLINE_RESULT: &str = "<offline xmlns='http://jabber.org/protocol/offline'><item node='1'/></offline>";
    const FORWARDED: &str = "<forwarded xmlns='urn:xmpp:forward:0'><message><body>hi</body></message></forwarded>";

    fn hint(name: &str) -> String {
        format!("<{name} xmlns='urn:xmpp:hints'/>")
    }

    /// Expected flags: `w` waits in the offline queue, `a` is archived, `s` is copied when sent, `r` is copied when
    /// received.
    #[test]
    fn messages_are_stored_archived_and_copied_by_kind() {
        for (kind, children, expected) in [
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
            // The original message is already stored.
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
            ("chat", format!("{BODY}{OFFLINE_RESULT}"), ""),
        ] {
            let xml = format!("<message type='{kind}' from='a@b/c'>{children}</message>");
            let stanza = Stanza::parse(xml.as_bytes()).unwrap();
            let found: String = [
                ('w', should_store(&stanza)),
                ('a', should_archive(&stanza)),
                ('s', should_carbon_copy(&stanza, Carbon::Sent)),
                ('r', should_carbon_copy(&stanza, Carbon::Received)),
            ]
            .into_iter()
            .filter_map(|(flag, applies)| applies.then_some(flag))
            .collect();
            assert_eq!(found, expected, "{xml}");
        }
    }

    #[test]
    fn chat_states_and_their_carbons_are_transient() {
        let copy = |children: &str| {
            format!(
                "<sent xmlns='urn:xmpp:carbons:2'><forwarded xmlns='urn:xmpp:forward:0'>\
                 <message xmlns='jabber:client' type='chat'>{children}</message></forwarded></sent>"
            )
        };
        for (kind, children, expected) in [
            ("chat", TYPING.to_owned(), true),
            ("chat", BODY.to_owned(), false),
            ("chat", format!("{BODY}{}", hint("no-store")), false),
            ("groupchat", TYPING.to_owned(), true),
            ("groupchat", "<subject/>".to_owned(), false),
            ("chat", copy(TYPING), true),
            ("chat", copy(BODY), false),
            (
                "chat",
                format!("<received xmlns='urn:xmpp:receipts' id='1'/>{OFFLINE_RESULT}"),
                false,
            ),
        ] {
            let stanza = Stanza::parse(format!("<message type='{kind}'>{children}</message>").as_bytes()).unwrap();
            assert_eq!(is_transient(&stanza), expected, "{kind} {children}");
        }
    }
}
