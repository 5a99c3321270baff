//! Overflow buffering for writes that would block.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::AsyncWrite;

use crate::socket::Socket;

/// Data waiting to be written to a socket. The buffer is almost always empty, in which case it holds no allocation.
#[derive(Debug, Default)]
pub(crate) struct WriteBuffer {
    bytes: Vec<u8>,
    /// Length of the prefix of `bytes` that has already been written.
    sent: usize,
}

impl WriteBuffer {
    pub(crate) fn is_empty(&self) -> bool {
        self.sent == self.bytes.len()
    }

    pub(crate) fn len(&self) -> usize {
        self.bytes.len() - self.sent
    }

    pub(crate) fn as_slice(&self) -> &[u8] {
        &self.bytes[self.sent..]
    }

    /// Buffers `bytes` without writing to the socket.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Writes any buffered data followed by `bytes`, coalesced into one write, and buffers whatever would block.
    pub(crate) fn send(&mut self, socket: &Socket, bytes: &[u8]) -> io::Result<()> {
        if self.is_empty() {
            let written = write(socket, bytes)?;
            self.push(&bytes[written..]);
            return Ok(());
        }
        self.push(bytes);
        self.sent += write(socket, self.as_slice())?;
        if self.is_empty() {
            *self = Self::default();
        }
        Ok(())
    }

    pub(crate) fn poll_drain(&mut self, socket: &mut Socket, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            let written = ready!(Pin::new(&mut *socket).poll_write(cx, &self.bytes[self.sent..]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += written;
        }
        *self = Self::default();
        Poll::Ready(Ok(()))
    }
}

/// Writes as much as possible without blocking and returns the number of bytes written.
fn write(socket: &Socket, bytes: &[u8]) -> io::Result<usize> {
    let mut written = 0;
    while written < bytes.len() {
        match socket.try_write(&bytes[written..]) {
            Ok(count) => written += count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        }
    }
    Ok(written)
}
