//! Link layer settings.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::hello::{PROTOCOL, Protocol};

/// Listening, identification and keepalive settings for a node's links.
#[derive(Debug, Clone)]
pub struct LinkSettings {
    /// Ports to try, in order. The default range starts at 5701, the port used by Hazelcast and thus by Openfire
    /// clusters.
    pub ports: RangeInclusive<u16>,
    /// IP address patterns (`10.0.*`) or interface names (`eth0`) to listen on. An empty list selects all interfaces.
    pub interfaces: Vec<String>,
    /// The socket address at which peers can reach this node, if known.
    pub address: Option<SocketAddr>,
    /// The configured node name.
    pub name: String,
    /// Hearth version reported to peers.
    pub version: String,
    /// Supported protocol versions.
    pub protocol: Protocol,
    /// Interval between keepalive pings on each connection.
    pub ping_interval: Duration,
    /// A connection is closed if no frame arrives for this long.
    pub idle_timeout: Duration,
    /// Whether a refused connection proves that a process has exited. Must be `false` if a firewall refuses connections
    /// on behalf of unreachable machines.
    pub trust_refused: bool,
}

impl Default for LinkSettings {
    fn default() -> Self {
        Self {
            ports: 5701..=5800,
            interfaces: Vec::new(),
            address: None,
            name: String::new(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            protocol: PROTOCOL,
            ping_interval: Duration::from_millis(500),
            // Leaves time to reconnect before a silent member is declared dead.
            idle_timeout: Duration::from_millis(2500),
            trust_refused: true,
        }
    }
}
