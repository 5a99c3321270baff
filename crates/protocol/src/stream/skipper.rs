//! Skips the rest of a stanza that exceeds a limit, without buffering it.
//!
//! The skipped bytes are never used, so they are not validated. We only track the nesting depth to find where the
//! stanza ends.

use smallvec::SmallVec;

use super::{
    errors,
    token::{SearchState, TokenKind},
};
use crate::StreamError;

/// Number of trailing bytes retained to recognize `]]>` and `/>` across chunk boundaries.
const TAIL_BYTES: usize = 2;

/// Scans for the end of a rejected stanza.
pub(super) struct Skipper {
    /// Number of open elements, including the stanza itself.
    depth: usize,
    /// How many more bytes may be skipped.
    bytes_left: usize,
    search: SearchState,
    /// The current token's leading bytes until its kind is known, and its trailing bytes after that.
    token_bytes: SmallVec<u8, 16>,
}

impl Skipper {
    /// Creates a skipper that discards at most `max_bytes` bytes.
    ///
    /// `depth` is the number of open elements, and `consumed` is the part of the current token that has already been read.
    /// If `depth` is 0, `consumed` is the stanza's own start tag.
    pub(super) fn new(depth: usize, max_bytes: usize, mut consumed: &[u8]) -> Result<Self, StreamError> {
        let mut skipper = Self {
            depth,
            bytes_left: max_bytes,
            search: SearchState::UnknownKind,
            token_bytes: SmallVec::new(),
        };
        if depth == 0 {
            skipper.depth = usize::from(!consumed.ends_with(b"/>"));
        } else {
            skipper.advance(&mut consumed)?;
        }
        Ok(skipper)
    }

    /// Discards `input` up to the end of the stanza, and returns whether the end was reached.
    ///
    /// # Errors
    /// Fails if the stanza exceeds the skip limit or contains something that is always fatal, such as restricted XML.
    pub(super) fn skip(&mut self, input: &mut &[u8]) -> Result<bool, StreamError> {
        self.advance(input)?;
        if self.depth > 0 && self.bytes_left == 0 {
            return Err(errors::too_large());
        }
        Ok(self.depth == 0)
    }

    fn advance(&mut self, input: &mut &[u8]) -> Result<(), StreamError> {
        let all = *input;
        let allowed = all.len().min(self.bytes_left);
        let mut window = &all[..allowed];
        while self.depth > 0 && !window.is_empty() {
            self.step(&mut window)?;
        }
        let skipped = allowed - window.len();
        self.bytes_left -= skipped;
        *input = &all[skipped..];
        Ok(())
    }

    /// Advances to the end of the current token or the end of `window`, whichever comes first.
    fn step(&mut self, window: &mut &[u8]) -> Result<(), StreamError> {
        if matches!(self.search, SearchState::UnknownKind) {
            self.token_bytes.push(window[0]);
            *window = &window[1..];
            self.search = SearchState::begin(&self.token_bytes)?.unwrap_or_default();
            return Ok(());
        }
        let Some(end) = self.search.find(&self.token_bytes, window) else {
            self.keep_tail(window);
            *window = &[];
            return Ok(());
        };
        self.keep_tail(&window[..end]);
        *window = &window[end..];
        self.update_depth(self.search.kind())?;
        self.search = SearchState::UnknownKind;
        self.token_bytes.clear();
        Ok(())
    }

    fn keep_tail(&mut self, bytes: &[u8]) {
        let tail = &bytes[bytes.len().saturating_sub(TAIL_BYTES)..];
        self.token_bytes.extend_from_slice_copy(tail);
        while self.token_bytes.len() > TAIL_BYTES {
            self.token_bytes.remove(0);
        }
    }

    /// Adjusts the nesting depth after a complete token.
    fn update_depth(&mut self, kind: TokenKind) -> Result<(), StreamError> {
        match kind {
            TokenKind::Start if self.token_bytes.ends_with(b"/>") => {}
            TokenKind::Start => self.depth += 1,
            TokenKind::End => self.depth -= 1,
            TokenKind::Text | TokenKind::CData => {}
            TokenKind::Declaration => return Err(errors::restricted("processing instructions are not allowed")),
        }
        Ok(())
    }
}
