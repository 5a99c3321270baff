//! Properties for federation.

use std::{fmt, net::IpAddr, str::FromStr};

use base::{
    limits::Rate,
    settings::{Check, DAY, Properties, StaticText},
};
use protocol::{Jid, stream::Limits};
use stream::QueueLimits;
use transport::Network;

/// Maximum number of bytes to skip in an oversized stanza. The sender receives an error, and the stream stays open.
const MAX_SKIPPED_BYTES: usize = 16 << 20;

/// Settings that can change at runtime. Domain policy takes effect immediately, and everything else applies to new
/// streams.
pub type LiveSettings = base::settings::Live<Settings>;

/// Policies and limits for s2s connections.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
#[allow(clippy::struct_excessive_bools, reason = "each is a property")]
#[effects(none)]
pub struct Settings {
    /// Lets users communicate with other XMPP servers. Remote servers must also be able to connect to this one: see
    /// s2s.listen in the configuration file.
    #[property("s2s.enabled", "Enable federation")]
    #[effects(none)]
    #[default(true)]
    pub is_enabled: bool,
    /// Restricts federation to these domains and their subdomains. If empty, all domains are allowed.
    #[property("s2s.allowed", "Federation allowlist", list = router::DOMAIN_LIST_VALIDATOR)]
    #[effects(none)]
    pub allowed: Vec<DomainName>,
    /// Rejects remote servers that do not use TLS.
    #[property("s2s.tls_required", "Require TLS for federation")]
    #[effects(RevealsContent, PersistentAccess)]
    #[default(true)]
    pub is_tls_required: bool,
    /// Without a valid certificate, a remote server is identified only through DNS, and a man-in-the-middle attacker
    /// could read all messages.
    #[property("s2s.certificates_required", "Require valid certificates from remote servers")]
    #[effects(RevealsContent, PersistentAccess)]
    #[default(true)]
    pub needs_certificates: bool,
    /// These domains and their subdomains may federate without a valid certificate.
    #[property("s2s.certificate_exceptions", "Domains exempt from certificate validation", list = router::DOMAIN_LIST_VALIDATOR)]
    #[effects(RevealsContent, PersistentAccess)]
    pub certificate_exceptions: Vec<DomainName>,
    /// Overrides DNS for specific remote domains, for example to reach a server on the local network. A domain can have
    /// several routes.
    #[property("s2s.routes", "Static routes", list = ROUTES)]
    #[effects(RevealsContent, PersistentAccess, Outbound)]
    pub routes: Vec<Route>,
    /// Remote domains may resolve to IP addresses in these networks. If empty, this server connects only to public IP
    /// addresses of other machines and to the targets in s2s.routes.
    #[property("s2s.private_networks", "Private networks allowed for federation", list = Network::CHECK)]
    #[effects(PersistentAccess, Outbound)]
    pub private_networks: Vec<Network>,
    /// Guests do not need an account, so enabling this lets anyone send spam from this server's domains.
    #[property("s2s.guests_allowed", "Allow guests to contact remote servers")]
    #[effects(none)]
    pub allows_guests: bool,
    /// If a connection is not established within this time, queued messages are bounced to their senders.
    #[property("s2s.timeout_secs", "Federation connection timeout", range = 1..=300)]
    #[default(30)]
    pub timeout_secs: u64,
    /// How long to wait after a failed connection attempt. During this time, messages to that domain are bounced
    /// immediately, unless s2s.hold_secs applies.
    #[property("s2s.retry_secs", "Reconnection delay", range = 0..=3600)]
    #[default(10)]
    pub retry_secs: u64,
    /// When a remote server becomes unreachable, as during a restart, users' messages stay queued for this long before
    /// they are bounced. Set this to 0 to bounce them after the first failed connection attempt.
    #[property("s2s.hold_secs", "Queue time for messages to an unreachable server", range = 0..=300)]
    #[default(15)]
    pub hold_secs: u64,
    /// Outgoing connections to remote servers are closed after being idle for this long.
    #[property("s2s.idle_secs", "Federation idle timeout", range = 10..=DAY)]
    #[default(1800)]
    pub idle_secs: u64,
    /// Limits for each outgoing stream's queue.
    #[property(
        "s2s.max_queued", "Maximum number of queued stanzas", part = stanzas, range = 1..=100_000,
        description = "Applies to each connection to a remote server."
    )]
    #[property(
        "s2s.max_queued_bytes", "Maximum size of queued stanzas", part = bytes, range = 65_536..=1_073_741_824,
        description = "The size is in bytes and applies to each connection to a remote server."
    )]
    #[default(QueueLimits { stanzas: 10_000, bytes: 8 << 20 })]
    pub queue: QueueLimits,
    /// Total bytes that one user can have queued for remote servers, including room invitations.
    #[property(
        "s2s.user_max_queued_bytes", "Maximum size of queued stanzas per user", range = 1_048_576..=33_554_432
    )]
    #[default(4 << 20)]
    pub account_bytes: usize,
    /// Limits the outgoing connections that one user can initiate. Near the limit, the user's least recently used
    /// connection is closed. If none can be closed, messages to additional domains are rejected.
    #[property("s2s.user_max_connections", "Maximum connections per user", range = 6..=5_000)]
    #[default(200)]
    pub account_links: usize,
    /// The size is in bytes. This limit is advertised to remote servers (XEP-0478).
    #[property("s2s.stanza_bytes", "Maximum stanza size from remote servers", range = 10_000..=10_485_760)]
    #[default(Limits::server().stanza_bytes)]
    pub stanza_bytes: usize,
    /// Inbound rate limit shared by all streams from a domain and its subdomains.
    #[property(
        "s2s.bytes_per_second", "Maximum data rate per remote domain", part = amount, range = 0..=1_073_741_824,
        description = "Bytes per second that a domain and its subdomains may send over all their connections. Faster senders \
             are throttled. 0 means no limit."
    )]
    #[property(
        "s2s.burst_bytes", "Maximum burst per remote domain", part = burst, range = 0..=1_073_741_824,
        description = "Bytes that a remote domain may send in a single burst after an idle period."
    )]
    #[default(Rate::per_second(2 << 20, 16 << 20))]
    pub rate: Rate,
    /// Networks that are exempt from per-IP limits. Empty by default.
    pub trusted_networks: Vec<Network>,
}

