//! Binds the cluster port on the configured interfaces, using the first free port in a range (from 5701 by default),
//! and limits concurrent handshakes.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;

use base::hash::RandomState;
use nix::ifaddrs::getifaddrs;
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};
use transport::{ListenSocket, VirtualListener, VirtualNetwork};

use super::settings::LinkSettings;

/// Maximum number of concurrent incoming handshakes. Enough for twenty nodes starting simultaneously.
const MAX_PENDING: usize = 128;
/// Per-IP handshake limit, so that a single client cannot take every slot.
const MAX_PENDING_PER_ADDRESS: usize = 32;
/// Length of the kernel's accept queue. When it overflows, connection attempts are dropped rather than refused.
const BACKLOG: i32 = 1024;

/// The bound cluster port.
///
/// Peers treat a refused connection as proof that the process has exited. The port therefore stays open even while the
/// node replaces its links in order to rejoin under a new node ID.
#[derive(Debug)]
pub struct Port(Sockets);

#[derive(Debug)]
enum Sockets {
    Tcp(Vec<TcpListener>),
    Virtual(Arc<dyn VirtualListener>),
}

impl Port {
    /// Listens on all configured interfaces, using the first port that is free on every one of them.
    ///
    /// # Errors
    /// Fails if no port is free or no local IP address matches.
    pub fn open(settings: &LinkSettings) -> io::Result<Self> {
        let sockets = match transport::installed_network() {
            Some(network) => Sockets::Virtual(bind_virtual(&*network, settings)?),
            None => Sockets::Tcp(bind(settings)?),
        };
        Ok(Self(sockets))
    }

    /// Returns the bound socket addresses.
    ///
    /// # Errors
    /// Fails if a socket's local address cannot be queried.
    pub fn addresses(&self) -> io::Result<Vec<SocketAddr>> {
        match &self.0 {
            Sockets::Tcp(listeners) => listeners.iter().map(TcpListener::local_addr).collect(),
            Sockets::Virtual(listener) => Ok(vec![listener.local_addr()]),
        }
    }

    /// Duplicates the listening sockets for a new `Links` instance and registers them with the current runtime.
    pub(crate) fn listeners(&self) -> io::Result<Vec<ListenSocket>> {
        match &self.0 {
            Sockets::Tcp(listeners) => listeners.iter().map(register).collect(),
            Sockets::Virtual(listener) => Ok(vec![ListenSocket::Virtual(Arc::clone(listener))]),
        }
    }
}

fn register(listener: &TcpListener) -> io::Result<ListenSocket> {
    tokio::net::TcpListener::from_std(listener.try_clone()?).map(ListenSocket::Tcp)
}

