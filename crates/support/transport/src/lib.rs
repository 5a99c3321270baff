//! Network connections: listeners, TLS, the PROXY protocol, limits on connections. Never knows a stanza.
//!
//! ```text
//! ConnectionLimiter ── limits on open connections, per address and per second
//! Listener ─────────── accepts connections, reads a load balancer's header, returns Accepted { socket, peer, local,
//! permit }
//! Certificates ─────── certificates by domain; can be reloaded without closing connections
//! TlsServer ────────── TLS handshake with a timeout, on a new socket or after STARTTLS
//! TlsClient ────────── TLS handshake with another server, which must have a valid certificate
//! Socket ───────────── a TCP socket, or one of a test's VirtualNetwork
//! Io ───────────────── a connection with or without TLS, as sessions use it
//! PublicUrl ────────── address of this server in links
//! ```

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

pub use connection_limiter::{ConnectionLimiter, ConnectionPermit, Refusal};
pub use io::Io;
pub use listener::{Accepted, BindError, Listener, bind_unlimited};
pub use network::{Network, NetworkError, client_network};
pub use plain::PlainStream;
pub use public_address::is_public;
pub use public_url::PublicUrl;
pub use settings::{ConnectionLimits, ListenerSettings, TlsSettings, TlsVersion};
pub use socket::{ListenSocket, Socket};
pub use tls::{
    CertificateAndKey, CertificateDetails, CertificateError, CertificateFiles, CertificateFolder, CertificateInfo,
    CertificateSubject, Certificates, ChainEnd, ChainError, ChannelBindings, ClientCertificate, InvalidCertificate,
    KeyKind, RevocationListDetails, RevocationLists, SUBMITTED_KEY, SigningRequest, TlsClient, TlsClientStream,
    TlsConnected, TlsError, TlsInfo, TlsServer, TlsStream, TlsTarget, TrustAnchors, Verdict, certificates_in,
    check_chain, end_of_chain, key_in, parse_pair, read_chain, tls_client_config, tls_server_config,
};
pub use unsent_bytes::limit_unsent_bytes;
pub use virtual_network::{
    IoFuture, VirtualListener, VirtualNetwork, VirtualSocket, installed_network, substitute_network,
};

/// Limits that this crate enforces.
pub const LIMITS: &[&base::limits::Limit] = &[
    &connection_limiter::OPEN,
    &connection_limiter::OPEN_OF_ADDRESS,
    &connection_limiter::KNOWN_USERS,
    &connection_limiter::ACCEPTS,
    &connection_limiter::LOG_LINES,
];
