//! Incrementally decodes an XMPP byte stream into frames.

use std::fmt;

use super::{
    Limits, StreamHeader,
    builder::Builder,
    declaration, errors,
    limits::{WHITESPACE_FACTOR, check_limit},
    root::Root,
    scope::ParentNamespaces,
    skipper::Skipper,
    tag,
    text::is_whitespace,
    token::{ScanResult, Scanner, Token, TokenKind},
};
use crate::{Element, Stanza, StanzaError, StreamError};

/// A first-level element, or the stream's opening or closing tag.
#[derive(Debug)]
#[allow(
    clippy::large_enum_variant,
    reason = "most frames are stanzas, and frames are never stored"
)]
pub enum Frame {
    /// The stream's opening tag. Its namespaces have been validated.
    Open(StreamHeader),
    /// A message, presence or IQ in the content namespace.
    Stanza(Stanza),
    /// A stanza that has an invalid header or exceeds a limit. The caller should bounce it and keep reading.
    Malformed(MalformedStanza),
    /// Any other element, such as `<auth/>` or `<r/>`.
    Element(Element),
    /// The stream's closing tag. Any further input is discarded.
    Close,
}

/// A stanza that has an invalid JID, ID or type, or that exceeds a limit. A limit violation is reported without waiting
/// for the end of the stanza.
#[derive(Debug)]
pub struct MalformedStanza {
    /// The stanza, stripped of its children and any invalid attributes.
    pub stanza: Stanza,
    /// The error to bounce the stanza with.
    pub error: StanzaError,
}

/// A strict, incremental parser for one stream. It holds no buffers between elements.
///
/// The input must be namespace-well-formed XML 1.0 in UTF-8, restricted as in RFC 6120 §11; anything else is a stream
/// error. The resulting frames are the same no matter how the input is split into chunks.
pub struct Tokenizer {
    limits: Limits,
    content_ns: &'static str,
    state: State,
    /// Bytes consumed outside any element since the last frame.
    gap_bytes: usize,
    root: Option<Box<Root>>,
    partial: Option<Box<PartialElement>>,
    /// Present while discarding the rest of a stanza that exceeded a limit.
    skipper: Option<Box<Skipper>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// At the start of the stream. Holds the number of byte order mark bytes read so far.
    Start(usize),
    /// After the XML declaration, awaiting the header.
    Header,
    /// After a restart. Leftover whitespace from the previous stream may precede the XML declaration.
    Restarted,
    /// After the stream's opening tag.
    Open,
    /// After the stream's closing tag or an error.
    Closed,
}

/// An incomplete first-level element or header.
struct PartialElement {
    scanner: Scanner,
    builder: Builder,
    /// Total size of the tokens completed so far.
    bytes_consumed: usize,
}

const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

impl Tokenizer {
    /// Creates a tokenizer for a stream with the given content namespace, such as `jabber:client` or `jabber:server`.
    #[must_use]
    pub fn new(content_ns: &'static str, limits: Limits) -> Self {
        Self {
            limits,
            content_ns,
            state: State::Start(0),
            gap_bytes: 0,
            root: None,
            partial: None,
            skipper: None,
        }
    }

