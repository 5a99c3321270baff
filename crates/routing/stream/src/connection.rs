//! The `Connection` trait, which hides a transport's framing from the XMPP stream above it.

use std::{
    future::poll_fn,
    io,
    task::{Context, Poll},
    time::Duration,
};

use protocol::{
    Element, Stanza, StanzaError, StreamCondition, StreamError,
    stream::{Frame, Limits, StreamHeader},
};
use tokio::time::Instant;
use transport::Io;

use crate::BoxFuture;

/// Maximum number of bytes read and parsed per `poll_read` call.
pub(crate) const SESSION_READ_BYTES: usize = 64 * 1024;
/// Maximum number of buffered frames. A parsed frame can be a hundred times larger than its XML.
pub(crate) const MAX_FRAMES: usize = 1000;
/// High-water mark for buffered output, at which the stream stops reading input and draining its inbox.
pub(crate) const OUTPUT_HIGH_WATER_MARK: usize = 64 * 1024;
/// Time to wait for the peer's closing tag after sending ours (RFC 6120 §4.4).
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of bytes read and discarded while closing a stream.
pub(crate) const CLOSE_DRAIN_BYTES: usize = 256 * 1024;

/// A fatal error on a connection.
#[derive(Debug)]
pub enum ConnectionError {
    /// The peer or the network closed the connection.
    Lost(io::Error),
    /// The peer caused a stream error, which has yet to be sent to it.
    Stream(StreamError),
}

impl ConnectionError {
    /// Creates a `policy-violation` stream error, typically for an element that is not allowed in the current state.
    #[must_use]
    pub fn policy_violation(text: &'static str) -> Self {
        Self::Stream(StreamError::with_text(StreamCondition::PolicyViolation, text))
    }
}

impl From<StreamError> for ConnectionError {
    fn from(error: StreamError) -> Self {
        Self::Stream(error)
    }
}

impl From<io::Error> for ConnectionError {
    fn from(error: io::Error) -> Self {
        Self::Lost(error)
    }
}

/// A connection that carries one XMPP stream, parsing incoming frames and batching outgoing ones.
///
/// There are two ways to read. During negotiation, [`Connection::poll_next_frame`] returns one frame at a time, because
/// each may change how the next is parsed. An established stream calls [`Connection::poll_read`] and then
/// [`Connection::next_parsed`] until it returns `None`.
///
/// The `write_*` methods only append to the output buffer, which [`Connection::poll_flush`] sends. An idle connection
/// holds no buffers.
pub trait Connection: Send + 'static {
    /// Resets the parser to expect a new stream header (RFC 6120 §4.3.3).
    fn restart(&mut self);

    /// Sets the parser limits, starting with the next element.
    fn set_limits(&mut self, limits: Limits);

    /// Polls for the next frame, flushing the output if none is available yet.
    fn poll_next_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, ConnectionError>>;

    /// Reads and parses all available input, up to a limit.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Returns the next buffered frame without performing I/O.
    fn next_parsed(&mut self) -> Option<Result<Frame, StreamError>>;

    /// Polls for the peer closing the connection, buffering a limited amount of input in the meantime.
    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()>;

    /// Discards buffered whitespace that follows the last frame.
    fn discard_whitespace(&mut self);

    /// Returns whether any input is buffered beyond the last frame.
    fn has_unread(&self) -> bool;

    /// Returns whether an element has been only partially received.
    fn is_mid_element(&self) -> bool;

    /// Returns the time at which data was last received.
    fn last_read(&self) -> Instant;

    /// Returns the number of bytes read since the last call.
    fn take_bytes_read(&mut self) -> usize;

    /// Returns the number of bytes written since the last call.
    fn take_bytes_written(&mut self) -> usize;

    /// Appends the stream header.
    fn write_header(&mut self, header: &StreamHeader);

    /// Appends `<stream:features/>`.
    fn write_features(&mut self, features: &Element);

    /// Appends an element other than a stanza.
    fn write_element(&mut self, element: &Element);

    /// Appends a stanza.
    fn write_stanza(&mut self, stanza: &Stanza);

    /// Appends one complete, already serialized element, which must declare its namespace.
    fn write_xml(&mut self, element: &[u8]);

    /// Appends a stream error. [`Connection::close`] must follow.
    fn write_error(&mut self, error: &StreamError);

    /// Returns the number of output bytes still buffered in this process.
    fn unsent_bytes(&self) -> usize;

    /// Returns whether the output buffer has reached its high-water mark, so that the caller should stop writing.
    fn is_congested(&self) -> bool {
        self.unsent_bytes() >= OUTPUT_HIGH_WATER_MARK
    }

    /// Flushes the output. Completes once the kernel has accepted all of it.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Returns whether the peer has received any output since the last call.
    ///
    /// This matters only if [`Connection::poll_flush`] waits for the peer, as with BOSH, where a steady supply of
    /// output can keep the flush from ever completing.
    fn take_write_progress(&mut self) -> bool {
        false
    }

    /// Returns whether STARTTLS is possible, which requires an unencrypted socket.
    fn can_start_tls(&self) -> bool;

    /// Returns the underlying socket for a TLS handshake, or `None` for other transports.
    fn into_io(self: Box<Self>) -> Option<Io>;

    /// Flushes the output, closes the stream (RFC 6120 §4.4) and waits a few seconds for the peer to do the same.
    fn close(self: Box<Self>) -> BoxFuture<'static, ()>;
}

impl dyn Connection + '_ {
    /// Waits for the next frame. This is a cancel-safe wrapper around [`Connection::poll_next_frame`].
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost or the input causes a stream error.
    pub async fn next_frame(&mut self) -> Result<Frame, ConnectionError> {
        poll_fn(|cx| self.poll_next_frame(cx)).await
    }

    /// Waits for the peer to disconnect. This is a cancel-safe wrapper around [`Connection::poll_closed`].
    pub async fn closed(&mut self) {
        poll_fn(|cx| self.poll_closed(cx)).await;
    }

    /// Flushes the output. This is a cancel-safe wrapper around [`Connection::poll_flush`].
    ///
    /// # Errors
    ///
    /// Fails if the connection is lost.
    pub async fn flush(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_flush(cx)).await
    }

    /// Counts a rejected stanza and bounces it with `error`, unless the RFC forbids a reply.
    pub fn reject(&mut self, stanza: &Stanza, error: &StanzaError) {
        base::metrics::STANZAS_REJECTED
            .with(error.condition.as_str())
            .increment();
        if let Some(response) = stanza.bounce(error) {
            self.write_stanza(&response);
        }
    }
}
