//! Parsing of a stanza's attributes (RFC 6120 §8.1).

use std::borrow::Cow;

use compact_str::CompactString;

use super::MalformedStanza;
use crate::{
    Child, Children, Condition, Element, IqType, Jid, Kind, MessageType, PresenceType, Stanza, StanzaError, ns,
    stanza::Name,
};

/// Maximum length of a stanza ID. Generated IDs are typically 8 to 64 bytes long.
pub const MAX_ID_BYTES: usize = 1023;
/// Maximum length of a language tag; longer tags are dropped. RFC 5646 §4.4.1 requires support for at least 35 bytes.
pub const MAX_LANG_BYTES: usize = 64;

/// Accumulates the header of the stanza being parsed.
#[derive(Default)]
pub(super) struct HeaderBuilder {
    kind: Option<Kind>,
    to: Option<Jid>,
    from: Option<Jid>,
    id: Option<CompactString>,
    lang: Option<CompactString>,
    has_type: bool,
    /// See [`Limits::repairs_stanzas`](super::Limits::repairs_stanzas).
    repairs: bool,
    /// The first validation error encountered.
    error: Option<Box<StanzaError>>,
}

impl HeaderBuilder {
    pub(super) fn new(name: Name) -> Self {
        let mut head = Self::default();
        head.begin(name, false);
        head
    }

    /// Starts a stanza of the given kind, with a default type.
    pub(super) fn begin(&mut self, name: Name, repairs: bool) {
        self.repairs = repairs;
        self.kind = Some(match name {
            Name::Message => Kind::Message(MessageType::Normal),
            Name::Presence => Kind::Presence(PresenceType::Available),
            Name::Iq => Kind::Iq(IqType::Get),
        });
    }

    pub(super) fn is_presence(&self) -> bool {
        matches!(self.kind, Some(Kind::Presence(_)))
    }

    /// Processes an unprefixed attribute. Unknown attributes are dropped.
    pub(super) fn set_attribute(&mut self, name: &[u8], value: &str) {
        match name {
            // COMPAT(Openfire, 5.1): an empty address counts as absent, and a client's `from` is overwritten anyway.
            b"to" if self.repairs && value.is_empty() => {}
            b"from" if self.repairs => self.from = value.parse().ok(),
            b"to" => self.to = self.parse_jid("to", value),
            b"from" => self.from = self.parse_jid("from", value),
            b"id" if value.len() > MAX_ID_BYTES => self.set_error(Condition::PolicyViolation, "stanza ID is too long"),
            b"id" => self.id = Some(value.into()),
            b"type" => self.set_type(value),
            _ => {}
        }
    }

    /// Processes an `xml:` attribute. Only `xml:lang` is kept.
    pub(super) fn set_xml_attribute(&mut self, local: &[u8], value: &str) {
        if local == b"lang" {
            self.lang = parse_language_tag(value).map(Into::into);
        }
    }

    fn parse_jid(&mut self, name: &str, value: &str) -> Option<Jid> {
        match value.parse() {
            Ok(jid) => Some(jid),
            Err(reason) => {
                self.set_error(Condition::JidMalformed, format!("invalid JID in '{name}': {reason}"));
                None
            }
        }
    }

    fn set_type(&mut self, value: &str) {
        self.has_type = true;
        match &mut self.kind {
            None => {}
            Some(Kind::Message(kind)) => *kind = MessageType::parse(Some(value)),
            // COMPAT(Openfire, 5.1): it treats every unknown type as available. Doing so for a type such as `invisible`
            // would reveal a user who meant to hide.
            Some(Kind::Presence(_)) if self.repairs && matches!(value, "" | "available") => {}
            Some(Kind::Presence(kind)) => match PresenceType::parse(Some(value)) {
                Some(parsed) => *kind = parsed,
                None => self.set_error(Condition::BadRequest, "unknown presence type"),
            },
            Some(Kind::Iq(kind)) => match IqType::parse(Some(value)) {
                Some(parsed) => *kind = parsed,
                None => self.set_error(Condition::BadRequest, "IQ type must be get, set, result or error"),
            },
        }
    }

    fn set_error(&mut self, condition: Condition, text: impl Into<Cow<'static, str>>) {
        self.error
            .get_or_insert_with(|| Box::new(StanzaError::with_text(condition, text)));
    }

    /// Applies the IQ rules (RFC 6120 §8.2.3) to a stanza with the given number of children, then returns the header's
    /// first error, if any.
    pub(super) fn check(&mut self, child_count: usize) -> Option<StanzaError> {
        if let Some(Kind::Iq(kind)) = self.kind {
            if !self.has_type {
                self.set_error(Condition::BadRequest, "IQ must have a type");
            }
            // COMPAT(Openfire, 5.1): a request needs no ID, and children after the first are ignored (see `finish`).
            if self.repairs && kind.is_request() {
                self.id.get_or_insert_default();
            }
            if self.id.is_none() {
                self.set_error(Condition::BadRequest, "IQ must have an ID");
            }
            let has_payload = child_count == 1 || self.repairs && child_count > 1;
            if kind.is_request() && !has_payload {
                self.set_error(Condition::BadRequest, "IQ request must have exactly one child");
            }
        }
        self.error.take().map(|error| *error)
    }

    /// Assembles a stanza from this header and `children`.
    pub(super) fn finish(&mut self, mut children: Children) -> Stanza {
        let kind = self.kind.expect("`begin` sets the stanza kind");
        if matches!(kind, Kind::Iq(IqType::Get | IqType::Set)) {
            children.truncate(1);
        }
        Stanza {
            kind,
            to: self.to.take(),
            from: self.from.take(),
            id: self.id.take(),
            lang: self.lang.take(),
            children,
        }
    }
}

/// Converts an element to a stanza. Returns `None` unless it is a message, presence or IQ in a content namespace.
pub(crate) fn stanza_from_element(element: &Element) -> Option<Result<Stanza, MalformedStanza>> {
    if element.ns != ns::CLIENT && element.ns != ns::SERVER {
        return None;
    }
    let mut head = HeaderBuilder::new(Name::parse(element.name.as_bytes())?);
    for (name, value) in &element.attributes {
        match name.strip_prefix("xml:") {
            Some(local) => head.set_xml_attribute(local.as_bytes(), value),
            None => head.set_attribute(name.as_bytes(), value),
        }
    }
    let children: Children = element.elements().map(Child::from_element).collect();
    Some(match head.check(children.len()) {
        None => Ok(head.finish(children)),
        Some(error) => Err(MalformedStanza {
            stanza: head.finish(Children::new()),
            error,
        }),
    })
}

/// Returns the value if it looks like a language tag.
pub(super) fn parse_language_tag(value: &str) -> Option<&str> {
    let is_tag = !value.is_empty()
        && value.len() <= MAX_LANG_BYTES
        && value.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_tag.then_some(value)
}
