//! Stanzas (RFC 6120 §8): a typed header and a short list of children in canonical XML.
//!
//! Children are reference-counted, so adding, removing and sharing them is cheap. A child is parsed only when a feature
//! needs its content.

use compact_str::CompactString;
use smallvec::SmallVec;

use crate::{
    Element, Jid, StanzaError, StreamCondition, StreamError,
    element::Node,
    ns,
    stream::{self, Frame, Limits, MalformedStanza, writer},
};

mod child;
mod kind;

pub use child::Child;
pub(crate) use kind::Name;
pub use kind::{IqType, Kind, MessageType, PresenceType};

/// A stanza's children. Up to four are stored inline.
pub type Children = SmallVec<Child, 4>;

/// Typical size of a stanza excluding its children, and the minimum that [`Stanza::size`] reports.
const HEADER_BYTES: usize = 256;

/// A message, presence or IQ stanza.
#[derive(Debug, Clone)]
pub struct Stanza {
    /// Message, presence or IQ, with its type.
    pub kind: Kind,
    /// The recipient. `None` addresses the sender's own account.
    pub to: Option<Jid>,
    /// The sender. On client streams, the server stamps this field.
    pub from: Option<Jid>,
    /// The ID chosen by the sender.
    pub id: Option<CompactString>,
    /// The `xml:lang` attribute.
    pub lang: Option<CompactString>,
    /// Payload elements in document order.
    pub children: Children,
}

impl Stanza {
    /// Creates a stanza with no sender, recipient, ID or children.
    #[must_use]
    pub fn new(kind: Kind) -> Self {
        Self {
            kind,
            to: None,
            from: None,
            id: None,
            lang: None,
            children: Children::new(),
        }
    }

    /// Creates an empty message of the given type.
    #[must_use]
    pub fn message(kind: MessageType) -> Self {
        Self::new(Kind::Message(kind))
    }

    /// Creates an empty presence stanza of the given type.
    #[must_use]
    pub fn presence(kind: PresenceType) -> Self {
        Self::new(Kind::Presence(kind))
    }

    /// Creates an empty IQ of the given type.
    #[must_use]
    pub fn iq(kind: IqType) -> Self {
        Self::new(Kind::Iq(kind))
    }

    /// Sets the recipient.
    #[must_use]
    pub fn to(mut self, to: Jid) -> Self {
        self.to = Some(to);
        self
    }

    /// Sets the sender.
    #[must_use]
    pub fn from(mut self, from: Jid) -> Self {
        self.from = Some(from);
        self
    }

    /// Sets the ID.
    #[must_use]
    pub fn id(mut self, id: &str) -> Self {
        self.id = Some(id.into());
        self
    }

    /// Serializes and appends a child.
    #[must_use]
    pub fn child(mut self, child: &Element) -> Self {
        self.children.push(Child::from_element(child));
        self
    }

    /// Returns the first child with the given name and namespace.
    #[must_use]
    pub fn find(&self, name: &str, ns: &str) -> Option<&Child> {
        self.children.iter().find(|child| child.is(name, ns))
    }

    /// Returns whether any child has the given name and namespace.
    #[must_use]
    pub fn has(&self, name: &str, ns: &str) -> bool {
        self.find(name, ns).is_some()
    }

    /// Builds the result for this IQ request, swapping sender and recipient.
    #[must_use]
    pub fn result(&self, payload: Option<&Element>) -> Self {
        let mut reply = self.reply(Kind::Iq(IqType::Result));
        reply.children.extend(payload.map(Child::from_element));
        reply
    }

    /// Builds an error reply that omits the original payload.
    ///
    /// Returns `None` for errors and IQ results, which must never be bounced (RFC 6120 §8.3.1).
    #[must_use]
    pub fn bounce(&self, error: &StanzaError) -> Option<Self> {
        let kind = match self.kind {
            Kind::Message(MessageType::Error) | Kind::Presence(PresenceType::Error) => return None,
            Kind::Iq(IqType::Error | IqType::Result) => return None,
            Kind::Message(_) => Kind::Message(MessageType::Error),
            Kind::Presence(_) => Kind::Presence(PresenceType::Error),
            Kind::Iq(_) => Kind::Iq(IqType::Error),
        };
        let mut reply = self.reply(kind);
        reply.children.push(Child::from_element(&error.to_element()));
        Some(reply)
    }

