//! Reads text and attributes from a serialized element without building a tree. The input must be canonical XML, this
//! crate's normalized form (see `Child`).

use std::borrow::Cow;

use super::{
    Limits,
    tag::{Attributes, Tag},
    text::{self, Context},
};

/// Returns the content of a text-only element, or `None` if it has child elements.
pub(crate) fn plain_content(canonical: &[u8]) -> Option<Cow<'_, str>> {
    let xml = std::str::from_utf8(canonical).ok()?;
    // Attribute values in canonical XML have no unescaped `>`.
    let (tag, content) = xml.split_once('>')?;
    if tag.ends_with('/') {
        return Some(Cow::Borrowed(""));
    }
    let (content, end) = content.split_once('<')?;
    if !end.starts_with('/') {
        return None;
    }
    text::decode(content.as_bytes(), Context::Text).ok()
}

/// Returns the value of the attribute `name` on the outermost element.
pub(crate) fn root_attribute(canonical: &[u8], name: &str) -> Option<String> {
    let end = memchr::memchr(b'>', canonical)?;
    let mut attributes = Attributes::new();
    Tag::parse(&canonical[..=end], &Limits::trusted(), &mut attributes).ok()?;
    let attribute = attributes
        .iter()
        .find(|attribute| attribute.name.bytes() == name.as_bytes())?;
    attribute.value().ok().map(Cow::into_owned)
}
