//! Namespace declarations in scope (Namespaces in XML §6).

use compact_str::CompactString;
use smallvec::SmallVec;

use super::{errors, tag::Attribute};
use crate::{StreamError, ns};

const XMLNS: &[u8] = b"http://www.w3.org/2000/xmlns/";
const CLIENT: &[u8] = ns::CLIENT.as_bytes();
const SERVER: &[u8] = ns::SERVER.as_bytes();
const COMPONENT: &[u8] = ns::COMPONENT.as_bytes();
const STREAM: &[u8] = ns::STREAM.as_bytes();
const XML: &[u8] = ns::XML.as_bytes();

/// An interned namespace.
///
/// `Client` and `Server` are treated as equivalent, because stanza content means the same in `jabber:client` and
/// `jabber:server`. `Server` also covers `jabber:component:accept`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ns {
    None,
    Client,
    Server,
    Stream,
    Xml,
    /// Any other namespace, as a range within `Scope::text`.
    Other {
        start: u32,
        len: u32,
    },
}

#[derive(Clone, Copy)]
struct Binding {
    prefix_start: u32,
    prefix_len: u32,
    ns: Ns,
}

/// Namespace declarations in scope, innermost last.
#[derive(Default)]
pub(super) struct Scope {
    /// Backing storage for prefixes and URIs.
    text: SmallVec<u8, 256>,
    bindings: SmallVec<Binding, 6>,
}

/// Saved state of a [`Scope`], restored when an element ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mark {
    text_len: u32,
    bindings_len: u32,
}

/// Namespaces that an element inherits from the stream root or its parent.
#[derive(Debug, Default, Clone)]
pub(super) struct ParentNamespaces {
    /// The default namespace, or empty if there is none.
    pub(super) default: CompactString,
    /// `(prefix, URI)` pairs.
    pub(super) prefixes: Vec<(CompactString, CompactString)>,
}

impl Scope {
    /// Creates a scope from inherited declarations, and returns it along with the default namespace.
    pub(super) fn with_parent(namespaces: &ParentNamespaces) -> (Self, Ns) {
        let mut scope = Self::default();
        let default = scope.add_parent(namespaces);
        (scope, default)
    }

    /// Adds inherited declarations and returns the default namespace.
    pub(super) fn add_parent(&mut self, namespaces: &ParentNamespaces) -> Ns {
        for (prefix, uri) in &namespaces.prefixes {
            let ns = self.intern(uri.as_bytes());
            self.bind(prefix.as_bytes(), ns);
        }
        self.intern(namespaces.default.as_bytes())
    }

    pub(super) fn mark(&self) -> Mark {
        Mark {
            text_len: to_u32(self.text.len()),
            bindings_len: to_u32(self.bindings.len()),
        }
    }

    pub(super) fn restore(&mut self, mark: Mark) {
        self.text.truncate(mark.text_len as usize);
        self.bindings.truncate(mark.bindings_len as usize);
    }

    /// Binds `prefix` to `uri`. If `prefix` is empty, returns the new default namespace for the caller to track
    /// instead.
    pub(super) fn declare(&mut self, prefix: &[u8], uri: &[u8]) -> Result<Option<Ns>, StreamError> {
        check_declaration(prefix, uri)?;
        let ns = self.intern(uri);
        if prefix.is_empty() {
            return Ok(Some(ns));
        }
        self.bind(prefix, ns);
        Ok(None)
    }

    pub(super) fn prefix_count(&self) -> usize {
        self.bindings.len()
    }

    /// Looks up the innermost binding for `prefix`.
    pub(super) fn resolve(&self, prefix: &[u8]) -> Result<Ns, StreamError> {
        if prefix == b"xml" {
            return Ok(Ns::Xml);
        }
        self.bindings
            .iter()
            .rev()
            .find(|binding| self.slice(binding.prefix_start, binding.prefix_len) == prefix)
            .map(|binding| binding.ns)
            .ok_or_else(|| errors::bad_prefix("undeclared namespace prefix"))
    }

    /// Resolves the prefixes of `attributes`, rejecting any two that expand to the same name.
    pub(super) fn resolve_attributes(&self, attributes: &mut [Attribute<'_>]) -> Result<(), StreamError> {
        for at in 0..attributes.len() {
            let (before, rest) = attributes.split_at_mut(at);
            let attribute = &mut rest[0];
            let prefix = attribute.name.prefix();
            if prefix.is_empty() || prefix == b"xmlns" {
                continue;
            }
            attribute.ns = self.resolve(prefix)?;
            if attribute.ns == Ns::Stream {
                return Err(errors::bad_format("attributes must not be in the stream namespace"));
            }
            let is_same = |other: &Attribute<'_>| {
                other.name.local() == attribute.name.local() && self.is_same(other.ns, attribute.ns)
            };
            if before.iter().any(is_same) {
                return Err(errors::not_well_formed("duplicate attribute"));
            }
        }
        Ok(())
    }

    /// Returns the URI for `ns`, normalizing content namespaces to `jabber:client`.
    pub(super) fn uri(&self, ns: Ns) -> &[u8] {
        match ns {
            Ns::None => b"",
            Ns::Client | Ns::Server => CLIENT,
            Ns::Stream => STREAM,
            Ns::Xml => XML,
            Ns::Other { start, len } => self.slice(start, len),
        }
    }

    /// Compares two namespaces, treating all content namespaces as equal.
    pub(super) fn is_same(&self, one: Ns, other: Ns) -> bool {
        match (one, other) {
            (Ns::Client | Ns::Server, Ns::Client | Ns::Server) => true,
            (Ns::Other { start: a, len: m }, Ns::Other { start: b, len: n }) => {
                m == n && (a == b || self.slice(a, m) == self.slice(b, n))
            }
            _ => one == other,
        }
    }

    fn intern(&mut self, uri: &[u8]) -> Ns {
        match uri {
            b"" => Ns::None,
            CLIENT => Ns::Client,
            SERVER | COMPONENT => Ns::Server,
            STREAM => Ns::Stream,
            XML => Ns::Xml,
            _ => Ns::Other {
                start: self.store(uri),
                len: to_u32(uri.len()),
            },
        }
    }

    fn bind(&mut self, prefix: &[u8], ns: Ns) {
        let binding = Binding {
            prefix_start: self.store(prefix),
            prefix_len: to_u32(prefix.len()),
            ns,
        };
        self.bindings.push(binding);
    }

    fn store(&mut self, text: &[u8]) -> u32 {
        let start = to_u32(self.text.len());
        self.text.extend_from_slice_copy(text);
        start
    }

    fn slice(&self, start: u32, len: u32) -> &[u8] {
        &self.text[start as usize..(start + len) as usize]
    }
}

/// Narrows an offset or length within a single element.
pub(super) fn to_u32(len: usize) -> u32 {
    u32::try_from(len).expect("element is smaller than 4 GiB")
}

/// Validates a declaration (Namespaces in XML §3). We also forbid rebinding the `stream` prefix, because XMPP software
/// relies on its conventional meaning.
fn check_declaration(prefix: &[u8], uri: &[u8]) -> Result<(), StreamError> {
    let is_forbidden = match (prefix, uri) {
        (b"xml", XML) | (b"stream", STREAM) => false,
        (b"xml" | b"xmlns" | b"stream", _) | (_, XML | XMLNS) => true,
        (prefix, b"") => !prefix.is_empty(),
        _ => false,
    };
    if is_forbidden {
        return Err(errors::bad_prefix("forbidden prefix or namespace declaration"));
    }
    Ok(())
}
