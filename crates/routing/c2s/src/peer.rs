//! The client's end of a connection.

use std::net::SocketAddr;

use transport::TlsInfo;

/// Address of a client, and the encryption of its connection.
#[derive(Debug)]
pub struct Peer {
    /// The client's address, not that of a proxy.
    pub address: SocketAddr,
    /// Encryption between the client and this server.
    pub encryption: Encryption,
    /// Origin of the client's web page, if the page connects to that origin. See [`router::ClientInfo::page_origin`].
    pub page_origin: Option<Box<str>>,
}

/// Encryption of a connection.
#[derive(Debug)]
pub enum Encryption {
    /// No encryption.
    None,
    /// TLS between the client and this process.
    Tls(Box<TlsInfo>),
    /// Nobody can read the connection on its way to this machine, but channel binding is not possible: TLS ends at a
    /// trusted proxy, the client runs on this machine, or it uses several connections (BOSH).
    Proxy,
}

impl Peer {
    /// A client on a connection without encryption.
    #[must_use]
    pub fn unencrypted(address: SocketAddr) -> Self {
        Self {
            address,
            encryption: Encryption::None,
            page_origin: None,
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        !matches!(self.encryption, Encryption::None)
    }

    pub(crate) fn tls(&self) -> Option<&TlsInfo> {
        match &self.encryption {
            Encryption::Tls(info) => Some(info),
            Encryption::None | Encryption::Proxy => None,
        }
    }
}
