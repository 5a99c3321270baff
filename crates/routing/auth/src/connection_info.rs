//! Facts about a connection before login, such as TLS and the client's address.

use std::fmt;
use std::net::IpAddr;

use protocol::sasl::{Channel, ChannelBinding};

use crate::LoginKind;

/// A connection before login. The offered and accepted mechanisms depend only on these values and on the settings.
#[derive(Clone)]
pub struct ConnectionInfo {
    /// The domain in the stream header's `to`, prepared.
    pub host: String,
    /// `true` if the connection uses TLS.
    pub encrypted: bool,
    /// The TLS version as sent on the wire, `0x0303` or `0x0304`, for XEP-0515.
    pub tls_version: Option<u16>,
    /// RFC 9266: keying material of this connection.
    pub tls_exporter: Option<[u8; 32]>,
    /// RFC 5929 §4: the hash of the server's certificate.
    pub tls_server_end_point: Option<Vec<u8>>,
    /// Identities from the client's certificate; `None` unless a trusted authority has signed it.
    pub client_certificate: Option<ClientIdentity>,
    /// Kind of the login.
    pub kind: LoginKind,
    /// The client's IP address, for counting failed logins.
    pub address: IpAddr,
    /// The client's port. Together with the address it identifies the connection.
    pub port: u16,
    /// Name of the client's software, if it has told it (XEP-0388 §2.4).
    pub software: Option<String>,
}

/// The identities in a client certificate that was verified.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClientIdentity {
    /// Alternative names of the type id-on-xmppAddr (RFC 6120 §13.7.1.4), as the certificate writes them.
    pub xmpp_addresses: Vec<String>,
    /// SHA-256 of the certificate, used as a key by the setting `certificate_accounts`.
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
    /// Leaves out keying material: it must not reach a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionInfo")
            .field("host", &self.host)
            .field("encrypted", &self.encrypted)
            .field("channel", &self.channel())
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}
