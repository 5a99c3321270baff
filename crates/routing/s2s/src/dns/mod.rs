//! Resolves a remote domain using static routes, SRV records (RFC 6120 §3.2, XEP-0368) or the domain's own A and AAAA
//! records, in that order.

mod targets;

use std::net::{IpAddr, SocketAddr};

use futures_util::future::join_all;
use hickory_resolver::{
    ResolverBuilder, TokioResolver,
    net::NetError,
    proto::rr::{RData, RecordType},
};
use transport::is_public;

use crate::{Settings, failure::Failure};
use targets::{SrvRecord, Target, order_targets};

/// Fallback port for domains without SRV records (RFC 6120 §3.2.2).
const DEFAULT_PORT: u16 = 5269;
/// Maximum number of SRV records considered per service.
const MAX_RECORDS: usize = 16;
/// Maximum number of hostnames resolved and of IP addresses tried, since an attacker can make us look up any domain.
const MAX_ADDRESSES: usize = 6;

/// A remote server's socket address and TLS mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) socket: SocketAddr,
    /// Whether to use direct TLS (XEP-0368) instead of STARTTLS.
    pub(crate) is_direct_tls: bool,
}

/// A DNS resolver, or the error that prevented its creation.
pub(crate) struct Resolver(Result<TokioResolver, String>);

impl Resolver {
    /// Creates a resolver from the system configuration. If no name servers are configured, every lookup fails.
    pub(crate) fn from_system() -> Self {
        let resolver = TokioResolver::builder_tokio().and_then(ResolverBuilder::build);
        Self(resolver.map_err(|error| error.to_string()))
    }

    /// Returns the socket addresses for `domain` in order of preference.
    pub(crate) async fn resolve(&self, domain: &str, settings: &Settings) -> Result<Vec<Address>, Failure> {
        let routes = settings.routes.iter().filter(|route| route.is_for(domain));
        let routes: Vec<Target> = routes.map(|route| Target::starttls(&route.host, route.port)).collect();
        let is_static = !routes.is_empty();
        let targets = match is_static {
            true => routes,
            false => self.lookup_targets(domain).await?,
        };

        let hosts = targets.iter().take(if is_static { usize::MAX } else { MAX_ADDRESSES });
        let found = join_all(hosts.map(|target| self.lookup_addresses(target))).await;
        if found.iter().all(Vec::is_empty) {
            return Err(Failure::not_found("no IP address found in DNS"));
        }

        let addresses = match is_static {
            true => found.concat(),
            false => select_addresses(&found, settings),
        };
        match addresses.is_empty() {
            true => Err(Failure::not_found(
                "the domain has no public IP address; add its network to s2s.private_networks, or add a route to \
                 s2s.routes",
            )),
            false => Ok(addresses),
        }
    }

    /// Returns the SRV targets for `domain`, falling back to the domain itself if it has no SRV records.
    async fn lookup_targets(&self, domain: &str) -> Result<Vec<Target>, Failure> {
        if domain.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            return Ok(vec![Target::starttls(domain.trim_matches(['[', ']']), DEFAULT_PORT)]);
        }
        let (direct, starttls) = tokio::join!(
            self.lookup_srv("_xmpps-server", domain, true),
            self.lookup_srv("_xmpp-server", domain, false)
        );
        let records = match (direct, starttls) {
            (Ok(direct), Ok(starttls)) => [direct, starttls],
            (Ok(Some(found)), Err(_)) | (Err(_), Ok(Some(found))) => [Some(found), None],
            (Err(error), _) | (_, Err(error)) => {
                return Err(Failure::unreachable(format!("DNS lookup failed: {error}")));
            }
        };
        if records.iter().all(Option::is_none) {
            return Ok(vec![Target::starttls(&format!("{domain}."), DEFAULT_PORT)]);
        }
        let records: Vec<SrvRecord> = records.into_iter().flatten().flatten().collect();
        if records.is_empty() {
            // RFC 2782: a target of "." means that the service is not available.
            return Err(Failure::not_found(
                "the domain's SRV records declare that it has no XMPP server",
            ));
        }
        Ok(order_targets(records, random))
    }

    /// Looks up the SRV records for a service. Returns `None` if there are none.
    async fn lookup_srv(
        &self,
        service: &str,
        domain: &str,
        is_direct_tls: bool,
    ) -> Result<Option<Vec<SrvRecord>>, String> {
        // The trailing dot bypasses the system's search domains.
        let name = format!("{service}._tcp.{domain}.");
        let lookup = match self.0.as_ref()?.lookup(name.as_str(), RecordType::SRV).await {
            Ok(lookup) => lookup,
            Err(error) if error.is_no_records_found() => return Ok(None),
            Err(error) => return Err(error.to_string()),
        };
        let mut has_records = false;
        let records = lookup.answers().iter().filter_map(|record| match &record.data {
            RData::SRV(srv) => {
                has_records = true;
                (!srv.target.is_root()).then(|| SrvRecord {
                    priority: srv.priority,
                    weight: srv.weight,
                    target: Target {
                        host: srv.target.to_utf8(),
                        port: srv.port,
                        is_direct_tls,
                    },
                })
            }
            _ => None,
        });
        let records = records.take(MAX_RECORDS).collect();
        Ok(has_records.then_some(records))
    }

    /// Resolves one target, listing IPv6 addresses first. Returns an empty list if the lookup fails.
    async fn lookup_addresses(&self, target: &Target) -> Vec<Address> {
        let mut ips: Vec<IpAddr> = match (target.host.parse::<IpAddr>(), &self.0) {
            (Ok(ip), _) => vec![ip],
            (Err(_), Err(_)) => Vec::new(),
            (Err(_), Ok(resolver)) => {
                let found: Result<_, NetError> = resolver.lookup_ip(target.host.as_str()).await;
                found.map_or_default(|found| found.iter().collect())
            }
        };
        ips.sort_by_key(IpAddr::is_ipv4);
        let address = |ip| Address {
            socket: SocketAddr::new(ip, target.port),
            is_direct_tls: target.is_direct_tls,
        };
        ips.into_iter().map(address).collect()
    }
}

