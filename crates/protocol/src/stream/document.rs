//! Parsing of standalone elements, such as WebSocket messages (RFC 7395 §3.3), stored stanzas and serialized children.

use super::{
    Frame, Limits,
    builder::Builder,
    declaration, errors,
    scope::ParentNamespaces,
    text::is_whitespace,
    token::{ScanResult, Scanner, TokenKind},
};
use crate::{Stanza, StreamError, ns};

/// A stanza with fewer `<` and `=` characters than this cannot trip [`is_too_complex`], even after being rewritten or
/// wrapped.
const COMPLEXITY_CHECK_THRESHOLD: usize = 48;

/// Parses a standalone element, returning a stanza if it is one in `content_ns` and a tree otherwise. If `limits`
/// allows skipping, a stanza that exceeds a limit is returned as [`Frame::Malformed`].
///
/// # Errors
/// Fails if `xml` is not exactly one well-formed element, or if it exceeds a limit and cannot be skipped.
pub fn document(xml: &[u8], content_ns: &'static str, limits: Limits) -> Result<Frame, StreamError> {
    parse_single(
        xml,
        Builder::for_stream(&ParentNamespaces::default(), content_ns, limits),
    )
}

/// Parses a standalone element as if it were on a client stream, so it need not declare the content namespace.
pub(crate) fn parse_stored(xml: &[u8], limits: Limits) -> Result<Frame, StreamError> {
    let namespaces = ParentNamespaces {
        default: ns::CLIENT.into(),
        prefixes: Vec::new(),
    };
    parse_single(xml, Builder::for_stream(&namespaces, ns::CLIENT, limits))
}

/// Returns whether a stanza exceeds the depth or per-tag limits of [`Limits::server`], ignoring its size.
///
/// This can happen when a stanza we accepted is wrapped in another (XEP-0297). Typical stanzas take a fast path that
/// avoids reparsing.
#[must_use]
pub fn is_too_complex(stanza: &Stanza) -> bool {
    let children = stanza.children.iter();
    let markup_counts = children.map(|child| memchr::memchr2_iter(b'<', b'=', child.bytes()).count());
    let limits = Limits {
        stanza_bytes: Limits::trusted().stanza_bytes,
        nodes: Limits::trusted().nodes,
        ..Limits::server()
    };
    markup_counts.sum::<usize>() >= COMPLEXITY_CHECK_THRESHOLD
        && parse_stored(stanza.to_xml().as_bytes(), limits).is_err()
}

/// Passes all tokens of a single element to `builder`.
pub(super) fn parse_single(xml: &[u8], mut builder: Builder) -> Result<Frame, StreamError> {
    let mut rest = xml;
    let mut scanner = Scanner::default();
    loop {
        let max_bytes = builder.limits().stanza_bytes.saturating_sub(xml.len() - rest.len());
        let is_first = rest.len() == xml.len();
        let token = match scanner.next(&mut rest, max_bytes)? {
            ScanResult::Token(token) => token,
            ScanResult::Incomplete => return Err(errors::not_well_formed("unterminated element")),
            ScanResult::TooLarge => return builder.reject_too_large(),
        };
        match token.kind {
            TokenKind::Declaration if is_first => declaration::check(&token.bytes)?,
            TokenKind::Text if builder.is_empty() && token.bytes.iter().copied().all(is_whitespace) => {}
            _ => match builder.feed(&token) {
                Ok(false) => {}
                Ok(true) => break,
                Err(error) => return builder.reject_after_error(&token, error),
            },
        }
    }
    if !rest.iter().copied().all(is_whitespace) {
        return Err(errors::not_well_formed("trailing data after the element"));
    }
    Ok(builder.finish())
}
