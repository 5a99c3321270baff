//! The configuration of coturn, the STUN and TURN server that relays calls. `hearth calls setup` writes it.
//!
//! | topic | module |
//! |---|---|
//! | public and local addresses; private networks | `addresses` |
//! | the file: its place, its permissions, and the lines of others | `file` |

mod addresses;
mod file;

use std::{fmt, net::IpAddr, str::FromStr};

use protocol::xep::external_services::ExternalService;

pub use addresses::{Addresses, Machine, is_private};
pub use file::{ConfigFile, default_path};

/// First line of the configuration.
const FIRST_LINE: &str = "# Written by `hearth calls setup`, which replaces all of it but your own lines at the end.";
/// Last line of the generated part.
const LAST_LINE: &str = "# Your own lines go below this one.";
/// Allocations of one account. Each device makes several at the start of a call: for each network and each transport.
const ALLOCATIONS_PER_ACCOUNT: u32 = 40;
/// Bytes per second of one allocation, in each direction. Video in full HD needs about half of it.
const BYTES_PER_SECOND: u32 = 1_000_000;

/// A coturn server.
#[derive(Debug)]
pub struct Relay {
    /// Name in ASCII, or IP address, at which clients reach it.
    pub name: String,
    /// Its IP addresses.
    pub addresses: Addresses,
    /// Port for clients.
    pub port: u16,
    /// Ports of allocations.
    pub ports: PortRange,
}

/// Ports from `first` to `last`, both included.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortRange {
    /// The first port.
    pub first: u16,
    /// The last port.
    pub last: u16,
}

impl Relay {
    /// The text of `turnserver.conf`, for coturn 4.6 and later.
    pub fn configuration(&self, secret: &str) -> String {
        let Self { name, port, ports, .. } = self;
        let (PortRange { first, last }, addresses) = (ports, self.address_lines().join("\n"));
        let denied = addresses::private_networks().map(|network| {
            let range = network.addresses();
            format!("denied-peer-ip={}-{}", range.start(), range.end())
        });
        let denied = denied.collect::<Vec<_>>().join("\n");
        format!(
            "{FIRST_LINE}

# Only users of Hearth get a relay.
realm={name}
use-auth-secret
static-auth-secret={secret}

listening-port={port}
min-port={first}
max-port={last}
{addresses}

user-quota={ALLOCATIONS_PER_ACCOUNT}
max-bps={BYTES_PER_SECOND}

# Calls are relayed by UDP, and never into private networks.
no-tcp-relay
no-multicast-peers
{denied}

# Calls are encrypted by the clients, and need nothing of this.
no-tls
no-dtls
no-cli
no-rfc5780
no-stun-backward-compatibility
no-software-attribute

fingerprint
log-file=stdout

{LAST_LINE}
"
        )
    }

    fn address_lines(&self) -> Vec<String> {
        let Addresses { public, local, ipv6 } = self.addresses;
        let own = [local].into_iter().chain(ipv6);
        let mut lines: Vec<_> = own.map(|address| format!("relay-ip={address}")).collect();
        if public != local {
            lines.push(format!("external-ip={public}/{local}"));
        }
        if is_private(local) {
            lines.push("# If both clients of a call use the relay, it sends to its own address.".to_owned());
            lines.push(format!("allowed-peer-ip={local}"));
        }
        if local.is_ipv6() {
            // RFC 8656 §7.2: clients that name no family would get an error.
            lines.push("allocation-default-address-family=ipv6".to_owned());
        }
        lines
    }
}

/// A domain name or IP address as clients get it; `None` if the text is neither.
pub fn ascii_name(text: &str) -> Option<String> {
    if let Ok(address) = text.trim_matches(['[', ']']).parse::<IpAddr>() {
        return Some(address.to_string());
    }
    let name = idna::domain_to_ascii(text.trim_end_matches('.')).ok()?;
    let server: ExternalService = format!("turn:{name}").parse().ok()?;
    (server.host == name).then_some(name)
}

impl FromStr for PortRange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let ports = text.split_once('-');
        match ports.map(|(first, last)| (first.parse(), last.parse())) {
            Some((Ok(first @ 1024..), Ok(last))) if first < last => Ok(Self { first, last }),
            _ => Err("write two ports from 1024 to 65535, the lower one first, as in 61000-61499"),
        }
    }
}

impl fmt::Display for PortRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_add_lines_or_ports() {
        for (text, expected) in [
            ("Turn.Example.org.", Some("turn.example.org")),
            ("bücher.example", Some("xn--bcher-kva.example")),
            ("[2001:DB8::1]", Some("2001:db8::1")),
            ("example.org:3478", None),
            ("example.org\nno-auth", None),
            ("", None),
        ] {
            assert_eq!(ascii_name(text).as_deref(), expected, "{text:?}");
        }
    }

    #[test]
    fn a_range_has_two_ascending_ports() {
        for wrong in ["", "5000", "5000-4000", "80-5000", "5000-70000", "a-b"] {
            assert!(wrong.parse::<PortRange>().is_err(), "{wrong}");
        }
    }
}
