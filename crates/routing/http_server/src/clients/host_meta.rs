//! Connection discovery through `/.well-known/host-meta` (RFC 6415, XEP-0156 and XEP-0487).
//!
//! Both formats advertise the WebSocket and BOSH URLs. The JSON format also lists the direct TLS ports for c2s and s2s.

use std::net::IpAddr;

use axum::http::{
    HeaderMap,
    header::HOST,
    uri::{Authority, Uri},
};
use protocol::{Element, Jid};
use serde_json::{Value, json};

use crate::HttpSettings;

/// Namespace of `<XRD/>`.
const XRD: &str = "http://docs.oasis-open.org/ns/xri/xrd-1.0";
const WEBSOCKET: &str = "urn:xmpp:alt-connections:websocket";
const BOSH: &str = "urn:xmpp:alt-connections:xbosh";
/// XEP-0487 link relation for c2s direct TLS (XEP-0368).
const CLIENT_TLS: &str = "urn:xmpp:alt-connections:tls";
/// XEP-0487 link relation for s2s direct TLS (XEP-0368).
const SERVER_TLS: &str = "urn:xmpp:alt-connections:s2s-tls";
/// Number of seconds for which clients may cache the document.
const TTL: u32 = 3600;

/// The direct TLS ports (XEP-0368) to advertise.
#[derive(Debug, Clone, Copy, Default)]
pub struct DirectTlsPorts {
    /// The c2s port, if enabled.
    pub clients: Option<u16>,
    /// The s2s port, if enabled.
    pub servers: Option<u16>,
}

/// Connection endpoints for one virtual host.
pub(super) struct HostMeta {
    /// XMPP domain.
    domain: String,
    /// Whether the URLs use `wss` and `https`.
    is_secure: bool,
    /// Hostname and port used in the URLs.
    authority: String,
}

impl HostMeta {
    /// Determines the endpoints from the configured public URL, falling back to the URL that the client requested.
    ///
    /// The fallback returns `None` for a host that is not served here, so that a forged `Host` header cannot poison
    /// caches.
    pub(super) fn for_request(
        uri: &Uri,
        headers: &HeaderMap,
        is_tls: bool,
        settings: &HttpSettings,
        is_served: impl Fn(&str) -> bool,
    ) -> Option<Self> {
        let requested = requested_authority(uri, headers);
        let domain = requested.as_ref().and_then(authority_to_domain);
        let domain = domain.filter(|domain| is_served(domain));
        if let Some(public) = settings
            .public_url
            .parse::<Uri>()
            .ok()
            .filter(|uri| uri.host().is_some())
        {
            let authority = public.authority()?;
            return Some(Self {
                domain: domain.unwrap_or_else(|| authority.host().to_owned()),
                is_secure: public.scheme_str() != Some("http"),
                authority: authority.to_string(),
            });
        }
        let authority = requested?;
        Some(Self {
            domain: domain?,
            // XEP-0156 §3.2 allows only secure URLs. A plaintext request is assumed to have come through a
            // TLS-terminating proxy, so plaintext URLs are only advertised for `localhost`.
            is_secure: is_tls || authority.host() != "localhost",
            authority: authority.to_string(),
        })
    }

