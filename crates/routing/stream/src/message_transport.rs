//! The interface of transports that deliver whole text messages, such as WebSocket (RFC 6455).

use std::{
    io,
    task::{Context, Poll},
};

use bytes::Bytes;

/// A bidirectional transport of text messages.
pub trait MessageTransport: Send + 'static {
    /// Sets the size of the largest message that the transport accepts. It fails with an error before it has buffered a
    /// larger one. If the kind of that error is [`io::ErrorKind::FileTooLarge`], the peer gets a stream error.
    fn set_message_limit(&mut self, bytes: usize);

    /// Receives the next message. `None`, also on later calls: the peer has closed the transport.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>>;

    /// Whether a part of a message has arrived.
    fn is_mid_message(&self) -> bool;

    /// Appends a message to the output, without sending it.
    fn queue(&mut self, message: Vec<u8>);

    /// Size of the output in bytes.
    fn pending(&self) -> usize;

    /// Sends the output. Ready when the kernel, or whoever is next, has all of it.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Whether a part of the output was received since the last call. Only for transports whose
    /// [`MessageTransport::poll_flush`] waits for the peer.
    fn take_progress(&mut self) -> bool {
        false
    }

    /// Closes the transport in both directions.
    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
}
