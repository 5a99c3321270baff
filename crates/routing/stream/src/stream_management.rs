//! Stream Management elements for acks and resumption (XEP-0198). The counters are in [`Outbox`](crate::Outbox).

use protocol::{Condition, Element, StreamCondition, StreamError, ns};

use crate::{Connection, HandledCountTooHigh};

/// Writes an ack request, `<r/>`.
pub(crate) fn write_request(connection: &mut dyn Connection) {
    connection.write_xml(b"<r xmlns='urn:xmpp:sm:3'/>");
}

/// Writes an `<a/>` that acks `h` stanzas.
pub(crate) fn write_ack(connection: &mut dyn Connection, h: u32) {
    connection.write_xml(format!("<a xmlns='urn:xmpp:sm:3' h='{h}'/>").as_bytes());
}

/// Parses the `h` attribute of an `<a/>`.
pub(crate) fn handled_count(ack: &Element) -> Result<u32, StreamError> {
    ack.get("h").and_then(|h| h.parse().ok()).ok_or_else(|| {
        let text = "the ack's h attribute must be an unsigned 32-bit integer";
        StreamError::with_text(StreamCondition::BadFormat, text)
    })
}

/// Builds `<resumed/>`, reporting that `h` of the peer's stanzas have been handled.
#[must_use]
pub fn resumed(id: &str, h: u32) -> Element {
    Element::new("resumed", ns::STREAM_MANAGEMENT)
        .attr("previd", id)
        .attr("h", h.to_string())
}

/// Builds `<failed/>` with the given error condition.
#[must_use]
pub fn failed(condition: Condition) -> Element {
    Element::new("failed", ns::STREAM_MANAGEMENT).child(Element::new(condition.as_str(), ns::STANZA_ERRORS))
}

/// Builds `<failed/>` for a stream that cannot be resumed, including its handled count if known (XEP-0198 §5).
#[must_use]
pub fn not_found(h: Option<u32>) -> Element {
    failed(Condition::ItemNotFound).maybe_attr("h", h.map(|h| h.to_string()))
}

/// XEP-0198 §4: the peer acknowledged stanzas that were never sent.
impl From<HandledCountTooHigh> for StreamError {
    fn from(error: HandledCountTooHigh) -> Self {
        let HandledCountTooHigh { h, sent } = error;
        let details = Element::new("handled-count-too-high", ns::STREAM_MANAGEMENT)
            .attr("h", h.to_string())
            .attr("send-count", sent.to_string());
        let text = format!("you acknowledged {h} stanzas, but only {sent} were sent");
        Self::with_text(StreamCondition::UndefinedCondition, text).with_application(details)
    }
}
