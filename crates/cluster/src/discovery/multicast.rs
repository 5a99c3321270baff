//! Multicast discovery: once a second, each node sends a *beacon*, a signed datagram that lists its socket addresses,
//! to the local network.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::time::Duration;

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::UdpSocket;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::debug;

use super::announcement::{Beacon, MAX_BYTES};
use super::{BeaconKey, CandidateSender, DiscoveryError, LocalNode, MAX_CANDIDATES, Settings};

/// Interval between periodic beacons. An extra one is sent whenever a new node appears.
const BEACON_INTERVAL: Duration = Duration::from_secs(1);
/// Time without a beacon after which an address expires. Tolerates occasional packet loss.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(10);

/// Sends beacons and receives those of other nodes.
pub(super) struct MulticastSocket {
    recv_socket: UdpSocket,
    send_socket: UdpSocket,
    group: SocketAddrV4,
    key: BeaconKey,
    beacon: Beacon,
}

impl MulticastSocket {
    pub(super) fn open(settings: &Settings, local: &LocalNode) -> Result<Self, DiscoveryError> {
        let group = settings.multicast;
        let interface = settings.multicast_interface;
        if !group.ip().is_multicast() {
            return Err(DiscoveryError::NotMulticast(*group.ip()));
        }
        Ok(Self {
            recv_socket: bind_receiver(group, interface)?,
            send_socket: bind_sender(interface, settings.multicast_hops)?,
            group,
            key: local.beacon_key.clone(),
            beacon: Beacon {
                sender: u64::from_be_bytes(base::random::bytes()),
                addresses: local.addresses.clone(),
            },
        })
    }

    pub(super) async fn run(self, publisher: CandidateSender) {
        let mut tracker = AnnouncementTracker::default();
        let mut ticks = interval(BEACON_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // One extra byte, to detect oversized datagrams.
        let mut buffer = [0; MAX_BYTES + 1];
        loop {
            let has_changed = tokio::select! {
                _ = ticks.tick() => {
                    self.send_beacon().await;
                    tracker.remove_expired(Instant::now())
                }
                received = self.recv_socket.recv_from(&mut buffer) => match received {
                    Ok((length, from)) => self.on_datagram(&buffer[..length], from, &mut tracker).await,
                    Err(error) => {
                        debug!(%error, "failed to receive multicast beacon");
                        // Wait for the next tick to avoid spinning on a persistent error.
                        ticks.tick().await;
                        false
                    }
                }
            };
            if has_changed {
                publisher.publish(tracker.addresses());
            }
        }
    }

    /// Handles a datagram. Returns whether it contained a new address.
    async fn on_datagram(&self, datagram: &[u8], from: SocketAddr, tracker: &mut AnnouncementTracker) -> bool {
        let beacon = match Beacon::verify_and_decode(datagram, &self.key) {
            Ok(beacon) => beacon,
            Err(rejection) => {
                base::metrics::CLUSTER_BEACONS_REJECTED
                    .with(rejection.name())
                    .increment();
                return false;
            }
        };
        if beacon.sender == self.beacon.sender {
            return false;
        }
        let now = Instant::now();
        let mut is_new = false;
        for address in beacon.addresses {
            is_new |= tracker.record(with_source_ip(address, from), now);
        }
        if is_new {
            // Reply immediately so that the new node need not wait for the next periodic beacon.
            self.send_beacon().await;
        }
        is_new
    }

    async fn send_beacon(&self) {
        if self.beacon.addresses.is_empty() {
            return;
        }
        let datagram = self.beacon.encode_signed(&self.key);
        if let Err(error) = self.send_socket.send_to(&datagram, self.group).await {
            debug!(%error, "failed to send multicast beacon");
        }
    }
}

/// Replaces an unspecified IP address with the beacon's source address.
fn with_source_ip(mut address: SocketAddr, from: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(from.ip());
    }
    address
}

/// Opens the receiving socket, allowing other processes on this machine to join the same group.
fn bind_receiver(group: SocketAddrV4, interface: Ipv4Addr) -> io::Result<UdpSocket> {
    let socket = socket()?;
    socket.set_reuse_address(true)?;
    // Binding to the group address filters out unicast datagrams.
    socket.bind(&SocketAddr::from(group).into())?;
    socket.join_multicast_v4(group.ip(), &interface)?;
    UdpSocket::from_std(socket.into())
}

fn bind_sender(interface: Ipv4Addr, hops: u8) -> io::Result<UdpSocket> {
    let socket = socket()?;
    socket.bind(&SocketAddr::from((interface, 0)).into())?;
    socket.set_multicast_if_v4(&interface)?;
    socket.set_multicast_ttl_v4(hops.into())?;
    // Nodes on the same machine must receive each other's beacons.
    socket.set_multicast_loop_v4(true)?;
    UdpSocket::from_std(socket.into())
}

fn socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV4, Type::DGRAM, Some(Protocol::UDP))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Tracks when each address was last announced.
#[derive(Default)]
struct AnnouncementTracker {
    last_seen: BTreeMap<SocketAddr, Instant>,
}

impl AnnouncementTracker {
    /// Records an announcement and returns whether the address was added. New addresses are ignored once the limit is
    /// reached.
    fn record(&mut self, address: SocketAddr, now: Instant) -> bool {
        if let Some(last) = self.last_seen.get_mut(&address) {
            *last = now;
            return false;
        }
        let has_room = self.last_seen.len() < MAX_CANDIDATES;
        if has_room {
            self.last_seen.insert(address, now);
        }
        has_room
    }

    /// Removes expired addresses and returns whether there were any.
    fn remove_expired(&mut self, now: Instant) -> bool {
        let before = self.last_seen.len();
        self.last_seen
            .retain(|_, last| now.duration_since(*last) <= SILENCE_TIMEOUT);
        self.last_seen.len() < before
    }

    fn addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.last_seen.keys().copied()
    }
}

#[cfg(test)]
#[path = "multicast_tests.rs"]
mod tests;
