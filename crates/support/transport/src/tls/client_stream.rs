//! An outgoing TLS connection: tokio-rustls, adapted to the batch interface of [`Io`](crate::Io).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use rustls::{ClientConfig, ClientConnection};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::{TlsConnector, client};

use super::server::TlsError;
use crate::socket::Socket;
use crate::thread_buffers;
use crate::write_buffer::WriteBuffer;

/// Maximum number of bytes a server may send during the handshake. Certificate chains rarely reach 8 KiB.
const MAX_HANDSHAKE_BYTES: usize = 64 << 10;

/// A TLS connection to a server.
#[derive(Debug)]
pub struct TlsClientStream(client::TlsStream<BufferedSocket>);

impl TlsClientStream {
    pub(super) async fn connect(
        socket: Socket,
        config: ClientConfig,
        name: ServerName<'static>,
    ) -> Result<Box<Self>, TlsError> {
        let socket = BufferedSocket {
            tcp: socket,
            unsent: WriteBuffer::default(),
            handshake_budget: Some(MAX_HANDSHAKE_BYTES),
        };
        let connector = TlsConnector::from(Arc::new(config));
        match connector.connect(name, socket).into_fallible().await {
            Ok(mut tls) => {
                tls.get_mut().0.handshake_budget = None;
                Ok(Box::new(Self(tls)))
            }
            Err((error, mut socket)) => {
                // Send the alert on a best-effort basis, since the connection is closing anyway.
                let _ = socket.try_flush();
                Err(handshake_error(error))
            }
        }
    }

    pub(crate) fn socket(&self) -> &Socket {
        &self.0.get_ref().0.tcp
    }

    pub(super) fn session(&self) -> &ClientConnection {
        self.0.get_ref().1
    }

    pub(crate) fn pending(&self) -> usize {
        self.0.get_ref().0.unsent.len()
    }

    pub(crate) fn poll_each(
        &mut self,
        cx: &mut Context<'_>,
        budget: usize,
        mut on_data: impl FnMut(&[u8]),
    ) -> Poll<io::Result<usize>> {
        let mut total = 0;
        while total < budget {
            let take_all = |bytes: &[u8]| {
                on_data(bytes);
                bytes.len()
            };
            match self.poll_chunk(cx, take_all)? {
                Poll::Pending if total == 0 => return Poll::Pending,
                Poll::Pending | Poll::Ready(0) => break,
                Poll::Ready(count) => total += count,
            }
        }
        Poll::Ready(Ok(total))
    }

    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let copy = |bytes: &[u8]| {
            let count = bytes.len().min(into.remaining());
            into.put_slice(&bytes[..count]);
            count
        };
        self.poll_chunk(cx, copy).map_ok(drop)
    }

    /// Passes the next plaintext chunk to `take`, which returns the number of bytes consumed. Returns 0 at EOF.
    fn poll_chunk(&mut self, cx: &mut Context<'_>, take: impl FnOnce(&[u8]) -> usize) -> Poll<io::Result<usize>> {
        let read = Pin::new(&mut self.0)
            .poll_fill_buf(cx)
            .map_ok(|bytes| if bytes.is_empty() { 0 } else { take(bytes) });
        if let Poll::Ready(Ok(count)) = read {
            Pin::new(&mut self.0).consume(count);
        }

        // Reading can produce records, such as alerts.
        if let Poll::Ready(Err(error)) = self.poll_drain(cx) {
            return Poll::Ready(Err(error));
        }

        match read {
            // Many servers omit close_notify. XMPP detects truncation by the missing closing tag.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(0)),
            other => other,
        }
    }

    pub(crate) fn send(&mut self, render: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        self.queue(render)?;
        self.0.get_mut().0.try_flush()
    }

    pub(crate) fn queue(&mut self, render: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        thread_buffers::with_write_buffers(|buffers| {
            render(&mut buffers.plain);
            // `BufferedSocket` accepts every write, so one poll encrypts the whole batch.
            let mut cx = Context::from_waker(Waker::noop());
            match Pin::new(&mut self.0).poll_write(&mut cx, &buffers.plain)? {
                Poll::Ready(count) if count == buffers.plain.len() => Ok(()),
                _ => Err(io::ErrorKind::WriteZero.into()),
            }
        })
    }

    pub(crate) fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

fn handshake_error(error: io::Error) -> TlsError {
    match error.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset => TlsError::HungUp,
        io::ErrorKind::QuotaExceeded => TlsError::TooLarge,
        _ => error
            .downcast::<rustls::Error>()
            .map_or_else(TlsError::Socket, TlsError::Protocol),
    }
}

/// A socket that buffers all writes until it is flushed. Callers apply backpressure through `Io::pending`.
#[derive(Debug)]
struct BufferedSocket {
    tcp: Socket,
    unsent: WriteBuffer,
    /// Remaining bytes that the server may send during the handshake, or `None` once it has completed.
    handshake_budget: Option<usize>,
}

impl BufferedSocket {
    /// Writes as much as the socket accepts without waiting.
    fn try_flush(&mut self) -> io::Result<()> {
        self.unsent.send(&self.tcp, &[])
    }
}

impl AsyncRead for BufferedSocket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = into.filled().len();
        ready!(Pin::new(&mut self.tcp).poll_read(cx, into))?;
        if let Some(budget) = &mut self.handshake_budget {
            let count = into.filled().len() - before;
            *budget = budget.checked_sub(count).ok_or(io::ErrorKind::QuotaExceeded)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BufferedSocket {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.unsent.push(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    /// Accepts all slices in one call, because tokio-rustls attempts only one write to send the alert after an error.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        for slice in slices {
            self.unsent.push(slice);
        }
        Poll::Ready(Ok(slices.iter().map(|slice| slice.len()).sum()))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { tcp, unsent, .. } = self.get_mut();
        unsent.poll_drain(tcp, cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        Pin::new(&mut self.tcp).poll_shutdown(cx)
    }
}
