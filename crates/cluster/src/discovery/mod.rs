//! Peer discovery: finds socket addresses at which other nodes may be listening.
//!
//! Discovered addresses are not trusted, since the link layer authenticates every peer. A bogus address can therefore
//! only waste connection attempts, and the number of candidates is capped.
//!
//! There are four methods:
//!
//! - `database` reads the server registry.
//! - `multicast` exchanges beacons (see `announcement`) on the local network.
//! - `static_list` uses a configured list.
//! - `dns` looks up SRV or A/AAAA records.

mod announcement;
mod database;
mod dns;
mod host_ports;
mod multicast;
mod resolve;
mod static_list;

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};

use base::settings::{Check, Choice, Properties, StaticText};
use futures_util::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

pub use announcement::BeaconKey;
pub use host_ports::{HostPorts, InvalidHost};

use crate::NodeId;

/// First port that a node tries to listen on, as in Hazelcast.
pub const DEFAULT_PORT: u16 = 5701;
/// Maximum number of candidate addresses. A cluster has tens of nodes with one or two addresses each.
pub const MAX_CANDIDATES: usize = 512;

/// Socket addresses at which peers may be listening.
pub type Candidates = BTreeSet<SocketAddr>;

/// A peer discovery method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Method {
    /// The server registry in the shared database.
    #[default]
    Database,
    /// Multicast on the local network.
    Multicast,
    /// A list configured by the administrator.
    Static,
    /// SRV or A/AAAA records.
    Dns,
}

impl Choice for Method {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Database, "database", StaticText("Shared database")),
        (Self::Multicast, "multicast", StaticText("Multicast")),
        (Self::Static, "static", StaticText("Static list")),
        (Self::Dns, "dns", StaticText("DNS name")),
    ];
}

/// Settings for discovery.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(PersistentAccess, Outbound)]
pub struct Settings {
    /// Nodes can discover each other through their shared database, multicast on the local network, a static list, or a
    /// DNS name. Replaces the choice between multicast and tcp-ip in hazelcast-local-config.xml.
    #[property("cluster.discovery", "Node discovery method", restart)]
    pub method: Method,
    /// Used for static discovery. Enter each node as hostname or hostname:port. Without a port, 5701 to 5703 are tried.
    /// Replaces Hazelcast's tcp-ip members.
    #[property("cluster.discovery.static", "Static peer list", list = HOSTS, restart)]
    pub hosts: Vec<String>,
    /// Used for DNS discovery. Enter _service._tcp.domain for SRV records, or hostname or hostname:port for A/AAAA
    /// records, as with a Kubernetes headless service. Replaces Hazelcast's service-dns.
    #[property("cluster.discovery.dns", "Discovery DNS name", text = NAME, restart)]
    pub dns_name: String,
    /// Used for multicast discovery. Replaces Hazelcast's multicast-group and multicast-port.
    #[property("cluster.discovery.multicast_address", "Multicast group and port", text = GROUP, restart)]
    #[default(SocketAddrV4::new(Ipv4Addr::new(224, 2, 2, 3), 54_327))]
    pub multicast: SocketAddrV4,
    /// Selects the network interface for multicast by its IP address. Use 0.0.0.0 to let the system choose. The IP
    /// address differs on each machine, so set it with --node. Replaces Hazelcast's interfaces setting.
    #[property(
        "cluster.discovery.multicast_interface", "Multicast interface IP address", text = INTERFACE, restart
    )]
    #[default(Ipv4Addr::UNSPECIFIED)]
    pub multicast_interface: Ipv4Addr,
    /// Maximum number of routers that multicast packets may cross (TTL). A value of 0 keeps them on this machine.
    /// Replaces Hazelcast's multicast-time-to-live setting.
    #[property("cluster.discovery.multicast_hops", "Multicast hop limit", range = 0..=255, restart)]
    // Hazelcast's default, which confines packets to the site.
    #[default(32)]
    pub multicast_hops: u8,
}

