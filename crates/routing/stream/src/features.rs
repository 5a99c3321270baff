//! Stream features that all streams share (RFC 6120 §4.3.2).

use std::time::Duration;

use protocol::{Element, ns};

/// `<starttls/>` (RFC 6120 §5.4.1).
#[must_use]
pub fn starttls(is_required: bool) -> Element {
    let element = Element::new("starttls", ns::TLS);
    if is_required {
        element.child(Element::new("required", ns::TLS))
    } else {
        element
    }
}

/// XEP-0478: largest accepted element in bytes, and the longest silence that does not end the stream.
#[must_use]
pub fn limits(max_bytes: usize, max_silence: Duration) -> Element {
    let limit = |name, value: String| Element::new(name, ns::STREAM_LIMITS).text(value);
    Element::new("limits", ns::STREAM_LIMITS)
        .child(limit("max-bytes", max_bytes.to_string()))
        .child(limit("idle-seconds", max_silence.as_secs().to_string()))
}

/// `<stream:features/>` with these features.
#[must_use]
pub fn all(features: impl IntoIterator<Item = Element>) -> Element {
    Element::new("features", ns::STREAM).children_from(features)
}