/// A virtual network has no interfaces to match, so this binds the wildcard address.
fn bind_virtual(network: &dyn VirtualNetwork, settings: &LinkSettings) -> io::Result<Arc<dyn VirtualListener>> {
    let mut last_error = io::Error::from(io::ErrorKind::AddrInUse);
    for port in settings.ports.clone() {
        match network.listen(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))) {
            Ok(listener) => return Ok(listener),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn bind(settings: &LinkSettings) -> io::Result<Vec<TcpListener>> {
    let addresses = matching_addresses(&settings.interfaces)?;
    let mut last_error = io::Error::from(io::ErrorKind::AddrInUse);
    for port in settings.ports.clone() {
        match addresses.iter().map(|address| bind_one(*address, port)).collect() {
            Ok(listeners) => return Ok(listeners),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Returns the port that a node with these settings would listen on now.
///
/// # Errors
/// Fails if no port is free or no local IP address matches.
pub fn free_port(settings: &LinkSettings) -> io::Result<u16> {
    let listeners = bind(settings)?;
    let address = listeners
        .first()
        .map_or(Ok(None), |first| first.local_addr().map(Some))?;
    Ok(address.map_or(0, |address| address.port()))
}

fn bind_one(address: IpAddr, port: u16) -> io::Result<TcpListener> {
    let address = SocketAddr::new(address, port);
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Do not let a previous process's lingering connections block the port.
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(!address.ip().is_unspecified())?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

fn matching_addresses(patterns: &[String]) -> io::Result<Vec<IpAddr>> {
    if patterns.is_empty() {
        return Ok(vec![wildcard_address()]);
    }
    let mut matches = BTreeSet::new();
    for interface in getifaddrs()? {
        let Some(address) = interface.address.as_ref().and_then(usable_ip) else {
            continue;
        };
        if patterns
            .iter()
            .any(|pattern| matches_interface(pattern, &interface.interface_name, address))
        {
            matches.insert(address);
        }
    }
    if matches.is_empty() {
        let message = format!("no local IP address matches {}", patterns.join(", "));
        return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, message));
    }
    Ok(matches.into_iter().collect())
}

/// Returns the IPv6 wildcard address if dual-stack sockets are available, and the IPv4 one otherwise.
fn wildcard_address() -> IpAddr {
    match Socket::new(Domain::IPV6, Type::STREAM, Some(Protocol::TCP)) {
        Ok(socket) if socket.set_only_v6(false).is_ok() => Ipv6Addr::UNSPECIFIED.into(),
        _ => Ipv4Addr::UNSPECIFIED.into(),
    }
}

fn usable_ip(address: &nix::sys::socket::SockaddrStorage) -> Option<IpAddr> {
    let v4 = address.as_sockaddr_in().map(|address| IpAddr::V4(address.ip()));
    // A link-local address is useless without the name of its interface, which peers cannot know.
    let v6 = || {
        address
            .as_sockaddr_in6()
            .filter(|address| !address.ip().is_unicast_link_local())
    };
    v4.or_else(|| v6().map(|address| IpAddr::V6(address.ip())))
}

/// Returns `true` if `pattern` matches the interface name or IP address. `*` is a wildcard.
fn matches_interface(pattern: &str, interface: &str, address: IpAddr) -> bool {
    matches_pattern(pattern, interface) || matches_pattern(pattern, &address.to_string())
}

fn matches_pattern(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((before, after)) => text.strip_prefix(before).is_some_and(|rest| {
            (0..=rest.len()).any(|skip| rest.is_char_boundary(skip) && matches_pattern(after, &rest[skip..]))
        }),
    }
}

/// Counts in-progress handshakes per IP address.
#[derive(Default)]
pub(crate) struct PendingConnections {
    counts: Mutex<HashMap<IpAddr, usize, RandomState>>,
}

/// A permit for one handshake, released on drop.
pub(crate) struct PendingSlot {
    pending: Arc<PendingConnections>,
    address: IpAddr,
}

impl PendingConnections {
    pub(crate) fn try_acquire(self: &Arc<Self>, address: IpAddr) -> Option<PendingSlot> {
        let mut counts = self.counts.lock();
        let from_address = counts.get(&address).copied().unwrap_or(0);
        if from_address >= MAX_PENDING_PER_ADDRESS || counts.values().sum::<usize>() >= MAX_PENDING {
            return None;
        }
        counts.insert(address, from_address + 1);
        Some(PendingSlot {
            pending: Arc::clone(self),
            address,
        })
    }
}

impl Drop for PendingSlot {
    fn drop(&mut self) {
        let mut counts = self.pending.counts.lock();
        if let Some(count) = counts.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn patterns_match_interface_names_and_addresses() {
        let check = |pattern, expected| {
            let address = "10.0.3.7".parse().unwrap();
            assert_eq!(matches_interface(pattern, "eth0", address), expected, "{pattern}");
        };
        for pattern in ["eth0", "eth*", "10.0.*", "10.*.7", "10.0.3.7", "*"] {
            check(pattern, true);
        }
        for pattern in ["eth", "eth1", "10.1.*", "10.0.3", "*.8", ""] {
            check(pattern, false);
        }
    }

    #[test]
    fn port_in_use_is_skipped() {
        let settings = |ports| LinkSettings {
            ports,
            interfaces: vec!["127.0.0.1".to_owned()],
            ..LinkSettings::default()
        };
        let first = bind(&settings(0..=0)).unwrap();
        let port = first[0].local_addr().unwrap().port();
        let next = bind(&settings(port..=port.saturating_add(50))).unwrap();
        assert!(next[0].local_addr().unwrap().port() > port);
        assert!(bind(&settings(port..=port)).is_err());
    }

    #[test]
    fn single_ip_cannot_exhaust_handshake_slots() {
        let pending = Arc::new(PendingConnections::default());
        let [attacker, peer] = [[192, 0, 2, 1], [192, 0, 2, 2]].map(IpAddr::from);
        let slots: Vec<_> = (0..MAX_PENDING).filter_map(|_| pending.try_acquire(attacker)).collect();
        assert_eq!(slots.len(), MAX_PENDING_PER_ADDRESS);
        assert!(pending.try_acquire(peer).is_some());
        drop(slots);
        assert!(pending.try_acquire(attacker).is_some());
    }
}
