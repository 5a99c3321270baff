//! Finds the addresses of a relay, and knows the networks into which it must not send.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, UdpSocket},
};

use anyhow::{Context as _, bail, ensure};
use nix::ifaddrs::getifaddrs;
use transport::Network;

use super::ConfigFile;

/// Networks that the internet cannot reach (RFC 6890), and IPv6 addresses that stand for IPv4 ones.
///
/// No entry may begin at `::`. coturn takes that for a range without a start, which has all IPv4 addresses, too.
const PRIVATE_NETWORKS: [&str; 21] = [
    "0.0.0.0/8",
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.88.99.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "224.0.0.0/3",
    "::1",
    "::ffff:0:0/96",
    "64:ff9b::/96",
    "64:ff9b:1::/48",
    "100::/64",
    "2001::/32",
    "2002::/16",
    "fc00::/7",
    "fe80::/9",
    "ff00::/8",
];
/// File beside the configuration, into which coturn's container writes the addresses of the machine. Hearth's own
/// container does not see them.
const CONTAINER_ADDRESSES: &str = "addresses";

/// Addresses of a relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// Address to which the other side of a call sends. IPv4, if there is one.
    pub public: IpAddr,
    /// Address of the machine at which that arrives. Without NAT, it is the public one.
    pub local: IpAddr,
    /// Public IPv6 address of the machine, in addition to an IPv4 one.
    pub(crate) ipv6: Option<IpAddr>,
}

/// The machine on which coturn runs, with its addresses. The first one leads to the internet.
#[derive(Debug)]
pub enum Machine {
    /// This machine, with its addresses.
    This(Vec<IpAddr>),
    /// The machine on which the containers of the compose files run.
    OfContainers(Vec<IpAddr>),
    /// Another machine.
    Other,
}

impl Machine {
    /// The machine for a file. A configuration without a file is for another machine.
    ///
    /// # Errors
    /// The addresses of this machine cannot be listed.
    pub fn of(file: Option<&ConfigFile>) -> anyhow::Result<Self> {
        let Some(file) = file else { return Ok(Self::Other) };
        if let Ok(text) = fs::read_to_string(file.path().with_file_name(CONTAINER_ADDRESSES)) {
            let addresses = text.split_whitespace().filter_map(|word| word.parse().ok());
            return Ok(Self::OfContainers(addresses.collect()));
        }
        let interfaces = getifaddrs().context("the addresses of this machine cannot be listed")?;
        let addresses = interfaces.filter_map(|interface| {
            let address = interface.address?;
            let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
            ipv4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
        });
        let addresses = outgoing_address().into_iter().chain(addresses);
        Ok(Self::This(addresses.filter(|address| !address.is_loopback()).collect()))
    }

    /// Whether coturn runs in a container of the compose files.
    pub fn has_container(&self) -> bool {
        matches!(self, Self::OfContainers(_))
    }

    /// Completes the addresses that the operator has given. `resolved` are those of the relay's name.
    ///
    /// # Errors
    /// An address cannot be found out, others cannot send to it, or the two are of different IP versions.
    pub fn addresses(
        &self,
        name: &str,
        resolved: &[IpAddr],
        public: Option<IpAddr>,
        local: Option<IpAddr>,
    ) -> anyhow::Result<Addresses> {
        let public = public.map_or_else(|| self.public_address(name, resolved), Ok)?;
        let local = local.map_or_else(|| self.local_address(public), Ok)?;
        for address in [public, local] {
            let is_usable = !(address.is_loopback() || address.is_unspecified() || address.is_multicast());
            ensure!(is_usable, "other machines cannot send to {address}");
        }
        ensure!(
            public.is_ipv4() == local.is_ipv4(),
            "{public} and {local} must both be IPv4 addresses, or both IPv6 addresses"
        );
        ensure!(
            matches!(self, Self::Other) || self.own().contains(&local),
            "this machine does not have the address {local}: for another machine, add --output -"
        );
        let mut own = self.own().iter().copied();
        let ipv6 = own.find(|address| address.is_ipv6() && !is_private(*address) && resolved.contains(address));
        Ok(Addresses {
            public,
            local,
            ipv6: ipv6.filter(|_| public.is_ipv4()),
        })
    }

