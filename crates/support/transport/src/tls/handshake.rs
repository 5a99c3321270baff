//! Drives the server side of a TLS handshake and collects the negotiated parameters.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::ProtocolVersion;
use rustls::server::ServerConfig;
use rustls_pki_types::UnixTime;

use super::client_verifier::ClientVerifier;
use super::exporter;
use super::exporter_key_log::{self, HandshakeData};
use super::server::TlsError;
use super::stream::TlsStream;
use super::tls_info::{ChannelBindings, TlsInfo};
use crate::settings::TlsVersion;
use crate::socket::Socket;

/// Maximum number of bytes a client may send during the handshake.
///
/// A `ClientHello` takes at most 2 KiB and certificate chains rarely reach 8 KiB, whereas rustls would buffer up to 64
/// KiB per message.
const MAX_HANDSHAKE_BYTES: usize = 32 << 10;

/// An incoming connection whose handshake is in progress.
pub(super) struct Handshake {
    stream: Box<TlsStream>,
    captured: HandshakeData,
    server_random: Option<[u8; 32]>,
    received_bytes: usize,
}

impl Handshake {
    pub(super) fn new(socket: Socket, config: Arc<ServerConfig>, host: Option<&str>) -> Result<Self, rustls::Error> {
        let captured = HandshakeData {
            expected_host: host.map(str::to_owned),
            ..HandshakeData::default()
        };
        Ok(Self {
            stream: Box::new(TlsStream::new(socket, config)?),
            captured,
            server_random: None,
            received_bytes: 0,
        })
    }

    /// Drives the handshake until both sides have finished.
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
            match ready!(self.poll_step(cx)) {
                Ok(0) | Err(TlsError::HungUp) if self.received_bytes == 0 => return Poll::Ready(Err(TlsError::NoData)),
                Ok(0) => return Poll::Ready(Err(TlsError::HungUp)),
                Ok(read) => self.received_bytes += read,
                Err(error) => return Poll::Ready(Err(error)),
            }
            if self.received_bytes > MAX_HANDSHAKE_BYTES {
                return Poll::Ready(Err(TlsError::TooLarge));
            }
        }
    }

    /// Returns whether only the session ticket remains to be sent.
    ///
    /// In TLS 1.3 the client finishes last (RFC 8446 §2), so the ticket can be coalesced with the first response,
    /// saving a packet per login.
    fn is_only_ticket_left(&self) -> bool {
        let session = self.stream.session();
        !session.is_handshaking() && session.protocol_version() == Some(ProtocolVersion::TLSv1_3)
    }

    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, TlsError>> {
        let Self {
            stream,
            captured,
            server_random,
            ..
        } = self;
        let read = exporter_key_log::observe(captured, || stream.poll_handshake(cx));
        if server_random.is_none() {
            *server_random = exporter::server_random(stream.unsent());
        }
        if let Poll::Ready(Err(_)) = read {
            // Send the alert on a best-effort basis, since the connection is closing anyway.
            let _ = stream.poll_drain(cx);
        }
        read.map_err(TlsError::from)
    }

    /// Returns the connection and its negotiated parameters.
    pub(super) fn finish(self, verifier: &ClientVerifier) -> (Box<TlsStream>, TlsInfo) {
        let session = self.stream.session();
        let suite = session
            .negotiated_cipher_suite()
            .expect("a completed handshake has a cipher suite");
        let version = match session.protocol_version() {
            Some(ProtocolVersion::TLSv1_3) => TlsVersion::Tls13,
            _ => TlsVersion::Tls12,
        };
        let secret = self.captured.secret.as_ref();
        let bindings = ChannelBindings {
            exporter: secret.and_then(|secret| exporter::binding(suite, secret, self.server_random.as_ref())),
            server_end_point: self.captured.served.and_then(|pair| pair.info.end_point.clone()),
        };
        let chain = session.peer_certificates().unwrap_or_default();
        let info = TlsInfo {
            version,
            cipher: suite.suite().as_str().unwrap_or("unknown"),
            sni: self.captured.sni,
            alpn: session.alpn_protocol().map(Box::from),
            bindings,
            client: verifier.check(chain, UnixTime::now()).map(Box::new),
        };
        (self.stream, info)
    }
}
