//! XEP-0280: Message Carbons, which copies messages to an account's other sessions.

use super::{forward, hints::Hint};
use crate::{Child, Element, Jid, Kind, Stanza, ns};

/// Direction of the copied message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Carbon {
    /// The account received the message.
    Received,
    /// Another of the account's sessions sent the message.
    Sent,
}

impl Carbon {
    fn name(self) -> &'static str {
        match self {
            Self::Received => "received",
            Self::Sent => "sent",
        }
    }

    /// Wraps `message` in a carbon for the sessions of `account`. The caller sets the recipient.
    #[must_use]
    pub fn wrap(self, message: &Stanza, account: &Jid) -> Stanza {
        let wrapper = Element::new(self.name(), ns::CARBONS);
        let mut copy = Stanza::new(message.kind).from(account.to_bare());
        copy.children.push(forward::wrap(&wrapper, None, message));
        copy
    }
}

/// Returns whether `message` is a carbon rather than an original.
#[must_use]
pub fn is_carbon(message: &Stanza) -> bool {
    matches!(message.kind, Kind::Message(_)) && message.children.iter().any(is_carbon_wrapper)
}

/// Returns a carbon's direction and original message, or `None` if `message` is not a carbon.
#[must_use]
pub fn unwrap_carbon(message: &Stanza) -> Option<(Carbon, Stanza)> {
    let copy = message.children.iter().find(|child| is_carbon_wrapper(child))?;
    let direction = match copy.name() {
        "sent" => Carbon::Sent,
        _ => Carbon::Received,
    };
    let (copied, _) = forward::unwrap(&copy.to_element())?;
    Some((direction, copied))
}

fn is_carbon_wrapper(child: &Child) -> bool {
    child.is_in(ns::CARBONS) && matches!(child.name(), "received" | "sent")
}

/// Returns whether the sender has excluded `message` from carbons (§8, XEP-0334 §4.3).
#[must_use]
pub fn is_private(message: &Stanza) -> bool {
    message.has("private", ns::CARBONS) || Hint::NoCopy.is_in(message)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn carbon_preserves_message_type_and_content() {
        let message =
            Stanza::parse(b"<message type='chat' from='a@b/c' to='d@e/f' id='1'><body>hi</body></message>").unwrap();
        let account: Jid = "d@e/f".parse().unwrap();
        for (carbon, name) in [(Carbon::Received, "received"), (Carbon::Sent, "sent")] {
            let copy = carbon.wrap(&message, &account);
            assert!(is_carbon(&copy) && !is_carbon(&message));
            let (direction, copied_message) = unwrap_carbon(&copy).unwrap();
            assert_eq!((direction, copied_message.to_xml()), (carbon, message.to_xml()));
            assert!(unwrap_carbon(&message).is_none());
            assert_eq!(
                copy.to_xml(),
                format!(
                    "<message from='d@e' type='chat'><{name} xmlns='urn:xmpp:carbons:2'>\
                     <forwarded xmlns='urn:xmpp:forward:0'><message xmlns='jabber:client' from='a@b/c' to='d@e/f' \
                     id='1' type='chat'><body>hi</body></message></forwarded></{name}></message>"
                )
            );
        }
    }

    #[test]
    fn sender_can_suppress_carbons() {
        for (children, expected) in [
            ("<body>hi</body>", false),
            ("<private xmlns='urn:xmpp:carbons:2'/>", true),
            ("<no-copy xmlns='urn:xmpp:hints'/>", true),
            ("<private xmlns='urn:x'/>", false),
        ] {
            let message = Stanza::parse(format!("<message>{children}</message>").as_bytes()).unwrap();
            assert_eq!(is_private(&message), expected, "{children}");
        }
    }
}
