//! Detects a relay's IP addresses and lists the private networks that it must not relay to.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, UdpSocket},
};

use anyhow::{Context as _, bail, ensure};
use nix::ifaddrs::getifaddrs;
use transport::Network;

use super::ConfigFile;

/// Networks that are not globally routable (RFC 6890), plus IPv6 ranges that embed IPv4 addresses.
///
/// No entry may start at `::`. coturn treats such a range as having no lower bound, so it would also match every IPv4
/// address.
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
/// Name of the file in which the coturn container lists the machine's IP addresses under Docker Compose.
///
/// Hearth cannot see these addresses from inside its own container. The file is in the same directory as coturn's
/// configuration.
const CONTAINER_ADDRESSES_FILE: &str = "addresses";

/// A relay's IP addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// IP address that the remote party sends media to. IPv4 is preferred.
    pub public: IpAddr,
    /// Interface address that receives traffic sent to `public`. The two differ only behind NAT.
    pub local: IpAddr,
    /// Additional public IPv6 address on a dual-stack machine.
    pub(crate) ipv6: Option<IpAddr>,
}

/// The machine that runs coturn, with its IP addresses. The default route's source address comes first.
#[derive(Debug)]
pub enum Machine {
    /// The local machine.
    Local(Vec<IpAddr>),
    /// The machine that hosts the Docker Compose containers.
    ContainerHost(Vec<IpAddr>),
    /// A remote machine, whose IP addresses are unknown.
    Remote,
}

impl Machine {
    /// Detects which machine `file` configures. Without a file, a remote machine is assumed.
    ///
    /// # Errors
    /// Fails if the local network interfaces cannot be listed.
    pub fn detect(file: Option<&ConfigFile>) -> anyhow::Result<Self> {
        let Some(file) = file else { return Ok(Self::Remote) };
        if let Ok(text) = fs::read_to_string(file.path().with_file_name(CONTAINER_ADDRESSES_FILE)) {
            let addresses = text.split_whitespace().filter_map(|word| word.parse().ok());
            return Ok(Self::ContainerHost(addresses.collect()));
        }
        let interfaces = getifaddrs().context("failed to list this machine's IP addresses")?;
        let addresses = interfaces.filter_map(|interface| {
            let address = interface.address?;
            let ipv4 = address.as_sockaddr_in().map(|address| IpAddr::from(address.ip()));
            ipv4.or_else(|| address.as_sockaddr_in6().map(|address| address.ip().into()))
        });
        let addresses = outgoing_address().into_iter().chain(addresses);
        Ok(Self::Local(
            addresses.filter(|address| !address.is_loopback()).collect(),
        ))
    }

    /// Returns whether coturn runs in a Compose container.
    pub fn is_containerized(&self) -> bool {
        matches!(self, Self::ContainerHost(_))
    }

    /// Determines the relay's IP addresses, detecting any that the operator did not specify. `resolved` holds the DNS
    /// results for `name`.
    ///
    /// # Errors
    /// Fails if an IP address cannot be detected or is unreachable from other machines, or if the public and local
    /// address families differ.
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
            matches!(self, Self::Remote) || self.interface_addresses().contains(&local),
            "this machine does not have the IP address {local}; to configure another machine, add --output -"
        );

        let mut candidates = self.interface_addresses().iter().copied();
        let ipv6 = candidates.find(|address| address.is_ipv6() && !is_private(*address) && resolved.contains(address));
        Ok(Addresses {
            public,
            local,
            ipv6: if public.is_ipv4() { ipv6 } else { None },
        })
    }

    fn public_address(&self, name: &str, resolved: &[IpAddr]) -> anyhow::Result<IpAddr> {
        let filter_public = |addresses: &[IpAddr]| {
            let mut public: Vec<_> = addresses
                .iter()
                .copied()
                .filter(|address| !is_private(*address))
                .collect();
            // WebRTC clients request only IPv4 relays, even when they connect over IPv6.
            if public.iter().any(IpAddr::is_ipv4) {
                public.retain(IpAddr::is_ipv4);
            }
            public
        };
        let from_dns = filter_public(resolved);
        let own = filter_public(self.interface_addresses());
        if let Some(address) = from_dns.iter().find(|address| own.contains(address)) {
            return Ok(*address);
        }
        match (from_dns.as_slice(), own.iter().find(|address| address.is_ipv4())) {
            ([address], None) => Ok(*address),
            // The name resolves, but only to private addresses. This is normal on Debian, whose /etc/hosts maps the
            // machine's own hostname to a loopback address, so use the interface's public address.
            ([], Some(address)) if !resolved.is_empty() => Ok(*address),
            ([], _) => bail!("{name} has no public IP address: add one to DNS, or specify it with --public-address"),
            ([address], Some(own)) => bail!(
                "{name} resolves to {address}, but this machine has {own}: specify this machine's hostname with \
                 --name, or its public IP address with --public-address"
            ),
            _ => bail!("{name} resolves to several addresses: specify the one for coturn with --public-address"),
        }
    }

    fn local_address(&self, public: IpAddr) -> anyhow::Result<IpAddr> {
        if matches!(self, Self::Remote) || self.interface_addresses().contains(&public) {
            return Ok(public);
        }
        let mut candidates = self.interface_addresses().iter().copied();
        candidates
            .find(|address| address.is_ipv4() && public.is_ipv4())
            .with_context(|| format!("no local IP address matches {public}: specify one with --local-address"))
    }

    fn interface_addresses(&self) -> &[IpAddr] {
        match self {
            Self::Local(addresses) | Self::ContainerHost(addresses) => addresses,
            Self::Remote => &[],
        }
    }
}

/// Returns whether `address` is unreachable from the internet.
pub fn is_private(address: IpAddr) -> bool {
    private_networks().any(|network| network.contains(address))
}

pub(super) fn private_networks() -> impl Iterator<Item = Network> {
    let networks = PRIVATE_NETWORKS.into_iter();
    networks.map(|network| network.parse().expect("PRIVATE_NETWORKS entries are valid"))
}

/// Returns the default route's source address. Connecting a UDP socket sends no packets.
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
        words.map(|word| word.parse().expect("valid IP address")).collect()
    }

    #[test]
    fn detects_addresses_or_asks_for_them() {
        // (interface addresses, DNS results, `--public-address`, expected result)
        for (interfaces, resolved, explicit, expected) in [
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
            ("10.0.0.5", "10.0.0.5", "", Err("has no public IP address")),
            ("192.0.2.1", "", "", Err("has no public IP address")),
            ("192.0.2.2", "192.0.2.1", "", Err("but this machine has 192.0.2.2")),
            ("10.0.0.5", "192.0.2.1 192.0.2.2", "", Err("several addresses")),
            ("10.0.0.5", "", "127.0.0.1", Err("cannot send to")),
            ("", "192.0.2.1", "", Err("--local-address")),
        ] {
            let actual =
                Machine::Local(list(interfaces)).addresses("turn", &list(resolved), list(explicit).pop(), None);
            match (actual, expected) {
                (Ok(actual), Ok(expected)) => {
                    let actual: Vec<_> = [actual.public, actual.local].into_iter().chain(actual.ipv6).collect();
                    assert_eq!(actual, list(expected), "{interfaces} / {resolved}");
                }
                (Err(error), Err(substring)) => assert!(error.to_string().contains(substring), "{error}"),
                (actual, expected) => panic!("{interfaces} / {resolved}: {actual:?}, not {expected:?}"),
            }
        }
    }
}
