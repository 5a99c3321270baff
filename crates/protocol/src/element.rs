//! A minimal XML tree for inspecting and building payloads. Stanzas that are only routed are never parsed into a tree.

use compact_str::CompactString;

use crate::stream::writer;

/// An XML element with all namespace prefixes resolved. The stream's content namespace is always normalized to
/// `jabber:client` (see [`crate::Child`]).
///
/// Unprefixed attributes and `xml:lang` are keyed by name; other namespaced attributes are keyed as `{namespace}name`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Element {
    /// Local name.
    pub name: CompactString,
    /// Namespace URI, unescaped. Empty if the element has no namespace.
    pub ns: CompactString,
    /// Attributes in document order.
    pub attributes: Vec<(CompactString, CompactString)>,
    /// Text and elements in document order.
    pub nodes: Vec<Node>,
}

/// Content of an [`Element`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Node {
    /// A child element.
    Element(Element),
    /// Character data, unescaped.
    Text(CompactString),
}

impl Element {
    /// Creates an empty element.
    #[must_use]
    pub fn new(name: &str, ns: &str) -> Self {
        Self {
            name: name.into(),
            ns: ns.into(),
            attributes: Vec::new(),
            nodes: Vec::new(),
        }
    }

    /// Sets an attribute.
    #[must_use]
    pub fn attr(mut self, name: &str, value: impl AsRef<str>) -> Self {
        self.set_attr(name, value.as_ref());
        self
    }

    /// Sets an attribute if `value` is `Some`.
    #[must_use]
    pub fn maybe_attr(self, name: &str, value: Option<impl AsRef<str>>) -> Self {
        match value {
            Some(value) => self.attr(name, value),
            None => self,
        }
    }

    /// Appends a child element.
    #[must_use]
    pub fn child(mut self, child: Self) -> Self {
        self.nodes.push(Node::Element(child));
        self
    }

    /// Appends each of `children` in order.
    #[must_use]
    pub fn children_from(mut self, children: impl IntoIterator<Item = Self>) -> Self {
        self.nodes.extend(children.into_iter().map(Node::Element));
        self
    }

    /// Appends a text node.
    #[must_use]
    pub fn text(mut self, text: impl AsRef<str>) -> Self {
        self.nodes.push(Node::Text(text.as_ref().into()));
        self
    }

    /// Sets an attribute in place, replacing any existing value.
    pub fn set_attr(&mut self, name: &str, value: &str) {
        match self.attributes.iter_mut().find(|(key, _)| key == name) {
            Some((_, old)) => *old = value.into(),
            None => self.attributes.push((name.into(), value.into())),
        }
    }

    /// Returns whether the element has the given name and namespace.
    #[must_use]
    pub fn is(&self, name: &str, ns: &str) -> bool {
        self.name == name && self.ns == ns
    }

    /// Returns the value of the attribute `name`, if present.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.attributes
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    /// Iterates over the child elements in document order.
    pub fn elements(&self) -> impl Iterator<Item = &Self> {
        self.nodes.iter().filter_map(|node| match node {
            Node::Element(element) => Some(element),
            Node::Text(_) => None,
        })
    }

    /// Returns the first child element with the given name and namespace.
    #[must_use]
    pub fn find(&self, name: &str, ns: &str) -> Option<&Self> {
        self.elements().find(|element| element.is(name, ns))
    }

    /// Concatenates the element's direct text nodes, ignoring text inside child elements.
    #[must_use]
    pub fn own_text(&self) -> String {
        self.nodes
            .iter()
            .filter_map(|node| match node {
                Node::Text(text) => Some(text.as_str()),
                Node::Element(_) => None,
            })
            .collect()
    }

    /// Appends the element to `out` as canonical XML, assuming that its parent's namespace is `parent_ns`.
    pub fn write(&self, out: &mut Vec<u8>, parent_ns: &str) {
        writer::element(out, self, parent_ns);
    }

    /// Serializes the element as standalone canonical XML, which always declares its namespace.
    #[must_use]
    pub fn to_xml(&self) -> String {
        let mut out = Vec::with_capacity(128);
        writer::document(&mut out, self);
        String::from_utf8(out).expect("writer only emits valid UTF-8")
    }
}
