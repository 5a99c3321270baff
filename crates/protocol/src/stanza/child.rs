//! Stanza children, stored as canonical XML.

use bytes::Bytes;

use crate::{
    Element, ns,
    stream::{self, tree},
};

/// A direct child of a stanza, serialized as canonical XML.
///
/// In canonical XML, element names are unprefixed and `xmlns` appears only where the namespace differs from the
/// parent's. Entities are resolved and re-escaped uniformly, empty elements are written as `<a/>`, and a namespaced
/// attribute's prefix is declared on the same element.
///
/// A child in the stream's content namespace (`jabber:client` or `jabber:server`) has no `xmlns`, so the same bytes are
/// valid on both c2s and s2s streams.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Child {
    bytes: Bytes,
    name_len: u32,
    /// Length of the namespace in `bytes`; `u32::MAX` if there is no `xmlns`.
    ns_len: u32,
}

/// Sentinel `ns_len` for a child in the content namespace.
const CONTENT_NS: u32 = u32::MAX;
/// Maximum unused capacity in a child's buffer. Larger buffers are shrunk, because queue limits count only the bytes in
/// use.
const MAX_SPARE_BYTES: usize = 1024;
/// The bytes between an element's name and its namespace in canonical XML.
const XMLNS: &[u8] = b" xmlns='";

impl Child {
    /// Converts an element to canonical XML.
    #[must_use]
    pub fn from_element(element: &Element) -> Self {
        let mut bytes = Vec::with_capacity(96);
        element.write(&mut bytes, ns::CLIENT);
        if bytes.capacity() - bytes.len() > MAX_SPARE_BYTES {
            return Self::from_canonical(Bytes::copy_from_slice(&bytes));
        }
        Self::from_canonical(bytes.into())
    }

    /// Wraps canonical XML produced by this crate's tokenizer or writer, without validating it. For bytes from any
    /// other source, use [`crate::Stanza::parse`] or [`tree::parse`].
    #[must_use]
    pub fn from_canonical(bytes: Bytes) -> Self {
        let name_len = bytes
            .iter()
            .skip(1)
            .take_while(|byte| !matches!(byte, b' ' | b'/' | b'>'))
            .count();
        let ns_len = bytes
            .get(1 + name_len..)
            .and_then(|rest| rest.strip_prefix(XMLNS))
            .and_then(|value| memchr::memchr(b'\'', value));
        let to_u32 = |len: usize| u32::try_from(len).expect("child is smaller than 4 GiB");
        Self::with_lengths(bytes, to_u32(name_len), ns_len.map(to_u32))
    }

    /// Wraps canonical XML whose name and namespace lengths are known. `ns_len` is `None` if there is no `xmlns`.
    pub(crate) fn with_lengths(bytes: Bytes, name_len: u32, ns_len: Option<u32>) -> Self {
        Self {
            bytes,
            name_len,
            ns_len: ns_len.unwrap_or(CONTENT_NS),
        }
    }

    /// Returns the local name.
    #[must_use]
    pub fn name(&self) -> &str {
        as_utf8(self.name_bytes())
    }

    /// Returns the namespace, still XML-escaped. The content namespace is reported as `jabber:client`.
    #[must_use]
    pub fn ns(&self) -> &str {
        as_utf8(self.ns_bytes())
    }

    fn name_bytes(&self) -> &[u8] {
        self.bytes.get(1..1 + self.name_len as usize).unwrap_or_default()
    }

    fn ns_bytes(&self) -> &[u8] {
        if self.ns_len == CONTENT_NS {
            return ns::CLIENT.as_bytes();
        }
        let start = 1 + self.name_len as usize + XMLNS.len();
        self.bytes.get(start..start + self.ns_len as usize).unwrap_or_default()
    }

    /// Returns whether the child has the given name and namespace.
    #[must_use]
    pub fn is(&self, name: &str, ns: &str) -> bool {
        self.name_bytes() == name.as_bytes() && self.ns_bytes() == ns.as_bytes()
    }

    /// Returns whether the child is in the namespace `ns`.
    #[must_use]
    pub fn is_in(&self, ns: &str) -> bool {
        self.ns_bytes() == ns.as_bytes()
    }

    /// Returns the canonical XML.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Parses the child into a tree.
    #[must_use]
    pub fn to_element(&self) -> Element {
        tree::parse(&self.bytes, ns::CLIENT).expect("canonical bytes are well-formed")
    }

    /// Returns the direct text content of a child such as `<body/>`, `<show/>` or `<priority/>`.
    #[must_use]
    pub fn text(&self) -> String {
        match stream::plain_content(&self.bytes) {
            Some(text) => text.into_owned(),
            None => self.to_element().own_text(),
        }
    }

    /// Returns the value of an attribute without parsing the whole child.
    #[must_use]
    pub fn attr(&self, name: &str) -> Option<String> {
        stream::root_attribute(&self.bytes, name)
    }
}

fn as_utf8(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).expect("canonical bytes are UTF-8")
}