    fn public_address(&self, name: &str, resolved: &[IpAddr]) -> anyhow::Result<IpAddr> {
        let public_of = |addresses: &[IpAddr]| {
            let mut found: Vec<_> = addresses.iter().copied().filter(|found| !is_private(*found)).collect();
            // WebRTC clients ask only for IPv4 relays, even if they connect by IPv6.
            if found.iter().any(IpAddr::is_ipv4) {
                found.retain(IpAddr::is_ipv4);
            }
            found
        };
        let (named, own) = (public_of(resolved), public_of(self.own()));
        if let Some(address) = named.iter().find(|address| own.contains(address)) {
            return Ok(*address);
        }
        match (named.as_slice(), own.iter().find(|address| address.is_ipv4())) {
            ([address], None) => Ok(*address),
            // Debian's /etc/hosts leads a machine's own name to a loopback address.
            ([], Some(address)) if !resolved.is_empty() => Ok(*address),
            ([], _) => bail!("{name} has no public address: add it to DNS, or give one with --public-address"),
            ([address], Some(own)) => bail!(
                "{name} has the address {address}, but this machine has {own}: give a name of this machine with \
                 --name, or its public address with --public-address"
            ),
            _ => bail!("{name} has several addresses: give that of coturn's machine with --public-address"),
        }
    }

    fn local_address(&self, public: IpAddr) -> anyhow::Result<IpAddr> {
        if matches!(self, Self::Other) || self.own().contains(&public) {
            return Ok(public);
        }
        let mut own = self.own().iter().copied();
        own.find(|address| address.is_ipv4() && public.is_ipv4())
            .with_context(|| format!("no address of this machine fits {public}: give one with --local-address"))
    }

    fn own(&self) -> &[IpAddr] {
        match self {
            Self::This(addresses) | Self::OfContainers(addresses) => addresses,
            Self::Other => &[],
        }
    }
}

/// Whether the internet cannot reach this address.
pub fn is_private(address: IpAddr) -> bool {
    private_networks().any(|network| network.contains(address))
}

pub(super) fn private_networks() -> impl Iterator<Item = Network> {
    let networks = PRIVATE_NETWORKS.into_iter();
    networks.map(|network| network.parse().expect("the list has valid networks"))
}

/// Source address of the default route. Connecting a UDP socket sends nothing.
fn outgoing_address() -> Option<IpAddr> {
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((Ipv4Addr::new(203, 0, 113, 1), 9)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Vec<IpAddr> {
        let words = text.split_whitespace();
        words.map(|word| word.parse().expect("it is an address")).collect()
    }

    #[test]
    fn addresses_are_found_or_asked_for() {
        // Addresses of the machine, those of the name, the given public one, and the result.
        for (own, resolved, given, expected) in [
            ("172.17.0.1 192.0.2.1", "192.0.2.1", "", Ok("192.0.2.1 192.0.2.1")),
            ("10.0.0.5 172.17.0.1", "192.0.2.1", "", Ok("192.0.2.1 10.0.0.5")),
            ("192.0.2.2", "192.0.2.1 192.0.2.2", "", Ok("192.0.2.2 192.0.2.2")),
            ("192.0.2.1", "127.0.1.1", "", Ok("192.0.2.1 192.0.2.1")),
            (
                "10.0.0.5 2001:db8::2 2001:db8::1",
                "2001:db8::1 192.0.2.1",
                "",
                Ok("192.0.2.1 10.0.0.5 2001:db8::1"),
            ),
            ("10.0.0.5 2001:db8::1", "2001:db8::1", "", Ok("2001:db8::1 2001:db8::1")),
            ("10.0.0.5", "10.0.0.5", "10.0.0.5", Ok("10.0.0.5 10.0.0.5")),
            ("10.0.0.5", "10.0.0.5", "", Err("has no public address")),
            ("192.0.2.1", "", "", Err("has no public address")),
            ("192.0.2.2", "192.0.2.1", "", Err("but this machine has 192.0.2.2")),
            ("10.0.0.5", "192.0.2.1 192.0.2.2", "", Err("several addresses")),
            ("10.0.0.5", "", "127.0.0.1", Err("cannot send to")),
            ("", "192.0.2.1", "", Err("--local-address")),
        ] {
            let found = Machine::This(list(own)).addresses("turn", &list(resolved), list(given).pop(), None);
            match (found, expected) {
                (Ok(found), Ok(expected)) => {
                    let found: Vec<_> = [found.public, found.local].into_iter().chain(found.ipv6).collect();
                    assert_eq!(found, list(expected), "{own} / {resolved}");
                }
                (Err(error), Err(words)) => assert!(error.to_string().contains(words), "{error}"),
                (found, expected) => panic!("{own} / {resolved}: {found:?}, not {expected:?}"),
            }
        }
    }
}
