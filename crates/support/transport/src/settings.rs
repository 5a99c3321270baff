//! Settings for listeners, connection limits and TLS. The defaults suit both small and large deployments.

use base::settings::{Check, Choice, Properties, StaticText};
use std::time::Duration;

use crate::Network;

/// Connection limits, for all listeners that share a [`ConnectionLimiter`](crate::ConnectionLimiter).
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(none)]
pub struct ConnectionLimits {
    /// Total open connections across all IP addresses.
    #[property("connections.max", "Maximum number of connections", range = 1..=10_000_000)]
    #[default(100_000)]
    pub connections: usize,
    /// Open connections from one IPv4 address or IPv6 /64. Each session from that IP address raises the limit by three,
    /// unless it belongs to a guest or a self-registered account.
    ///
    /// A whole company may share one IP address, so [known users](crate::ConnectionPermit::count_known_user) raise the
    /// limit.
    #[property("connections.max_per_ip", "Maximum connections per IP address", range = 1..=10_000_000)]
    #[default(1_000)]
    pub connections_per_address: usize,
    /// The connection limit per IP address does not apply to these networks.
    #[property("connections.unlimited", "Networks exempt from the per-IP limit", list = Network::CHECK)]
    #[effects(none)]
    #[default(Network::loopback())]
    pub unlimited: Vec<Network>,
    /// Blocks both clients and remote servers. Existing connections stay open. The admin console has its own allowlist,
    /// console.allowed.
    #[property("connections.blocked", "Blocked networks", list = Network::CHECK)]
    #[effects(none)]
    pub blocked: Vec<Network>,
    /// Connections accepted per second across all IP addresses. Excess connections wait. A single IP address may use a
    /// fifth of this rate, unless it is listed in connections.unlimited. 0 means no limit.
    ///
    /// Excess connections wait in the kernel's backlog so that a login storm does not slow down connected clients.
    /// Connections from an IP address that exceeds its fifth of the rate and burst are rejected.
    #[property("connections.accepts_per_second", "Maximum connection rate", range = 0..=1_000_000)]
    #[default(2_000)]
    pub accepts_per_second: u32,
    /// Connections that can be accepted in a burst after an idle period.
    #[property("connections.accept_burst", "Maximum connection burst", range = 1..=1_000_000)]
    #[default(5_000)]
    pub accept_burst: u32,
}

/// Per-listener settings.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct ListenerSettings {
    /// Load balancers that start each connection with a PROXY protocol header, version 1 or 2. The header is required
    /// from these IP addresses and is not accepted from any others.
    ///
    /// Connections from unlisted IP addresses are not checked for a header.
    #[property("proxy_protocol.balancers", "PROXY protocol load balancers", list = Network::CHECK, restart)]
    #[effects(PersistentAccess)]
    pub balancers: Vec<Network>,
    /// Listen backlog size, from 1 to 65,535. The kernel caps it at `somaxconn`.
    #[default(1024)]
    pub backlog: u16,
    /// Timeout for reading the PROXY header, from 100 ms to 60 s.
    #[default(Duration::from_secs(5))]
    pub proxy_timeout: Duration,
}

/// Settings for incoming TLS connections.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct TlsSettings {
    /// Connections that use an older version are rejected.
    #[property("tls.min_version", "Minimum TLS version", restart)]
    #[effects(none)]
    #[default(TlsVersion::Tls12)]
    pub min_version: TlsVersion,
    /// Timeout for the entire handshake, from 1 s to 60 s.
    #[default(Duration::from_secs(10))]
    pub handshake_timeout: Duration,
    /// Accepted ALPN protocols in order of preference. An empty list accepts any protocol.
    ///
    /// Clients that do not use ALPN are accepted, but those that offer only other protocols are rejected (RFC 7301
    /// §3.2).
    #[default(vec![b"xmpp-client".to_vec()])]
    pub alpn: Vec<Vec<u8>>,
    /// Whether to request a client certificate. A missing or untrusted certificate does not abort the handshake.
    #[default(true)]
    pub request_client_certificate: bool,
}

/// Supported TLS versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsVersion {
    /// TLS 1.2 (RFC 5246), with a mandatory extended master secret (RFC 7627).
    Tls12,
    /// TLS 1.3 (RFC 8446).
    Tls13,
}

impl Choice for TlsVersion {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Tls12, "1.2", StaticText("1.2")),
        (Self::Tls13, "1.3", StaticText("1.3")),
    ];
}

impl TlsVersion {
    /// Returns the display name, such as `TLSv1.3`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Tls12 => "TLSv1.2",
            Self::Tls13 => "TLSv1.3",
        }
    }
}

impl Network {
    /// Validates properties that hold networks.
    pub const CHECK: Check = Check {
        allowed: StaticText("networks or IP addresses, such as \"192.0.2.0/24\" or \"::1\""),
        is_allowed: |text| text.parse::<Network>().is_ok(),
    };
}
