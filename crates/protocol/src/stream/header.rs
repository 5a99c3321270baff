//! Stream header (RFC 6120 §4.7).

use super::head::parse_language_tag;
use crate::{Element, ns};

/// The attributes of a `<stream:stream>` tag. The tokenizer validates the tag's namespaces, but not these values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamHeader {
    /// The domain the stream is addressed to.
    pub to: Option<String>,
    /// The sender's claimed, unverified identity.
    pub from: Option<String>,
    /// The stream ID, assigned by the receiving entity.
    pub id: Option<String>,
    /// The raw `version` attribute.
    pub version: Option<String>,
    /// The `xml:lang` attribute, if it looks like a language tag.
    pub lang: Option<String>,
}

impl StreamHeader {
    /// Parses `<open/>`, the WebSocket equivalent of a stream header (RFC 7395 §3.4).
    #[must_use]
    pub fn from_open(open: &Element) -> Self {
        let attribute = |name| open.get(name).map(str::to_owned);
        Self {
            to: attribute("to"),
            from: attribute("from"),
            id: attribute("id"),
            version: attribute("version"),
            lang: open.get("xml:lang").and_then(parse_language_tag).map(str::to_owned),
        }
    }

    /// Builds the `<open/>` element for a WebSocket stream.
    #[must_use]
    pub fn to_open(&self) -> Element {
        Element::new("open", ns::FRAMING)
            .maybe_attr("from", self.from.as_ref())
            .maybe_attr("to", self.to.as_ref())
            .maybe_attr("id", self.id.as_ref())
            .maybe_attr("version", self.version.as_ref())
            .maybe_attr("xml:lang", self.lang.as_ref())
    }
}
