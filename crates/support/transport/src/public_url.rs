//! The address at which browsers and chat clients reach this server by HTTP.

use std::net::IpAddr;

use arc_swap::ArcSwap;

/// Port that a URL does not need to name.
const HTTPS_PORT: u16 = 443;
/// Name of the machine itself (RFC 6761 §6.3).
const LOCALHOST: &str = "localhost";

/// Address at which browsers and chat clients reach this server by HTTP, for links. It can change while the server
/// runs.
#[derive(Debug)]
pub struct PublicUrl {
    /// Empty: the domain and the port.
    configured: ArcSwap<String>,
    /// Port of the listener with TLS.
    port: u16,
    /// Port of a listener without TLS that only this machine can reach.
    local_port: Option<u16>,
    /// Whether only this machine can reach the listener with TLS.
    is_loopback: bool,
}

impl PublicUrl {
    /// Creates the address from the port of the listener with TLS; `None` if there is no such listener.
    #[must_use]
    pub fn new(port: Option<u16>) -> Self {
        Self {
            configured: ArcSwap::default(),
            port: port.unwrap_or(HTTPS_PORT),
            local_port: None,
            is_loopback: false,
        }
    }

    /// Notes whether only this machine can reach the listener with TLS.
    #[must_use]
    pub fn with_loopback(mut self, is_loopback: bool) -> Self {
        self.is_loopback = is_loopback;
        self
    }

    /// Sets the port of a listener without TLS that only this machine can reach. Links that only this machine can open
    /// then have the name `localhost` and no TLS: no authority certifies this name, so browsers would warn of the
    /// certificate.
    #[must_use]
    pub fn with_local_port(mut self, port: Option<u16>) -> Self {
        self.local_port = port;
        self
    }

    /// Sets the address, for example that of a proxy. Empty: the domain and the port of the listener.
    pub fn set(&self, address: &str) {
        self.configured.store(address.trim_end_matches('/').to_owned().into());
    }

    /// The address for a domain, without a slash at the end.
    #[must_use]
    pub fn of(&self, domain: &str) -> String {
        match self.local_port {
            // The DNS records of the domain may be missing, or still point to another server.
            Some(port) if self.is_local(domain) => format!("http://{LOCALHOST}:{port}"),
            _ => self.encrypted(domain),
        }
    }

    /// Whether only this machine can open the address of this domain.
    #[must_use]
    pub fn is_local(&self, domain: &str) -> bool {
        self.configured.load().is_empty() && (domain == LOCALHOST || self.is_loopback)
    }

    /// Same as [`PublicUrl::of`], but with TLS also for the domain `localhost`. A chat client with an encrypted stream
    /// knows the certificate already, and may refuse an address without TLS.
    #[must_use]
    pub fn encrypted(&self, domain: &str) -> String {
        let configured = self.configured.load();
        if !configured.is_empty() {
            return String::clone(&configured);
        }
        // URLs have no other letters than those of ASCII (RFC 3986).
        let domain = idna::domain_to_ascii(domain).unwrap_or_else(|_| domain.to_owned());
        match self.port {
            HTTPS_PORT => format!("https://{domain}"),
            port => format!("https://{domain}:{port}"),
        }
    }

    /// The address for a web page that has reached this server at the origin `page`: the configured one, or else that
    /// origin. Its browser may not reach any other port, or may not trust the certificate there.
    #[must_use]
    pub fn for_page(&self, page: &str) -> String {
        let configured = self.configured.load();
        if configured.is_empty() { page } else { &configured }.to_owned()
    }

    /// Same as [`PublicUrl::for_page`], for links that the page sends to other people. If they can reach this server from
    /// other machines, they do not get a loopback address, such as the end of a tunnel.
    #[must_use]
    pub fn shared_by_page(&self, page: &str, domain: &str) -> String {
        if has_loopback_host(page) && !self.is_local(domain) {
            return self.encrypted(domain);
        }
        self.for_page(page)
    }
}

fn has_loopback_host(origin: &str) -> bool {
    let authority = origin.split_once("://").map_or(origin, |(_, authority)| authority);
    let host = match authority.strip_prefix('[') {
        Some(address) => address.split(']').next(),
        None => authority.split(':').next(),
    };
    host.is_some_and(|host| host == LOCALHOST || host.parse().is_ok_and(|address: IpAddr| address.is_loopback()))
}

#[cfg(test)]
mod tests {
    use super::PublicUrl;

    #[test]
    fn links_name_the_listener_or_the_proxy_in_front_of_it() {
        for (port, address, domain, expected) in [
            (Some(7443), "", "example.org", "https://example.org:7443"),
            (Some(443), "", "example.org", "https://example.org"),
            (None, "", "m\u{fc}ller.example", "https://xn--mller-kva.example"),
            (Some(7443), "https://chat.example/", "x.example", "https://chat.example"),
        ] {
            let url = PublicUrl::new(port);
            url.set(address);
            assert_eq!(url.of(domain), expected, "{port:?} {address}");
        }
    }

    #[test]
    fn a_listener_on_the_loopback_address_is_local_unless_a_proxy_is_in_front_of_it() {
        for (is_loopback, address, domain, expected) in [
            (true, "", "example.org", true),
            (false, "", "example.org", false),
            (false, "", "localhost", true),
            (true, "https://chat.example", "example.org", false),
        ] {
            let url = PublicUrl::new(Some(7443)).with_loopback(is_loopback);
            url.set(address);
            assert_eq!(url.is_local(domain), expected, "{is_loopback} {address} {domain}");
        }
    }

    #[test]
    fn a_page_keeps_its_origin_but_shares_no_tunnel_to_a_public_server() {
        const PUBLIC: &str = "https://example.org:7443";
        const PROXY: &str = "https://chat.example";
        const TUNNEL: &str = "http://localhost:8080";
        for (is_loopback, address, page, own, shared) in [
            (true, "", TUNNEL, TUNNEL, TUNNEL),
            (false, "", TUNNEL, TUNNEL, PUBLIC),
            (false, "", "http://127.0.0.1", "http://127.0.0.1", PUBLIC),
            (false, "", "https://[::1]:8443", "https://[::1]:8443", PUBLIC),
            (false, "", PROXY, PROXY, PROXY),
            (true, PROXY, TUNNEL, PROXY, PROXY),
            (false, PROXY, PUBLIC, PROXY, PROXY),
        ] {
            let url = PublicUrl::new(Some(7443)).with_loopback(is_loopback);
            url.set(address);
            let found = [url.for_page(page), url.shared_by_page(page, "example.org")];
            assert_eq!(found, [own, shared], "{is_loopback} {address} {page}");
        }
    }

    #[test]
    fn only_links_for_this_machine_have_no_tls() {
        for (local_port, is_loopback, address, domain, expected) in [
            (Some(7070), false, "", "localhost", "http://localhost:7070"),
            (Some(7070), false, "", "example.org", "https://example.org:7443"),
            (Some(7070), true, "", "example.org", "http://localhost:7070"),
            (
                Some(7070),
                true,
                "https://chat.example",
                "example.org",
                "https://chat.example",
            ),
            (None, true, "", "example.org", "https://example.org:7443"),
            (None, false, "", "localhost", "https://localhost:7443"),
        ] {
            let url = PublicUrl::new(Some(7443))
                .with_local_port(local_port)
                .with_loopback(is_loopback);
            url.set(address);
            assert_eq!(url.of(domain), expected, "{local_port:?} {address} {domain}");
            let encrypted = url.encrypted(domain);
            assert!(encrypted.starts_with("https://"), "{encrypted}");
        }
    }
}
