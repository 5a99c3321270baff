//! Result of a TLS handshake, for authentication.

use super::client_certificate::ClientCertificate;
use crate::settings::TlsVersion;

/// Parameters of a TLS connection. Not stored with it, because a session needs them only until the client is known.
#[derive(Debug, Clone)]
pub struct TlsInfo {
    /// The protocol version.
    pub version: TlsVersion,
    /// The cipher suite by its IANA name.
    pub cipher: &'static str,
    /// Server name requested by the client (SNI), for the log. The stream's `to` decides.
    pub sni: Option<Box<str>>,
    /// Negotiated application protocol (ALPN), if the client offered any.
    pub alpn: Option<Box<[u8]>>,
    /// Channel binding data for SCRAM-…-PLUS.
    pub bindings: ChannelBindings,
    /// The client's certificate, if it sent one.
    pub client: Option<Box<ClientCertificate>>,
}

/// Channel binding data by type (XEP-0440 announces the types).
#[derive(Debug, Clone, Default)]
pub struct ChannelBindings {
    /// `tls-exporter`, RFC 9266.
    pub exporter: Option<[u8; 32]>,
    /// `tls-server-end-point` (RFC 5929 §4), for the certificate sent to this client.
    pub server_end_point: Option<Box<[u8]>>,
}
