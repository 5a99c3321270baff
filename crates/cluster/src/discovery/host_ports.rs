//! Parsing of `host` and `host:port`.

use std::net::{IpAddr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::str::FromStr;

use super::DEFAULT_PORT;

/// A hostname and the ports on which a node may be listening.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPorts {
    /// Hostname or IP address.
    pub host: String,
    /// Port, or the range of ports to try.
    pub ports: RangeInclusive<u16>,
}

/// Error returned for a string that is neither `host` nor `host:port`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a host or host:port (an IPv6 address with a port must be enclosed in brackets)")]
pub struct InvalidHost(String);

impl HostPorts {
    /// Number of ports to try, starting at [`DEFAULT_PORT`], when none is specified. Matches Hazelcast. Running more
    /// nodes than this on one machine requires explicit ports.
    pub const DEFAULT_PORT_COUNT: u16 = 3;
    /// Maximum length of a DNS name.
    const MAX_HOST_BYTES: usize = 253;

    fn new(host: &str, port: Option<u16>) -> Option<Self> {
        let is_host_char = |char: char| char.is_ascii_alphanumeric() || ".-_:".contains(char);
        let is_valid = !host.is_empty() && host.len() <= Self::MAX_HOST_BYTES && host.chars().all(is_host_char);
        is_valid.then(|| Self {
            host: host.to_owned(),
            ports: match port {
                Some(port) => port..=port,
                None => DEFAULT_PORT..=DEFAULT_PORT + (Self::DEFAULT_PORT_COUNT - 1),
            },
        })
    }

    fn parse(text: &str) -> Option<Self> {
        if text.parse::<Ipv6Addr>().is_ok() {
            return Self::new(text, None);
        }
        if let Some(rest) = text.strip_prefix('[') {
            let (host, rest) = rest.split_once(']')?;
            host.parse::<Ipv6Addr>().ok()?;
            return match rest.strip_prefix(':') {
                Some(port) => Self::new(host, Some(parse_port(port)?)),
                None => rest.is_empty().then(|| Self::new(host, None))?,
            };
        }
        match text.split_once(':') {
            Some((_, port)) if port.contains(':') => None,
            Some((host, port)) => Self::new(host, Some(parse_port(port)?)),
            None => Self::new(text, None),
        }
    }

    /// Returns the host if it is an IP address.
    pub(super) fn ip(&self) -> Option<IpAddr> {
        self.host.parse().ok()
    }
}

fn parse_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|port| *port > 0)
}

impl FromStr for HostPorts {
    type Err = InvalidHost;

    fn from_str(text: &str) -> Result<Self, InvalidHost> {
        Self::parse(text.trim()).ok_or_else(|| InvalidHost(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn hosts_are_parsed_with_and_without_port() {
        for (text, host, ports) in [
            ("chat1.example", "chat1.example", 5701..=5703),
            ("chat1:6000", "chat1", 6000..=6000),
            (" 10.0.0.7 ", "10.0.0.7", 5701..=5703),
            ("10.0.0.7:5702", "10.0.0.7", 5702..=5702),
            ("fd00::7", "fd00::7", 5701..=5703),
            ("[fd00::7]", "fd00::7", 5701..=5703),
            ("[fd00::7]:5702", "fd00::7", 5702..=5702),
        ] {
            let host_ports: HostPorts = text.parse().unwrap();
            assert_eq!((host_ports.host.as_str(), host_ports.ports), (host, ports), "{text}");
        }
    }

    #[test]
    fn invalid_host_is_quoted_in_error() {
        let long = "x".repeat(254);
        for text in [
            "", " ", ":5701", "a:", "a:0", "a:65536", "a:b", "a:1:2", "[::1", "[::1]x", "[a]:1", "a b", "http://a",
            &long,
        ] {
            let error = text.parse::<HostPorts>().unwrap_err().to_string();
            assert!(error.contains(&format!("{text:?}")), "{text}: {error}");
        }
    }
}
