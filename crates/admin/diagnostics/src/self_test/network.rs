//! Resolves a domain and connects to it the way a client would (RFC 6120 §3.2, XEP-0368).

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use i18n::text;
use tokio::{net::TcpStream, time::timeout};

use super::{SUBJECT, failed};
use crate::{Finding, dns::is_private, reachability::srv_targets, resolve_addresses};

/// Fallback port for a domain without SRV records.
const DEFAULT_PORT: u16 = 5222;
/// Timeout for each connection attempt.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// Maximum number of socket addresses to try per service.
const MAX_ADDRESSES: usize = 4;

/// The endpoints for one connection method, either STARTTLS or direct TLS.
pub(super) struct Service {
    /// Hostnames and ports in order of preference. Never empty.
    targets: Vec<(String, u16)>,
    pub(super) is_direct_tls: bool,
}

/// Discovers the services through which clients can reach `domain`. Always returns at least one.
///
/// `starttls_port` and `direct_tls_port` are the ports that this node listens on. They are used only for a private
/// domain without SRV records.
pub(super) async fn services(domain: &str, starttls_port: Option<u16>, direct_tls_port: Option<u16>) -> Vec<Service> {
    let name = idna::domain_to_ascii(domain).unwrap_or_else(|_| domain.to_owned());
    let mut services = Vec::new();
    if resolve_without_dns(&name).is_none() {
        let (starttls, direct_tls) = tokio::join!(
            srv_targets("_xmpp-client._tcp", &name),
            srv_targets("_xmpps-client._tcp", &name)
        );
        for (targets, is_direct_tls) in [(starttls, false), (direct_tls, true)] {
            let targets = targets.filter(|targets| !targets.is_empty());
            services.extend(targets.map(|targets| Service { targets, is_direct_tls }));
        }
    }

    if services.is_empty() {
        // With a private domain, users configure the port manually.
        let (port, is_direct_tls) = match (starttls_port, direct_tls_port) {
            (Some(port), _) if is_private(domain) => (port, false),
            (None, Some(port)) if is_private(domain) => (port, true),
            _ => (DEFAULT_PORT, false),
        };
        services.push(Service {
            is_direct_tls,
            ..Service::single_target(&name, port)
        });
    }
    services
}

impl Service {
    /// Creates a service with a single target.
    pub(super) fn single_target(name: &str, port: u16) -> Self {
        Self {
            targets: vec![(name.to_owned(), port)],
            is_direct_tls: false,
        }
    }

    /// Returns the preferred target's port.
    pub(super) fn port(&self) -> u16 {
        self.targets[0].1
    }

    /// Tries each socket address in turn and returns the first successful connection.
    pub(super) async fn connect(&self) -> Result<(TcpStream, SocketAddr), Finding> {
        let mut failure = None;
        for address in self.addresses().await {
            let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
            match connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
                Ok(socket) => {
                    // Failing to set `TCP_NODELAY` only inflates the measured latency.
                    let _ = socket.set_nodelay(true);
                    return Ok((socket, address));
                }
                Err(error) => failure = failure.or(Some((address, error))),
            }
        }

        let name = &self.targets[0].0;
        Err(match failure {
            Some((address, error)) => unreachable(name, address, &error),
            None if is_private(name) => Finding::note(
                SUBJECT,
                text!("{name} is a private name that this machine cannot resolve"),
                text!("add {name} to /etc/hosts"),
            ),
            None => failed(
                text!("{name} has no A or AAAA record that this machine can resolve"),
                text!("add the DNS record; hearth check lists the missing ones"),
            ),
        })
    }

    async fn addresses(&self) -> Vec<SocketAddr> {
        let mut all = Vec::new();
        for (name, port) in self.targets.iter().take(MAX_ADDRESSES) {
            let resolved = match resolve_without_dns(name) {
                Some(literal) => literal,
                None => resolve_addresses(name).await,
            };
            all.extend(resolved.into_iter().map(|address| SocketAddr::new(address, *port)));
        }
        all.truncate(MAX_ADDRESSES);
        all
    }
}

/// Resolves names that need no DNS lookup: IP literals and localhost names (RFC 6761 §6.3).
fn resolve_without_dns(name: &str) -> Option<Vec<IpAddr>> {
    if name.rsplit('.').next() == Some("localhost") {
        return Some(vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()]);
    }
    Some(vec![name.trim_matches(['[', ']']).parse().ok()?])
}

fn unreachable(name: &str, address: SocketAddr, error: &io::Error) -> Finding {
    let port = address.port();
    if is_behind_nat(address).unwrap_or_default() {
        return Finding::warning(
            SUBJECT,
            text!("this machine is behind NAT and cannot reach {name} at {address}: {error}"),
            text!(
                "try connecting from another network, because many routers block such connections only from \
                 inside. If that works, map {name} to this machine's local IP address in /etc/hosts. Otherwise, \
                 forward port {port}"
            ),
        );
    }
    failed(
        text!("failed to connect to {name} at {address}: {error}"),
        text!("check that DNS points to this server, that it listens on that IP address, and that port {port} is open"),
    )
}

/// Returns whether `target` is public but would be reached from a private source address. Sends no packets.
fn is_behind_nat(target: SocketAddr) -> io::Result<bool> {
    let any: IpAddr = match target {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect(target)?;
    Ok(crate::coturn::is_private(socket.local_addr()?.ip()) && !crate::coturn::is_private(target.ip()))
}
