//! Summary of a stanza for a push service.

use protocol::{
    Child, IqType, Kind, MessageType, Stanza, ns,
    xep::{
        carbons::{self, Carbon},
        push_notifications::Summary,
    },
};
use router::has_readable_content;

use crate::{PushSettings, PushText};

/// Text in place of the message's own.
const PLACEHOLDER: &str = "New message";
/// Maximum length of a text, in characters. The services of phone vendors take 4 KiB.
const TEXT_MAX_CHARS: usize = 500;

/// XEP-0166: start of a call or a file transfer.
const JINGLE: &str = "urn:xmpp:jingle:1";

/// The summary of a waiting stanza; `None` if the user need not see it now. A copy of a received message (XEP-0280) is
/// announced like the message. The user knows what another client has sent.
pub(super) fn summary(stanza: &Stanza, settings: &PushSettings) -> Option<Summary> {
    match carbons::copied(stanza) {
        Some((Carbon::Received, message)) => summary_of(&message, settings),
        Some((Carbon::Sent, _)) => None,
        None => summary_of(stanza, settings),
    }
}

fn summary_of(stanza: &Stanza, settings: &PushSettings) -> Option<Summary> {
    if !is_for_user(stanza) {
        return None;
    }
    let text = match settings.message_text {
        PushText::None => None,
        PushText::Placeholder => Some(PLACEHOLDER.to_owned()),
        PushText::Full => stanza.find("body", ns::CLIENT).map(Child::text),
    };
    Some(Summary {
        messages: 1,
        sender: stanza.from.clone().filter(|_| settings.has_sender),
        text: text.map(|text| text.chars().take(TEXT_MAX_CHARS).collect()),
    })
}

/// Whether a stanza is a message for a person, or a call. Typing notifications, receipts and the like are not.
fn is_for_user(stanza: &Stanza) -> bool {
    match stanza.kind {
        Kind::Message(MessageType::Normal | MessageType::Chat) => has_readable_content(stanza),
        Kind::Message(MessageType::Groupchat) => stanza.has("body", ns::CLIENT) && !stanza.has("subject", ns::CLIENT),
        Kind::Iq(IqType::Set) => {
            let action = stanza.find("jingle", JINGLE).and_then(|jingle| jingle.attr("action"));
            action.as_deref() == Some("session-initiate")
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_messages_for_a_person_and_calls_are_announced() {
        let message = |kind: &str, inside: &str| format!("<message type='{kind}'>{inside}</message>");
        let omemo = |inside: &str| format!("<encrypted xmlns='eu.siacs.conversations.axolotl'>{inside}</encrypted>");
        let copy = |name: &str, inside: &str| {
            let message = format!("<message xmlns='jabber:client' type='chat'>{inside}</message>");
            let forwarded = format!("<forwarded xmlns='urn:xmpp:forward:0'>{message}</forwarded>");
            format!("<{name} xmlns='urn:xmpp:carbons:2'>{forwarded}</{name}>")
        };
        let jingle = |action: &str| format!("<iq type='set' id='1'><jingle xmlns='{JINGLE}' action='{action}'/></iq>");
        for (xml, expected) in [
            (message("chat", "<body>hi</body>"), true),
            (message("normal", "<body>hi</body>"), true),
            (message("groupchat", "<body>hi</body>"), true),
            (message("groupchat", "<body>hi</body><subject>news</subject>"), false),
            (message("headline", "<body>hi</body>"), false),
            (message("error", "<body>hi</body>"), false),
            (
                message("chat", "<composing xmlns='http://jabber.org/protocol/chatstates'/>"),
                false,
            ),
            (message("chat", "<received xmlns='urn:xmpp:receipts' id='1'/>"), false),
            (
                message("chat", "<displayed xmlns='urn:xmpp:chat-markers:0' id='1'/>"),
                false,
            ),
            (message("chat", "<body xmlns='urn:x'>hi</body>"), false),
            (message("chat", &omemo("<header/><payload>x</payload>")), true),
            (message("chat", &omemo("<header/>")), false),
            (message("chat", "<openpgp xmlns='urn:xmpp:openpgp:0'>x</openpgp>"), true),
            (message("chat", "<x xmlns='jabber:x:encrypted'>x</x>"), true),
            (
                message("chat", "<x xmlns='jabber:x:oob'><url>https://a</url></x>"),
                false,
            ),
            (
                message("normal", "<x xmlns='jabber:x:conference' jid='room@muc.example'/>"),
                true,
            ),
            (
                message("chat", "<propose xmlns='urn:xmpp:jingle-message:0' id='1'/>"),
                true,
            ),
            (
                message("chat", "<retract xmlns='urn:xmpp:jingle-message:0' id='1'/>"),
                false,
            ),
            (message("chat", &copy("received", "<body>hi</body>")), true),
            (message("chat", &copy("received", "")), false),
            (message("chat", &copy("sent", "<body>hi</body>")), false),
            (jingle("session-initiate"), true),
            (jingle("session-terminate"), false),
            (
                "<iq type='get' id='1'><ping xmlns='urn:xmpp:ping'/></iq>".to_owned(),
                false,
            ),
            ("<presence/>".to_owned(), false),
        ] {
            let stanza = Stanza::parse(xml.as_bytes()).unwrap();
            assert_eq!(summary(&stanza, &PushSettings::default()).is_some(), expected, "{xml}");
        }
    }

    #[test]
    fn a_push_service_learns_only_what_the_settings_allow() {
        let long = "é".repeat(TEXT_MAX_CHARS + 1);
        let xml = format!("<message from='romeo@example.org/x'><body>{long}</body></message>");
        let stanza = Stanza::parse(xml.as_bytes()).unwrap();
        for (message_text, has_sender, text) in [
            (PushText::None, false, None),
            (PushText::Placeholder, true, Some(PLACEHOLDER)),
            (PushText::Full, true, Some(&long[..2 * TEXT_MAX_CHARS])),
        ] {
            let settings = PushSettings {
                message_text,
                has_sender,
            };
            let found = summary(&stanza, &settings).unwrap();
            assert_eq!((found.text.as_deref(), found.sender.is_some()), (text, has_sender));
        }
        assert_eq!(PushSettings::default().message_text, PushText::None);
        assert!(!PushSettings::default().has_sender);
    }
}