/// Errors that prevent discovery from starting.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// A configured hostname or port is invalid.
    #[error(transparent)]
    Host(#[from] InvalidHost),
    /// The static peer list is empty.
    #[error("static discovery requires at least one peer")]
    NoHosts,
    /// The static peer list is too long.
    #[error("static discovery supports at most {} peers", static_list::MAX_HOSTS)]
    TooManyHosts,
    /// No DNS name is configured.
    #[error("DNS discovery requires a name")]
    NoName,
    /// The system's DNS configuration is unusable.
    #[error("failed to load the system DNS configuration: {0}")]
    Resolver(String),
    /// The configured IP address is not a multicast group.
    #[error("{0} is not a multicast group (224.0.0.0 to 239.255.255.255)")]
    NotMulticast(Ipv4Addr),
    /// A multicast socket could not be opened.
    #[error("failed to open multicast socket: {0}")]
    Socket(#[from] io::Error),
}

/// Describes this node to discovery.
#[derive(Clone)]
pub struct LocalNode {
    /// This node's ID, used to skip its own registry entry.
    pub node: NodeId,
    /// Socket addresses that this node listens on. Peers replace an unspecified IP address with the beacon's source
    /// address.
    pub addresses: Vec<SocketAddr>,
    /// The server registry, used by database discovery.
    pub registry: storage::Cluster,
    /// Key for signing beacons, the datagrams that multicast discovery sends.
    pub beacon_key: BeaconKey,
}

/// Handle to the discovery task, which stops when the handle is dropped.
#[derive(Debug)]
pub struct Discovery {
    candidates: watch::Receiver<Candidates>,
    _task: AbortOnDropHandle<()>,
}

impl Discovery {
    /// Spawns the discovery task. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the settings are unusable, with a message intended for the administrator.
    pub fn start(settings: &Settings, local: LocalNode) -> Result<Self, DiscoveryError> {
        let (sender, candidates) = watch::channel(Candidates::new());
        let publisher = CandidateSender {
            sender,
            own: local.addresses.iter().copied().collect(),
        };
        let task: BoxFuture<'static, ()> = match settings.method {
            Method::Database => Box::pin(database::run(local.registry, local.node, publisher)),
            Method::Multicast => Box::pin(multicast::MulticastSocket::open(settings, &local)?.run(publisher)),
            Method::Static => Box::pin(static_list::run(static_list::parse_hosts(settings)?, publisher)),
            Method::Dns => Box::pin(dns::DnsDiscovery::open(&settings.dns_name)?.run(publisher)),
        };
        Ok(Self {
            candidates,
            _task: AbortOnDropHandle::new(tokio::spawn(task)),
        })
    }

    /// Subscribes to the discovered addresses, excluding this node's own. An address is kept as long as the discovery
    /// method reports it, and a failed lookup removes nothing.
    #[must_use]
    pub fn candidates(&self) -> watch::Receiver<Candidates> {
        self.candidates.clone()
    }
}

/// Publishes the addresses found by a discovery method.
struct CandidateSender {
    sender: watch::Sender<Candidates>,
    /// This node's own socket addresses, which are never published as candidates.
    own: Candidates,
}

impl CandidateSender {
    /// Replaces the set of candidates, notifying subscribers if it has changed.
    fn publish(&self, addresses: impl IntoIterator<Item = SocketAddr>) {
        let others = addresses.into_iter().filter(|address| !self.own.contains(address));
        let mut candidates = Candidates::new();
        for address in others {
            if candidates.len() == MAX_CANDIDATES {
                warn!("discovery found more than {MAX_CANDIDATES} addresses; ignoring the rest");
                break;
            }
            candidates.insert(address);
        }
        self.sender.send_if_modified(|current| {
            let is_new = *current != candidates;
            if is_new {
                *current = candidates;
            }
            is_new
        });
    }
}

const GROUP: Check = Check {
    allowed: StaticText("an IPv4 multicast group with a port, such as \"224.2.2.3:54327\""),
    is_allowed: |text| {
        let group = text.parse::<SocketAddrV4>();
        group.is_ok_and(|group| group.ip().is_multicast() && group.port() != 0)
    },
};
const INTERFACE: Check = Check {
    allowed: StaticText("an IPv4 address of this machine, or 0.0.0.0"),
    is_allowed: |text| text.parse::<Ipv4Addr>().is_ok_and(|address| !address.is_multicast()),
};
const NAME: Check = Check {
    allowed: StaticText("a DNS name, such as \"_hearth._tcp.example.org\" or \"hearth-nodes:5701\""),
    is_allowed: |text| text.is_empty() || text.parse::<HostPorts>().is_ok(),
};
const HOSTS: Check = Check {
    allowed: StaticText("hostnames or IP addresses, such as \"chat2.example\", \"10.0.0.2\" or \"10.0.0.2:5701\""),
    is_allowed: |text| text.parse::<HostPorts>().is_ok(),
};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn candidates_exclude_own_address_and_are_capped() {
        let address = |port: usize| SocketAddr::from(([10, 0, 0, 1], u16::try_from(port).unwrap()));
        let (sender, candidates) = watch::channel(Candidates::new());
        let publisher = CandidateSender {
            sender,
            own: [address(1)].into(),
        };
        publisher.publish([address(1), address(2)]);
        assert_eq!(*candidates.borrow(), [address(2)].into());
        publisher.publish((1..=2 * MAX_CANDIDATES).map(address));
        assert_eq!(candidates.borrow().len(), MAX_CANDIDATES);
        publisher.publish([]);
        assert!(candidates.borrow().is_empty());
    }

    #[test]
    fn unchanged_addresses_are_not_published_again() {
        let address = SocketAddr::from(([10, 0, 0, 1], 5701));
        let (sender, mut candidates) = watch::channel(Candidates::new());
        let publisher = CandidateSender {
            sender,
            own: Candidates::new(),
        };
        publisher.publish([address]);
        assert!(candidates.has_changed().unwrap());
        candidates.mark_unchanged();
        publisher.publish([address]);
        assert!(!candidates.has_changed().unwrap());
    }
}
