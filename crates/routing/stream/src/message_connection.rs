//! XMPP framing for message-based transports (RFC 7395).
//!
//! Each message contains exactly one element, and `<open/>` and `<close/>` replace the stream's opening and closing
//! tags.

use std::{
    collections::VecDeque,
    future::poll_fn,
    io, mem,
    task::{Context, Poll, ready},
};

use protocol::{
    Element, Stanza, StreamCondition, StreamError, ns,
    stream::{Frame, Limits, StreamHeader, document, writer},
};
use tokio::time::{Instant, timeout};
use transport::Io;

use crate::{
    BoxFuture, Connection, ConnectionError, MessageTransport,
    connection::{CLOSE_DRAIN_BYTES, CLOSE_TIMEOUT, MAX_FRAMES, SESSION_READ_BYTES},
};

/// Maximum amount by which a message may exceed the stanza limit and be bounced without closing the stream.
///
/// Unlike on a socket, the excess must be buffered until the message is complete.
const MAX_SKIPPED_BYTES: usize = 512 * 1024;

/// Returns the maximum message size that a transport must accept under `limits`.
#[must_use]
pub fn max_message_bytes(limits: &Limits) -> usize {
    limits.stanza_bytes + limits.skipped_bytes.min(MAX_SKIPPED_BYTES)
}

/// A `jabber:client` stream over a message transport.
pub struct MessageConnection<T> {
    transport: T,
    limits: Limits,
    /// Frames that have been parsed but not yet consumed.
    frames: VecDeque<Frame>,
    /// An error to return once `frames` is drained.
    error: Option<StreamError>,
    /// Whether the peer has closed the stream.
    is_closed: bool,
    last_read: Instant,
    bytes_read: usize,
    bytes_written: usize,
}

impl<T: MessageTransport> MessageConnection<T> {
    /// Wraps `transport` and sets its message size limit from `limits`.
    #[must_use]
    pub fn new(mut transport: T, limits: Limits) -> Self {
        transport.set_message_limit(max_message_bytes(&limits));
        Self {
            transport,
            limits,
            frames: VecDeque::new(),
            error: None,
            is_closed: false,
            last_read: Instant::now(),
            bytes_read: 0,
            bytes_written: 0,
        }
    }

    /// Receives and parses the next message. Returns `None` if the peer has closed the transport.
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Result<Frame, StreamError>>>> {
        let message = match ready!(self.transport.poll_receive(cx)) {
            Ok(Some(message)) => message,
            Ok(None) => return Poll::Ready(Ok(None)),
            Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
                let error = StreamError::with_text(StreamCondition::PolicyViolation, "the message is too large");
                return Poll::Ready(Ok(Some(Err(error))));
            }
            Err(error) => return Poll::Ready(Err(error)),
        };
        self.last_read = Instant::now();
        self.bytes_read += message.len();
        let frame = parse(&message, self.limits);
        self.is_closed |= matches!(frame, Ok(Frame::Close));
        Poll::Ready(Ok(Some(frame)))
    }

    fn queue(&mut self, message: Vec<u8>) {
        self.bytes_written += message.len();
        self.transport.queue(message);
    }

    /// Waits for the peer's `<close/>`, then closes the transport (RFC 7395 §3.6).
    async fn finish(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.transport.poll_flush(cx)).await?;
        self.bytes_read = 0;
        while !self.is_closed && self.bytes_read < CLOSE_DRAIN_BYTES {
            let frame = poll_fn(|cx| self.poll_frame(cx)).await?;
            if !matches!(frame, Some(Ok(_))) {
                break;
            }
        }
        poll_fn(|cx| self.transport.poll_close(cx)).await
    }
}

/// Parses one message into a frame.
fn parse(message: &[u8], limits: Limits) -> Result<Frame, StreamError> {
    // RFC 7395 §3.3.3: a message must start with `<`. This also rules out whitespace keepalives, for which WebSocket
    // has its own mechanism.
    if message.first() != Some(&b'<') {
        let text = "a message must start with an element";
        return Err(StreamError::with_text(StreamCondition::BadFormat, text));
    }
    Ok(match document(message, ns::CLIENT, limits)? {
        Frame::Element(element) if element.is("open", ns::FRAMING) => Frame::Open(StreamHeader::from_open(&element)),
        Frame::Element(element) if element.is("close", ns::FRAMING) => Frame::Close,
        frame => frame,
    })
}

