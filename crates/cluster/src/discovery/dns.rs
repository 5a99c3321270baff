//! DNS discovery, using SRV records or the A/AAAA records of a headless service.

use std::net::SocketAddr;
use std::time::Duration;

use hickory_resolver::net::NetError;
use hickory_resolver::proto::rr::{RData, RecordType};
use hickory_resolver::{ResolverBuilder, TokioResolver};
use tokio::time::timeout;
use tracing::debug;

use super::{CandidateSender, DEFAULT_PORT, DiscoveryError, HostPorts};

/// Interval between lookups. Records are never cached, regardless of their TTL, so that new nodes are found promptly.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(2);
/// Overall timeout for the queries in one lookup.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of SRV records to follow. Each one represents a node.
const MAX_TARGETS: usize = 64;

/// Polls DNS for the configured name.
pub(super) struct DnsDiscovery {
    resolver: TokioResolver,
    name: QueryName,
}

#[derive(Debug, PartialEq)]
enum QueryName {
    /// Resolved through SRV records.
    Service(String),
    /// Resolved through A/AAAA records and combined with the given port.
    Host(String, u16),
}

impl DnsDiscovery {
    pub(super) fn open(name: &str) -> Result<Self, DiscoveryError> {
        let name = QueryName::parse(name)?;
        let failed = |error: NetError| DiscoveryError::Resolver(error.to_string());
        let mut builder = TokioResolver::builder_tokio().map_err(failed)?;
        builder.options_mut().cache_size = 0;
        let resolver = ResolverBuilder::build(builder).map_err(failed)?;
        Ok(Self { resolver, name })
    }

    pub(super) async fn run(self, publisher: CandidateSender) {
        loop {
            match timeout(TIMEOUT, self.addresses()).await {
                Ok(Ok(addresses)) => publisher.publish(addresses),
                Ok(Err(error)) => debug!(%error, "DNS discovery lookup failed"),
                Err(_) => debug!("DNS discovery lookup timed out"),
            }
            tokio::time::sleep(LOOKUP_INTERVAL).await;
        }
    }

    async fn addresses(&self) -> Result<Vec<SocketAddr>, NetError> {
        match &self.name {
            QueryName::Host(host, port) => self.resolve_host(host, *port).await,
            QueryName::Service(service) => self.resolve_service(service).await,
        }
    }

    async fn resolve_service(&self, service: &str) -> Result<Vec<SocketAddr>, NetError> {
        let lookup = match self.resolver.lookup(service, RecordType::SRV).await {
            Err(error) if error.is_no_records_found() => return Ok(Vec::new()),
            lookup => lookup?,
        };
        let targets = lookup.answers().iter().filter_map(|record| match &record.data {
            // RFC 2782: the target "." means that the service does not exist.
            RData::SRV(srv) if !srv.target.is_root() => Some((srv.target.to_utf8(), srv.port)),
            _ => None,
        });
        let mut addresses = Vec::new();
        for (target, port) in targets.take(MAX_TARGETS) {
            addresses.extend(self.resolve_host(&target, port).await?);
        }
        Ok(addresses)
    }

    /// Resolves a hostname. A name without records yields an empty list rather than an error.
    async fn resolve_host(&self, host: &str, port: u16) -> Result<Vec<SocketAddr>, NetError> {
        match self.resolver.lookup_ip(host).await {
            Err(error) if error.is_no_records_found() => Ok(Vec::new()),
            found => Ok(found?.iter().map(|ip| SocketAddr::new(ip, port)).collect()),
        }
    }
}

impl QueryName {
    fn parse(text: &str) -> Result<Self, DiscoveryError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(DiscoveryError::NoName);
        }
        let host_ports: HostPorts = text.parse()?;
        if host_ports.host.starts_with('_') {
            return Ok(Self::Service(host_ports.host));
        }
        // Each record points to a separate machine or container, so there is no need to try a port range.
        let is_single_port = host_ports.ports.start() == host_ports.ports.end();
        let port = if is_single_port {
            *host_ports.ports.start()
        } else {
            DEFAULT_PORT
        };
        Ok(Self::Host(host_ports.host, port))
    }
}

#[cfg(test)]
#[path = "dns_tests.rs"]
mod tests;
