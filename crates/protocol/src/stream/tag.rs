//! Strict parsing of one tag (XML 1.0 §3.1).

use std::borrow::Cow;

use smallvec::SmallVec;

use super::{
    Limits, errors,
    name::QName,
    scope::Ns,
    text::{self, is_whitespace},
};
use crate::StreamError;

/// A start tag or an empty-element tag.
pub(super) struct Tag<'a> {
    pub(super) name: QName<'a>,
    pub(super) is_empty: bool,
}

pub(super) type Attributes<'a> = SmallVec<Attribute<'a>, 8>;

/// An attribute borrowed from the input, with its value not yet decoded.
#[derive(Clone, Copy)]
pub(super) struct Attribute<'a> {
    pub(super) name: QName<'a>,
    /// Text between the quotes, in UTF-8.
    pub(super) raw: &'a [u8],
    /// Whether `raw` needs neither decoding nor escaping, so that it can be copied verbatim to the output.
    pub(super) is_plain: bool,
    /// The resolved namespace, filled in once the element's declarations have been processed.
    pub(super) ns: Ns,
}

impl<'a> Attribute<'a> {
    /// If this attribute is a namespace declaration, returns the prefix it declares (empty for the default namespace).
    pub(super) fn declared_prefix(&self) -> Option<&'a [u8]> {
        match self.name.bytes().strip_prefix(b"xmlns")? {
            [] => Some(&[]),
            [b':', prefix @ ..] => Some(prefix),
            _ => None,
        }
    }

    /// Returns the decoded value as UTF-8 bytes.
    pub(super) fn value_bytes(&self) -> Result<Cow<'a, [u8]>, StreamError> {
        if self.is_plain {
            return Ok(Cow::Borrowed(self.raw));
        }
        Ok(match text::decode(self.raw, text::Context::Attribute)? {
            Cow::Borrowed(value) => Cow::Borrowed(value.as_bytes()),
            Cow::Owned(value) => Cow::Owned(value.into_bytes()),
        })
    }

    /// Returns the decoded value.
    pub(super) fn value(&self) -> Result<Cow<'a, str>, StreamError> {
        if self.is_plain {
            return text::from_utf8(self.raw).map(Cow::Borrowed);
        }
        text::decode(self.raw, text::Context::Attribute)
    }
}

impl<'a> Tag<'a> {
    /// Parses a complete tag, including `<` and `>`. `attributes` is an out parameter because it is too large to return
    /// by value.
    pub(super) fn parse(
        bytes: &'a [u8],
        limits: &Limits,
        attributes: &mut Attributes<'a>,
    ) -> Result<Self, StreamError> {
        let (inner, is_empty) = match bytes {
            // This slash cannot belong to an attribute value, since a closing quote would follow it.
            [b'<', inner @ .., b'/', b'>'] => (inner, true),
            [b'<', inner @ .., b'>'] => (inner, false),
            _ => return Err(errors::not_well_formed("unterminated tag")),
        };
        let is_plain = text::is_plain(inner);
        if !is_plain {
            text::from_utf8(inner)?;
        }

        let name = QName::parse_leading(inner)?;
        limits.check_name(name.bytes().len())?;
        let mut rest = &inner[name.bytes().len()..];
        while let Some((attribute, after)) = parse_attribute(rest, is_plain)? {
            push_attribute(attribute, attributes, limits)?;
            rest = after;
        }
        Ok(Self { name, is_empty })
    }
}

/// Reduces a complete start tag to an empty-element tag with only the attributes needed to bounce the stanza.
pub(super) fn minimal_stanza_tag(bytes: &[u8]) -> Result<Vec<u8>, StreamError> {
    let inner = &bytes[1..bytes.len() - 1];
    let inner = inner.strip_suffix(b"/").unwrap_or(inner);
    text::from_utf8(inner)?;
    let (name, mut rest) = inner.split_at(QName::parse_leading(inner)?.bytes().len());
    let mut head = [b"<", name].concat();
    while let Some((attribute, after)) = parse_attribute(rest, false)? {
        if matches!(attribute.name.bytes(), b"xmlns" | b"to" | b"from" | b"id" | b"type") {
            head.extend_from_slice(&rest[..rest.len() - after.len()]);
        }
        rest = after;
    }
    head.extend_from_slice(b"/>");
    Ok(head)
}

fn push_attribute<'a>(
    attribute: Attribute<'a>,
    attributes: &mut Attributes<'a>,
    limits: &Limits,
) -> Result<(), StreamError> {
    limits.check_name(attribute.name.bytes().len())?;
    limits.check_attributes(attributes.len() + 1)?;
    let name = attribute.name.bytes();
    if attributes.iter().any(|other| other.name.bytes() == name) {
        return Err(errors::not_well_formed("duplicate attribute"));
    }
    attributes.push(attribute);
    Ok(())
}

/// Parses the next attribute and returns it with the remaining input, or `None` if there are no more. `is_plain`
/// indicates that the whole tag is printable ASCII that needs no decoding.
fn parse_attribute(text: &[u8], is_plain: bool) -> Result<Option<(Attribute<'_>, &[u8])>, StreamError> {
    let trimmed = skip_whitespace(text);
    if trimmed.is_empty() {
        return Ok(None);
    }
    if trimmed.len() == text.len() {
        return Err(errors::not_well_formed("missing whitespace before attribute"));
    }

    let name = QName::parse_leading(trimmed)?;
    let [b'=', rest @ ..] = skip_whitespace(&trimmed[name.bytes().len()..]) else {
        return Err(errors::not_well_formed("missing attribute value"));
    };
    let [quote @ (b'\'' | b'"'), rest @ ..] = skip_whitespace(rest) else {
        return Err(errors::not_well_formed("attribute value must be quoted"));
    };
    let end = memchr::memchr(*quote, rest).ok_or_else(|| errors::not_well_formed("unterminated attribute value"))?;

    let raw = &rest[..end];
    let attribute = Attribute {
        name,
        raw,
        is_plain: is_plain && (*quote == b'\'' || !raw.contains(&b'\'')),
        ns: Ns::None,
    };
    Ok(Some((attribute, &rest[end + 1..])))
}

fn skip_whitespace(text: &[u8]) -> &[u8] {
    match text {
        [first, ..] if is_whitespace(*first) => {
            let whitespace_len = text.iter().take_while(|&&byte| is_whitespace(byte)).count();
            &text[whitespace_len..]
        }
        _ => text,
    }
}

/// Extracts the name from a complete end tag.
pub(super) fn end_name(bytes: &[u8]) -> &[u8] {
    let inner = &bytes[2..bytes.len() - 1];
    let whitespace_len = inner.iter().rev().take_while(|&&byte| is_whitespace(byte)).count();
    &inner[..inner.len() - whitespace_len]
}
