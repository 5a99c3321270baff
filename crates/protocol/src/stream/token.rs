//! Splits input into tags, text and CDATA sections, regardless of chunk boundaries.
//!
//! Tag ends are found with quick-xml's resumable [`ElementParser`]. A token that lies entirely within the caller's
//! buffer is borrowed, while a partial token is buffered until the rest arrives. No byte is scanned twice.

use std::borrow::Cow;

use quick_xml::parser::{ElementParser, Parser};

use super::errors;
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
pub(super) enum ScanResult<'a> {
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
    partial_token: Vec<u8>,
    search: SearchState,
}

/// Progress in finding the end of the current token.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum SearchState {
    /// More bytes are needed to determine the token's kind.
    #[default]
    UnknownKind,
    /// Looking for the end of a start tag.
    InStartTag(ElementParser),
    /// Looking for the end of any other kind of token.
    InToken(TokenKind),
}

impl Scanner {
    /// Returns whether a partial token is buffered.
    pub(super) fn is_pending(&self) -> bool {
        !self.partial_token.is_empty()
    }

    /// Scans the next token and advances `input` past it. A token longer than `max_bytes` is rejected before the excess
    /// is buffered.
    pub(super) fn next<'a>(&mut self, input: &mut &'a [u8], max_bytes: usize) -> Result<ScanResult<'a>, StreamError> {
        if self.is_pending() {
            return self.resume(input, max_bytes);
        }
        let window = &input[..input.len().min(max_bytes)];
        let Some(mut search) = classify(window)? else {
            return Ok(self.buffer(input, max_bytes));
        };
        match search.find(&[], window) {
            Some(end) => {
                let (bytes, rest) = input.split_at(end);
                *input = rest;
                Ok(ScanResult::Token(search.token(Cow::Borrowed(bytes))))
            }
            None => {
                self.search = search;
                Ok(self.buffer(input, max_bytes))
            }
        }
    }

    /// Returns the buffered part of an incomplete token.
    pub(super) fn into_buffered(self) -> Vec<u8> {
        self.partial_token
    }

    fn resume<'a>(&mut self, input: &mut &'a [u8], max_bytes: usize) -> Result<ScanResult<'a>, StreamError> {
        while matches!(self.search, SearchState::UnknownKind) {
            let Some((first, rest)) = input.split_first() else {
                return Ok(ScanResult::Incomplete);
            };
            self.partial_token.push(*first);
            *input = rest;
            match SearchState::begin(&self.partial_token)? {
                Some(search) => self.search = search,
                None if self.is_too_large(0, max_bytes) => return Ok(ScanResult::TooLarge),
                None => {}
            }
        }

        let window = &input[..input.len().min(max_bytes.saturating_sub(self.partial_token.len()))];
        let Some(end) = self.search.find(&self.partial_token, window) else {
            return Ok(self.buffer(input, max_bytes));
        };
        self.partial_token.extend_from_slice(&input[..end]);
        *input = &input[end..];
        let bytes = std::mem::take(&mut self.partial_token);
        let search = std::mem::take(&mut self.search);
        Ok(ScanResult::Token(search.token(Cow::Owned(bytes))))
    }

    /// Buffers all of `input` as part of an incomplete token, unless that would exceed `max_bytes`.
    fn buffer(&mut self, input: &mut &[u8], max_bytes: usize) -> ScanResult<'static> {
        if self.is_too_large(input.len(), max_bytes) {
            return ScanResult::TooLarge;
        }
        self.partial_token.extend_from_slice(input);
        *input = &[];
        ScanResult::Incomplete
    }

    /// Returns whether appending `additional` bytes leaves no room to complete the token within `max_bytes`.
    fn is_too_large(&self, additional: usize, max_bytes: usize) -> bool {
        self.partial_token.len() + additional >= max_bytes
    }
}

/// Determines a token's kind from its leading bytes. Returns `None` if more bytes are needed.
fn classify(bytes: &[u8]) -> Result<Option<SearchState>, StreamError> {
    Ok(match bytes {
        [] | [b'<'] => None,
        [b'<', b'/', ..] => Some(SearchState::InToken(TokenKind::End)),
        [b'<', b'!', ..] => {
            let prefix_len = bytes.len().min(CDATA.len());
            if bytes[..prefix_len] != CDATA[..prefix_len] {
                return Err(errors::restricted("comments and DTDs are not allowed"));
            }
            (prefix_len == CDATA.len()).then_some(SearchState::InToken(TokenKind::CData))
        }
        [b'<', b'?', ..] => Some(SearchState::InToken(TokenKind::Declaration)),
        // This looks like UTF-16.
        [b'<', 0, ..] => return Err(errors::encoding()),
        [b'<', b'>', ..] => return Err(errors::not_well_formed("missing tag name")),
        [b'<', ..] => Some(SearchState::InStartTag(ElementParser::Outside)),
        _ => Some(SearchState::InToken(TokenKind::Text)),
    })
}

impl SearchState {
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
            Self::UnknownKind => None,
            Self::InStartTag(parser) => parser.feed(chunk).map(|at| at + 1),
            Self::InToken(TokenKind::Text) => memchr::memchr(b'<', chunk),
            Self::InToken(TokenKind::CData) => find_end(b"]]", before, chunk),
            Self::InToken(TokenKind::Declaration) => find_end(b"?", before, chunk),
            Self::InToken(TokenKind::Start | TokenKind::End) => memchr::memchr(b'>', chunk).map(|at| at + 1),
        }
    }

    pub(super) fn kind(self) -> TokenKind {
        match self {
            Self::InToken(kind) => kind,
            Self::UnknownKind | Self::InStartTag(_) => TokenKind::Start,
        }
    }

    fn token(self, bytes: Cow<'_, [u8]>) -> Token<'_> {
        let kind = self.kind();
        Token { kind, bytes }
    }
}

/// Returns the offset just past the first `>` in `chunk` that directly follows `delimiter`, which may straddle `before` and
/// `chunk`.
fn find_end(delimiter: &[u8], before: &[u8], chunk: &[u8]) -> Option<usize> {
    memchr::memchr_iter(b'>', chunk)
        .find(|&at| {
            let in_chunk = &chunk[at.saturating_sub(delimiter.len())..at];
            let missing = delimiter.len() - in_chunk.len();
            delimiter.ends_with(in_chunk) && before.ends_with(&delimiter[..missing])
        })
        .map(|at| at + 1)
}
