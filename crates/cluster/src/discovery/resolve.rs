//! Hostname resolution using the system resolver.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::lookup_host;
use tokio::time::timeout;
use tracing::debug;

use super::HostPorts;

/// Timeout for a single lookup, which is retried in the next round.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of IP addresses per name. A name identifies one node, so a few are enough.
const MAX_ADDRESSES: usize = 16;

/// A resolver that falls back to a name's last known addresses when a lookup fails.
#[derive(Default)]
pub(super) struct Resolver {
    last_known_ips: HashMap<String, Vec<IpAddr>>,
}

impl Resolver {
    /// Resolves `hosts` concurrently and returns every combination of IP address and port. Evicts cached names that are
    /// no longer listed.
    pub(super) async fn addresses(&mut self, hosts: &[HostPorts]) -> Vec<SocketAddr> {
        let lookups = join_all(hosts.iter().map(look_up)).await;
        let mut previous = std::mem::take(&mut self.last_known_ips);
        let mut addresses = Vec::new();
        for (host_ports, looked_up) in hosts.iter().zip(lookups) {
            let ips = looked_up
                .or_else(|| self.last_known_ips.get(&host_ports.host).cloned())
                .or_else(|| previous.remove(&host_ports.host))
                .unwrap_or_default();
            let with_ports = |ip: &IpAddr| {
                host_ports
                    .ports
                    .clone()
                    .map(|port| SocketAddr::new(*ip, port))
                    .collect::<Vec<_>>()
            };
            addresses.extend(ips.iter().flat_map(with_ports));
            self.last_known_ips.insert(host_ports.host.clone(), ips);
        }
        addresses
    }
}

/// Resolves a hostname, returning `None` on failure or timeout.
async fn look_up(host_ports: &HostPorts) -> Option<Vec<IpAddr>> {
    if let Some(ip) = host_ports.ip() {
        return Some(vec![ip]);
    }
    let port = *host_ports.ports.start();
    match timeout(LOOKUP_TIMEOUT, lookup_host((host_ports.host.as_str(), port))).await {
        Ok(Ok(found)) => Some(found.map(|address| address.ip()).take(MAX_ADDRESSES).collect()),
        Ok(Err(error)) => {
            debug!(host = host_ports.host, %error, "failed to resolve hostname");
            None
        }
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn failed_lookup_keeps_last_known_addresses() {
        let mut resolver = Resolver::default();
        let cached_ip = IpAddr::from([10, 0, 0, 9]);
        for host in ["gone.invalid", "unasked.invalid"] {
            resolver.last_known_ips.insert(host.to_owned(), vec![cached_ip]);
        }
        let hosts = ["gone.invalid:1", "gone.invalid:2", "127.0.0.1:3", "never.invalid:4"];
        let hosts: Vec<HostPorts> = hosts.iter().map(|text| text.parse().unwrap()).collect();
        let addresses = resolver.addresses(&hosts).await;
        let expected = [(cached_ip, 1), (cached_ip, 2), (IpAddr::from([127, 0, 0, 1]), 3)];
        assert_eq!(addresses, expected.map(|(ip, port)| SocketAddr::new(ip, port)));
        assert!(!resolver.last_known_ips.contains_key("unasked.invalid"));
    }

    #[tokio::test]
    async fn every_default_port_is_candidate() {
        let host_ports: HostPorts = "localhost".parse().unwrap();
        let addresses = Resolver::default().addresses(&[host_ports]).await;
        for port in 5701..=5703 {
            assert!(
                addresses
                    .iter()
                    .any(|address| address.port() == port && address.ip().is_loopback())
            );
        }
    }
}
