//! Serializes trees, stanzas and stream tags as canonical XML, which uses default namespaces only, single-quotes
//! attribute values and escapes only where necessary.

use std::borrow::Cow;

use super::{StreamHeader, text};
use crate::{Element, Stanza, StreamError, element::Node, ns};

/// Closing tag of a stream.
pub const STREAM_CLOSE: &[u8] = b"</stream:stream>";

/// Appends `text`, escaped as element content. Characters not allowed in XML are replaced with U+FFFD.
pub fn escape_text(out: &mut Vec<u8>, text: &str) {
    if text::is_plain(text.as_bytes()) || text::is_canonical_text(text) {
        out.extend_from_slice(text.as_bytes());
    } else {
        escape(out, text, false);
    }
}

/// Appends `value`, escaped for a single-quoted attribute. Characters not allowed in XML are replaced with U+FFFD.
pub fn escape_attribute(out: &mut Vec<u8>, value: &str) {
    if text::is_canonical_attribute(value.as_bytes()) {
        out.extend_from_slice(value.as_bytes());
    } else {
        escape(out, value, true);
    }
}

fn escape(out: &mut Vec<u8>, text: &str, in_attribute: bool) {
    let mut consumed = 0;
    for (at, character) in text.char_indices() {
        let Some(reference) = escape_sequence(character, in_attribute) else {
            continue;
        };
        out.extend_from_slice(&text.as_bytes()[consumed..at]);
        consumed = at;
        // XML 1.0 §2.4: in text, `>` only needs escaping after `]]`. We always escape it in attribute values, so that a
        // tag ends at its first `>`.
        if character == '>' && !in_attribute && !out.ends_with(b"]]") {
            continue;
        }
        out.extend_from_slice(reference.as_bytes());
        consumed += character.len_utf8();
    }
    out.extend_from_slice(&text.as_bytes()[consumed..]);
}

/// Returns the replacement for `character`, or `None` if it can be written as is.
fn escape_sequence(character: char, in_attribute: bool) -> Option<&'static str> {
    Some(match character {
        '<' => "&lt;",
        '>' => "&gt;",
        '&' => "&amp;",
        '\r' => "&#13;",
        '\'' if in_attribute => "&apos;",
        '\n' if in_attribute => "&#10;",
        '\t' if in_attribute => "&#9;",
        _ if text::is_xml_char(character) => return None,
        _ => "\u{fffd}",
    })
}

/// Appends ` name='value'`.
pub fn attribute(out: &mut Vec<u8>, name: &str, value: &str) {
    out.push(b' ');
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"='");
    escape_attribute(out, value);
    out.push(b'\'');
}

/// Appends an element, declaring its namespace only if it differs from `parent_ns`.
pub fn element(out: &mut Vec<u8>, element: &Element, parent_ns: &str) {
    write_element(out, element, element.ns != parent_ns);
}

/// Appends a standalone element, always declaring its namespace.
pub fn document(out: &mut Vec<u8>, element: &Element) {
    write_element(out, element, true);
}

fn write_element(out: &mut Vec<u8>, element: &Element, declare_ns: bool) {
    out.push(b'<');
    out.extend_from_slice(element.name.as_bytes());
    if declare_ns {
        attribute(out, "xmlns", &element.ns);
    }
    write_attributes(out, element);
    write_content(out, element, &element.name, Some(&element.ns));
}

fn write_attributes(out: &mut Vec<u8>, element: &Element) {
    let mut prefixes: Vec<&str> = Vec::new();
    for (name, value) in &element.attributes {
        let Some((uri, local)) = name.strip_prefix('{').and_then(|name| name.rsplit_once('}')) else {
            attribute(out, name, value);
            continue;
        };
        let index = prefixes.iter().position(|declared| *declared == uri);
        let prefix = prefix(index.unwrap_or(prefixes.len()));
        if index.is_none() {
            prefixes.push(uri);
            attribute(out, &format!("xmlns:{prefix}"), uri);
        }
        attribute(out, &format!("{prefix}:{local}"), value);
    }
}

/// Returns the generated prefix for an element's `index`th attribute namespace.
pub(super) fn prefix(index: usize) -> Cow<'static, str> {
    const LETTERS: &str = "abcdefghijklmnopqrstuvw";
    match LETTERS.get(index..=index) {
        Some(ch) => ch.into(),
        None => format!("x{index}").into(),
    }
}

