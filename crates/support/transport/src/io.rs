//! Plaintext and TLS connections, optimized for batched reads and writes.
//!
//! Sessions read with [`Io::poll_each`], which passes received bytes to a callback, and write with [`Io::send`], which
//! lends out a buffer for a whole batch. Both buffers are thread-local, so idle connections hold none.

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

/// Maximum number of bytes encrypted per [`AsyncWrite`] call: one full TLS record.
const WRITE_BYTES: usize = 16 << 10;

/// A plaintext or TLS connection.
#[derive(Debug)]
pub enum Io {
    /// An unencrypted connection.
    Plain(PlainStream),
    /// An incoming TLS connection.
    Tls(Box<TlsStream>),
    /// An outgoing TLS connection.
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
    /// Passes the available data to `on_data` in chunks and returns the number of bytes read, or 0 at EOF.
    ///
    /// Stops when the socket would block or `budget` bytes (at least 1) have been read. TLS records are never split, so
    /// a read may exceed the budget.
    pub fn poll_each(
        &mut self,
        cx: &mut Context<'_>,
        budget: usize,
        on_data: impl FnMut(&[u8]),
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Plain(plain) => plain.poll_each(cx, budget, on_data),
            Self::Tls(tls) => tls.poll_each(cx, budget, on_data),
            Self::TlsClient(tls) => tls.poll_each(cx, budget, on_data),
        }
    }

    /// Like [`Io::poll_each`], but appends to a buffer. An empty buffer allocates only when bytes arrive.
    pub fn poll_fill(&mut self, cx: &mut Context<'_>, into: &mut BytesMut, budget: usize) -> Poll<io::Result<usize>> {
        self.poll_each(cx, budget, |bytes| into.extend_from_slice(bytes))
    }

    /// Async version of [`Io::poll_fill`]. Cancel safe.
    ///
    /// # Errors
    /// Returns any socket or TLS error, after which the connection is unusable.
    pub async fn fill(&mut self, into: &mut BytesMut, budget: usize) -> io::Result<usize> {
        poll_fn(|cx| self.poll_fill(cx, into, budget)).await
    }

    /// Calls `render` to fill a buffer, encrypts it if needed, and writes as much as possible without blocking.
    ///
    /// The remainder is buffered. While [`Io::pending`] is nonzero, call [`Io::poll_drain`] instead of sending more.
    /// This backpressure limits a slow reader to one batch of memory.
    ///
    /// # Errors
    /// Returns any socket or TLS error, after which the connection is unusable.
    pub fn send(&mut self, render: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        match self {
            Self::Plain(plain) => plain.send(render),
            Self::Tls(tls) => tls.send(render),
            Self::TlsClient(tls) => tls.send(render),
        }
    }

    /// Like [`Io::send`], but buffers the data until the next write.
    ///
    /// # Errors
    /// Fails if the TLS session can no longer encrypt. Never fails on a plaintext connection.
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

    /// Returns the number of bytes not yet written to the socket, measured after encryption.
    pub fn pending(&self) -> usize {
        match self {
            Self::Plain(plain) => plain.pending(),
            Self::Tls(tls) => tls.pending(),
            Self::TlsClient(tls) => tls.pending(),
        }
    }

    /// Flushes pending data, completing once the socket has accepted all of it.
    pub fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(plain) => plain.poll_drain(cx),
            Self::Tls(tls) => tls.poll_drain(cx),
            Self::TlsClient(tls) => tls.poll_drain(cx),
        }
    }

    /// Async version of [`Io::poll_drain`]. Cancel safe.
    ///
    /// # Errors
    /// Returns any socket or TLS error, after which the connection is unusable.
    pub async fn drain(&mut self) -> io::Result<()> {
        poll_fn(|cx| self.poll_drain(cx)).await
    }

    /// Flushes pending data, sends `close_notify` if using TLS, and closes the write half. The read half stays open.
    ///
    /// This waits indefinitely if the remote end stops reading, so callers should apply a timeout.
    ///
    /// # Errors
    /// Returns any socket or TLS error, after which the connection is unusable.
    pub async fn shutdown(&mut self) -> io::Result<()> {
        poll_fn(|cx| Pin::new(&mut *self).poll_shutdown(cx)).await
    }

    /// Returns the underlying socket, for access to its addresses and options.
    pub fn socket(&self) -> &Socket {
        match self {
            Self::Plain(plain) => plain.socket(),
            Self::Tls(tls) => tls.socket(),
            Self::TlsClient(tls) => tls.socket(),
        }
    }

    /// Returns whether the connection uses TLS.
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