    /// Returns the stream's content namespace.
    #[must_use]
    pub fn content_ns(&self) -> &'static str {
        self.content_ns
    }

    /// Replaces the limits, starting with the next first-level element.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Resets the tokenizer to expect a new stream header (RFC 6120 §4.3.3). Unread bytes stay in the caller's `input`.
    pub fn restart(&mut self) {
        *self = Self {
            state: State::Restarted,
            ..Self::new(self.content_ns, self.limits)
        };
    }

    /// Returns whether the tokenizer is in the middle of an element. A sender may idle between elements, but must not
    /// stall inside one.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.partial.is_some() || self.skipper.is_some()
    }

    /// Parses the next frame and advances `input` past it. Returns `None` if `input` is exhausted and more data is
    /// needed.
    ///
    /// # Errors
    /// All errors are fatal to the stream, and any further input is discarded.
    pub fn next(&mut self, input: &mut &[u8]) -> Result<Option<Frame>, StreamError> {
        let frame = self.advance(input);
        if matches!(frame, Err(_) | Ok(Some(Frame::Close))) {
            self.state = State::Closed;
            self.root = None;
        }
        if self.state == State::Closed {
            *input = &[];
        }
        frame
    }

    fn advance(&mut self, input: &mut &[u8]) -> Result<Option<Frame>, StreamError> {
        if let Some(mut skipper) = self.skipper.take()
            && !skipper.skip(input)?
        {
            self.skipper = Some(skipper);
            return Ok(None);
        }

        if let Some(mut partial) = self.partial.take() {
            match self.read(&mut partial, input)? {
                ReadOutcome::Element => return Ok(Some(partial.builder.finish())),
                ReadOutcome::Other(frame) => return Ok(Some(*frame)),
                ReadOutcome::Incomplete => {
                    self.partial = Some(partial);
                    return Ok(None);
                }
                ReadOutcome::Declaration => {}
            }
        }

        while self.skip_whitespace(input)? {
            let mut partial = self.new_partial();
            match self.read(&mut partial, input)? {
                ReadOutcome::Element => return Ok(Some(partial.builder.finish())),
                ReadOutcome::Other(frame) => return Ok(Some(*frame)),
                ReadOutcome::Incomplete => {
                    self.partial = Some(Box::new(partial));
                    return Ok(None);
                }
                ReadOutcome::Declaration => {}
            }
        }
        Ok(None)
    }

    /// Skips whitespace between elements and returns whether a tag follows.
    fn skip_whitespace(&mut self, input: &mut &[u8]) -> Result<bool, StreamError> {
        if self.state == State::Closed {
            return Ok(false);
        }
        self.skip_byte_order_mark(input)?;
        let whitespace = input.iter().take_while(|&&byte| is_whitespace(byte)).count();
        *input = &input[whitespace..];
        self.gap_bytes += whitespace;
        let max = match self.state {
            State::Open => self.limits.stanza_bytes.saturating_mul(WHITESPACE_FACTOR),
            _ => self.limits.stanza_bytes,
        };
        check_limit(self.gap_bytes, max, "too much whitespace")?;

        match (input.first(), self.state) {
            (None, _) => Ok(false),
            (Some(b'<'), _) => Ok(true),
            (Some(_), State::Open) => Err(errors::bad_format("unexpected text between stanzas")),
            // A UTF-16 or UTF-32 stream would start with one of these bytes.
            (Some(0 | 0xfe | 0xff), _) => Err(errors::encoding()),
            _ => Err(errors::not_well_formed("input is not XML")),
        }
    }

    fn skip_byte_order_mark(&mut self, input: &mut &[u8]) -> Result<(), StreamError> {
        let State::Start(read) = &mut self.state else {
            return Ok(());
        };
        if self.gap_bytes > 0 {
            return Ok(());
        }
        while let Some((first, rest)) = input.split_first()
            && BYTE_ORDER_MARK.get(*read) == Some(first)
        {
            *read += 1;
            *input = rest;
        }
        if (1..BYTE_ORDER_MARK.len()).contains(read) && !input.is_empty() {
            return Err(errors::not_well_formed("input is not XML"));
        }
        Ok(())
    }

    /// Starts a new element or header. Any bytes preceding the header count toward its size.
    fn new_partial(&self) -> PartialElement {
        let no_namespaces = ParentNamespaces::default();
        let namespaces = self.root.as_ref().map_or(&no_namespaces, |root| &root.namespaces);
        PartialElement {
            scanner: Scanner::default(),
            builder: Builder::for_stream(namespaces, self.content_ns, self.limits),
            bytes_consumed: if self.state == State::Open { 0 } else { self.gap_bytes },
        }
    }

    fn read(&mut self, partial: &mut PartialElement, input: &mut &[u8]) -> Result<ReadOutcome, StreamError> {
        loop {
            let token = match partial.next_token(input)? {
                ScanResult::Token(token) => token,
                ScanResult::Incomplete => return Ok(ReadOutcome::Incomplete),
                ScanResult::TooLarge => {
                    let consumed = std::mem::take(&mut partial.scanner).into_buffered();
                    let frame = partial.builder.reject_too_large()?;
                    return self.start_skipping(&partial.builder, &consumed, frame);
                }
            };
            match (self.state, token.kind) {
                _ if !partial.builder.is_empty() => {}
                (State::Open, TokenKind::Start) => self.gap_bytes = 0,
                (State::Open, TokenKind::End) => return self.handle_stream_close(&token),
                (State::Open, TokenKind::Declaration) => {
                    return Err(errors::restricted("processing instructions are not allowed"));
                }
                (State::Open, _) => return Err(errors::bad_format("unexpected text between stanzas")),
                (_, TokenKind::Declaration) => return self.handle_declaration(&token),
                (_, TokenKind::Start) => return self.handle_stream_open(&token),
                _ => return Err(errors::not_well_formed("expected a stream header")),
            }
            match partial.builder.feed(&token) {
                Ok(false) => {}
                Ok(true) => return Ok(ReadOutcome::Element),
                Err(error) => {
                    let frame = partial.builder.reject_after_error(&token, error)?;
                    return self.start_skipping(&partial.builder, &token.bytes, frame);
                }
            }
        }
    }

    /// Starts skipping a rejected stanza and yields `frame`, which reports the rejection. `consumed` is the part of the
    /// current token that has already been read.
    fn start_skipping(&mut self, builder: &Builder, consumed: &[u8], frame: Frame) -> Result<ReadOutcome, StreamError> {
        let skipper = Skipper::new(builder.depth(), builder.limits().skipped_bytes, consumed)?;
        self.skipper = Some(Box::new(skipper));
        Ok(ReadOutcome::Other(Box::new(frame)))
    }

    fn handle_declaration(&mut self, token: &Token<'_>) -> Result<ReadOutcome, StreamError> {
        let is_first = matches!(self.state, State::Start(_)) && self.gap_bytes == 0;
        if !is_first && self.state != State::Restarted {
            return Err(errors::restricted("XML declaration must come first"));
        }
        declaration::check(&token.bytes)?;
        self.state = State::Header;
        self.gap_bytes += token.bytes.len();
        Ok(ReadOutcome::Declaration)
    }

    fn handle_stream_open(&mut self, token: &Token<'_>) -> Result<ReadOutcome, StreamError> {
        let (root, header) = Root::open(&token.bytes, self.content_ns, &self.limits)?;
        self.root = Some(Box::new(root));
        self.state = State::Open;
        self.gap_bytes = 0;
        Ok(ReadOutcome::Other(Box::new(Frame::Open(header))))
    }

    fn handle_stream_close(&self, token: &Token<'_>) -> Result<ReadOutcome, StreamError> {
        let root = self.root.as_ref().expect("an open stream has a root");
        if tag::end_name(&token.bytes) != root.name.as_bytes() {
            return Err(errors::not_well_formed("mismatched end tag"));
        }
        Ok(ReadOutcome::Other(Box::new(Frame::Close)))
    }
}

/// Result of [`Tokenizer::read`].
enum ReadOutcome {
    /// A complete first-level element.
    Element,
    /// The stream's opening or closing tag, or a stanza that exceeds a limit.
    Other(Box<Frame>),
    /// An XML declaration, which is not a frame.
    Declaration,
    Incomplete,
}

impl PartialElement {
    fn next_token<'a>(&mut self, input: &mut &'a [u8]) -> Result<ScanResult<'a>, StreamError> {
        let max_bytes = self.builder.limits().stanza_bytes.saturating_sub(self.bytes_consumed);
        let scanned = self.scanner.next(input, max_bytes)?;
        if let ScanResult::Token(token) = &scanned {
            self.bytes_consumed += token.bytes.len();
        }
        Ok(scanned)
    }
}

impl fmt::Debug for Tokenizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokenizer")
            .field("content_ns", &self.content_ns)
            .field("state", &self.state)
            .field("is_partial", &self.is_partial())
            .finish_non_exhaustive()
    }
}
