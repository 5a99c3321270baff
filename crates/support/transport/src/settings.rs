//! Settings of listeners, connection limits and TLS. The defaults suit a small server and hold for a large one.

use base::settings::{Check, Choice, Properties, StaticText};
use std::time::Duration;

use crate::Network;

/// Connection limits, for all listeners that share a [`ConnectionLimiter`](crate::ConnectionLimiter).
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct ConnectionLimits {
    /// Counts open connections from all addresses together.
    #[property("connections.max", "Maximum number of connections", range = 1..=10_000_000)]
    #[default(100_000)]
    pub connections: usize,
    /// Counts open connections from one IPv4 address or one IPv6 /64. Each session from that address raises the limit
    /// by three, except sessions of guests and self-registered accounts.
    ///
    /// A whole company may sit behind one address, so [known users](crate::ConnectionPermit::count_known_user) add to it.
    #[property("connections.max_per_ip", "Maximum connections per address", range = 1..=10_000_000)]
    #[default(1_000)]
    pub connections_per_address: usize,
    /// The limit on connections per address does not apply to these networks.
    #[property("connections.unlimited", "Networks without this limit", list = Network::CHECK)]
    #[effects(none)]
    #[default(Network::loopback())]
    pub unlimited: Vec<Network>,
    /// Applies to both clients and other servers. Existing connections stay open. The console has its own list,
    /// console.allowed.
    #[property("connections.blocked", "Networks that cannot connect", list = Network::CHECK)]
    #[effects(none)]
    pub blocked: Vec<Network>,
    /// Connections accepted per second from all addresses together. Additional connections wait. One address may use a
    /// fifth of this rate, unless it is in connections.unlimited. 0 means no limit.
    ///
    /// Faster ones wait in the kernel's backlog: a burst of logins must not slow down connected clients. One address may
    /// use a fifth of this rate and of the burst. Its further connections are refused.
    #[property("connections.accepts_per_second", "Maximum new connections", range = 0..=1_000_000)]
    #[default(2_000)]
    pub accepts_per_second: u32,
    /// Connections accepted at once after an idle period.
    #[property("connections.accept_burst", "Maximum new connections at once", range = 1..=1_000_000)]
    #[default(5_000)]
    pub accept_burst: u32,
}

/// Settings of one listener.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ListenerSettings {
    /// Load balancers that begin each connection with a PROXY protocol header, version 1 or 2. The header is required
    /// from these addresses and refused from all others.
    ///
    /// From a listed address the header is required; from any other it is not recognised.
    #[property("proxy_protocol.balancers", "Load balancers with the PROXY protocol", list = Network::CHECK, restart)]
    #[effects(LastingAccess)]
    pub balancers: Vec<Network>,
    /// Size of the kernel's queue of waiting connections. Range 1 to 65,535; the kernel may lower it (`somaxconn`).
    #[default(1024)]
    pub backlog: u16,
    /// Timeout for a load balancer's header. Range 100 ms to 60 s.
    #[default(Duration::from_secs(5))]
    pub proxy_timeout: Duration,
}

/// TLS settings.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct TlsSettings {
    /// Connections that use an older version are refused.
    #[property("tls.min_version", "Minimum TLS version", restart)]
    #[effects(none)]
    #[default(TlsVersion::Tls12)]
    pub oldest: TlsVersion,
    /// Timeout for the whole handshake. Range 1 s to 60 s.
    #[default(Duration::from_secs(10))]
    pub handshake_timeout: Duration,
    /// Accepted application protocols (ALPN), best first; empty accepts any.
    ///
    /// A client that offers none is served. One that offers only others is refused (RFC 7301 §3.2).
    #[default(vec![b"xmpp-client".to_vec()])]
    pub alpn: Vec<Vec<u8>>,
    /// Requests a certificate from clients. They may send none, and an untrusted one does not end the handshake.
    #[default(true)]
    pub ask_for_certificate: bool,
}

/// Supported TLS versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// RFC 5246, only with the extended master secret of RFC 7627.
    Tls12,
    /// RFC 8446.
    Tls13,
}

impl Choice for TlsVersion {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Tls12, "1.2", StaticText("1.2")),
        (Self::Tls13, "1.3", StaticText("1.3")),
    ];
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

impl Network {
    /// Check for properties with networks.
    pub const CHECK: Check = Check {
        allowed: StaticText("networks or addresses, such as \"192.0.2.0/24\" or \"::1\""),
        is_allowed: |text| text.parse::<Network>().is_ok(),
    };
}