/// Selects up to `MAX_ADDRESSES` permitted addresses, preserving their order. Every target contributes one address per
/// IP family before any contributes a second.
fn select_addresses(hosts: &[Vec<Address>], settings: &Settings) -> Vec<Address> {
    let is_allowed = |ip| settings.private_networks.iter().any(|network| network.contains(ip)) || is_public(ip);
    let mut ranked = Vec::new();
    for host in hosts {
        for is_ipv4 in [false, true] {
            let same_family = host.iter().filter(|address| address.socket.is_ipv4() == is_ipv4);
            let candidates = same_family
                .take(MAX_ADDRESSES)
                .filter(|address| is_allowed(address.socket.ip()));
            for (rank, address) in candidates.enumerate() {
                ranked.push((rank, ranked.len(), *address));
            }
        }
    }
    ranked.sort_by_key(|(rank, ..)| *rank);
    ranked.truncate(MAX_ADDRESSES);
    ranked.sort_by_key(|(_, position, _)| *position);
    ranked.into_iter().map(|(.., address)| address).collect()
}

/// Returns a random number in `0..=max`.
fn random(max: u32) -> u32 {
    let number = u64::from_be_bytes(base::random::bytes()) % (u64::from(max) + 1);
    u32::try_from(number).expect("remainder is at most `max`")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[tokio::test]
    async fn private_addresses_require_listed_network() {
        let resolver = Resolver(Err("no name server".to_owned()));
        let failure = resolver.resolve("10.0.0.7", &Settings::default()).await.unwrap_err();
        assert!(failure.to_string().contains("s2s.private_networks"), "{failure}");
        let settings = Settings {
            private_networks: vec!["10.0.0.0/24".parse().unwrap()],
            ..Settings::default()
        };
        assert!(resolver.resolve("10.0.0.7", &settings).await.is_ok());
        assert!(resolver.resolve("10.0.1.7", &settings).await.is_err());
    }

    #[test]
    fn address_selection_is_capped_and_covers_every_target() {
        let address = |ip: String| Address {
            socket: SocketAddr::new(ip.parse().unwrap(), DEFAULT_PORT),
            is_direct_tls: false,
        };
        let host = |host: u8| -> Vec<Address> {
            let pairs = (1..9).map(|last| [format!("2001:db8::{host}{last}"), format!("203.0.113.{host}{last}")]);
            pairs.flatten().map(address).collect()
        };
        let chosen = select_addresses(&[host(1), host(2)], &Settings::default());
        let ips: Vec<String> = chosen.iter().map(|address| address.socket.ip().to_string()).collect();
        assert_eq!(
            ips.join(" "),
            "2001:db8::11 2001:db8::12 203.0.113.11 203.0.113.12 2001:db8::21 203.0.113.21"
        );
    }

    #[tokio::test]
    async fn static_route_overrides_dns() {
        let settings = Settings {
            routes: vec![
                "example.org=127.0.0.1:1".parse().unwrap(),
                "example.net=127.0.0.1:2".parse().unwrap(),
                "example.org=[::1]:3".parse().unwrap(),
            ],
            ..Settings::default()
        };
        let resolver = Resolver(Err("no name server".to_owned()));
        let found = resolver.resolve("example.org", &settings).await.unwrap();
        let sockets: Vec<String> = found.iter().map(|address| address.socket.to_string()).collect();
        assert_eq!(sockets, ["127.0.0.1:1", "[::1]:3"]);
        let failure = resolver.resolve("conference.example.org", &settings).await.unwrap_err();
        assert!(failure.to_string().contains("no name server"), "{failure}");
    }
}
