//! Checks the SRV records that clients and remote servers use to locate this server (RFC 6120 §3.2, XEP-0368).

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use hickory_resolver::{
    ResolverBuilder, TokioResolver,
    proto::rr::{RData, RecordType},
};
use i18n::{StaticText, Text, text};

use super::{Finding, Level, Listeners};

const SUBJECT: StaticText = StaticText("DNS");

/// Total timeout for one domain's lookups.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Top-level domains that do not exist in public DNS (RFC 6761, RFC 6762).
const PRIVATE_DOMAINS: [&str; 6] = ["localhost", "local", "test", "example", "invalid", "internal"];

/// An XMPP service with its SRV name and the ports that this server listens on.
struct Service<'a> {
    name: &'static str,
    ports: &'a [SocketAddr],
    /// The port that is used when there is no SRV record. Direct TLS has no such fallback.
    default_port: Option<u16>,
}

/// The STARTTLS and direct TLS services for either c2s or s2s.
type Services<'a> = [Service<'a>; 2];

pub(super) async fn check(listeners: &Listeners, domains: &[String]) -> Vec<Finding> {
    let for_clients = [
        Service {
            name: "_xmpp-client._tcp",
            ports: &listeners.c2s,
            default_port: Some(5222),
        },
        Service {
            name: "_xmpps-client._tcp",
            ports: &listeners.c2s_tls,
            default_port: None,
        },
    ];
    let for_servers = [
        Service {
            name: "_xmpp-server._tcp",
            ports: unless_loopback_only(&listeners.s2s),
            default_port: Some(5269),
        },
        Service {
            name: "_xmpps-server._tcp",
            ports: unless_loopback_only(&listeners.s2s_tls),
            default_port: None,
        },
    ];
    let services = [for_clients, for_servers];
    let mut findings = Vec::new();
    for domain in domains {
        if is_private(domain) {
            let message = text!("{domain} is a private name that only this machine or network can resolve");
            findings.push(Finding::warning(
                SUBJECT,
                message,
                text!("clients on other networks need a public domain"),
            ));
            continue;
        }
        match tokio::time::timeout(TIMEOUT, check_records(domain, &services)).await {
            Ok(domain_findings) => findings.extend(domain_findings),
            Err(_) => {
                let message = text!("{domain}: no response within {secs} s", secs = TIMEOUT.as_secs());
                findings.push(Finding::warning(
                    SUBJECT,
                    message,
                    text!("check this machine's name servers (/etc/resolv.conf)"),
                ));
            }
        }
    }
    findings
}

/// Returns `addresses`, or an empty slice if all of them are loopback addresses. Remote servers cannot connect to
/// those, so no SRV record is needed.
fn unless_loopback_only(addresses: &[SocketAddr]) -> &[SocketAddr] {
    match addresses.iter().all(|address| address.ip().is_loopback()) {
        true => &[],
        false => addresses,
    }
}

