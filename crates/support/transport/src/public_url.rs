//! The server's public base URL.

use std::net::IpAddr;

use arc_swap::ArcSwap;

/// The default port, which is omitted from URLs.
const HTTPS_PORT: u16 = 443;
/// The loopback hostname (RFC 6761 §6.3).
const LOCALHOST: &str = "localhost";

/// The base URL at which browsers and chat clients reach this server, used to build links. Can be changed at runtime.
#[derive(Debug)]
pub struct PublicUrl {
    /// Explicitly configured URL. If empty, the URL is derived from the domain and `port`.
    configured: ArcSwap<String>,
    /// Port of the HTTPS listener.
    port: u16,
    /// Port of the loopback-only plaintext listener, if any.
    local_port: Option<u16>,
    /// Whether the HTTPS listener is loopback-only.
    is_loopback: bool,
}

impl PublicUrl {
    /// Creates a base URL for the HTTPS listener on `port`. Pass `None` if there is no such listener.
    #[must_use]
    pub fn new(port: Option<u16>) -> Self {
        Self {
            configured: ArcSwap::default(),
            port: port.unwrap_or(HTTPS_PORT),
            local_port: None,
            is_loopback: false,
        }
    }

    /// Sets whether the HTTPS listener is loopback-only.
    #[must_use]
    pub fn with_loopback(mut self, is_loopback: bool) -> Self {
        self.is_loopback = is_loopback;
        self
    }

    /// Sets the port of a loopback-only plaintext listener.
    ///
    /// Local-only links then use `http://localhost`. No CA issues certificates for that name, so HTTPS would trigger a
    /// browser warning.
    #[must_use]
    pub fn with_local_port(mut self, port: Option<u16>) -> Self {
        self.local_port = port;
        self
    }

    /// Overrides the base URL, for example with a reverse proxy's. An empty string restores the default.
    pub fn set(&self, url: &str) {
        self.configured.store(url.trim_end_matches('/').to_owned().into());
    }

    /// Returns the base URL for `domain`, without a trailing slash.
    #[must_use]
    pub fn for_domain(&self, domain: &str) -> String {
        match self.local_port {
            // Use `localhost`, because the domain's DNS records may be missing or may still point to a different
            // server.
            Some(port) if self.is_local(domain) => format!("http://{LOCALHOST}:{port}"),
            _ => self.https_for_domain(domain),
        }
    }

    /// Returns whether the URL for `domain` is reachable only from this machine.
    #[must_use]
    pub fn is_local(&self, domain: &str) -> bool {
        self.configured.load().is_empty() && (domain == LOCALHOST || self.is_loopback)
    }

    /// Like [`PublicUrl::for_domain`], but uses HTTPS even for `localhost`. A chat client on an encrypted stream has already
    /// accepted the certificate and may reject plaintext URLs.
    #[must_use]
    pub fn https_for_domain(&self, domain: &str) -> String {
        let configured = self.configured.load();
        if !configured.is_empty() {
            return String::clone(&configured);
        }
        // URLs must be ASCII (RFC 3986).
        let domain = idna::domain_to_ascii(domain).unwrap_or_else(|_| domain.to_owned());
        match self.port {
            HTTPS_PORT => format!("https://{domain}"),
            port => format!("https://{domain}:{port}"),
        }
    }

    /// Returns the base URL for links used by a web page that was loaded from the origin `page_origin`.
    ///
    /// This is the configured URL if there is one. Otherwise it is the page's own origin, because the browser might be
    /// unable to reach any other port or might not trust the certificate there.
    #[must_use]
    pub fn for_page(&self, page_origin: &str) -> String {
        let configured = self.configured.load();
        if configured.is_empty() {
            page_origin
        } else {
            &configured
        }
        .to_owned()
    }

    /// Like [`PublicUrl::for_page`], but for links shared with other users. If the server is externally reachable, a
    /// loopback origin such as a tunnel endpoint is replaced with the public URL.
    #[must_use]
    pub fn shareable_for_page(&self, page_origin: &str, domain: &str) -> String {
        if has_loopback_host(page_origin) && !self.is_local(domain) {
            return self.https_for_domain(domain);
        }
        self.for_page(page_origin)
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
    fn links_use_listener_or_configured_proxy() {
        for (port, address, domain, expected) in [
            (Some(7443), "", "example.org", "https://example.org:7443"),
            (Some(443), "", "example.org", "https://example.org"),
            (None, "", "m\u{fc}ller.example", "https://xn--mller-kva.example"),
            (Some(7443), "https://chat.example/", "x.example", "https://chat.example"),
        ] {
            let url = PublicUrl::new(port);
            url.set(address);
            assert_eq!(url.for_domain(domain), expected, "{port:?} {address}");
        }
    }

    #[test]
    fn loopback_listener_is_local_unless_proxied() {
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
    fn page_keeps_origin_but_shared_links_avoid_tunnel() {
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
            let found = [url.for_page(page), url.shareable_for_page(page, "example.org")];
            assert_eq!(found, [own, shared], "{is_loopback} {address} {page}");
        }
    }

    #[test]
    fn only_local_links_use_plaintext() {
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
            assert_eq!(url.for_domain(domain), expected, "{local_port:?} {address} {domain}");
            let encrypted = url.https_for_domain(domain);
            assert!(encrypted.starts_with("https://"), "{encrypted}");
        }
    }
}
