//! A socket that can move between runtimes. The handshake runs on the links' runtime, after which a data connection
//! moves to the runtime that handles its messages to avoid a thread handoff per message.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// A TCP connection. The inner value is `None` only after a failed move.
pub(crate) struct Socket(Option<transport::Socket>);

impl Socket {
    pub(crate) fn new(stream: transport::Socket) -> Self {
        Self(Some(stream))
    }

    /// Re-registers the socket with the current runtime. The connection is lost if this fails.
    pub(crate) fn move_to_current_runtime(&mut self) -> io::Result<()> {
        let stream = self.0.take().ok_or(io::ErrorKind::NotConnected)?;
        self.0 = Some(match stream {
            transport::Socket::Tcp(tcp) => transport::Socket::Tcp(TcpStream::from_std(tcp.into_std()?)?),
            other @ transport::Socket::Virtual(_) => other,
        });
        Ok(())
    }

    fn stream(self: Pin<&mut Self>) -> io::Result<Pin<&mut transport::Socket>> {
        let stream = self.get_mut().0.as_mut();
        Ok(Pin::new(stream.ok_or(io::ErrorKind::NotConnected)?))
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.stream()?.poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(context)
    }
}
