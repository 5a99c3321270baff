//! SSRF protection. A domain's owner controls its DNS records and must not be able to point this server at services on
//! the local machine or network.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};

/// Returns whether `ip` could belong to another machine on the public internet (RFC 6890).
#[must_use]
pub fn is_public(ip: IpAddr) -> bool {
    is_global(ip) && !is_local(ip.to_canonical())
}

/// Returns whether `ip` is routable on the internet. Unlike [`is_public`], this makes no system call.
#[must_use]
pub fn is_global(ip: IpAddr) -> bool {
    match ip.to_canonical() {
        IpAddr::V4(ip) => is_global_v4(ip),
        IpAddr::V6(ip) => is_global_v6(ip),
    }
}

fn is_global_v4(ip: Ipv4Addr) -> bool {
    // "This network", multicast, reserved, carrier-grade NAT (RFC 6598), protocol assignments and benchmarking.
    let is_special = matches!(
        ip.octets(),
        [0 | 224..=255, ..] | [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..]
    );
    !(is_special || ip.is_private() || ip.is_loopback() || ip.is_link_local())
}

fn is_global_v6(ip: Ipv6Addr) -> bool {
    let embedded = |high: u16, low: u16| Ipv4Addr::from_bits((u32::from(high) << 16) | u32::from(low));
    match ip.segments() {
        // NAT64 (RFC 6052) and 6to4 (RFC 3056) addresses route to the embedded IPv4 address.
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] | [0x2002, high, low, ..] => is_global_v4(embedded(high, low)),
        [first, ..] => (0x2000..0x4000).contains(&first),
    }
}

/// Returns whether `ip` is assigned to this machine, in which case a connection would bypass any external firewall.
fn is_local(ip: IpAddr) -> bool {
    let any = match ip {
        IpAddr::V4(_) => IpAddr::from(Ipv4Addr::UNSPECIFIED),
        IpAddr::V6(_) => IpAddr::from(Ipv6Addr::UNSPECIFIED),
    };
    // Connecting a UDP socket sends nothing, but makes the kernel choose a source address.
    let source = UdpSocket::bind((any, 0)).and_then(|socket| socket.connect((ip, 1)).and(socket.local_addr()));
    source.is_ok_and(|source| source.ip() == ip)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_internet_addresses_are_public() {
        let public = "203.0.113.7 100.128.0.1 172.32.0.1 2001:db8::7 64:ff9b::cb00:7107 ::ffff:203.0.113.7";
        let others = "10.0.0.7 172.16.0.1 192.168.1.1 100.64.0.1 198.18.0.1 192.0.0.8 127.0.0.1 0.0.0.0 0.1.2.3 \
            169.254.169.254 224.0.0.1 255.255.255.255 fd00::7 fec0::1 fe80::1 ff02::1 ::1 :: ::10.0.0.7 ::ffff:10.0.0.7 \
            64:ff9b::a00:7 64:ff9b:1::1 2002:a00:7::1";
        for (addresses, expected) in [(public, true), (others, false)] {
            for ip in addresses.split_whitespace() {
                assert_eq!(is_public(ip.parse().unwrap()), expected, "{ip}");
            }
        }
        assert!(is_local(Ipv4Addr::LOCALHOST.into()));
    }
}
