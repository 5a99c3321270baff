//! The stream's root element: its namespaces (RFC 6120 §4.8) and attributes.

use compact_str::CompactString;

use super::{
    Limits, StreamHeader, errors,
    head::parse_language_tag,
    scope::{ParentNamespaces, Scope},
    tag::{Attribute, Attributes, Tag},
    text,
};
use crate::{StreamError, ns};

/// State from the stream header that is retained for the lifetime of the stream.
pub(super) struct Root {
    /// Qualified name, for matching the closing tag.
    pub(super) name: CompactString,
    /// Namespaces declared by the root.
    pub(super) namespaces: ParentNamespaces,
}

impl Root {
    /// Parses and validates the stream's opening tag.
    pub(super) fn open(bytes: &[u8], content_ns: &str, limits: &Limits) -> Result<(Self, StreamHeader), StreamError> {
        let mut attributes = Attributes::new();
        let tag = Tag::parse(bytes, limits, &mut attributes)?;
        let namespaces = parse_declarations(&tag, &attributes, limits)?;
        Scope::with_parent(&namespaces).0.resolve_attributes(&mut attributes)?;
        check_names(&tag, &namespaces, content_ns)?;
        if tag.is_empty {
            return Err(errors::bad_format("stream header must not be self-closing"));
        }
        let root = Self {
            name: text::from_utf8(tag.name.bytes())?.into(),
            namespaces,
        };
        Ok((root, parse_header(&attributes)?))
    }
}

fn parse_declarations(
    tag: &Tag<'_>,
    attributes: &[Attribute<'_>],
    limits: &Limits,
) -> Result<ParentNamespaces, StreamError> {
    let mut namespaces = ParentNamespaces::default();
    let (mut scope, _) = Scope::with_parent(&namespaces);
    let mut declared = 0;
    for attribute in attributes {
        let Some(prefix) = attribute.declared_prefix() else {
            continue;
        };
        declared += 1;
        limits.check_namespaces(declared)?;
        let uri = attribute.value()?;
        limits.check_name(uri.len())?;
        if !prefix.is_empty() && tag.name.prefix() == prefix && uri != ns::STREAM {
            return Err(errors::invalid_namespace("invalid stream namespace"));
        }
        scope.declare(prefix, uri.as_bytes())?;
        if prefix.is_empty() {
            namespaces.default = uri.into();
        } else {
            namespaces.prefixes.push((text::from_utf8(prefix)?.into(), uri.into()));
        }
    }
    Ok(namespaces)
}

/// Checks that the root element is `stream` in the streams namespace.
///
/// If the root is prefixed, the default namespace must be the content namespace. Otherwise, each stanza declares the
/// content namespace itself (RFC 6120 §4.8.5).
fn check_names(tag: &Tag<'_>, namespaces: &ParentNamespaces, content_ns: &str) -> Result<(), StreamError> {
    let ns = match tag.name.prefix() {
        [] => namespaces.default.as_str(),
        prefix => namespaces
            .prefixes
            .iter()
            .find(|(declared_prefix, _)| declared_prefix.as_bytes() == prefix)
            .map(|(_, uri)| uri.as_str())
            .ok_or_else(|| errors::bad_prefix("undeclared stream prefix"))?,
    };
    if tag.name.local() != b"stream" {
        return Err(errors::bad_format("expected a stream header"));
    }
    if ns != ns::STREAM {
        return Err(errors::invalid_namespace("invalid stream namespace"));
    }
    if !tag.name.prefix().is_empty() && namespaces.default != content_ns {
        return Err(errors::invalid_namespace("wrong content namespace for this stream"));
    }
    Ok(())
}

fn parse_header(attributes: &[Attribute<'_>]) -> Result<StreamHeader, StreamError> {
    let mut header = StreamHeader::default();
    for attribute in attributes {
        if attribute.declared_prefix().is_some() {
            continue;
        }
        let value = attribute.value()?;
        let field = match attribute.name.bytes() {
            b"to" => &mut header.to,
            b"from" => &mut header.from,
            b"id" => &mut header.id,
            b"version" => &mut header.version,
            b"xml:lang" => {
                header.lang = parse_language_tag(&value).map(Into::into);
                continue;
            }
            _ => continue,
        };
        *field = Some(value.into_owned());
    }
    Ok(header)
}
