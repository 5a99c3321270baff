//! A TLS handshake in progress, and its result.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::ProtocolVersion;
use rustls::server::ServerConfig;
use rustls_pki_types::UnixTime;

use super::client_verifier::ClientVerifier;
use super::exporter;
use super::exporter_key_log::{self, Notes};
use super::server::TlsError;
use super::stream::TlsStream;
use super::tls_info::{ChannelBindings, TlsInfo};
use crate::settings::TlsVersion;
use crate::socket::Socket;

/// Most bytes accepted from a client during a handshake. A hello has at most 2 KiB and a certificate chain seldom 8.
/// rustls would buffer up to 64 KiB for each message.
const HANDSHAKE_BYTES_MAX: usize = 32 << 10;

/// A connection whose handshake is not complete.
pub(super) struct Handshake {
    stream: Box<TlsStream>,
    notes: Notes,
    server_random: Option<[u8; 32]>,
    received: usize,
}

impl Handshake {
    pub(super) fn new(socket: Socket, config: Arc<ServerConfig>, host: Option<&str>) -> Result<Self, rustls::Error> {
        let notes = Notes {
            expected_host: host.map(str::to_owned),
            ..Notes::default()
        };
        Ok(Self {
            stream: Box::new(TlsStream::new(socket, config)?),
            notes,
            server_random: None,
            received: 0,
        })
    }

    /// Ready when both sides have finished the handshake.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TlsError>> {
        loop {
            if self.is_only_ticket_left() {
                self.stream.ticket_bytes = self.stream.pending();
                return Poll::Ready(Ok(()));
            }
            ready!(self.stream.poll_drain(cx)).map_err(TlsError::Socket)?;
            if !self.stream.session().is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            match ready!(self.poll_step(cx))? {
                0 => return Poll::Ready(Err(TlsError::HungUp)),
                read => self.received += read,
            }
            if self.received > HANDSHAKE_BYTES_MAX {
                return Poll::Ready(Err(TlsError::TooLarge));
            }
        }
    }

    /// Whether only the session ticket is left to send. In TLS 1.3 the client finishes last (RFC 8446 §2), so the
    /// ticket
    /// can wait for the first response: one packet less for every login.
    fn is_only_ticket_left(&self) -> bool {
        let session = self.stream.session();
        !session.is_handshaking() && session.protocol_version() == Some(ProtocolVersion::TLSv1_3)
    }

    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, TlsError>> {
        let Self {
            stream,
            notes,
            server_random,
            ..
        } = self;
        let read = exporter_key_log::observe(notes, || stream.poll_handshake(cx));
        if server_random.is_none() {
            *server_random = exporter::server_random(stream.unsent());
        }
        if let Poll::Ready(Err(_)) = read {
            // Send the alert if possible. Errors do not matter: the connection ends anyway.
            let _ = stream.poll_drain(cx);
        }
        read.map_err(TlsError::from)
    }

    /// Returns the connection and its negotiated parameters.
    pub(super) fn finish(self, verifier: &ClientVerifier) -> (Box<TlsStream>, TlsInfo) {
        let session = self.stream.session();
        let suite = session
            .negotiated_cipher_suite()
            .expect("a finished handshake has agreed on a cipher suite");
        let version = match session.protocol_version() {
            Some(ProtocolVersion::TLSv1_3) => TlsVersion::Tls13,
            _ => TlsVersion::Tls12,
        };
        let secret = self.notes.secret.as_ref();
        let bindings = ChannelBindings {
            exporter: secret.and_then(|secret| exporter::binding(suite, secret, self.server_random.as_ref())),
            server_end_point: self.notes.served.and_then(|pair| pair.info.end_point.clone()),
        };
        let chain = session.peer_certificates().unwrap_or_default();
        let info = TlsInfo {
            version,
            cipher: suite.suite().as_str().unwrap_or("unknown"),
            sni: self.notes.sni,
            alpn: session.alpn_protocol().map(Box::from),
            bindings,
            client: verifier.check(chain, UnixTime::now()).map(Box::new),
        };
        (self.stream, info)
    }
}
