//! An incoming TLS stream that uses the unbuffered rustls API with thread-local buffers.
//!
//! The buffered API keeps a 4 KiB receive buffer per connection, reads 4 KiB at a time and makes an extra copy of
//! outgoing data. This stream instead reads all available data into a thread-local buffer, decrypts it there and passes
//! it to the session, retaining only incomplete records.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use rustls::server::{ServerConfig, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, UnbufferedStatus};
use tokio::io::{AsyncRead, ReadBuf};

use super::encrypt::queue_record;
use crate::socket::Socket;
use crate::thread_buffers;
use crate::write_buffer::WriteBuffer;

/// Maximum size of a buffered partial record or handshake message. A full record is slightly over 16 KiB, and
/// handshakes have their own, lower limit.
const MAX_PARTIAL_BYTES: usize = 40 << 10;
/// Read size during the handshake, which fits most `ClientHello` messages without reading far ahead.
const HANDSHAKE_READ_BYTES: usize = 4 << 10;
/// Minimum read size regardless of the remaining budget, enough for a record containing a chat message.
const MIN_READ_BYTES: usize = 4 << 10;

/// The server side of a TLS connection.
pub struct TlsStream {
    pub(super) socket: Socket,
    pub(super) session: UnbufferedServerConnection,
    /// Ciphertext of a record that has not fully arrived yet.
    pub(super) partial_record: Vec<u8>,
    pub(super) unsent: WriteBuffer,
    /// Number of bytes in `unsent` that belong to a session ticket, which is held back until the first response.
    pub(super) ticket_bytes: usize,
    /// Plaintext not yet consumed, left over from the handshake or from an [`AsyncRead`] call.
    unread: BytesMut,
    pub(super) received_close_notify: bool,
    pub(super) sent_close_notify: bool,
}

/// A fatal connection error.
pub(super) enum Failure {
    Tls(rustls::Error),
    Socket(io::Error),
}

impl TlsStream {
    pub(super) fn new(socket: Socket, config: Arc<ServerConfig>) -> Result<Self, rustls::Error> {
        Ok(Self {
            socket,
            session: UnbufferedServerConnection::new(config)?,
            partial_record: Vec::new(),
            unsent: WriteBuffer::default(),
            ticket_bytes: 0,
            unread: BytesMut::new(),
            received_close_notify: false,
            sent_close_notify: false,
        })
    }

    pub(crate) fn socket(&self) -> &Socket {
        &self.socket
    }

    pub(super) fn session(&self) -> &UnbufferedServerConnection {
        &self.session
    }

    pub(super) fn unsent(&self) -> &[u8] {
        self.unsent.as_slice()
    }

    pub(crate) fn pending(&self) -> usize {
        self.unsent.len()
    }

