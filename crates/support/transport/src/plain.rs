//! A plaintext connection with the same interface as [`TlsStream`](crate::TlsStream).

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::socket::Socket;
use crate::thread_buffers;
use crate::write_buffer::WriteBuffer;

/// A socket with a buffer for data that could not be written yet.
#[derive(Debug)]
pub struct PlainStream {
    socket: Socket,
    unsent: WriteBuffer,
}

impl PlainStream {
    /// Wraps a socket. Earlier writes to it must be complete.
    pub fn new(socket: Socket) -> Self {
        Self {
            socket,
            unsent: WriteBuffer::default(),
        }
    }

    pub(crate) fn socket(&self) -> &Socket {
        &self.socket
    }

    /// Unwraps the socket, or returns `None` if there is unsent data.
    pub(crate) fn into_socket(self) -> Option<Socket> {
        self.unsent.is_empty().then_some(self.socket)
    }

    pub(crate) fn pending(&self) -> usize {
        self.unsent.len()
    }

    pub(crate) fn poll_each(
        &mut self,
        cx: &mut Context<'_>,
        budget: usize,
        mut on_data: impl FnMut(&[u8]),
    ) -> Poll<io::Result<usize>> {
        let Self { socket, .. } = self;
        thread_buffers::with_read_buffer(|scratch| {
            let mut total = 0;
            while total < budget {
                let capacity = scratch.len().min(budget - total);
                let mut buffer = ReadBuf::new(&mut scratch[..capacity]);
                match Pin::new(&mut *socket).poll_read(cx, &mut buffer) {
                    Poll::Pending if total == 0 => return Poll::Pending,
                    Poll::Pending => break,
                    Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                    Poll::Ready(Ok(())) => {}
                }
                let bytes = buffer.filled();
                on_data(bytes);
                total += bytes.len();
                // A short read means the socket is drained or closed; the next call finds out which.
                if bytes.len() < capacity {
                    break;
                }
            }
            Poll::Ready(Ok(total))
        })
    }

    /// Reads directly into the caller's buffer.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(cx, into)
    }

    /// Flushes buffered data, then writes `slices` without copying. Returns the number of bytes written from `slices`.
    pub(crate) fn poll_write(&mut self, cx: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    pub(crate) fn send(&mut self, render: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        thread_buffers::with_write_buffers(|buffers| {
            render(&mut buffers.plain);
            self.unsent.send(&self.socket, &buffers.plain)
        })
    }

    pub(crate) fn queue(&mut self, render: impl FnOnce(&mut Vec<u8>)) {
        thread_buffers::with_write_buffers(|buffers| {
            render(&mut buffers.plain);
            self.unsent.push(&buffers.plain);
        });
    }

    pub(crate) fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.unsent.poll_drain(&mut self.socket, cx)
    }

    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
