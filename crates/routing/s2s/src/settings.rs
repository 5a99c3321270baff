//! Settings of connections with other servers.

use std::{fmt, net::IpAddr, str::FromStr};

use base::{
    limits::Rate,
    settings::{Check, DAY, Properties, StaticText},
};
use protocol::{Jid, stream::Limits};
use stream::QueueLimits;
use transport::Network;

/// Bytes to read past when a stanza is too large. Its sender gets an error, and the stream continues.
const SKIPPED_BYTES: usize = 16 << 20;

/// Settings that may change at any time. They apply to new streams; the rules for domains apply at once.
pub type LiveSettings = base::settings::Live<Settings>;

/// Rules and limits of connections with other servers.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[allow(clippy::struct_excessive_bools, reason = "each is a property")]
#[effects(none)]
pub struct Settings {
    /// The servers of other domains must also be able to connect to this server: see s2s.listen in the configuration
    /// file.
    #[property("s2s.enabled", "Users can talk to people at other domains")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
    /// Users can talk only to these domains and their subdomains. Empty: all domains are allowed.
    #[property("s2s.allowed", "Only these domains", list = router::DOMAINS)]
    #[effects(none)]
    pub allowed: Vec<DomainName>,
    /// Servers of other domains that do not use TLS are refused.
    #[property("s2s.tls_required", "Require encryption with other domains")]
    #[effects(RevealsContent, LastingAccess)]
    #[default(true)]
    pub is_tls_required: bool,
    /// Without a valid certificate, only DNS proves the other server's identity, and an attacker on the network could
    /// read all messages.
    #[property("s2s.certificates_required", "Require valid certificates from other domains")]
    #[effects(RevealsContent, LastingAccess)]
    #[default(true)]
    pub needs_certificates: bool,
    /// The exception also applies to their subdomains.
    #[property("s2s.certificate_exceptions", "Domains that need no valid certificate", list = router::DOMAINS)]
    #[effects(RevealsContent, LastingAccess)]
    pub certificate_exceptions: Vec<DomainName>,
    /// Fixed server addresses for other domains, for example for a server in the same building. A domain can have
    /// several addresses.
    #[property("s2s.routes", "Addresses that are not looked up in DNS", list = ROUTES)]
    #[effects(RevealsContent, LastingAccess, Outbound)]
    pub routes: Vec<Route>,
    /// The DNS records of other domains may point to these networks. Empty: this server connects only to public
    /// addresses of other machines and to the addresses in s2s.routes.
    #[property("s2s.private_networks", "Private networks with servers of other domains", list = Network::CHECK)]
    #[effects(LastingAccess, Outbound)]
    pub private_networks: Vec<Network>,
    /// If on, anyone can send spam in this server's name.
    #[property("s2s.guests_allowed", "Guests can write to other domains")]
    #[effects(none)]
    pub allows_guests: bool,
    /// If the connection is not open within this time, messages are returned to their senders.
    #[property("s2s.timeout_secs", "Timeout for connecting to another domain", range = 1..=300)]
    #[default(30)]
    pub timeout_secs: u64,
    /// Starts when a connection attempt fails. During this time, messages to that domain are returned immediately.
    #[property("s2s.retry_secs", "Time until the next attempt to connect", range = 0..=3600)]
    #[default(10)]
    pub retry_secs: u64,
    /// Applies to connections to other domains.
    #[property("s2s.idle_secs", "Unused connections are closed after", range = 10..=DAY)]
    #[default(1800)]
    pub idle_secs: u64,
    /// Limits for the stanzas that wait for one stream.
    #[property(
        "s2s.max_queued", "Maximum number of waiting stanzas", part = stanzas, range = 1..=100_000,
        description = "Applies to each connection to another domain."
    )]
    #[property(
        "s2s.max_queued_bytes", "Maximum size of waiting stanzas", part = bytes, range = 65_536..=1_073_741_824,
        description = "In bytes, for each connection to another domain."
    )]
    #[default(QueueLimits { stanzas: 10_000, bytes: 8 << 20 })]
    pub queue: QueueLimits,
    /// Total bytes that one user can have waiting to be sent to other domains. Room invitations count too.
    #[property(
        "s2s.user_max_queued_bytes", "Maximum size of waiting stanzas per user", range = 1_048_576..=33_554_432
    )]
    #[default(4 << 20)]
    pub account_bytes: usize,
    /// Counts the connections to other domains that a user starts. Near this limit, the user's least used connection is
    /// closed. If none can be closed, messages to additional domains are refused.
    #[property("s2s.user_max_connections", "Maximum connections per user", range = 6..=5_000)]
    #[default(200)]
    pub account_links: usize,
    /// In bytes. This limit is announced to other servers (XEP-0478).
    #[property("s2s.stanza_bytes", "Maximum size of a stanza from another domain", range = 10_000..=10_485_760)]
    #[default(Limits::server().stanza_bytes)]
    pub stanza_bytes: usize,
    /// Bytes per second accepted from one domain and its subdomains, on all of their streams.
    #[property(
        "s2s.bytes_per_second", "Maximum data rate from another domain", part = amount, range = 0..=1_073_741_824,
        description = "Bytes per second that a domain and its subdomains may send over all their connections. \
             Additional data is delayed. 0 means no limit."
    )]
    #[property(
        "s2s.burst_bytes", "Maximum data burst from another domain", part = burst, range = 0..=1_073_741_824,
        description = "Bytes that the server of another domain may send at once after an idle period."
    )]
    #[default(Rate::per_second(2 << 20, 16 << 20))]
    pub rate: Rate,
    /// Networks without limits by address. Default none.
    pub trusted_networks: Vec<Network>,
}

