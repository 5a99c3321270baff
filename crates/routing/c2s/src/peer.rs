//! The client's end of a connection.

use std::net::SocketAddr;

use auth::ClientTransport;
use serde::{Deserialize, Serialize};
use transport::TlsInfo;

/// Describes where a client connects from and how its connection is encrypted.
#[derive(Debug)]
pub struct Peer {
    /// Socket address of the client itself, even if it connects through a proxy.
    pub address: SocketAddr,
    /// How the client connects.
    pub transport: ClientTransport,
    /// Encryption between the client and this server.
    pub encryption: Encryption,
    /// Origin of the client's web page, for same-origin connections. See [`router::ClientInfo::page_origin`].
    pub page_origin: Option<Box<str>>,
}

/// The transport security of a client connection.
#[derive(Debug)]
pub enum Encryption {
    /// Plaintext.
    None,
    /// TLS between the client and this process.
    Tls(Box<TlsInfo>),
    /// The connection is considered secure but cannot support channel binding, because TLS terminates at a trusted
    /// proxy, the client runs on this machine, or the session spans several connections (BOSH).
    Proxy,
}

/// How a connection is protected from eavesdropping, from weakest to strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Protection {
    /// Unencrypted. The client must never send a password, and can log in only if `c2s.tls_required` is disabled.
    None,
    /// Unencrypted, but from a network in `c2s.plaintext_networks`.
    PlaintextNetwork,
    /// Any [`Encryption`] other than `None`.
    Encrypted,
}

impl Peer {
    /// Creates a `Peer` for a plaintext connection.
    #[must_use]
    pub fn unencrypted(address: SocketAddr, transport: ClientTransport) -> Self {
        Self {
            address,
            transport,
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
