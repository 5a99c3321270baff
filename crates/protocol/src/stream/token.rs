//! Splits input into tags, text and CDATA sections, regardless of chunk boundaries.
//!
//! Tag ends are found with quick-xml's resumable [`ElementParser`]. A token that lies entirely within the caller's
//! buffer is borrowed, while a partial token is buffered until the rest arrives. No byte is scanned twice.

use std::borrow::Cow;

use quick_xml::parser::{ElementParser, Parser};

use super::fault;
use crate::StreamError;

const CDATA: &[u8] = b"<![CDATA[";

/// A complete token.
pub(super) struct Token<'a> {
    pub(super) kind: TokenKind,
    /// The raw token, including its delimiters.
    pub(super) bytes: Cow<'a, [u8]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// `<a …>` or `<a …/>`.
    Start,
    /// `</a>`.
    End,
    /// Text up to the next `<`.
    Text,
    /// `<![CDATA[…]]>`.
    CData,
    /// `<?xml …?>`.
    Declaration,
}

/// Result of [`Scanner::next`].
pub(super) enum Scanned<'a> {
    Token(Token<'a>),
    /// All of the input was consumed, and more is needed.
    Incomplete,
    /// The token exceeds the size limit. [`Scanner::into_buffered`] returns the part already consumed.
    TooLarge,
}

/// Incrementally splits a byte stream into tokens.
#[derive(Default)]
pub(super) struct Scanner {
    /// Bytes of an incomplete token.
    stash: Vec<u8>,
    search: Search,
}

/// Progress in finding the end of the current token.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Search {
    /// More bytes are needed to determine the token's kind.
    #[default]
    Kind,
    /// Looking for the end of a start tag.
    Tag(ElementParser),
    /// Looking for the end of any other kind of token.
    End(TokenKind),
}

impl Scanner {
    /// Returns whether a partial token is buffered.
    pub(super) fn is_pending(&self) -> bool {
        !self.stash.is_empty()
    }

    /// Scans the next token and advances `input` past it. A token longer than `bytes_max` is rejected before the excess
    /// is buffered.
    pub(super) fn next<'a>(&mut self, input: &mut &'a [u8], bytes_max: usize) -> Result<Scanned<'a>, StreamError> {
        if self.is_pending() {
            return self.resume(input, bytes_max);
        }
        let window = &input[..input.len().min(bytes_max)];
        let Some(mut search) = classify(window)? else {
            return Ok(self.buffer(input, bytes_max));
        };
        match search.find(&[], window) {
            Some(end) => {
                let (bytes, rest) = input.split_at(end);
                *input = rest;
                Ok(Scanned::Token(search.token(Cow::Borrowed(bytes))))
            }
            None => {
                self.search = search;
                Ok(self.buffer(input, bytes_max))
            }
        }
    }

    /// Returns the buffered part of an incomplete token.
    pub(super) fn into_buffered(self) -> Vec<u8> {
        self.stash
    }

    fn resume<'a>(&mut self, input: &mut &'a [u8], bytes_max: usize) -> Result<Scanned<'a>, StreamError> {
        while matches!(self.search, Search::Kind) {
            let Some((first, rest)) = input.split_first() else {
                return Ok(Scanned::Incomplete);
            };
            self.stash.push(*first);
            *input = rest;
            match Search::begin(&self.stash)? {
                Some(search) => self.search = search,
                None if self.is_too_large(0, bytes_max) => return Ok(Scanned::TooLarge),
                None => {}
            }
        }

        let window = &input[..input.len().min(bytes_max.saturating_sub(self.stash.len()))];
        let Some(end) = self.search.find(&self.stash, window) else {
            return Ok(self.buffer(input, bytes_max));
        };
        self.stash.extend_from_slice(&input[..end]);
        *input = &input[end..];
        let bytes = std::mem::take(&mut self.stash);
        let search = std::mem::take(&mut self.search);
        Ok(Scanned::Token(search.token(Cow::Owned(bytes))))
    }

    /// Buffers all of `input` as part of an incomplete token, unless that would exceed `bytes_max`.
    fn buffer(&mut self, input: &mut &[u8], bytes_max: usize) -> Scanned<'static> {
        if self.is_too_large(input.len(), bytes_max) {
            return Scanned::TooLarge;
        }
        self.stash.extend_from_slice(input);
        *input = &[];
        Scanned::Incomplete
    }

    /// Returns whether a token that is still incomplete after `more` bytes are appended is bound to exceed `bytes_max`.
    fn is_too_large(&self, more: usize, bytes_max: usize) -> bool {
        self.stash.len() + more >= bytes_max
    }
}

/// Determines a token's kind from its leading bytes. Returns `None` if more bytes are needed.
fn classify(bytes: &[u8]) -> Result<Option<Search>, StreamError> {
    Ok(match bytes {
        [] | [b'<'] => None,
        [b'<', b'/', ..] => Some(Search::End(TokenKind::End)),
        [b'<', b'!', ..] => {
            let known = bytes.len().min(CDATA.len());
            if bytes[..known] != CDATA[..known] {
                return Err(fault::restricted("comments and DTDs are not allowed"));
            }
            (known == CDATA.len()).then_some(Search::End(TokenKind::CData))
        }
        [b'<', b'?', ..] => Some(Search::End(TokenKind::Declaration)),
        // This looks like UTF-16.
        [b'<', 0, ..] => return Err(fault::encoding()),
        [b'<', b'>', ..] => return Err(fault::not_well_formed("missing tag name")),
        [b'<', ..] => Some(Search::Tag(ElementParser::Outside)),
        _ => Some(Search::End(TokenKind::Text)),
    })
}

impl Search {
    /// Starts a search from a token's leading bytes. Returns `None` if more bytes are needed to determine its kind.
    pub(super) fn begin(bytes: &[u8]) -> Result<Option<Self>, StreamError> {
        let Some(mut search) = classify(bytes)? else {
            return Ok(None);
        };
        let end = search.find(&[], bytes);
        debug_assert_eq!(end, None, "no token ends within the bytes that identify it");
        Ok(Some(search))
    }

    /// Returns the offset in `chunk` at which the token ends, if it does. `before` holds the token's preceding bytes.
    pub(super) fn find(&mut self, before: &[u8], chunk: &[u8]) -> Option<usize> {
        match self {
            Self::Kind => None,
            Self::Tag(parser) => parser.feed(chunk).map(|at| at + 1),
            Self::End(TokenKind::Text) => memchr::memchr(b'<', chunk),
            Self::End(TokenKind::CData) => find_end(b"]]", before, chunk),
            Self::End(TokenKind::Declaration) => find_end(b"?", before, chunk),
            Self::End(TokenKind::Start | TokenKind::End) => memchr::memchr(b'>', chunk).map(|at| at + 1),
        }
    }

    pub(super) fn kind(self) -> TokenKind {
        match self {
            Self::End(kind) => kind,
            Self::Kind | Self::Tag(_) => TokenKind::Start,
        }
    }

    fn token(self, bytes: Cow<'_, [u8]>) -> Token<'_> {
        let kind = self.kind();
        Token { kind, bytes }
    }
}

/// Returns the offset just past the first `>` in `chunk` that directly follows `mark`, which may straddle `before` and
/// `chunk`.
fn find_end(mark: &[u8], before: &[u8], chunk: &[u8]) -> Option<usize> {
    memchr::memchr_iter(b'>', chunk)
        .find(|&at| {
            let here = &chunk[at.saturating_sub(mark.len())..at];
            let missing = mark.len() - here.len();
            mark.ends_with(here) && before.ends_with(&mark[..missing])
        })
        .map(|at| at + 1)
}