impl Settings {
    /// The same settings, in a form that can change.
    #[must_use]
    pub fn live(self) -> LiveSettings {
        LiveSettings::new(arc_swap::ArcSwap::from_pointee(self))
    }

    /// Whether the settings allow streams with a domain. The block list may still refuse them.
    pub(crate) fn allows(&self, domain: &str) -> bool {
        self.is_enabled && (self.allowed.is_empty() || self.allowed.iter().any(|name| name.covers(domain)))
    }

    /// Whether an address is exempt from the limits by address.
    pub(crate) fn is_trusted(&self, address: IpAddr) -> bool {
        self.trusted_networks.iter().any(|network| network.contains(address))
    }

    /// Whether the server of a domain needs a valid certificate.
    pub(crate) fn needs_certificate(&self, domain: &str) -> bool {
        self.needs_certificates && !self.certificate_exceptions.iter().any(|name| name.covers(domain))
    }

    /// Limits of the parser for a server that has proved its domain.
    pub(crate) fn limits(&self) -> Limits {
        Limits {
            stanza_bytes: self.stanza_bytes,
            skipped_bytes: SKIPPED_BYTES,
            ..Limits::server()
        }
    }
}

/// A normalised domain in a setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DomainName(String);

/// The text is not a domain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a domain")]
pub struct NoDomain;

impl DomainName {
    /// Whether this is the domain, or one above it.
    pub(crate) fn covers(&self, domain: &str) -> bool {
        domain
            .strip_suffix(self.0.as_str())
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }
}

impl FromStr for DomainName {
    type Err = NoDomain;

    fn from_str(text: &str) -> Result<Self, NoDomain> {
        let jid = Jid::from_parts(None, text, None).map_err(|_| NoDomain)?;
        Ok(Self(jid.domain().to_owned()))
    }
}

impl fmt::Display for DomainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Address of the server of a domain, for streams with STARTTLS: `example.org=192.0.2.7:5269`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The domain, without its subdomains.
    pub domain: DomainName,
    /// IP address or host name.
    pub host: String,
    /// Port.
    pub port: u16,
}

/// The text is not a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a route; write example.org=192.0.2.7:5269")]
pub struct NoRoute;

impl Route {
    /// Whether the route leads to the server of this domain.
    pub(crate) fn is_for(&self, domain: &str) -> bool {
        self.domain.0 == domain
    }
}

impl FromStr for Route {
    type Err = NoRoute;

    fn from_str(text: &str) -> Result<Self, NoRoute> {
        let (domain, address) = text.split_once('=').ok_or(NoRoute)?;
        let (host, port) = address.rsplit_once(':').ok_or(NoRoute)?;
        let host = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'))
            .unwrap_or(host);
        let is_host = !host.is_empty()
            && host
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b".:-_".contains(&byte));
        let port = port.parse().ok().filter(|port| *port > 0 && is_host);
        Ok(Self {
            domain: domain.parse().map_err(|_| NoRoute)?,
            host: host.to_owned(),
            port: port.ok_or(NoRoute)?,
        })
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { domain, host, port } = self;
        match host.contains(':') {
            true => write!(f, "{domain}=[{host}]:{port}"),
            false => write!(f, "{domain}={host}:{port}"),
        }
    }
}

const ROUTES: Check = Check {
    allowed: StaticText("domains with an address, such as \"example.org=192.0.2.7:5269\""),
    is_allowed: |text| text.parse::<Route>().is_ok(),
};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn names(names: &[&str]) -> Vec<DomainName> {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    #[test]
    fn a_rule_for_a_domain_holds_for_its_subdomains() {
        let cases: [(&[&str], &str, bool); 5] = [
            (&[], "example.org", true),
            (&["Example.org"], "example.org", true),
            (&["example.org"], "chat.example.org", true),
            (&["example.org"], "badexample.org", false),
            (&["example.org"], "org", false),
        ];
        for (allowed, domain, expected) in cases {
            let settings = Settings {
                allowed: names(allowed),
                ..Settings::default()
            };
            assert_eq!(settings.allows(domain), expected, "{allowed:?} {domain}");
            let disabled = Settings {
                is_enabled: false,
                ..settings
            };
            assert!(!disabled.allows(domain));
        }
    }

    #[test]
    fn exceptions_need_no_certificate() {
        let settings = Settings {
            certificate_exceptions: names(&["example.org"]),
            ..Settings::default()
        };
        assert!(!settings.needs_certificate("example.org"));
        assert!(settings.needs_certificate("example.net"));
    }

    #[test]
    fn routes_are_read_as_they_are_written() {
        for text in [
            "example.org=192.0.2.7:5269",
            "a.example=chat.internal:1",
            "a.example=[2001:db8::7]:5269",
        ] {
            assert_eq!(text.parse::<Route>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "example.org",
            "example.org=",
            "example.org=:1",
            "=a:1",
            "a@b=c:1",
            "a=b:0",
            "a=b:x",
            "a=b c:1",
        ] {
            assert_eq!(text.parse::<Route>(), Err(NoRoute), "{text:?}");
        }
    }
}
