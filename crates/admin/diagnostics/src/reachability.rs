//! Checks that each domain is reachable by resolving it and connecting from this machine.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use hickory_resolver::{
    ResolverBuilder, TokioResolver,
    proto::rr::{RData, RecordType},
};
use i18n::{StaticText, text};
use tokio::{net::TcpStream, time::timeout};

use super::{Finding, Listeners, dns::is_private};

const SUBJECT: StaticText = StaticText("network");

/// Timeout for each DNS query and connection attempt.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of IP addresses to try per domain.
const MAX_ADDRESSES: usize = 4;
const CLIENT_SRV: &str = "_xmpp-client._tcp";

pub(super) async fn check(listeners: &Listeners, domains: &[String]) -> Vec<Finding> {
    let Some(port) = listeners.c2s.first().map(SocketAddr::port) else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    for domain in domains.iter().filter(|domain| !is_private(domain)) {
        findings.extend(check_domain(domain, port).await);
    }
    let is_local = listeners.c2s.iter().all(|address| address.ip().is_loopback());
    if is_local && domains.iter().any(|domain| !is_private(domain)) {
        findings.push(Finding::warning(
            SUBJECT,
            text!("clients on other machines cannot connect: c2s.listen has only loopback addresses"),
            text!(
                "listen on all interfaces: set c2s.listen = [\"0.0.0.0:{port}\", \"[::]:{port}\"] in the \
                 configuration file"
            ),
        ));
    }
    findings
}

async fn check_domain(domain: &str, port: u16) -> Vec<Finding> {
    let Ok(resolver) = TokioResolver::builder_tokio().and_then(ResolverBuilder::build) else {
        return Vec::new();
    };
    let announced = srv_target(CLIENT_SRV, domain).await;
    let (domain, port) = announced.unwrap_or_else(|| (domain.to_owned(), port));
    let lookup = timeout(TIMEOUT, resolver.lookup_ip(format!("{domain}."))).await;
    let Ok(Ok(lookup)) = lookup else {
        let message = text!("{domain} has no A or AAAA record that this machine can resolve");
        let advice = text!("add an A or AAAA record, or an SRV record that points to this server");
        return vec![Finding::warning(SUBJECT, message, advice)];
    };
    let mut findings = Vec::new();
    for address in lookup.iter().take(MAX_ADDRESSES) {
        let target = SocketAddr::new(address, port);
        findings.push(match timeout(TIMEOUT, TcpStream::connect(target)).await {
            Ok(Ok(_)) => Finding::ok(
                SUBJECT,
                text!("{domain} resolves to {address}, which accepts connections on port {port}"),
            ),
            _ => Finding::warning(
                SUBJECT,
                text!("{domain} resolves to {address}, but port {port} does not accept connections from this machine"),
                text!(
                    "open the port in the firewall, or forward it; some routers block such connections from inside \
                     their own network"
                ),
            ),
        });
    }
    findings
}

/// Returns the hostname that clients connect to for the first public domain in `domains`.
pub async fn public_name(domains: &[String]) -> Option<String> {
    let domain = domains.iter().find(|domain| !is_private(domain))?;
    let announced = srv_target(CLIENT_SRV, domain).await;
    Some(announced.map_or_else(|| domain.clone(), |(name, _)| name))
}

/// Resolves `name` to its IPv4 and IPv6 addresses with the system resolver. Returns an empty list on failure.
pub async fn resolve_addresses(name: &str) -> Vec<IpAddr> {
    let resolved = tokio::net::lookup_host((name, 0)).await.into_iter().flatten();
    let mut addresses: Vec<_> = resolved.map(|address| address.ip()).collect();
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

/// Returns the hostname and port of the preferred SRV target, or `None` if `domain` has no SRV records for `service`.
///
/// Clients connect to this target rather than to the domain itself, which may resolve to a different machine.
pub(super) async fn srv_target(service: &str, domain: &str) -> Option<(String, u16)> {
    srv_targets(service, domain).await?.into_iter().next()
}

/// Returns the domain's SRV targets in priority order, or `None` if the lookup yields no records.
pub(super) async fn srv_targets(service: &str, domain: &str) -> Option<Vec<(String, u16)>> {
    let resolver = TokioResolver::builder_tokio().and_then(ResolverBuilder::build).ok()?;
    let lookup = resolver.lookup(format!("{service}.{domain}."), RecordType::SRV);
    let lookup = timeout(TIMEOUT, lookup).await.ok()?.ok()?;
    let records = lookup.answers().iter().filter_map(|record| match &record.data {
        RData::SRV(srv) if !srv.target.is_root() => {
            let name = srv.target.to_ascii().trim_end_matches('.').to_owned();
            Some((srv.priority, name, srv.port))
        }
        _ => None,
    });
    let mut records: Vec<_> = records.collect();
    records.sort_unstable();
    Some(records.into_iter().map(|(_, name, port)| (name, port)).collect())
}
