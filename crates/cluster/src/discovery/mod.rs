//! Discovery: finds addresses at which other nodes may run.
//!
//! An address is only a place to connect to. The links check the key of the node there. So wrong addresses from outside
//! can only cause useless connection attempts, and their number is limited.
//!
//! | method | source | file |
//! |---|---|---|
//! | `database` | the server registry | `database` |
//! | `multicast` | beacons of nodes in the same network | `multicast`, `announcement` |
//! | `static` | a list from the operator | `static_list` |
//! | `dns` | SRV or address records | `dns` |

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
/// Limit for candidate addresses. A cluster has tens of nodes with one or two addresses each.
pub const MAX_CANDIDATES: usize = 512;

/// Addresses at which other nodes may run.
pub type Candidates = BTreeSet<SocketAddr>;

/// Method of finding other nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Method {
    /// The server registry in the shared database.
    #[default]
    Database,
    /// Multicast in the local network.
    Multicast,
    /// A list of addresses from the operator.
    Static,
    /// DNS records of a name.
    Dns,
}

impl Choice for Method {
    const ALL: &[(Self, &str, StaticText)] = &[
        (Self::Database, "database", StaticText("Shared database")),
        (Self::Multicast, "multicast", StaticText("Multicast")),
        (Self::Static, "static", StaticText("List of addresses")),
        (Self::Dns, "dns", StaticText("DNS name")),
    ];
}

/// Settings for discovery.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[effects(LastingAccess, Outbound)]
pub struct Settings {
    /// Servers can find each other through their shared database, multicast on the local network, a list of addresses,
    /// or a DNS name. Replaces the choice between multicast and tcp-ip in hazelcast-local-config.xml.
    #[property("cluster.discovery", "How servers find each other", restart)]
    pub method: Method,
    /// For static discovery. Enter each server as host or host:port. Without a port, 5701 to 5703 are tried. Replaces
    /// Hazelcast's tcp-ip members.
    #[property("cluster.discovery.static", "Addresses of the other servers", list = PLACES, restart)]
    pub hosts: Vec<String>,
    /// For DNS discovery. Use _service._tcp.domain for SRV records, or host or host:port for address records, as with a
    /// Kubernetes headless service. Replaces Hazelcast's service-dns.
    #[property("cluster.discovery.dns", "DNS name of the servers", text = NAME, restart)]
    pub dns_name: String,
    /// Used for multicast discovery. Replaces Hazelcast's multicast-group and multicast-port.
    #[property("cluster.discovery.multicast_address", "Multicast group and port", text = GROUP, restart)]
    #[default(SocketAddrV4::new(Ipv4Addr::new(224, 2, 2, 3), 54_327))]
    pub multicast: SocketAddrV4,
    /// Selects the network interface for multicast; 0.0.0.0 lets the system choose. The address differs on each
    /// machine, so set it with --node. Replaces Hazelcast's interfaces.
    #[property(
        "cluster.discovery.multicast_interface", "This machine’s address for multicast", text = INTERFACE, restart
    )]
    #[default(Ipv4Addr::UNSPECIFIED)]
    pub multicast_interface: Ipv4Addr,
    /// How many routers multicast packets may cross; 0 keeps them on this machine. Replaces Hazelcast's
    /// multicast-time-to-live.
    #[property("cluster.discovery.multicast_hops", "Multicast hop limit", range = 0..=255, restart)]
    // The same as Hazelcast: reaches a site, not the whole Internet.
    #[default(32)]
    pub multicast_hops: u8,
}

