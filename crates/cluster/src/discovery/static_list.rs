//! Discovery from a static list of peers.

use std::time::Duration;

use super::resolve::Resolver;
use super::{CandidateSender, DiscoveryError, HostPorts, Settings};

/// Maximum list length. Each entry represents one node, or a few on the same machine.
pub(super) const MAX_HOSTS: usize = 64;
/// Interval at which hostnames are re-resolved, since their IP addresses may change.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);

/// Parses and validates the configured peer list.
pub(super) fn parse_hosts(settings: &Settings) -> Result<Vec<HostPorts>, DiscoveryError> {
    let hosts = settings.hosts.iter().map(|text| text.parse());
    match hosts.collect::<Result<Vec<HostPorts>, _>>()? {
        hosts if hosts.is_empty() => Err(DiscoveryError::NoHosts),
        hosts if hosts.len() > MAX_HOSTS => Err(DiscoveryError::TooManyHosts),
        hosts => Ok(hosts),
    }
}

pub(super) async fn run(hosts: Vec<HostPorts>, publisher: CandidateSender) {
    let mut resolver = Resolver::default();
    loop {
        publisher.publish(resolver.addresses(&hosts).await);
        tokio::time::sleep(LOOKUP_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::Candidates;
    use super::*;
    use tokio::sync::watch;

    fn settings(hosts: &[&str]) -> Settings {
        Settings {
            hosts: hosts.iter().map(|host_ports| (*host_ports).to_owned()).collect(),
            ..Settings::default()
        }
    }

    #[test]
    fn invalid_list_is_rejected_with_reason() {
        for (list, reason) in [
            (vec![], "requires at least one peer"),
            (vec!["10.0.0.1", "a b"], "\"a b\" is not a host"),
            (vec!["10.0.0.1"; 65], "at most 64"),
        ] {
            let error = parse_hosts(&settings(&list)).unwrap_err().to_string();
            assert!(error.contains(reason), "{error}");
        }
    }

    #[tokio::test]
    async fn listed_addresses_are_candidates_except_own() {
        let hosts = parse_hosts(&settings(&["127.0.0.1:5701", "127.0.0.1:5702", "[::1]:5703"])).unwrap();
        let (sender, mut candidates) = watch::channel(Candidates::new());
        let own = ["127.0.0.1:5702".parse().unwrap()].into();
        let task = tokio::spawn(run(hosts, CandidateSender { sender, own }));
        candidates.changed().await.unwrap();
        let expected = ["127.0.0.1:5701", "[::1]:5703"].map(|text| text.parse().unwrap());
        assert_eq!(*candidates.borrow(), expected.into());
        task.abort();
    }
}