/// Closes the start tag, then appends the content and end tag. `default_ns` is the namespace that children inherit.
fn write_content(out: &mut Vec<u8>, element: &Element, tag: &str, default_ns: Option<&str>) {
    if element.nodes.is_empty() {
        out.extend_from_slice(b"/>");
        return;
    }
    out.push(b'>');
    for node in &element.nodes {
        match node {
            Node::Text(text) => escape_text(out, text),
            Node::Element(child) => write_element(out, child, Some(child.ns.as_str()) != default_ns),
        }
    }
    write_end_tag(out, tag);
}

fn write_end_tag(out: &mut Vec<u8>, tag: &str) {
    out.extend_from_slice(b"</");
    out.extend_from_slice(tag.as_bytes());
    out.push(b'>');
}

/// Appends a stanza, with `xmlns` if `ns` is given.
pub fn stanza(out: &mut Vec<u8>, stanza: &Stanza, ns: Option<&str>) {
    let children: usize = stanza.children.iter().map(|child| child.bytes().len()).sum();
    out.reserve(children + HEADER_BYTES);
    let name = stanza.kind.name();
    out.push(b'<');
    out.extend_from_slice(name.as_bytes());
    let attributes = [
        ("xmlns", ns),
        ("from", stanza.from.as_ref().map(AsRef::as_ref)),
        ("to", stanza.to.as_ref().map(AsRef::as_ref)),
        ("id", stanza.id.as_deref()),
        ("type", stanza.kind.type_str()),
        ("xml:lang", stanza.lang.as_deref()),
    ];
    for (name, value) in attributes {
        if let Some(value) = value {
            attribute(out, name, value);
        }
    }
    if stanza.children.is_empty() {
        out.extend_from_slice(b"/>");
        return;
    }
    out.push(b'>');
    for child in &stanza.children {
        out.extend_from_slice(child.bytes());
    }
    write_end_tag(out, name);
}

/// Estimated size of a stanza's start and end tags.
const HEADER_BYTES: usize = 256;

/// Appends the XML declaration and an initial or response stream header (RFC 6120 §4.7). On s2s streams, the header
/// also declares the `db` prefix (XEP-0220 §2.1).
pub fn stream_open(out: &mut Vec<u8>, header: &StreamHeader, content_ns: &str) {
    out.extend_from_slice(b"<?xml version='1.0'?><stream:stream");
    attribute(out, "xmlns", content_ns);
    attribute(out, "xmlns:stream", ns::STREAM);
    if content_ns == ns::SERVER {
        attribute(out, "xmlns:db", ns::DIALBACK);
    }
    let attributes = [
        ("from", &header.from),
        ("to", &header.to),
        ("id", &header.id),
        ("version", &header.version),
        ("xml:lang", &header.lang),
    ];
    for (name, value) in attributes {
        if let Some(value) = value {
            attribute(out, name, value);
        }
    }
    out.push(b'>');
}

/// Appends `<stream:features>` using the `stream` prefix declared in the header, since some clients require that
/// prefix.
pub fn features(out: &mut Vec<u8>, features: &Element) {
    write_stream_element(out, features, false);
}

/// Appends `<stream:error>` (RFC 6120 §4.9.2) using the `stream` prefix declared in the header, since some clients
/// require that prefix.
pub fn stream_error(out: &mut Vec<u8>, error: &StreamError) {
    write_stream_element(out, &error.to_element(), false);
}

/// Appends a stream element with its own declaration of the `stream` prefix, for WebSocket (RFC 7395 §3.3.3) and BOSH.
pub fn stream_document(out: &mut Vec<u8>, element: &Element) {
    write_stream_element(out, element, true);
}

fn write_stream_element(out: &mut Vec<u8>, element: &Element, declare_prefix: bool) {
    let tag = format!("stream:{}", element.name);
    out.push(b'<');
    out.extend_from_slice(tag.as_bytes());
    if declare_prefix {
        attribute(out, "xmlns:stream", ns::STREAM);
    }
    write_attributes(out, element);
    // A prefixed element does not set the default namespace, so each child must declare its own.
    write_content(out, element, &tag, None);
}
