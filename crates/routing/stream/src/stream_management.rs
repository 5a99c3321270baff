//! XEP-0198: Stream Management. The elements of acknowledgement and resumption; [`Outbox`](crate::Outbox) counts.

use protocol::{Condition, Element, StreamCondition, StreamError, ns};

use crate::{Connection, HandledCountTooHigh};

/// Appends `<r/>`, the request for an acknowledgement.
pub(crate) fn write_request(connection: &mut dyn Connection) {
    connection.write_xml(b"<r xmlns='urn:xmpp:sm:3'/>");
}

/// Appends `<a/>`, the acknowledgement of `h` stanzas.
pub(crate) fn write_ack(connection: &mut dyn Connection, h: u32) {
    connection.write_xml(format!("<a xmlns='urn:xmpp:sm:3' h='{h}'/>").as_bytes());
}

/// Returns the number of stanzas that `<a/>` acknowledges.
pub(crate) fn handled_count(ack: &Element) -> Result<u32, StreamError> {
    ack.get("h").and_then(|h| h.parse().ok()).ok_or_else(|| {
        let text = "an acknowledgement needs h, a 32-bit number";
        StreamError::with_text(StreamCondition::BadFormat, text)
    })
}

/// `<resumed/>` for a peer whose stanzas are handled up to `h`.
#[must_use]
pub fn resumed(id: &str, h: u32) -> Element {
    Element::new("resumed", ns::STREAM_MANAGEMENT)
        .attr("previd", id)
        .attr("h", h.to_string())
}

/// `<failed/>` with its reason.
#[must_use]
pub fn failed(condition: Condition) -> Element {
    Element::new("failed", ns::STREAM_MANAGEMENT).child(Element::new(condition.as_str(), ns::STANZA_ERRORS))
}

/// `<failed/>` for a stream that cannot be resumed, with the number of its handled stanzas if known (XEP-0198 §5).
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
        let text = format!("you acknowledged {h} stanzas, {sent} were sent");
        Self::with_text(StreamCondition::UndefinedCondition, text).with_application(details)
    }
}
