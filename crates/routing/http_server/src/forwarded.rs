//! Addresses of clients behind HTTP proxies, from `X-Forwarded-For` and `Forwarded` (RFC 7239). Anybody can send these
//! headers, so only those of listed proxies count.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use axum::http::{HeaderMap, HeaderValue};
use transport::Network;

/// Headers that name the client. A proxy adds itself to one of them, and passes the other one on unchanged.
const NAMES: [&str; 2] = ["x-forwarded-for", "forwarded"];

/// Finds the client of a request that came from `peer`. `None`: a proxy sent the request, and it is not known for whom.
/// That is also so for a program on this machine that forwards requests, but is not listed.
pub(crate) fn client(peer: IpAddr, headers: &HeaderMap, proxies: &[Network]) -> Option<IpAddr> {
    let peer = peer.to_canonical();
    let mut present = NAMES.into_iter().filter(|name| headers.contains_key(*name)).peekable();
    if present.peek().is_none() {
        return Some(peer);
    }
    let is_proxy = |address: IpAddr| proxies.iter().any(|network| network.contains(address));
    if !is_proxy(peer) {
        return (!peer.is_loopback()).then_some(peer);
    }
    let mut clients = present.map(|name| last_client(name, headers, is_proxy));
    let client = clients.next()??;
    // The client itself may have sent the header that the proxy does not write.
    clients.all(|other| other == Some(client)).then_some(client)
}

/// The last address in the header that is no proxy. The part before it comes from the client, who can write anything. If
/// there are only proxies, the first one sent the request itself.
fn last_client(name: &str, headers: &HeaderMap, is_proxy: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let lines: Vec<&str> = headers
        .get_all(name)
        .iter()
        .map(HeaderValue::to_str)
        .collect::<Result<_, _>>()
        .ok()?;
    let elements = lines.iter().flat_map(|line| line.split(','));
    let mut client = None;
    for element in elements.rev().filter(|element| !element.trim().is_empty()) {
        let node = if name == "forwarded" {
            for_node(element)?
        } else {
            element
        };
        let address = address_of(node)?;
        client = Some(address);
        if !is_proxy(address) {
            break;
        }
    }
    client
}

/// Value of the parameter `for` in an element of `Forwarded` (RFC 7239 §4).
fn for_node(element: &str) -> Option<&str> {
    let mut parameters = element.split(';').filter_map(|parameter| parameter.split_once('='));
    parameters.find_map(|(name, value)| name.trim().eq_ignore_ascii_case("for").then_some(value))
}

/// Parses an address, possibly in quotes, in brackets and with a port (RFC 7239 §6).
fn address_of(node: &str) -> Option<IpAddr> {
    let node = node.trim().trim_matches('"');
    let in_brackets = || node.strip_prefix('[')?.strip_suffix(']')?.parse::<Ipv6Addr>().ok();
    let address: Option<IpAddr> = node.parse().ok();
    address
        .or_else(|| node.parse::<SocketAddr>().ok().map(|socket| socket.ip()))
        .or_else(|| in_brackets().map(IpAddr::V6))
        .map(|address| address.to_canonical())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const PROXIES: [&str; 2] = ["127.0.0.1", "10.0.0.0/24"];

    /// Checks the client of a request with these headers.
    #[track_caller]
    fn check(peer: &str, headers: &[(&'static str, &'static str)], expected: Option<&str>) {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, HeaderValue::from_static(value));
        }
        let proxies: [Network; 2] = PROXIES.map(|text| text.parse().unwrap());
        let expected: Option<IpAddr> = expected.map(|text| text.parse().unwrap());
        assert_eq!(
            client(peer.parse().unwrap(), &map, &proxies),
            expected,
            "{peer} {headers:?}"
        );
    }

    #[test]
    fn without_forwarding_headers_the_peer_is_the_client() {
        for peer in ["127.0.0.1", "127.0.0.2", "::1", "10.0.0.5", "198.51.100.1"] {
            check(peer, &[], Some(peer));
        }
        check("::ffff:198.51.100.1", &[], Some("198.51.100.1"));
    }

    #[test]
    fn only_listed_proxies_are_believed() {
        let headers = [("x-forwarded-for", "192.0.2.1")];
        check("127.0.0.1", &headers, Some("192.0.2.1"));
        check("::ffff:127.0.0.1", &headers, Some("192.0.2.1"));
        check("10.0.0.5", &headers, Some("192.0.2.1"));
        check("198.51.100.1", &headers, Some("198.51.100.1"));
        // An unlisted program on this machine would open the console to everybody.
        for peer in ["127.0.0.2", "::1"] {
            check(peer, &headers, None);
            check(peer, &[("forwarded", "for=192.0.2.1")], None);
        }
    }

    #[test]
    fn the_last_address_that_is_no_proxy_counts() {
        for (name, value, expected) in [
            ("x-forwarded-for", "1.1.1.1, 192.0.2.1", Some("192.0.2.1")),
            (
                "x-forwarded-for",
                "1.1.1.1,192.0.2.1 , 10.0.0.7,127.0.0.1",
                Some("192.0.2.1"),
            ),
            ("x-forwarded-for", "10.0.0.8, 10.0.0.7", Some("10.0.0.8")),
            ("x-forwarded-for", "nonsense, 192.0.2.1,", Some("192.0.2.1")),
            ("x-forwarded-for", "192.0.2.1:4711", Some("192.0.2.1")),
            ("x-forwarded-for", "2001:db8::1", Some("2001:db8::1")),
            ("x-forwarded-for", "[2001:db8::1]", Some("2001:db8::1")),
            ("x-forwarded-for", "192.0.2.1, unknown", None),
            ("x-forwarded-for", "", None),
            ("x-forwarded-for", ",,", None),
            ("forwarded", "for=192.0.2.1", Some("192.0.2.1")),
            (
                "forwarded",
                "For=\"[2001:db8::17]:4711\";proto=https",
                Some("2001:db8::17"),
            ),
            ("forwarded", "for=\", by=x;for=192.0.2.1;host=a", Some("192.0.2.1")),
            (
                "forwarded",
                "for=1.1.1.1, proto=https;for=\"192.0.2.1:80\"",
                Some("192.0.2.1"),
            ),
            ("forwarded", "for=192.0.2.1, proto=https", None),
            ("forwarded", "for=_hidden", None),
            ("forwarded", "192.0.2.1", None),
        ] {
            check("127.0.0.1", &[(name, value)], expected);
        }
        let lines = [("x-forwarded-for", "1.1.1.1"), ("x-forwarded-for", "192.0.2.1")];
        check("127.0.0.1", &lines, Some("192.0.2.1"));
    }

    #[test]
    fn two_headers_must_name_the_same_client() {
        let both = |other| [("x-forwarded-for", "192.0.2.1"), ("forwarded", other)];
        check("127.0.0.1", &both("for=1.1.1.1, for=192.0.2.1"), Some("192.0.2.1"));
        check("127.0.0.1", &both("for=127.0.0.1"), None);
        check("127.0.0.1", &both("nonsense"), None);
    }
}
