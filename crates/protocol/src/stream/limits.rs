//! Limits of the parser for one stream. XEP-0478 announces them to the peer.

use super::fault;
use crate::StreamError;

/// Highest possible nesting depth, so that recursion over a tree never exhausts the stack.
pub const DEPTH_CEILING: usize = 128;
/// Nesting depth for XML written by this server: a peer's element may be wrapped a few times.
const OWN_DEPTH: usize = DEPTH_CEILING * 2;
/// Most namespace declarations in scope at once, over all enclosing elements, in multiples of `namespaces`.
const SCOPE_FACTOR: usize = 8;
/// Most white space between first-level elements, in multiples of `stanza_bytes`. Enough for half a year of
/// keep-alives, but not for a flood.
pub(super) const BLANK_FACTOR: usize = 64;

/// Limits that the tokenizer enforces while reading. Exceeding one is a `policy-violation`.
///
/// They also hold for a stanza as this crate writes it again. So the parser accepts what it has passed on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of one first-level element, or of the stream header and everything before it.
    pub stanza_bytes: usize,
    /// Bytes to read past, without storing them, when a stanza exceeds a limit. The stream then continues. 0 ends the
    /// stream instead.
    pub skipped_bytes: usize,
    /// Nesting depth below the stream's root; at most [`DEPTH_CEILING`].
    pub depth: usize,
    /// Elements and text nodes in one first-level element.
    pub nodes: usize,
    /// Attributes of one element, namespace declarations included.
    pub attributes: usize,
    /// Namespace declarations of one element.
    pub namespaces: usize,
    /// Bytes of the name of an element or attribute, prefix included, or of a namespace.
    pub name_bytes: usize,
}

impl Limits {
    /// Limits before authentication; enough for any SASL exchange.
    #[must_use]
    pub const fn before_authentication() -> Self {
        Self {
            stanza_bytes: 8 * 1024,
            skipped_bytes: 0,
            depth: 16,
            nodes: 32,
            attributes: 32,
            namespaces: 16,
            name_bytes: 256,
        }
    }

    /// Limits for an authenticated client.
    #[must_use]
    pub const fn client() -> Self {
        Self {
            stanza_bytes: 256 * 1024,
            skipped_bytes: 0,
            depth: 64,
            nodes: 8192,
            attributes: 128,
            namespaces: 32,
            name_bytes: 1024,
        }
    }

    /// Limits for an authenticated server.
    #[must_use]
    pub const fn server() -> Self {
        Self {
            stanza_bytes: 512 * 1024,
            ..Self::client()
        }
    }

    /// Limits for XML written by this server: only depth and size are limited.
    #[must_use]
    pub const fn own() -> Self {
        Self {
            stanza_bytes: 1 << 30,
            skipped_bytes: 0,
            depth: OWN_DEPTH,
            nodes: usize::MAX,
            attributes: usize::MAX,
            namespaces: usize::MAX,
            name_bytes: usize::MAX,
        }
    }

    /// The same limits, with the depth reduced to [`DEPTH_CEILING`].
    pub(super) fn for_peer(self) -> Self {
        Self {
            depth: self.depth.min(DEPTH_CEILING),
            ..self
        }
    }

    pub(super) fn check_depth(&self, depth: usize) -> Result<(), StreamError> {
        within(depth, self.depth, "elements are nested too deeply")
    }

    pub(super) fn check_nodes(&self, nodes: usize) -> Result<(), StreamError> {
        within(nodes, self.nodes, "a stanza has too many elements and texts")
    }

    pub(super) fn check_attributes(&self, attributes: usize) -> Result<(), StreamError> {
        within(attributes, self.attributes, "an element has too many attributes")
    }

    pub(super) fn check_namespaces(&self, namespaces: usize) -> Result<(), StreamError> {
        within(namespaces, self.namespaces, "an element declares too many namespaces")
    }

    pub(super) fn check_scope(&self, prefixes: usize) -> Result<(), StreamError> {
        let most = self.namespaces.saturating_mul(SCOPE_FACTOR);
        within(prefixes, most, "too many namespaces are declared in nested elements")
    }

    /// Limits the size of the output. A long namespace may have a short prefix, but is written out for each element.
    pub(super) fn check_namespace_bytes(&self, bytes: usize) -> Result<(), StreamError> {
        within(
            bytes,
            self.stanza_bytes,
            "a stanza is too large with its namespaces written out",
        )
    }

    pub(super) fn check_name(&self, bytes: usize) -> Result<(), StreamError> {
        within(bytes, self.name_bytes, "a name is too long")
    }
}

pub(super) fn within(value: usize, most: usize, otherwise: &'static str) -> Result<(), StreamError> {
    if value > most {
        Err(fault::policy(otherwise))
    } else {
        Ok(())
    }
}
