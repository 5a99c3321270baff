//! Network transport: listeners, TLS, the PROXY protocol and connection limits. This crate knows nothing about stanzas.
//!
//! - `ConnectionLimiter` limits open connections and the accept rate, in total and per IP address.
//! - `Listener` accepts connections, reads PROXY headers and yields an `AcceptedConnection` for each client.
//! - `Certificates` holds certificates by domain and can be reloaded without dropping connections.
//! - `TlsServer` performs incoming TLS handshakes with a timeout, on a new socket or after STARTTLS.
//! - `TlsClient` performs outgoing TLS handshakes and verifies the remote server's certificate.
//! - `Socket` is a TCP socket or, in tests, a socket on a `VirtualNetwork`.
//! - `Io` is the plaintext or TLS connection used by sessions.
//! - `PublicUrl` is the base URL for links to this server.

mod connection_limiter;
pub mod http_client;
mod io;
mod listener;
pub mod mail;
mod network;
mod plain;
mod public_address;
mod public_url;
mod settings;
mod socket;
mod thread_buffers;
mod tls;
mod unsent_bytes;
mod virtual_network;
mod write_buffer;

pub use connection_limiter::{ConnectionLimiter, ConnectionPermit, ConnectionRejection};
pub use io::Io;
pub use listener::{AcceptedConnection, BindError, Listener, bind_unlimited};
pub use network::{Network, NetworkError, client_network};
pub use plain::PlainStream;
pub use public_address::{is_global, is_public};
pub use public_url::PublicUrl;
pub use settings::{ConnectionLimits, ListenerSettings, TlsSettings, TlsVersion};
pub use socket::{ListenSocket, Socket};
pub use tls::{
    CertificateAndKey, CertificateDetails, CertificateDirectory, CertificateError, CertificateFiles, CertificateInfo,
    CertificateSubject, Certificates, ChainError, ChannelBindings, ClientCertificate, HandshakeFailure,
    InvalidCertificatePolicy, KeyKind, RevocationListDetails, RevocationLists, SUBMITTED_KEY, SigningRequest,
    TlsClient, TlsClientConnection, TlsClientStream, TlsError, TlsInfo, TlsServer, TlsStream, TlsTarget, TrustAnchors,
    TrustStatus, Verdict, check_chain, extract_certificates, extract_key, parse_pair, read_chain, tls_client_config,
    tls_server_config, trust_status,
};
pub use unsent_bytes::limit_unsent_bytes;
pub use virtual_network::{
    IoFuture, VirtualListener, VirtualNetwork, VirtualSocket, installed_network, substitute_network,
};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &connection_limiter::OPEN_CONNECTIONS,
    &connection_limiter::OPEN_PER_IP,
    &connection_limiter::KNOWN_USER_ALLOWANCE,
    &connection_limiter::ACCEPT_RATE,
    &connection_limiter::LOG_LINES,
];
