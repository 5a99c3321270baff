//! Sending half of a TLS connection: a batch is encrypted in the thread's buffers and written at once.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use rustls::server::ServerConnectionData;
use rustls::unbuffered::{ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic};
use tokio::io::AsyncWrite;

use super::stream::{Failure, TlsStream};
use crate::thread_buffers;
use crate::write_buffer::WriteBuffer;

/// Plaintext bytes in a full TLS record.
const RECORD_BYTES: usize = 16 << 10;
/// Most bytes that encryption adds to a record.
const RECORD_OVERHEAD: usize = 64;

impl TlsStream {
    pub(crate) fn send(&mut self, render: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        thread_buffers::outgoing(|buffers| {
            render(&mut buffers.plain);
            let filled = self.encrypt(&buffers.plain, &mut buffers.encrypted)?;
            self.ticket_bytes = 0;
            self.unsent.send(&self.socket, &buffers.encrypted[..filled])
        })
    }

    pub(crate) fn queue(&mut self, render: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        thread_buffers::outgoing(|buffers| {
            render(&mut buffers.plain);
            let filled = self.encrypt(&buffers.plain, &mut buffers.encrypted)?;
            self.unsent.push(&buffers.encrypted[..filled]);
            Ok(())
        })
    }

    /// Encrypts `plain` into `encrypted`, which grows as needed, and returns how many bytes of it are filled.
    fn encrypt(&mut self, plain: &[u8], encrypted: &mut Vec<u8>) -> Result<usize, Failure> {
        let records = plain.len() / RECORD_BYTES + 1;
        let mut needed = plain.len() + records * RECORD_OVERHEAD;
        loop {
            if encrypted.len() < needed {
                encrypted.resize(needed, 0);
            }
            let outcome = self.with_traffic(|traffic| traffic.encrypt(plain, encrypted))?;
            match outcome {
                Ok(filled) => return Ok(filled),
                Err(EncryptError::InsufficientSize(size)) => needed = size.required_size,
                Err(EncryptError::EncryptExhausted) => return Err(Failure::Tls(rustls::Error::EncryptError)),
            }
        }
    }

    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.sent_close_notify {
            self.sent_close_notify = true;
            let mut close_notify = [0; RECORD_OVERHEAD];
            let encrypted = self.with_traffic(|traffic| traffic.queue_close_notify(&mut close_notify));
            // If rustls cannot send it any more, closing the socket is enough.
            if let Ok(Ok(filled)) = encrypted {
                self.unsent.push(&close_notify[..filled]);
            }
        }
        ready!(self.poll_drain(cx))?;
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }

    /// Calls `work` when rustls can encrypt. Its own pending records are queued first, because their order matters.
    fn with_traffic<R>(
        &mut self,
        work: impl FnOnce(&mut WriteTraffic<'_, ServerConnectionData>) -> R,
    ) -> Result<R, Failure> {
        loop {
            let UnbufferedStatus { discard, state } = self.session.process_tls_records(&mut self.unfinished);
            match state.map_err(Failure::Tls)? {
                ConnectionState::WriteTraffic(mut traffic) => return Ok(work(&mut traffic)),
                ConnectionState::EncodeTlsData(data) => queue_record(data, &mut self.unsent),
                ConnectionState::TransmitTlsData(data) => data.done(),
                ConnectionState::PeerClosed => self.received_close_notify = true,
                _ => return Err(Failure::Socket(io::ErrorKind::NotConnected.into())),
            }
            self.unfinished.drain(..discard);
        }
    }
}

/// Appends a record that rustls itself wants to send.
pub(super) fn queue_record<Data>(mut data: EncodeTlsData<'_, Data>, unsent: &mut WriteBuffer) {
    // An empty buffer makes rustls report the needed size.
    let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) else {
        return;
    };
    let mut record = vec![0; size.required_size];
    if let Ok(filled) = data.encode(&mut record) {
        unsent.push(&record[..filled]);
    }
}