    /// Performs one handshake read and returns the number of bytes read, or 0 at EOF. Any application data is kept for
    /// later.
    pub(super) fn poll_handshake(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, Failure>> {
        let mut early = std::mem::take(&mut self.unread);
        let read = thread_buffers::with_read_buffer(|buffer| {
            self.poll_receive(cx, buffer, HANDSHAKE_READ_BYTES, |bytes| early.extend_from_slice(bytes))
        });
        self.unread = early;
        read
    }

    pub(crate) fn poll_each(
        &mut self,
        cx: &mut Context<'_>,
        budget: usize,
        mut on_data: impl FnMut(&[u8]),
    ) -> Poll<io::Result<usize>> {
        if !self.unread.is_empty() {
            let unread = std::mem::take(&mut self.unread);
            on_data(&unread);
            return Poll::Ready(Ok(unread.len()));
        }

        let mut total = 0;
        thread_buffers::with_read_buffer(|buffer| {
            while total < budget && !self.received_close_notify {
                let read_size = (budget - total).clamp(MIN_READ_BYTES, buffer.len());
                let read = self.poll_receive(cx, buffer, read_size, |bytes| {
                    total += bytes.len();
                    on_data(bytes);
                });
                if self.unsent.len() > self.ticket_bytes {
                    self.flush_replies(cx)?;
                }
                match read {
                    Poll::Pending if total == 0 => return Poll::Pending,
                    Poll::Pending => break,
                    Poll::Ready(Err(failure)) => return Poll::Ready(Err(failure.into())),
                    Poll::Ready(Ok(0)) => self.received_close_notify = true,
                    Poll::Ready(Ok(_)) => {}
                }
            }
            Poll::Ready(Ok(total))
        })
    }

    /// Reads once, passes the decrypted bytes to `on_data` and returns the number of bytes read from the socket.
    fn poll_receive(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
        read_size: usize,
        on_data: impl FnMut(&[u8]),
    ) -> Poll<Result<usize, Failure>> {
        let partial_len = self.partial_record.len();
        let end = (partial_len + read_size).min(buffer.len());
        let mut free = ReadBuf::new(&mut buffer[partial_len..end]);
        ready!(Pin::new(&mut self.socket).poll_read(cx, &mut free)).map_err(Failure::Socket)?;
        let read = free.filled().len();

        let incoming = &mut buffer[..partial_len + read];
        incoming[..partial_len].copy_from_slice(&self.partial_record);
        let used = self.process(incoming, on_data).map_err(Failure::Tls)?;
        self.save_partial_record(&incoming[used..])?;
        Poll::Ready(Ok(read))
    }

    /// Feeds records to rustls and returns the number of bytes consumed. Any replies are appended to `unsent`.
    fn process(&mut self, incoming: &mut [u8], mut on_data: impl FnMut(&[u8])) -> Result<usize, rustls::Error> {
        let mut used = 0;
        loop {
            let UnbufferedStatus { mut discard, state } = self.session.process_tls_records(&mut incoming[used..]);
            let mut done = false;
            match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(record) = traffic.next_record() {
                        let record = record?;
                        discard += record.discard;
                        on_data(record.payload);
                    }
                }
                Ok(ConnectionState::EncodeTlsData(data)) => queue_record(data, &mut self.unsent),
                Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                Ok(ConnectionState::PeerClosed) => self.received_close_notify = true,
                Ok(_) => done = true,
                Err(error) => {
                    self.queue_alert(&mut incoming[used + discard..]);
                    return Err(error);
                }
            }
            used += discard;
            if done {
                return Ok(used);
            }
        }
    }

    /// Queues the alert that rustls generated for an error, if any.
    fn queue_alert(&mut self, rest: &mut [u8]) {
        if let Ok(ConnectionState::EncodeTlsData(data)) = self.session.process_tls_records(rest).state {
            queue_record(data, &mut self.unsent);
        }
    }

    fn save_partial_record(&mut self, rest: &[u8]) -> Result<(), Failure> {
        if rest.len() > MAX_PARTIAL_BYTES {
            return Err(Failure::Tls(rustls::Error::General(
                "the handshake message is too large".to_owned(),
            )));
        }
        if rest.is_empty() {
            self.partial_record = Vec::new();
        } else {
            self.partial_record.clear();
            self.partial_record.extend_from_slice(rest);
        }
        Ok(())
    }

    /// Flushes protocol records without blocking. Any remainder is sent ahead of the next batch.
    fn flush_replies(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        match self.poll_drain(cx) {
            Poll::Ready(Err(error)) => Err(error),
            _ => Ok(()),
        }
    }

    pub(crate) fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.ticket_bytes = 0;
        self.unsent.poll_drain(&mut self.socket, cx)
    }

    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.unread.is_empty() {
            let mut unread = BytesMut::new();
            let read = self.poll_each(cx, into.remaining(), |bytes| unread.extend_from_slice(bytes));
            self.unread = unread;
            ready!(read)?;
        }
        let part = self.unread.len().min(into.remaining());
        into.put_slice(&self.unread[..part]);
        self.unread.advance(part);
        if self.unread.is_empty() {
            self.unread = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl From<Failure> for io::Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Tls(error) => Self::new(io::ErrorKind::InvalidData, error),
            Failure::Socket(error) => error,
        }
    }
}

impl std::fmt::Debug for TlsStream {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TlsStream")
            .field("socket", &self.socket)
            .finish_non_exhaustive()
    }
}