    fn links(&self) -> [(&'static str, String); 2] {
        let (websocket, bosh) = if self.is_secure {
            ("wss", "https")
        } else {
            ("ws", "http")
        };
        [
            (WEBSOCKET, format!("{websocket}://{}/ws", self.authority)),
            (BOSH, format!("{bosh}://{}/http-bind", self.authority)),
        ]
    }

    /// Renders the document as XML (XRD).
    pub(super) fn to_xml(&self) -> String {
        let links = self
            .links()
            .map(|(rel, href)| Element::new("Link", XRD).attr("rel", rel).attr("href", href));
        let xrd = Element::new("XRD", XRD).children_from(links);
        format!("<?xml version='1.0' encoding='utf-8'?>\n{}\n", xrd.to_xml())
    }

    /// Renders the document as JSON (JRD). Given `addresses`, it includes everything that clients and remote servers
    /// would otherwise look up in DNS (XEP-0487).
    pub(super) fn to_json(&self, addresses: &[IpAddr], direct_tls: DirectTlsPorts) -> Value {
        let links = self.links().map(|(rel, href)| json!({ "rel": rel, "href": href }));
        let mut links = Vec::from(links);
        if addresses.is_empty() {
            return json!({ "links": links });
        }
        let host = self.authority.parse::<Authority>().ok();
        let host = host.map_or_else(|| self.domain.clone(), |authority| authority.host().to_owned());
        links
            .iter_mut()
            .for_each(|link| add_connection_details(link, 20, &host, addresses));
        for (rel, port) in [(CLIENT_TLS, direct_tls.clients), (SERVER_TLS, direct_tls.servers)] {
            let Some(port) = port else { continue };
            let mut link = json!({ "rel": rel, "port": port });
            add_connection_details(&mut link, 10, &self.domain, addresses);
            links.push(link);
        }
        json!({ "xmpp": { "ttl": TTL }, "links": links })
    }
}

/// Adds the fields that a client needs to connect without DNS. Lower priority values are tried first.
fn add_connection_details(link: &mut Value, priority: u32, sni: &str, addresses: &[IpAddr]) {
    link["priority"] = priority.into();
    link["weight"] = 50.into();
    link["sni"] = sni.into();
    link["ips"] = addresses.iter().map(IpAddr::to_string).collect();
}

/// Returns the requested hostname and port, or `None` if they are missing, invalid or ambiguous.
pub(super) fn requested_authority(uri: &Uri, headers: &HeaderMap) -> Option<Authority> {
    let mut lines = headers.get_all(HOST).iter();
    let line = lines.next();
    if lines.next().is_some() {
        return None;
    }
    // RFC 9112 §3.2.2: a host in the request line takes precedence.
    let authority = match uri.authority() {
        Some(authority) => authority.clone(),
        None => line?.to_str().ok()?.parse().ok()?,
    };
    (!authority.as_str().contains('@')).then_some(authority)
}

/// Converts a URL authority to an XMPP domain, decoding the Punycode (`xn--…`) that browsers send for internationalized
/// names.
pub(super) fn authority_to_domain(authority: &Authority) -> Option<String> {
    let host = Jid::from_parts(None, authority.host(), None).ok()?;
    Some(host.domain().to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use axum::http::HeaderValue;

    use super::*;

    /// Returns the WebSocket URL advertised for a request with this `Host` header.
    fn websocket(host: &'static str, public_url: &str) -> Option<String> {
        let settings = HttpSettings {
            public_url: public_url.parse().ok()?,
            ..HttpSettings::default()
        };
        let mut headers = HeaderMap::new();
        headers.insert(HOST, HeaderValue::from_static(host));
        let uri = Uri::from_static("/.well-known/host-meta");
        let served = |domain: &str| ["example.org", "localhost"].contains(&domain);
        let meta = HostMeta::for_request(&uri, &headers, false, &settings, served)?;
        let [(_, href), _] = meta.links();
        Some(href)
    }

    #[test]
    fn links_use_public_url_or_requested_host() {
        for (host, public_url, expected) in [
            ("example.org", "", Some("wss://example.org/ws")),
            ("example.org:7443", "", Some("wss://example.org:7443/ws")),
            ("EXAMPLE.org", "", Some("wss://EXAMPLE.org/ws")),
            ("localhost:7070", "", Some("ws://localhost:7070/ws")),
            ("evil.example", "", None),
            ("127.0.0.1:7070", "", None),
            ("example.org@evil.example", "", None),
            (
                "evil.example",
                "https://chat.example.org",
                Some("wss://chat.example.org/ws"),
            ),
            (
                "example.org",
                "https://chat.example.org:444",
                Some("wss://chat.example.org:444/ws"),
            ),
            (
                "example.org",
                "https://müller.example",
                Some("wss://xn--mller-kva.example/ws"),
            ),
            ("example.org", "http://localhost:8080", Some("ws://localhost:8080/ws")),
        ] {
            assert_eq!(websocket(host, public_url).as_deref(), expected, "{host} {public_url}");
        }
    }

    #[test]
    fn xml_and_json_have_same_links() {
        let meta = HostMeta {
            domain: "example.org".to_owned(),
            is_secure: true,
            authority: "chat.example.org:444".to_owned(),
        };
        assert_eq!(
            meta.to_xml(),
            "<?xml version='1.0' encoding='utf-8'?>\n\
             <XRD xmlns='http://docs.oasis-open.org/ns/xri/xrd-1.0'>\
             <Link rel='urn:xmpp:alt-connections:websocket' href='wss://chat.example.org:444/ws'/>\
             <Link rel='urn:xmpp:alt-connections:xbosh' href='https://chat.example.org:444/http-bind'/></XRD>\n"
        );
        let links = json!([
            { "rel": WEBSOCKET, "href": "wss://chat.example.org:444/ws" },
            { "rel": BOSH, "href": "https://chat.example.org:444/http-bind" },
        ]);
        let ports = DirectTlsPorts {
            clients: Some(5223),
            servers: Some(5270),
        };
        assert_eq!(meta.to_json(&[], ports), json!({ "links": links }));
        let addresses: [IpAddr; 1] = ["192.0.2.1".parse().unwrap()];
        let complete = meta.to_json(&addresses, ports);
        assert_eq!(complete["xmpp"]["ttl"], 3600);
        for (index, rel, port) in [(2_usize, CLIENT_TLS, 5223), (3, SERVER_TLS, 5270)] {
            let expected = json!({
                "rel": rel, "port": port, "priority": 10, "weight": 50, "sni": "example.org", "ips": ["192.0.2.1"],
            });
            assert_eq!(complete["links"][index], expected);
        }
        let without = meta.to_json(&addresses, DirectTlsPorts::default());
        assert_eq!(without["links"].as_array().map(Vec::len), Some(2));
        assert_eq!(complete["links"][0]["sni"], "chat.example.org");
    }
}
