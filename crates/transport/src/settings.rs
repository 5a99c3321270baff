//! Settings of listeners, connection limits and TLS. The defaults suit a small server and hold for a large one.

use std::time::Duration;

use crate::Network;

/// Connection limits, for all listeners that share a [`ConnectionLimiter`](crate::ConnectionLimiter).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Connections open at the same time, over all addresses. Range 1 to 10,000,000.
    pub connections: usize,
    /// Connections open at the same time from one IPv4 address or one IPv6 /64. Range 1 to `connections`.
    ///
    /// A whole company may sit behind one address, so [known users](crate::ConnectionPermit::count_known_user) add to it.
    pub connections_per_address: usize,
    /// Connections accepted per second, over all addresses; 0 is without limit. Range 0 to 1,000,000.
    ///
    /// Faster ones wait in the kernel's backlog: a burst of logins must not slow down connected clients. One address may
    /// use a fifth of this rate and of the burst. Its further connections are refused.
    pub accepts_per_second: u32,
    /// Connections accepted at once after a quiet time. Range 1 to 1,000,000.
    pub accept_burst: u32,
    /// Networks without limits per address; the limits over all addresses still apply to them.
    pub unlimited: Vec<Network>,
    /// Networks whose connections are refused.
    pub blocked: Vec<Network>,
}

impl Default for ConnectionLimits {
    fn default() -> Self {
        Self {
            connections: 100_000,
            connections_per_address: 1_000,
            accepts_per_second: 2_000,
            accept_burst: 5_000,
            unlimited: Network::loopback(),
            blocked: Vec::new(),
        }
    }
}

/// Settings of one listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerSettings {
    /// Size of the kernel's queue of waiting connections. Range 1 to 65,535; the kernel may lower it (`somaxconn`).
    pub backlog: u16,
    /// Load balancers that begin each connection with a PROXY protocol header, version 1 or 2.
    ///
    /// From a listed address the header is required; from any other it is not recognised.
    pub balancers: Vec<Network>,
    /// Timeout for a load balancer's header. Range 100 ms to 60 s.
    pub proxy_timeout: Duration,
}

impl Default for ListenerSettings {
    fn default() -> Self {
        Self {
            backlog: 1024,
            balancers: Vec::new(),
            proxy_timeout: Duration::from_secs(5),
        }
    }
}

/// TLS settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsSettings {
    /// Oldest accepted version.
    pub oldest: TlsVersion,
    /// Timeout for the whole handshake. Range 1 s to 60 s.
    pub handshake_timeout: Duration,
    /// Accepted application protocols (ALPN), best first; empty accepts any.
    ///
    /// A client that offers none is served. One that offers only others is refused (RFC 7301 §3.2).
    pub alpn: Vec<Vec<u8>>,
    /// Requests a certificate from clients. They may send none, and an untrusted one does not end the handshake.
    pub ask_for_certificate: bool,
}

impl Default for TlsSettings {
    fn default() -> Self {
        Self {
            oldest: TlsVersion::Tls12,
            handshake_timeout: Duration::from_secs(10),
            alpn: vec![b"xmpp-client".to_vec()],
            ask_for_certificate: true,
        }
    }
}

/// Supported TLS versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// RFC 5246, only with the extended master secret of RFC 7627.
    Tls12,
    /// RFC 8446.
    Tls13,
}

impl TlsVersion {
    /// Name as in logs and pages: `TLSv1.3`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tls12 => "TLSv1.2",
            Self::Tls13 => "TLSv1.3",
        }
    }
}
