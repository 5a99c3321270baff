//! A connection with or without TLS, optimised for reading and writing large batches.
//!
//! Sessions read with [`Io::poll_each`], which passes on all received bytes, and write with [`Io::send`], which
//! provides
//! a buffer for a whole batch. Both buffers belong to the thread: an idle connection has none.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::plain::PlainStream;
use crate::socket::Socket;
use crate::tls::{TlsClientStream, TlsStream};

/// Most bytes that are encrypted by one call of [`AsyncWrite`]: a full TLS record.
const WRITE_BYTES: usize = 16 << 10;

/// A connection with or without TLS.
#[derive(Debug)]
pub enum Io {
    /// Without TLS.
    Plain(PlainStream),
    /// With TLS, accepted by a listener.
    Tls(Box<TlsStream>),
    /// With TLS, to another server.
    TlsClient(Box<TlsClientStream>),
}

impl From<TcpStream> for Io {
    fn from(socket: TcpStream) -> Self {
        Self::from(Socket::Tcp(socket))
    }
}

impl From<Socket> for Io {
    fn from(socket: Socket) -> Self {
        Self::Plain(PlainStream::new(socket))
    }
}

impl Io {
    /// Passes all readable bytes to `take`, piece by piece, and returns their number. 0: the peer has closed its
    /// direction.
    ///
    /// Stops when the socket is empty or `budget` (at least 1) is reached. A TLS record is never split, so one read may
    /// exceed the budget.
    pub fn poll_each(
        &mut self,
        cx: &mut Context<'_>,
        budget: usize,
        take: impl FnMut(&[u8]),
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Plain(plain) => plain.poll_each(cx, budget, take),
            Self::Tls(tls) => tls.poll_each(cx, budget, take),
            Self::TlsClient(tls) => tls.poll_each(cx, budget, take),
        }
    }

    /// Like [`Io::poll_each`], but appends to a buffer. An empty buffer allocates only when bytes arrive.
    pub fn poll_fill(&mut self, cx: &mut Context<'_>, into: &mut BytesMut, budget: usize) -> Poll<io::Result<usize>> {
        self.poll_each(cx, budget, |bytes| into.extend_from_slice(bytes))
    }

    /// [`Io::poll_fill`] as a future; cancel-safe.
    ///
    /// # Errors
    /// The error of the socket or of TLS. The connection cannot be used after it.
    pub async fn fill(&mut self, into: &mut BytesMut, budget: usize) -> io::Result<usize> {
        poll_fn(|cx| self.poll_fill(cx, into, budget)).await
    }

    /// Lets `render` fill a buffer, encrypts it if TLS is used, and writes as much as the socket accepts now.
    ///
    /// The rest is kept. While [`Io::pending`] is not 0, call [`Io::poll_drain`] and send nothing more: so a slow
    /// reader
    /// costs the memory of one batch at most.
    ///
    /// # Errors
    /// The error of the socket or of TLS. The connection cannot be used after it.
    pub fn send(&mut self, render: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        match self {
            Self::Plain(plain) => plain.send(render),
            Self::Tls(tls) => tls.send(render),
            Self::TlsClient(tls) => tls.send(render),
        }
    }

    /// Like [`Io::send`], but writes nothing yet: the bytes go out with the next write.
    ///
    /// # Errors
    /// TLS cannot encrypt any more. Never fails without TLS.
    pub fn queue(&mut self, render: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        match self {
            Self::Plain(plain) => {
                plain.queue(render);
                Ok(())
            }
            Self::Tls(tls) => tls.queue(render),
            Self::TlsClient(tls) => tls.queue(render),
        }
    }

    /// Bytes that the socket has not accepted yet; with TLS, encrypted ones.
    pub fn pending(&self) -> usize {
        match self {
            Self::Plain(plain) => plain.pending(),
            Self::Tls(tls) => tls.pending(),
            Self::TlsClient(tls) => tls.pending(),
        }
    }

    /// Writes what is pending. Ready when the socket has accepted everything.
    pub fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(plain) => plain.poll_drain(cx),
            Self::Tls(tls) => tls.poll_drain(cx),
            Self::TlsClient(tls) => tls.poll_drain(cx),
        }
    }

    /// [`Io::poll_drain`] as a future; cancel-safe.
    ///
    /// # Errors
    /// The error of the socket or of TLS. The connection cannot be used after it.
    pub async fn drain(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_drain(cx)).await
    }

    /// Writes what is pending, sends TLS's `close_notify` and closes the sending direction. Reading stays possible.
    ///
    /// Waits while the peer does not read, so use a timeout.
    ///
    /// # Errors
    /// The error of the socket or of TLS. The connection cannot be used after it.
    pub async fn shutdown(&mut self) -> io::Result<()> {
        poll_fn(|cx| Pin::new(&mut *self).poll_shutdown(cx)).await
    }

    /// The underlying socket, for its addresses and options.
    pub fn socket(&self) -> &Socket {
        match self {
            Self::Plain(plain) => plain.socket(),
            Self::Tls(tls) => tls.socket(),
            Self::TlsClient(tls) => tls.socket(),
        }
    }

    /// Whether the connection uses TLS.
    pub fn is_encrypted(&self) -> bool {
        !matches!(self, Self::Plain(_))
    }
}

impl AsyncRead for Io {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if into.remaining() == 0 {
            return Poll::Ready(Ok(()));
        }
        match self.get_mut() {
            Self::Plain(plain) => plain.poll_read(cx, into),
            Self::Tls(tls) => tls.poll_read(cx, into),
            Self::TlsClient(tls) => tls.poll_read(cx, into),
        }
    }
}

impl AsyncWrite for Io {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let io = self.get_mut();
        if let Self::Plain(plain) = io {
            return plain.poll_write(cx, slices);
        }
        ready!(io.poll_drain(cx))?;
        let mut taken = 0;
        io.send(|batch| {
            for slice in slices {
                let part = slice.len().min(WRITE_BYTES - taken);
                batch.extend_from_slice(&slice[..part]);
                taken += part;
            }
        })?;
        Poll::Ready(Ok(taken))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().poll_drain(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(plain) => plain.poll_shutdown(cx),
            Self::Tls(tls) => tls.poll_shutdown(cx),
            Self::TlsClient(tls) => tls.poll_shutdown(cx),
        }
    }
}