/// Returns whether `domain` cannot exist in public DNS, because it is an IP address or has a reserved top-level domain.
pub(super) fn is_private(domain: &str) -> bool {
    let tld = domain.rsplit('.').next().unwrap_or_default();
    PRIVATE_DOMAINS.contains(&tld) || domain.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

async fn check_records(domain: &str, services: &[Services<'_>]) -> Vec<Finding> {
    let resolver = TokioResolver::builder_tokio().and_then(ResolverBuilder::build);
    let resolver = match resolver {
        Ok(resolver) => resolver,
        Err(error) => {
            let advice = text!("check /etc/resolv.conf");
            return vec![Finding::warning(
                SUBJECT,
                text!("DNS resolution is unavailable on this machine: {error}"),
                advice,
            )];
        }
    };
    let mut findings: Vec<Finding> = Vec::new();
    for pair in services {
        let mut has_fallback = false;
        for service in pair.iter().filter(|service| !service.ports.is_empty()) {
            let finding = service.check(&resolver, domain, has_fallback).await;
            has_fallback |= finding.level == Level::Ok;
            findings.push(finding);
        }
    }
    findings
}

impl Service<'_> {
    /// Checks this service's SRV record. `has_fallback` is true if the server is already discoverable through the other
    /// service in the pair.
    async fn check(&self, resolver: &TokioResolver, domain: &str, has_fallback: bool) -> Finding {
        // The trailing dot disables the system's search list.
        let name = format!("{}.{domain}.", self.name);
        let lookup = match resolver.lookup(name.as_str(), RecordType::SRV).await {
            Ok(lookup) => lookup,
            Err(error) if error.is_no_records_found() => {
                return self.report_missing(resolver, domain, has_fallback).await;
            }
            Err(error) => {
                let message = text!("failed to look up {name}: {error}");
                let advice = text!("check this machine's name servers (/etc/resolv.conf)");
                return Finding::warning(SUBJECT, message, advice);
            }
        };
        let targets = lookup.answers().iter().filter_map(|record| match &record.data {
            RData::SRV(srv) => Some((srv.target.to_utf8(), srv.port)),
            _ => None,
        });
        self.evaluate(&name, &targets.collect::<Vec<_>>())
    }

    fn evaluate(&self, name: &str, targets: &[(String, u16)]) -> Finding {
        let list = targets
            .iter()
            .map(|(target, port)| format!("{}:{port}", target.trim_end_matches('.')));
        let targets_shown = list.collect::<Vec<_>>().join(", ");
        let message = text!("{name} points to {targets}", targets = targets_shown);
        if targets
            .iter()
            .any(|(_, port)| self.ports.iter().any(|address| address.port() == *port))
        {
            return Finding::ok(SUBJECT, message);
        }
        let advice = text!("check the ports in the record: this server listens on none of them");
        Finding::warning(SUBJECT, message, advice)
    }

    /// Reports on a missing SRV record, in which case connections fall back to the domain's A or AAAA record.
    async fn report_missing(&self, resolver: &TokioResolver, domain: &str, has_fallback: bool) -> Finding {
        let service = self.name;
        let port = self.ports[0].port();
        let advice = text!("add the DNS record {service}.{domain}. SRV 0 5 {port} <this server's name>.");
        let Some(default_port) = self.default_port else {
            return self.report_missing_direct_tls(domain, advice, has_fallback);
        };
        let has_address = resolver
            .lookup_ip(format!("{domain}."))
            .await
            .is_ok_and(|addresses| addresses.iter().next().is_some());
        if has_address && self.ports.iter().any(|address| address.port() == default_port) {
            return Finding::ok(
                SUBJECT,
                text!("{domain} has no {service} record, so its IP address is used instead"),
            );
        }
        let message = text!(
            "{domain} has no {service} record, and no fallback IP address with a listener on port {default_port}"
        );
        Finding::warning(SUBJECT, message, advice)
    }

    /// Reports on a missing direct TLS record. The record is optional (XEP-0368) as long as the STARTTLS service is
    /// discoverable.
    fn report_missing_direct_tls(&self, domain: &str, advice: Text, has_fallback: bool) -> Finding {
        let service = self.name;
        if has_fallback {
            return Finding::ok(
                SUBJECT,
                text!("{domain} has no {service} record (optional), so STARTTLS is used instead"),
            );
        }
        let message = text!("{domain} has no {service} record, so direct TLS will not be used");
        Finding::warning(SUBJECT, message, advice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_names_are_not_looked_up() {
        for (domain, expected) in [
            ("localhost", true),
            ("chat.test", true),
            ("192.0.2.1", true),
            ("[2001:db8::1]", true),
            ("example.org", false),
            ("test.org", false),
        ] {
            assert_eq!(is_private(domain), expected, "{domain}");
        }
    }

    #[test]
    fn loopback_s2s_listener_needs_no_record() {
        let address = |text: &str| text.parse::<SocketAddr>().expect("the address is valid");
        let local = address("127.0.0.1:5269");
        let open = address("0.0.0.0:5269");
        assert!(unless_loopback_only(&[]).is_empty());
        assert!(unless_loopback_only(&[local]).is_empty());
        assert_eq!(unless_loopback_only(&[local, open]), [local, open]);
    }

    #[test]
    fn srv_record_must_point_to_listening_port() {
        let ports = ["127.0.0.1:5222".parse().expect("the address is valid")];
        let service = Service {
            name: "_xmpp-client._tcp",
            ports: &ports,
            default_port: Some(5222),
        };
        let target = |port| vec![("chat.example.org.".to_owned(), port)];
        assert_eq!(service.evaluate("x", &target(5222)).level, Level::Ok);
        let finding = service.evaluate("x", &target(5269));
        assert_eq!(
            (finding.level, finding.message.to_string()),
            (Level::Warning, "x points to chat.example.org:5269".to_owned())
        );
    }

    #[test]
    fn missing_direct_tls_record_warns_only_without_fallback() {
        let ports = ["127.0.0.1:5223".parse().expect("the address is valid")];
        let service = Service {
            name: "_xmpps-client._tcp",
            ports: &ports,
            default_port: None,
        };
        for (has_fallback, expected) in [(true, Level::Ok), (false, Level::Warning)] {
            let finding = service.report_missing_direct_tls("example.org", text!("add it"), has_fallback);
            assert_eq!(finding.level, expected, "{}", finding.message);
        }
    }
}
