//! Parsing of a single element: a WebSocket message (RFC 7395 §3.3), a stored stanza or the bytes of a child.

use super::{
    Frame, Limits,
    builder::Builder,
    declaration, fault,
    scope::ParentNamespaces,
    text::is_blank,
    token::{Scanned, Scanner, TokenKind},
};
use crate::{Stanza, StreamError, ns};

/// A stanza with fewer `<` and `=` exceeds no limit of [`is_too_complex`] by being rewritten or wrapped.
const HARMLESS_MARKS: usize = 48;

/// Parses a single element. Returns a stanza if it is one in `content_ns`, otherwise a tree. A stanza that exceeds a limit
/// is returned as [`Frame::Malformed`] if `limits` allow to skip bytes.
///
/// # Errors
/// If the text is not one well-formed element, or exceeds a limit otherwise.
pub fn document(xml: &[u8], content_ns: &'static str, limits: Limits) -> Result<Frame, StreamError> {
    parse_single(
        xml,
        Builder::for_stream(&ParentNamespaces::default(), content_ns, limits),
    )
}

/// Parses a single element as on a client stream; the content namespace need not be declared.
pub(crate) fn parse_stored(xml: &[u8], limits: Limits) -> Result<Frame, StreamError> {
    let namespaces = ParentNamespaces {
        default: ns::CLIENT.into(),
        prefixes: Vec::new(),
    };
    parse_single(xml, Builder::for_stream(&namespaces, ns::CLIENT, limits))
}

/// Whether a stanza is nested more deeply than [`Limits::server`] allows, or has a tag that exceeds them. An accepted
/// stanza can become so inside of another one (XEP-0297). Sizes do not count. Usual stanzas are not parsed for this.
#[must_use]
pub fn is_too_complex(stanza: &Stanza) -> bool {
    let children = stanza.children.iter();
    let marks = children.map(|child| memchr::memchr2_iter(b'<', b'=', child.bytes()).count());
    let limits = Limits {
        stanza_bytes: Limits::own().stanza_bytes,
        nodes: Limits::own().nodes,
        ..Limits::server()
    };
    marks.sum::<usize>() >= HARMLESS_MARKS && parse_stored(stanza.to_xml().as_bytes(), limits).is_err()
}

/// Passes all tokens of a single element to `builder`.
pub(super) fn parse_single(xml: &[u8], mut builder: Builder) -> Result<Frame, StreamError> {
    let mut rest = xml;
    let mut scanner = Scanner::default();
    loop {
        let bytes_max = builder.limits().stanza_bytes.saturating_sub(xml.len() - rest.len());
        let is_first = rest.len() == xml.len();
        let token = match scanner.next(&mut rest, bytes_max)? {
            Scanned::Token(token) => token,
            Scanned::More => return Err(fault::not_well_formed("the element has no end")),
            Scanned::TooLarge => return builder.refuse_too_large(),
        };
        match token.kind {
            TokenKind::Declaration if is_first => declaration::check(&token.bytes)?,
            TokenKind::Text if builder.is_fresh() && token.bytes.iter().copied().all(is_blank) => {}
            _ => match builder.take(&token) {
                Ok(false) => {}
                Ok(true) => break,
                Err(error) => return builder.refuse_for(&token, error),
            },
        }
    }
    if !rest.iter().copied().all(is_blank) {
        return Err(fault::not_well_formed("there is data after the element"));
    }
    Ok(builder.finish())
}
