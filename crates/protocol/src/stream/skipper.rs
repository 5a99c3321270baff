//! Reads past the rest of a stanza that exceeds a limit, without storing it.
//!
//! Nothing of the rest is used, so it is not checked either: only its tags are counted, to find the end of the stanza.

use smallvec::SmallVec;

use super::{
    fault,
    token::{Search, TokenKind},
};
use crate::StreamError;

/// Bytes that may still belong to the end of a token: of `]]>` and of `/>`.
const TAIL_BYTES: usize = 2;

/// A stanza whose end is searched.
pub(super) struct Skipper {
    /// Number of open elements, the stanza included.
    depth: usize,
    /// Bytes that may still be read past.
    bytes_left: usize,
    search: Search,
    /// First bytes of the current token until its kind is known, then its last ones.
    seen: SmallVec<[u8; 16]>,
}

impl Skipper {
    /// Reads past `bytes_max` bytes at most. `depth` is the number of open elements, and `begun` the part of the current
    /// token that was read already. With no open element, `begun` is the stanza's own start tag.
    pub(super) fn new(depth: usize, bytes_max: usize, mut begun: &[u8]) -> Result<Self, StreamError> {
        let mut skipper = Self {
            depth,
            bytes_left: bytes_max,
            search: Search::Kind,
            seen: SmallVec::new(),
        };
        if depth == 0 {
            skipper.depth = usize::from(!begun.ends_with(b"/>"));
        } else {
            skipper.advance(&mut begun)?;
        }
        Ok(skipper)
    }

    /// Reads past the input, up to the end of the stanza. Returns whether the end was there.
    ///
    /// # Errors
    /// If the stanza does not end within the maximum, or has something that ends every stream.
    pub(super) fn skip(&mut self, input: &mut &[u8]) -> Result<bool, StreamError> {
        self.advance(input)?;
        if self.depth > 0 && self.bytes_left == 0 {
            return Err(fault::too_large());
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

    /// Reads up to the end of the current token or of the window.
    fn step(&mut self, window: &mut &[u8]) -> Result<(), StreamError> {
        if matches!(self.search, Search::Kind) {
            self.seen.push(window[0]);
            *window = &window[1..];
            self.search = Search::begin(&self.seen)?.unwrap_or_default();
            return Ok(());
        }
        let Some(end) = self.search.find(&self.seen, window) else {
            self.keep_tail(window);
            *window = &[];
            return Ok(());
        };
        self.keep_tail(&window[..end]);
        *window = &window[end..];
        self.count(self.search.kind())?;
        self.search = Search::Kind;
        self.seen.clear();
        Ok(())
    }

    fn keep_tail(&mut self, bytes: &[u8]) {
        let tail = &bytes[bytes.len().saturating_sub(TAIL_BYTES)..];
        self.seen.extend_from_slice(tail);
        while self.seen.len() > TAIL_BYTES {
            self.seen.remove(0);
        }
    }

    /// Counts a complete token.
    fn count(&mut self, kind: TokenKind) -> Result<(), StreamError> {
        match kind {
            TokenKind::Start if self.seen.ends_with(b"/>") => {}
            TokenKind::Start => self.depth += 1,
            TokenKind::End => self.depth -= 1,
            TokenKind::Text | TokenKind::CData => {}
            TokenKind::Declaration => return Err(fault::restricted("processing instructions are not allowed")),
        }
        Ok(())
    }
}
