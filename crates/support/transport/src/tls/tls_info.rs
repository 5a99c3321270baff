//! Negotiated TLS parameters, as needed for authentication.

use super::client_certificate::ClientCertificate;
use crate::settings::TlsVersion;

/// The parameters of a TLS connection. They are kept separate from it because a session only needs them until the
/// client has authenticated.
#[derive(Debug, Clone)]
pub struct TlsInfo {
    /// The protocol version.
    pub version: TlsVersion,
    /// IANA name of the cipher suite.
    pub cipher: &'static str,
    /// Server name requested by the client, used for logging. The stream's `to` attribute is authoritative.
    pub sni: Option<Box<str>>,
    /// Negotiated application protocol (ALPN), if the client offered any.
    pub alpn: Option<Box<[u8]>>,
    /// Channel binding data for SCRAM-…-PLUS.
    pub bindings: ChannelBindings,
    /// The client's certificate, if it sent one.
    pub client: Option<Box<ClientCertificate>>,
}

/// Channel binding data for each supported type, as advertised through XEP-0440.
#[derive(Debug, Clone, Default)]
pub struct ChannelBindings {
    /// `tls-exporter` (RFC 9266).
    pub exporter: Option<[u8; 32]>,
    /// `tls-server-end-point` (RFC 5929 §4), for the certificate sent to this client.
    pub server_end_point: Option<Box<[u8]>>,
}
