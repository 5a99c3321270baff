//! Stream features common to all stream types (RFC 6120 §4.3.2).

use std::time::Duration;

use protocol::{Element, ns};

/// Builds the `<starttls/>` feature (RFC 6120 §5.4.1).
#[must_use]
pub fn starttls(is_required: bool) -> Element {
    let element = Element::new("starttls", ns::TLS);
    if is_required {
        element.child(Element::new("required", ns::TLS))
    } else {
        element
    }
}

/// Builds the feature that advertises the maximum element size and idle time (XEP-0478).
#[must_use]
pub fn limits(max_bytes: usize, max_idle: Duration) -> Element {
    let limit = |name, value: String| Element::new(name, ns::STREAM_LIMITS).text(value);
    Element::new("limits", ns::STREAM_LIMITS)
        .child(limit("max-bytes", max_bytes.to_string()))
        .child(limit("idle-seconds", max_idle.as_secs().to_string()))
}

/// Wraps `features` in `<stream:features/>`.
#[must_use]
pub fn all(features: impl IntoIterator<Item = Element>) -> Element {
    Element::new("features", ns::STREAM).children_from(features)
}
