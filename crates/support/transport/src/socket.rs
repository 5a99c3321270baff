//! Sockets backed by the OS or, in tests, by a virtual network. They are enums rather than trait objects, so that real
//! TCP sockets need no allocation or dynamic dispatch.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use crate::virtual_network::{VirtualListener, VirtualSocket, installed_network};

/// A connected socket. Its methods behave and fail like those of [`TcpStream`].
#[derive(Debug)]
pub enum Socket {
    /// An OS socket.
    Tcp(TcpStream),
    /// A simulated socket, used in tests.
    Virtual(Box<dyn VirtualSocket>),
}

impl Socket {
    /// Connects through this thread's virtual network if it has one, and otherwise over TCP.
    pub async fn connect(address: SocketAddr) -> io::Result<Self> {
        match installed_network() {
            Some(network) => network.connect(address).await,
            None => TcpStream::connect(address).await.map(Self::Tcp),
        }
    }

    /// Returns the OS socket for setting options, or `None` for a virtual socket.
    pub fn as_tcp(&self) -> Option<&TcpStream> {
        match self {
            Self::Tcp(socket) => Some(socket),
            Self::Virtual(_) => None,
        }
    }

    /// Sets `TCP_NODELAY`. Does nothing on a virtual socket.
    pub fn set_nodelay(&self, nodelay: bool) -> io::Result<()> {
        self.as_tcp().map_or(Ok(()), |socket| socket.set_nodelay(nodelay))
    }

    /// Returns the local socket address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(socket) => socket.local_addr(),
            Self::Virtual(socket) => socket.local_addr(),
        }
    }

    /// Writes as much as possible without blocking.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Tcp(socket) => socket.try_write(bytes),
            Self::Virtual(socket) => socket.try_write(bytes),
        }
    }

    /// Reads data without consuming it. Not supported on virtual sockets.
    pub async fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let socket = self.as_tcp().ok_or(io::ErrorKind::Unsupported)?;
        socket.peek(buffer).await
    }
}

impl From<TcpStream> for Socket {
    fn from(socket: TcpStream) -> Self {
        Self::Tcp(socket)
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_read(cx, into),
            Self::Virtual(socket) => Pin::new(socket).poll_read(cx, into),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_write(cx, bytes),
            Self::Virtual(socket) => Pin::new(socket).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_write_vectored(cx, slices),
            Self::Virtual(socket) => Pin::new(socket).poll_write_vectored(cx, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.as_tcp().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_flush(cx),
            Self::Virtual(socket) => Pin::new(socket).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Virtual(socket) => Pin::new(socket).poll_shutdown(cx),
        }
    }
}

/// A listening socket. Its methods behave and fail like those of [`TcpListener`].
#[derive(Debug)]
pub enum ListenSocket {
    /// An OS socket.
    Tcp(TcpListener),
    /// A simulated socket, used in tests.
    Virtual(Arc<dyn VirtualListener>),
}

impl ListenSocket {
    /// Returns the next connection and its remote socket address. Cancel safe.
    pub async fn accept(&self) -> io::Result<(Socket, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (socket, peer) = listener.accept().await?;
                Ok((Socket::Tcp(socket), peer))
            }
            Self::Virtual(listener) => listener.accept().await,
        }
    }

    /// Returns the bound socket address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Tcp(listener) => listener.local_addr(),
            Self::Virtual(listener) => Ok(listener.local_addr()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn socket_is_at_most_one_word_larger_than_tcp_stream() {
        assert!(size_of::<Socket>() <= size_of::<(TcpStream, usize)>());
    }
}
