//! The interface between a stream and its connection. Framings differ, the stream above does not notice.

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

/// Most bytes read and parsed in one turn of an open stream.
pub(crate) const SESSION_READ_BYTES: usize = 64 * 1024;
/// Most parsed frames that wait for the session. A frame may take a hundred times the memory of its XML.
pub(crate) const FRAMES_MAX: usize = 1000;
/// With this many bytes waiting for the socket, nothing more is read or taken from the inbox.
pub(crate) const OUTPUT_BYTES_HIGH: usize = 64 * 1024;
/// Timeout for the peer's closing tag, after this side has closed the stream (RFC 6120 §4.4).
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Most bytes read and discarded while a stream closes.
pub(crate) const CLOSE_DRAIN_BYTES: usize = 256 * 1024;

/// Reason why a connection cannot be read any further.
#[derive(Debug)]
pub enum ConnectionError {
    /// The peer or the network closed the connection.
    Lost(io::Error),
    /// An error of the peer that ends the stream. The peer is still to receive it.
    Stream(StreamError),
}

impl ConnectionError {
    /// Error for an element that is not allowed now.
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

/// A connection that carries one XMPP stream: frames in, stanzas and elements out, many of them in one write.
///
/// It has two ways to read. During negotiation, [`Connection::poll_next_frame`] returns one frame at a time, because
/// each may change the rules for the next. An open stream calls [`Connection::poll_read`], then
/// [`Connection::next_parsed`] until it returns `None`.
///
/// Functions named `write_…` only append to the output; [`Connection::poll_flush`] sends it. An idle connection holds
/// no buffers.
pub trait Connection: Send + 'static {
    /// Expects a new stream header (RFC 6120 §4.3.3).
    fn restart(&mut self);

    /// Changes the parser's limits, from the next element on.
    fn set_limits(&mut self, limits: Limits);

    /// Returns the next frame. Flushes the output when it has to wait.
    fn poll_next_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Frame, ConnectionError>>;

    /// Reads and parses everything that can be read now, up to a limit.
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Returns the next frame that was read already.
    fn next_parsed(&mut self) -> Option<Result<Frame, StreamError>>;

    /// Ready when the peer has closed the connection. Meanwhile it reads ahead, up to a limit.
    fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()>;

    /// Discards white space that was read beyond the last frame.
    fn discard_white_space(&mut self);

    /// Whether bytes were read beyond the last frame.
    fn has_unread(&self) -> bool;

    /// Whether the peer has sent only a part of an element.
    fn is_mid_element(&self) -> bool;

    /// Time at which the peer last sent anything.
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

    /// Appends one complete element, given as XML with its namespace.
    fn write_xml(&mut self, element: &[u8]);

    /// Appends a stream error. [`Connection::close`] must follow.
    fn write_error(&mut self, error: &StreamError);

    /// Size of the output that waits in this process, in bytes.
    fn unsent_bytes(&self) -> usize;

    /// Whether so much output is waiting that nothing should be added.
    fn is_congested(&self) -> bool {
        self.unsent_bytes() >= OUTPUT_BYTES_HIGH
    }

    /// Sends the output. Ready when the kernel has all of it.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Whether the peer has received a part of the output since the last call. Only for connections whose
    /// [`Connection::poll_flush`] waits for the peer, as with BOSH: while there is always new output, it is never
    /// ready.
    fn take_progress(&mut self) -> bool {
        false
    }

    /// Whether STARTTLS is possible: on sockets without TLS only.
    fn can_start_tls(&self) -> bool;

    /// Returns the socket for a TLS handshake; `None` if the connection is not a socket.
    fn into_io(self: Box<Self>) -> Option<Io>;

    /// Sends the output, closes the stream (RFC 6120 §4.4), and waits some seconds for the peer to do so too.
    fn close(self: Box<Self>) -> BoxFuture<'static, ()>;
}

impl dyn Connection + '_ {
    /// [`Connection::poll_next_frame`] as a future; cancel-safe.
    ///
    /// # Errors
    /// The end of the connection, or the error that ends the stream.
    pub async fn next_frame(&mut self) -> Result<Frame, ConnectionError> {
        poll_fn(|cx| self.poll_next_frame(cx)).await
    }

    /// [`Connection::poll_closed`] as a future; cancel-safe.
    pub async fn closed(&mut self) {
        poll_fn(|cx| self.poll_closed(cx)).await;
    }

    /// [`Connection::poll_flush`] as a future; cancel-safe.
    ///
    /// # Errors
    /// The end of the connection.
    pub async fn flush(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_flush(cx)).await
    }

    /// Answers a stanza with an error where the RFC allows one, and counts it.
    pub fn refuse(&mut self, stanza: &Stanza, error: &StanzaError) {
        base::metrics::STANZAS_REFUSED
            .with(error.condition.as_str())
            .increment();
        if let Some(answer) = stanza.bounce(error) {
            self.write_stanza(&answer);
        }
    }
}
