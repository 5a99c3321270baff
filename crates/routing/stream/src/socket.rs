//! XMPP over sockets, using `<stream:stream>` framing (RFC 6120 §4).

use std::{
    collections::VecDeque,
    io, mem,
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use protocol::{
    Element, Stanza, StreamError, ns,
    stream::{Frame, Limits, StreamHeader, Tokenizer, writer},
};
use tokio::{
    io::AsyncReadExt,
    time::{Instant, timeout},
};
use transport::Io;

use crate::{
    BoxFuture, Connection, ConnectionError,
    connection::{CLOSE_DRAIN_BYTES, CLOSE_TIMEOUT, MAX_FRAMES, SESSION_READ_BYTES},
};

/// Maximum size of a single read during negotiation.
const NEGOTIATION_READ_BYTES: usize = 8 * 1024;
/// Pending socket data up to this size, typically a TLS session ticket, is coalesced with the next write.
const MAX_TICKET_BYTES: usize = 1024;

/// An XMPP stream over a socket. It holds no buffers while idle.
pub struct SocketConnection {
    io: Io,
    tokenizer: Tokenizer,
    /// Input that has not been parsed yet. Parsing stops after one frame during negotiation, and after [`MAX_FRAMES`]
    /// frames later on.
    unread: BytesMut,
    /// Frames that have been parsed but not yet consumed.
    frames: VecDeque<Frame>,
    /// An error to return once `frames` is drained.
    error: Option<StreamError>,
    output: Vec<u8>,
    last_read: Instant,
    bytes_read: usize,
    bytes_written: usize,
}

impl SocketConnection {
    /// Wraps a socket. `content_ns` is the stream's content namespace, such as `jabber:client` or `jabber:server`.
    #[must_use]
    pub fn new(io: Io, content_ns: &'static str, limits: Limits) -> Self {
        Self {
            io,
            tokenizer: Tokenizer::new(content_ns, limits),
            unread: BytesMut::new(),
            frames: VecDeque::new(),
            error: None,
            output: Vec::new(),
            last_read: Instant::now(),
            bytes_read: 0,
            bytes_written: 0,
        }
    }

    /// Reads more input, flushing the output if the read would block.
    fn poll_fill(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.is_congested() {
            ready!(self.poll_flush(cx))?;
        }
        let read = self.io.poll_fill(cx, &mut self.unread, NEGOTIATION_READ_BYTES);
        if read.is_pending() {
            ready!(self.poll_flush(cx))?;
        }
        read
    }

    fn parse_one(&mut self) -> Result<Option<Frame>, StreamError> {
        let mut input = &self.unread[..];
        let before = input.len();
        let frame = self.tokenizer.next(&mut input);
        let used = before - input.len();
        self.unread.advance(used);
        if self.unread.is_empty() {
            self.unread = BytesMut::new();
        }
        frame
    }

    fn record_read(&mut self, count: usize) {
        self.last_read = Instant::now();
        self.bytes_read += count;
    }

    async fn finish(&mut self) -> io::Result<()> {
        let output = mem::take(&mut self.output);
        self.io.drain().await?;
        // The closing tag and TLS's close_notify are sent in one packet.
        self.io.queue(|batch| batch.extend_from_slice(&output))?;
        self.io.shutdown().await?;
        // Closing with unread input would trigger a TCP reset, which could discard the end of our output.
        let mut rest = [0; 1024];
        let mut budget = CLOSE_DRAIN_BYTES;
        while budget > 0 {
            match self.io.read(&mut rest).await? {
                0 => break,
                count => budget = budget.saturating_sub(count),
            }
        }
        Ok(())
    }
}

impl Connection for SocketConnection {
    fn restart(&mut self) {
        self.tokenizer.restart();
    }

    fn set_limits(&mut self, limits: Limits) {
        self.tokenizer.set_limits(limits);
    }

    fn poll_next_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, ConnectionError>> {
        loop {
            if let Some(frame) = self.parse_one()? {
                return Poll::Ready(Ok(frame));
            }
            match ready!(self.poll_fill(cx))? {
                0 => {
                    ready!(self.poll_flush(cx))?;
                    return Poll::Ready(Err(ConnectionError::Lost(io::ErrorKind::UnexpectedEof.into())));
                }
                count => self.record_read(count),
            }
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self {
            io,
            tokenizer,
            unread,
            frames,
            error,
            ..
        } = self;
        let parse = |mut bytes: &[u8]| {
            while unread.is_empty() && error.is_none() && frames.len() < MAX_FRAMES {
                match tokenizer.next(&mut bytes) {
                    Ok(Some(frame)) => frames.push_back(frame),
                    Ok(None) => break,
                    Err(invalid) => *error = Some(invalid),
                }
            }
            unread.extend_from_slice(bytes);
        };
        match ready!(io.poll_each(cx, SESSION_READ_BYTES, parse))? {
            0 => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            count => {
                self.record_read(count);
                Poll::Ready(Ok(()))
            }
        }
    }

    fn next_parsed(&mut self) -> Option<Result<Frame, StreamError>> {
        if let Some(frame) = self.frames.pop_front() {
            return Some(Ok(frame));
        }
        if self.frames.capacity() > 0 {
            self.frames = VecDeque::new();
        }
        if !self.unread.is_empty() {
            match self.parse_one() {
                Ok(Some(frame)) => return Some(Ok(frame)),
                Ok(None) => {}
                Err(error) => return Some(Err(error)),
            }
        }
        self.error.take().map(Err)
    }

    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.unread.len() < NEGOTIATION_READ_BYTES {
            match ready!(self.io.poll_fill(cx, &mut self.unread, NEGOTIATION_READ_BYTES)) {
                Ok(0) | Err(_) => return Poll::Ready(()),
                Ok(count) => self.record_read(count),
            }
        }
        Poll::Pending
    }

    fn discard_whitespace(&mut self) {
        let is_whitespace = |byte: &&u8| matches!(byte, b' ' | b'\t' | b'\r' | b'\n');
        let count = self.unread.iter().take_while(is_whitespace).count();
        self.unread.advance(count);
    }

    fn has_unread(&self) -> bool {
        !self.unread.is_empty()
    }

    fn is_mid_element(&self) -> bool {
        self.tokenizer.is_partial()
    }

    fn last_read(&self) -> Instant {
        self.last_read
    }

    fn take_bytes_read(&mut self) -> usize {
        mem::take(&mut self.bytes_read)
    }

    fn take_bytes_written(&mut self) -> usize {
        mem::take(&mut self.bytes_written)
    }

    fn write_header(&mut self, header: &StreamHeader) {
        writer::stream_open(&mut self.output, header, self.tokenizer.content_ns());
    }

    fn write_features(&mut self, features: &Element) {
        writer::features(&mut self.output, features);
    }

    fn write_element(&mut self, element: &Element) {
        // Elements always use `jabber:client` internally, regardless of the stream's content namespace.
        element.write(&mut self.output, ns::CLIENT);
    }

    fn write_stanza(&mut self, stanza: &Stanza) {
        stanza.write(&mut self.output);
    }

    fn write_xml(&mut self, element: &[u8]) {
        self.output.extend_from_slice(element);
    }

    fn write_error(&mut self, error: &StreamError) {
        writer::stream_error(&mut self.output, error);
    }

    fn unsent_bytes(&self) -> usize {
        self.output.len() + self.io.pending()
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.output.is_empty() || self.io.pending() > MAX_TICKET_BYTES {
            ready!(self.io.poll_drain(cx))?;
        }
        if self.output.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let output = mem::take(&mut self.output);
        self.bytes_written += output.len();
        self.io.send(|batch| batch.extend_from_slice(&output))?;
        self.io.poll_drain(cx)
    }

    fn can_start_tls(&self) -> bool {
        !self.io.is_encrypted()
    }

    fn into_io(self: Box<Self>) -> Option<Io> {
        Some(self.io)
    }

    fn close(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        self.output.extend_from_slice(writer::STREAM_CLOSE);
        Box::pin(async move {
            // A failure means that the peer is already gone.
            let _ = timeout(CLOSE_TIMEOUT, self.finish()).await;
        })
    }
}
