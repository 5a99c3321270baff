//! The trait for transports that deliver whole text messages, such as WebSocket (RFC 6455).

use std::{
    io,
    task::{Context, Poll},
};

use bytes::Bytes;

/// A bidirectional transport for text messages.
pub trait MessageTransport: Send + 'static {
    /// Sets the maximum incoming message size. The transport must fail rather than buffer a larger message.
    ///
    /// If it fails with [`io::ErrorKind::FileTooLarge`], the peer is sent a stream error.
    fn set_message_limit(&mut self, bytes: usize);

    /// Polls for the next message. Once the peer has closed the transport, every call returns `None`.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>>;

    /// Returns whether a message has been only partially received.
    fn is_mid_message(&self) -> bool;

    /// Appends a message to the output, without sending it.
    fn queue(&mut self, message: Vec<u8>);

    /// Returns the number of buffered output bytes.
    fn pending(&self) -> usize;

    /// Flushes the output. Completes once the next layer, usually the kernel, has accepted all of it.
    fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;

    /// Returns whether the peer has received any output since the last call. Needed only if
    /// [`MessageTransport::poll_flush`] waits for the peer.
    fn take_write_progress(&mut self) -> bool {
        false
    }

    /// Closes the transport in both directions.
    fn poll_close(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
}