impl Settings {
    /// Wraps the settings in a shared handle that can be updated at runtime.
    #[must_use]
    pub fn live(self) -> LiveSettings {
        LiveSettings::new(arc_swap::ArcSwap::from_pointee(self))
    }

    /// Returns whether the settings allow federation with `domain`. The blocklist may still deny it.
    pub(crate) fn allows(&self, domain: &str) -> bool {
        self.is_enabled && (self.allowed.is_empty() || self.allowed.iter().any(|name| name.covers(domain)))
    }

    /// Returns whether `address` is exempt from per-IP limits.
    pub(crate) fn is_trusted(&self, address: IpAddr) -> bool {
        self.trusted_networks.iter().any(|network| network.contains(address))
    }

    /// Returns whether `domain` must present a valid certificate.
    pub(crate) fn needs_certificate(&self, domain: &str) -> bool {
        self.needs_certificates && !self.certificate_exceptions.iter().any(|name| name.covers(domain))
    }

    /// Returns the parser limits for authenticated servers.
    pub(crate) fn limits(&self) -> Limits {
        Limits {
            stanza_bytes: self.stanza_bytes,
            skipped_bytes: MAX_SKIPPED_BYTES,
            ..Limits::server()
        }
    }
}

/// A normalized domain name in a property value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DomainName(String);

/// Error parsing a `DomainName`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid domain")]
pub struct InvalidDomain;

impl DomainName {
    /// Returns whether `domain` is this domain or one of its subdomains.
    pub(crate) fn covers(&self, domain: &str) -> bool {
        domain
            .strip_suffix(self.0.as_str())
            .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    }
}

impl FromStr for DomainName {
    type Err = InvalidDomain;

    fn from_str(text: &str) -> Result<Self, InvalidDomain> {
        let jid = Jid::from_parts(None, text, None).map_err(|_| InvalidDomain)?;
        Ok(Self(jid.domain().to_owned()))
    }
}

impl fmt::Display for DomainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A static STARTTLS route to a remote domain, written as `example.org=192.0.2.7:5269`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The remote domain. Subdomains do not match.
    pub domain: DomainName,
    /// IP address or hostname.
    pub host: String,
    /// A nonzero TCP port.
    pub port: u16,
}

/// Error parsing a `Route`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid route; expected a value such as example.org=192.0.2.7:5269")]
pub struct InvalidRoute;

impl Route {
    /// Returns whether this route applies to `domain`.
    pub(crate) fn is_for(&self, domain: &str) -> bool {
        self.domain.0 == domain
    }
}

impl FromStr for Route {
    type Err = InvalidRoute;

    fn from_str(text: &str) -> Result<Self, InvalidRoute> {
        let (domain, address) = text.split_once('=').ok_or(InvalidRoute)?;
        let (host, port) = address.rsplit_once(':').ok_or(InvalidRoute)?;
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
            domain: domain.parse().map_err(|_| InvalidRoute)?,
            host: host.to_owned(),
            port: port.ok_or(InvalidRoute)?,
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
    allowed: StaticText("domains with a hostname or IP address and a port, such as \"example.org=192.0.2.7:5269\""),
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
    fn allowlist_covers_subdomains() {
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
    fn routes_round_trip() {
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
            assert_eq!(text.parse::<Route>(), Err(InvalidRoute), "{text:?}");
        }
    }
}
