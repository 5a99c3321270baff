//! Connection details that affect authentication, such as TLS state and the client's IP address.

use std::fmt;
use std::net::IpAddr;

use protocol::sasl::{Channel, ChannelBinding};

use crate::{AttemptNotes, LoginKind};

/// Describes an unauthenticated connection. Together with the settings, this determines which mechanisms are offered
/// and accepted.
#[derive(Clone)]
pub struct ConnectionInfo {
    /// The normalized domain from the stream header's `to` attribute.
    pub host: String,
    /// `true` if the connection uses TLS.
    pub encrypted: bool,
    /// `true` if the client's network may send passwords without TLS (`c2s.plaintext_networks`).
    pub allows_plaintext: bool,
    /// `true` for an exchange over BOSH or WebSocket that does not use SASL2.
    pub is_legacy_web_sasl: bool,
    /// The TLS version as sent on the wire, `0x0303` or `0x0304`, for XEP-0515.
    pub tls_version: Option<u16>,
    /// Exported keying material for `tls-exporter` channel binding (RFC 9266).
    pub tls_exporter: Option<[u8; 32]>,
    /// Server certificate hash for `tls-server-end-point` channel binding (RFC 5929 §4).
    pub tls_server_end_point: Option<Vec<u8>>,
    /// Identities from the client certificate, or `None` unless it was signed by a trusted CA.
    pub client_certificate: Option<ClientIdentity>,
    /// Selects the lockout counters that failed logins are charged to.
    pub kind: LoginKind,
    /// The client's IP address, for counting failed logins.
    pub address: IpAddr,
    /// The client's port, which together with `address` identifies the connection.
    pub port: u16,
    /// The software name reported by the client, if any (XEP-0388 §2.4).
    pub software: Option<String>,
    /// Receives the account and the reason for a rejection, in case the connection ends without a session.
    pub notes: AttemptNotes,
}

/// The identities in a verified client certificate.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientIdentity {
    /// The `id-on-xmppAddr` subject alternative names (RFC 6120 §13.7.1.4), before JID normalization.
    pub xmpp_addresses: Vec<String>,
    /// SHA-256 fingerprint, used to look up the certificate in `certificate_accounts`.
    pub fingerprint: [u8; 32],
}

impl ConnectionInfo {
    pub(crate) fn channel(&self) -> Channel<'_> {
        Channel {
            tls_exporter: self.tls_exporter.as_ref().map(<[u8; 32]>::as_slice),
            tls_server_end_point: self.tls_server_end_point.as_deref(),
        }
    }

    pub(crate) fn channel_binding_types(&self) -> Vec<ChannelBinding> {
        if self.encrypted {
            self.channel().types().collect()
        } else {
            Vec::new()
        }
    }
}

impl fmt::Debug for ConnectionInfo {
    /// Omits keying material to keep it out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionInfo")
            .field("host", &self.host)
            .field("encrypted", &self.encrypted)
            .field("channel", &self.channel())
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
