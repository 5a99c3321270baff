//! XEP-0424: Message Retraction. An author withdraws a message, and archives replace it with a tombstone.
//!
//! Clients use two forms: `<retract/>`, and the older `<apply-to/>` of XEP-0422 with a `<retract/>` inside.

use jiff::Timestamp;

use super::datetime;
use crate::{Child, Element, Stanza, ns};

/// Feature of archives that replace retracted messages (§3).
pub const TOMBSTONES: &str = "urn:xmpp:message-retract:1#tombstone";

/// Whether the element retracts a message, in either form.
#[must_use]
pub fn is_retraction(child: &Child) -> bool {
    child.is("retract", ns::RETRACT)
        || child.is("apply-to", ns::FASTEN) && child.to_element().find("retract", ns::OLD_RETRACT).is_some()
}

/// The element with which a message retracts another one. Of both forms, it is the new one.
#[must_use]
pub fn find(message: &Stanza) -> Option<&Child> {
    let new = message.find("retract", ns::RETRACT);
    new.or_else(|| message.children.iter().find(|child| is_retraction(child)))
}

/// ID of the message that this one retracts.
#[must_use]
pub fn retracted_id(message: &Stanza) -> Option<String> {
    find(message)?.attr("id")
}

/// ID that the sender has given to a message (XEP-0359 §4). The old form of a retraction names it.
#[must_use]
pub fn origin_id(message: &Stanza) -> Option<String> {
    message.find("origin-id", ns::STANZA_IDS)?.attr("id")
}

/// The old form of the note that replaces `original`, which was retracted at this time.
#[must_use]
pub fn old_note(original: &Stanza, retracted_at: Timestamp) -> Element {
    let id = origin_id(original).map(|id| Element::new("origin-id", ns::STANZA_IDS).attr("id", id));
    Element::new("retracted", ns::OLD_RETRACT)
        .attr("stamp", datetime::format(retracted_at))
        .children_from(id)
}

/// The message that replaces `original` in an archive. `retraction` is the message that retracts it, received at this
/// time.
#[must_use]
pub fn tombstone(original: &Stanza, retraction: &Stanza, retracted_at: Timestamp) -> Stanza {
    let retracted = Element::new("retracted", ns::RETRACT)
        .attr("id", retraction.id.as_deref().unwrap_or_default())
        .attr("stamp", datetime::format(retracted_at));
    let notes = [retracted, old_note(original, retracted_at)];
    Stanza {
        children: notes.iter().map(Child::from_element).collect(),
        ..original.clone()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_tombstone_keeps_the_addresses_and_the_id_only() {
        let parse = |xml: &str| Stanza::parse(xml.as_bytes()).unwrap();
        let original =
            parse("<message type='chat' from='a@b/c' to='d@e' id='1'><body>oops</body><x xmlns='urn:x'/></message>");
        let retraction = parse("<message id='2'><retract xmlns='urn:xmpp:message-retract:1' id='1'/></message>");
        assert_eq!(retracted_id(&retraction).as_deref(), Some("1"));
        assert_eq!(retracted_id(&original), None);
        assert_eq!(
            tombstone(&original, &retraction, Timestamp::UNIX_EPOCH).to_xml(),
            "<message from='a@b/c' to='d@e' id='1' type='chat'>\
             <retracted xmlns='urn:xmpp:message-retract:1' id='2' stamp='1970-01-01T00:00:00Z'/>\
             <retracted xmlns='urn:xmpp:message-retract:0' stamp='1970-01-01T00:00:00Z'/></message>"
        );
    }
}
