//! XEP-0424: Message Retraction. An author withdraws a message, and archives replace it with a tombstone.
//!
//! Clients use two formats: the current `<retract/>`, and a legacy `<retract/>` wrapped in XEP-0422's `<apply-to/>`.

use jiff::Timestamp;

use super::datetime;
use crate::{Child, Element, Stanza, ns};

/// Disco feature for archives that replace retracted messages with tombstones (§3).
pub const TOMBSTONES: &str = "urn:xmpp:message-retract:1#tombstone";

/// Returns whether `child` is a retraction in either format.
#[must_use]
pub fn is_retraction(child: &Child) -> bool {
    child.is("retract", ns::RETRACT)
        || child.is("apply-to", ns::FASTEN) && child.to_element().find("retract", ns::LEGACY_RETRACT).is_some()
}

/// Returns the retraction element in `message`, preferring the current format if both are present.
#[must_use]
pub fn find(message: &Stanza) -> Option<&Child> {
    let new = message.find("retract", ns::RETRACT);
    new.or_else(|| message.children.iter().find(|child| is_retraction(child)))
}

/// Returns the ID of the message being retracted, or `None` if `message` is not a retraction.
#[must_use]
pub fn retracted_id(message: &Stanza) -> Option<String> {
    find(message)?.attr("id")
}

/// Returns the sender-assigned origin ID (XEP-0359 §4), which legacy retractions use to identify their target.
#[must_use]
pub fn origin_id(message: &Stanza) -> Option<String> {
    message.find("origin-id", ns::STANZA_IDS)?.attr("id")
}

/// Builds the legacy `<retracted/>` marker for the tombstone of `original`.
#[must_use]
pub fn legacy_marker(original: &Stanza, retracted_at: Timestamp) -> Element {
    let id = origin_id(original).map(|id| Element::new("origin-id", ns::STANZA_IDS).attr("id", id));
    Element::new("retracted", ns::LEGACY_RETRACT)
        .attr("stamp", datetime::format(retracted_at))
        .children_from(id)
}

/// Builds the tombstone that replaces `original` in an archive. `retracted_at` is when `retraction` was received.
#[must_use]
pub fn tombstone(original: &Stanza, retraction: &Stanza, retracted_at: Timestamp) -> Stanza {
    let retracted = Element::new("retracted", ns::RETRACT)
        .attr("id", retraction.id.as_deref().unwrap_or_default())
        .attr("stamp", datetime::format(retracted_at));
    let markers = [retracted, legacy_marker(original, retracted_at)];
    Stanza {
        children: markers.iter().map(Child::from_element).collect(),
        ..original.clone()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn tombstone_keeps_header_and_drops_content() {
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