/// Error when discovery is started.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// An address in the list is invalid.
    #[error(transparent)]
    Host(#[from] InvalidHost),
    /// `static` without an address.
    #[error("static discovery needs the addresses of the other nodes")]
    NoHosts,
    /// `static` with too many addresses.
    #[error("static discovery takes at most {} addresses", static_list::MAX_HOSTS)]
    TooManyHosts,
    /// `dns` without a name.
    #[error("discovery by DNS needs a name")]
    NoName,
    /// The system's DNS settings cannot be used.
    #[error("the DNS settings of this system cannot be used: {0}")]
    Resolver(String),
    /// The address is not a multicast group.
    #[error("{0} is not a multicast group (224.0.0.0 to 239.255.255.255)")]
    NotMulticast(Ipv4Addr),
    /// The socket for beacons could not be opened.
    #[error("multicast beacons cannot be sent or received: {0}")]
    Socket(#[from] io::Error),
}

/// Data of this node that discovery needs.
#[derive(Clone)]
pub struct LocalNode {
    /// Node id.
    pub node: NodeId,
    /// Addresses that this node listens on. Other nodes replace an unspecified address with the one that the beacon
    /// came from.
    pub addresses: Vec<SocketAddr>,
    /// Server registry.
    pub registry: storage::Cluster,
    /// Key for signing beacons.
    pub beacon_key: BeaconKey,
}

/// Running discovery. Dropping it stops the search.
#[derive(Debug)]
pub struct Discovery {
    candidates: watch::Receiver<Candidates>,
    _task: AbortOnDropHandle<()>,
}

impl Discovery {
    /// Starts the search. Must be called in a tokio runtime.
    ///
    /// # Errors
    /// If the settings cannot be used. The text is for the operator.
    pub fn start(settings: &Settings, local: LocalNode) -> Result<Self, DiscoveryError> {
        let (sender, candidates) = watch::channel(Candidates::new());
        let found = CandidateSender {
            sender,
            own: local.addresses.iter().copied().collect(),
        };
        let look: BoxFuture<'static, ()> = match settings.method {
            Method::Database => Box::pin(database::run(local.registry, local.node, found)),
            Method::Multicast => Box::pin(multicast::MulticastSocket::open(settings, &local)?.run(found)),
            Method::Static => Box::pin(static_list::run(static_list::hosts(settings)?, found)),
            Method::Dns => Box::pin(dns::Source::open(&settings.dns_name)?.run(found)),
        };
        Ok(Self {
            candidates,
            _task: AbortOnDropHandle::new(tokio::spawn(look)),
        })
    }

    /// Returns the addresses found, without this node's own, as a value that can be watched. An address stays as long
    /// as its source contains it. A source that does not answer removes nothing.
    #[must_use]
    pub fn candidates(&self) -> watch::Receiver<Candidates> {
        self.candidates.clone()
    }
}

/// Receives the addresses that a method has found.
struct CandidateSender {
    sender: watch::Sender<Candidates>,
    own: Candidates,
}

impl CandidateSender {
    /// Replaces the addresses found before.
    fn publish(&self, addresses: impl IntoIterator<Item = SocketAddr>) {
        let others = addresses.into_iter().filter(|address| !self.own.contains(address));
        let mut candidates = Candidates::new();
        for address in others {
            if candidates.len() == MAX_CANDIDATES {
                warn!("discovery found more than {MAX_CANDIDATES} addresses; the rest is ignored");
                break;
            }
            candidates.insert(address);
        }
        self.sender.send_if_modified(|before| {
            let is_new = *before != candidates;
            if is_new {
                *before = candidates;
            }
            is_new
        });
    }
}

const GROUP: Check = Check {
    allowed: StaticText("IPv4 multicast groups with a port, such as \"224.2.2.3:54327\""),
    is_allowed: |text| {
        let group = text.parse::<SocketAddrV4>();
        group.is_ok_and(|group| group.ip().is_multicast() && group.port() != 0)
    },
};
const INTERFACE: Check = Check {
    allowed: StaticText("IPv4 addresses of this machine, and 0.0.0.0"),
    is_allowed: |text| text.parse::<Ipv4Addr>().is_ok_and(|address| !address.is_multicast()),
};
const NAME: Check = Check {
    allowed: StaticText("DNS names, such as \"_hearth._tcp.example.org\" or \"hearth-nodes:5701\""),
    is_allowed: |text| text.is_empty() || text.parse::<HostPorts>().is_ok(),
};
const PLACES: Check = Check {
    allowed: StaticText("hosts, such as \"chat2.example\", \"10.0.0.2\" or \"10.0.0.2:5701\""),
    is_allowed: |text| text.parse::<HostPorts>().is_ok(),
};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_nodes_own_address_is_left_out_and_the_number_of_addresses_is_limited() {
        let address = |port: usize| SocketAddr::from(([10, 0, 0, 1], u16::try_from(port).unwrap()));
        let (sender, candidates) = watch::channel(Candidates::new());
        let found = CandidateSender {
            sender,
            own: [address(1)].into(),
        };
        found.publish([address(1), address(2)]);
        assert_eq!(*candidates.borrow(), [address(2)].into());
        found.publish((1..=2 * MAX_CANDIDATES).map(address));
        assert_eq!(candidates.borrow().len(), MAX_CANDIDATES);
        found.publish([]);
        assert!(candidates.borrow().is_empty());
    }

    #[test]
    fn unchanged_addresses_are_not_published_again() {
        let address = SocketAddr::from(([10, 0, 0, 1], 5701));
        let (sender, mut candidates) = watch::channel(Candidates::new());
        let found = CandidateSender {
            sender,
            own: Candidates::new(),
        };
        found.publish([address]);
        assert!(candidates.has_changed().unwrap());
        candidates.mark_unchanged();
        found.publish([address]);
        assert!(!candidates.has_changed().unwrap());
    }
}