impl<T: MessageTransport> Connection for MessageConnection<T> {
    fn restart(&mut self) {}

    fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
        self.transport.set_message_limit(max_message_bytes(&limits));
    }

    fn poll_next_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, ConnectionError>> {
        if let Some(frame) = self.next_parsed() {
            return Poll::Ready(frame.map_err(ConnectionError::Stream));
        }
        if self.is_congested() {
            ready!(self.poll_flush(cx))?;
        }
        let frame = self.poll_frame(cx)?;
        if !matches!(frame, Poll::Ready(Some(_))) {
            ready!(self.poll_flush(cx))?;
        }
        Poll::Ready(match ready!(frame) {
            Some(frame) => frame.map_err(ConnectionError::Stream),
            None => Err(ConnectionError::Lost(io::ErrorKind::UnexpectedEof.into())),
        })
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let bytes_before = self.bytes_read;
        while self.error.is_none()
            && self.bytes_read - bytes_before < SESSION_READ_BYTES
            && self.frames.len() < MAX_FRAMES
        {
            match self.poll_frame(cx)? {
                Poll::Ready(Some(Ok(frame))) => self.frames.push_back(frame),
                Poll::Ready(Some(Err(error))) => self.error = Some(error),
                _ if !self.frames.is_empty() => break,
                Poll::Ready(None) => return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(Ok(()))
    }

    fn next_parsed(&mut self) -> Option<Result<Frame, StreamError>> {
        if let Some(frame) = self.frames.pop_front() {
            return Some(Ok(frame));
        }
        if self.frames.capacity() > 0 {
            self.frames = VecDeque::new();
        }
        self.error.take().map(Err)
    }

    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.frames.is_empty() && self.error.is_none() {
            match ready!(self.poll_frame(cx)) {
                Ok(Some(Ok(frame))) => self.frames.push_back(frame),
                Ok(Some(Err(error))) => self.error = Some(error),
                Ok(None) | Err(_) => return Poll::Ready(()),
            }
        }
        Poll::Pending
    }

    /// Does nothing, since there is no whitespace between messages.
    fn discard_whitespace(&mut self) {}

    fn has_unread(&self) -> bool {
        !self.frames.is_empty()
    }

    fn is_mid_element(&self) -> bool {
        self.transport.is_mid_message()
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
        self.write_element(&header.to_open());
    }

    fn write_features(&mut self, features: &Element) {
        let mut message = Vec::new();
        writer::stream_document(&mut message, features);
        self.queue(message);
    }

    fn write_element(&mut self, element: &Element) {
        self.queue(element.to_xml().into_bytes());
    }

    fn write_stanza(&mut self, stanza: &Stanza) {
        let mut message = Vec::new();
        stanza.write_standalone(&mut message);
        self.queue(message);
    }

    fn write_xml(&mut self, element: &[u8]) {
        self.queue(element.to_vec());
    }

    fn write_error(&mut self, error: &StreamError) {
        let mut message = Vec::new();
        writer::stream_document(&mut message, &error.to_element());
        self.queue(message);
    }

    fn unsent_bytes(&self) -> usize {
        self.transport.pending()
    }

    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.transport.poll_flush(cx)
    }

    fn take_write_progress(&mut self) -> bool {
        self.transport.take_write_progress()
    }

    /// Returns `false`, since TLS is handled by the transport (RFC 7395 §3.9).
    fn can_start_tls(&self) -> bool {
        false
    }

    fn into_io(self: Box<Self>) -> Option<Io> {
        None
    }

    fn close(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        self.write_element(&Element::new("close", ns::FRAMING));
        Box::pin(async move {
            // A failure means that the peer is already gone.
            let _ = timeout(CLOSE_TIMEOUT, self.finish()).await;
        })
    }
}
