//! Determines the client IP address behind HTTP proxies from `X-Forwarded-For` and `Forwarded` (RFC 7239).
//!
//! Anyone can forge these headers, so they are honored only from trusted proxies.

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use axum::http::{HeaderMap, HeaderValue};
use transport::Network;

/// Headers that identify the client. A proxy appends to one of them and passes the other through unchanged.
const FORWARDING_HEADERS: [&str; 2] = ["x-forwarded-for", "forwarded"];

/// Returns the client IP address for a request received from `peer`.
///
/// Returns `None` if the request was proxied but the client cannot be determined, which includes requests forwarded by
/// an untrusted proxy on this machine.
pub(crate) fn client_ip(peer: IpAddr, headers: &HeaderMap, proxies: &[Network]) -> Option<IpAddr> {
    let peer = peer.to_canonical();
    let mut present = FORWARDING_HEADERS
        .into_iter()
        .filter(|name| headers.contains_key(*name))
        .peekable();
    if present.peek().is_none() {
        return Some(peer);
    }
    let is_proxy = |address: IpAddr| proxies.iter().any(|network| network.contains(address));
    if !is_proxy(peer) {
        // Ignore the headers of an untrusted peer. A local one is probably an unlisted proxy, however, and returning
        // its address would give all of its clients the privileges of localhost.
        return (!peer.is_loopback()).then_some(peer);
    }
    let mut clients = present.map(|name| last_client(name, headers, is_proxy));
    let client = clients.next()??;
    // The client may have forged whichever header the proxy does not write, so both must agree.
    clients.all(|other| other == Some(client)).then_some(client)
}

/// Returns whether a proxy reports that the client connected to it without TLS. In a chain of proxies, the first entry
/// describes the client's own connection.
///
/// COMPAT(Traefik, 2.1): it reports `ws` and `wss` for WebSocket handshakes.
pub(crate) fn is_plaintext(headers: &HeaderMap) -> bool {
    let first_entry = |name: &str| headers.get(name)?.to_str().ok()?.split(',').next();
    let scheme = first_entry("x-forwarded-proto").or_else(|| parameter(first_entry("forwarded")?, "proto"));
    let scheme = scheme.unwrap_or_default().trim().trim_matches('"');
    scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("ws")
}

/// Rewrites any report of [plaintext](is_plaintext) as `X-Forwarded-Proto: http`, the one form that handlers check.
pub(crate) fn normalize_scheme(headers: &mut HeaderMap) {
    if is_plaintext(headers) {
        headers.insert("x-forwarded-proto", HeaderValue::from_static("http"));
    }
}

/// Returns the rightmost IP address in the header that is not a trusted proxy, since everything to its left is
/// client-controlled.
///
/// If all entries are proxies, the leftmost one originated the request.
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
            parameter(element, "for")?
        } else {
            element
        };
        let address = parse_ip(node)?;
        client = Some(address);
        if !is_proxy(address) {
            break;
        }
    }
    client
}

/// Returns a parameter of a `Forwarded` element (RFC 7239 §4).
fn parameter<'a>(element: &'a str, wanted: &str) -> Option<&'a str> {
    let mut parameters = element.split(';').filter_map(|parameter| parameter.split_once('='));
    parameters.find_map(|(name, value)| name.trim().eq_ignore_ascii_case(wanted).then_some(value))
}

/// Parses an IP address that may be quoted, bracketed or followed by a port (RFC 7239 §6).
fn parse_ip(node: &str) -> Option<IpAddr> {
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

    /// Asserts which client IP address is derived from `peer` and `headers`.
    #[track_caller]
    fn check(peer: &str, headers: &[(&'static str, &'static str)], expected: Option<&str>) {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, HeaderValue::from_static(value));
        }
        let proxies: [Network; 2] = PROXIES.map(|text| text.parse().unwrap());
        let expected: Option<IpAddr> = expected.map(|text| text.parse().unwrap());
        assert_eq!(
            client_ip(peer.parse().unwrap(), &map, &proxies),
            expected,
            "{peer} {headers:?}"
        );
    }

    #[test]
    fn peer_is_client_without_forwarding_headers() {
        for peer in ["127.0.0.1", "127.0.0.2", "::1", "10.0.0.5", "198.51.100.1"] {
            check(peer, &[], Some(peer));
        }
        check("::ffff:198.51.100.1", &[], Some("198.51.100.1"));
    }

    #[test]
    fn only_listed_proxies_are_trusted() {
        let headers = [("x-forwarded-for", "192.0.2.1")];
        check("127.0.0.1", &headers, Some("192.0.2.1"));
        check("::ffff:127.0.0.1", &headers, Some("192.0.2.1"));
        check("10.0.0.5", &headers, Some("192.0.2.1"));
        check("198.51.100.1", &headers, Some("198.51.100.1"));
        // Treating an unlisted local proxy as the client would expose the admin console to everyone.
        for peer in ["127.0.0.2", "::1"] {
            check(peer, &headers, None);
            check(peer, &[("forwarded", "for=192.0.2.1")], None);
        }
    }

    #[test]
    fn rightmost_non_proxy_address_is_client() {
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
    fn both_headers_must_agree() {
        let both = |other| [("x-forwarded-for", "192.0.2.1"), ("forwarded", other)];
        check("127.0.0.1", &both("for=1.1.1.1, for=192.0.2.1"), Some("192.0.2.1"));
        check("127.0.0.1", &both("for=127.0.0.1"), None);
        check("127.0.0.1", &both("nonsense"), None);
    }
}
