//! Settings of connections with other servers.

use std::{fmt, net::IpAddr, str::FromStr, sync::Arc};

use arc_swap::ArcSwap;
use limits::Rate;
use protocol::{Jid, stream::Limits};
use stream::QueueLimits;
use transport::Network;

/// Bytes to read past when a stanza is too large. Its sender gets an error, and the stream continues.
const SKIPPED_BYTES: usize = 16 << 20;

/// Settings that may change at any time. They apply to new streams; the rules for domains apply at once.
pub type LiveSettings = Arc<ArcSwap<Settings>>;

/// Rules and limits of connections with other servers.
#[derive(Debug, Clone, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "each is a property")]
pub struct Settings {
    /// Whether this server talks to others. Default yes.
    pub is_enabled: bool,
    /// Whether streams must be encrypted (RFC 7590 §3.1). Default yes.
    pub is_tls_required: bool,
    /// Whether another server needs a valid certificate wherever this server connects to it. Default yes.
    pub needs_certificates: bool,
    /// Domains whose servers need no valid certificate.
    pub certificate_exceptions: Vec<DomainName>,
    /// Domains that this server talks to, with their subdomains; empty: all.
    pub allowed: Vec<DomainName>,
    /// Addresses of servers that are not looked up in DNS.
    pub routes: Vec<Route>,
    /// Networks that DNS may lead to although they are not public. Default none.
    pub private_networks: Vec<Network>,
    /// Networks without limits by address. Default none.
    pub trusted_networks: Vec<Network>,
    /// Whether guests may write to other servers. Default no.
    pub allows_guests: bool,
    /// Seconds until a stream to another server must be open. Then waiting stanzas return to their senders (1 to 300).
    pub timeout_secs: u64,
    /// Seconds after a failed attempt in which no other is made, and stanzas return at once (0 to 3,600).
    pub retry_secs: u64,
    /// Seconds after which a stream that is not used is closed (10 to 86,400).
    pub idle_secs: u64,
    /// Limits for the stanzas that wait for one stream.
    pub queue: QueueLimits,
    /// Maximum size of the stanzas that one account has waiting for all streams, in bytes.
    pub account_bytes: usize,
    /// Maximum number of streams that one account has caused to be opened, at the same time (6 to 5,000).
    pub account_links: usize,
    /// Maximum size of a stanza of another server, in bytes.
    pub stanza_bytes: usize,
    /// Bytes per second accepted from one domain and its subdomains, on all of their streams.
    pub rate: Rate,
}

impl Settings {
    /// The same settings, in a form that can change.
    #[must_use]
    pub fn live(self) -> LiveSettings {
        Arc::new(ArcSwap::from_pointee(self))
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

impl Default for Settings {
    fn default() -> Self {
        Self {
            is_enabled: true,
            is_tls_required: true,
            needs_certificates: true,
            certificate_exceptions: Vec::new(),
            allowed: Vec::new(),
            routes: Vec::new(),
            private_networks: Vec::new(),
            trusted_networks: Vec::new(),
            allows_guests: false,
            timeout_secs: 30,
            retry_secs: 10,
            idle_secs: 1800,
            queue: QueueLimits {
                stanzas: 10_000,
                bytes: 8 << 20,
            },
            account_bytes: 4 << 20,
            account_links: 200,
            stanza_bytes: Limits::server().stanza_bytes,
            rate: Rate::per_second(2 << 20, 16 << 20),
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