    fn reply(&self, kind: Kind) -> Self {
        Self {
            kind,
            to: self.from.clone(),
            from: self.to.clone(),
            id: self.id.clone(),
            lang: None,
            children: Children::new(),
        }
    }

    /// Appends the stanza to `out` without an `xmlns`, so that it inherits the stream's content namespace.
    pub fn write(&self, out: &mut Vec<u8>) {
        writer::stanza(out, self, None);
    }

    /// Appends the stanza to `out` with an explicit `jabber:client` namespace, as needed for WebSocket frames,
    /// forwarding (XEP-0297) and storage.
    pub fn write_standalone(&self, out: &mut Vec<u8>) {
        writer::stanza(out, self, Some(ns::CLIENT));
    }

    /// Parses the output of [`Stanza::write`] or [`Stanza::write_standalone`], such as a stored stanza.
    ///
    /// # Errors
    /// Fails unless `xml` is exactly one well-formed stanza.
    pub fn parse(xml: &[u8]) -> Result<Self, StreamError> {
        match stream::parse_stored(xml, Limits::trusted())? {
            Frame::Stanza(stanza) => Ok(stanza),
            Frame::Malformed(MalformedStanza { error, .. }) => Err(StreamError::with_text(
                StreamCondition::InvalidXml,
                error.text.unwrap_or_default(),
            )),
            _ => Err(StreamError::with_text(
                StreamCondition::InvalidXml,
                "element is not a stanza",
            )),
        }
    }

    /// Converts an element, such as one from `<forwarded/>` (XEP-0297) or a BOSH body. Returns `None` if it is not a
    /// stanza.
    ///
    /// # Errors
    /// If the stanza's header is invalid, returns the error to reply with.
    pub fn from_element(element: &Element) -> Option<Result<Self, MalformedStanza>> {
        stream::stanza_from_element(element)
    }

    /// Converts the stanza to a `jabber:client` element, for example to wrap it in `<forwarded/>` (XEP-0297).
    #[must_use]
    pub fn to_element(&self) -> Element {
        let mut element = Element::new(self.kind.name(), ns::CLIENT)
            .maybe_attr("from", self.from.as_ref())
            .maybe_attr("to", self.to.as_ref())
            .maybe_attr("id", self.id.as_deref())
            .maybe_attr("type", self.kind.type_str())
            .maybe_attr("xml:lang", self.lang.as_deref());
        element
            .nodes
            .extend(self.children.iter().map(|child| Node::Element(child.to_element())));
        element
    }

    /// Estimates the stanza's size in bytes, both in memory and on the wire. Used to enforce queue limits.
    #[must_use]
    pub fn size(&self) -> usize {
        let attributes = [
            self.to.as_ref().map(Jid::as_str),
            self.from.as_ref().map(Jid::as_str),
            self.id.as_deref(),
            self.lang.as_deref(),
        ];
        let header = attributes.into_iter().flatten().map(str::len).sum::<usize>();
        // With thousands of tiny children, the list itself takes more memory than their XML.
        let list = if self.children.spilled() {
            self.children.len() * size_of::<Child>()
        } else {
            0
        };
        let children = self.children.iter().map(|child| child.bytes().len()).sum::<usize>();
        header.max(HEADER_BYTES) + list + children
    }

    /// Serializes the stanza as it would appear on a stream, for logs and tests.
    #[must_use]
    pub fn to_xml(&self) -> String {
        let mut out = Vec::with_capacity(256);
        self.write(&mut out);
        String::from_utf8(out).expect("writer only emits valid UTF-8")
    }
}
