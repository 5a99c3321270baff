//! Settings of HTTP listeners. They can change while a listener runs.

use std::net::IpAddr;

use setting::{Check, Properties, StaticText};
use transport::Network;

use crate::BoshSettings;

/// Settings of all HTTP listeners.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct HttpSettings {
    /// Facts about this service for providers.xmpp.net, such as its website and legal notice: the JSON from the
    /// generator of that site. The server adds its real limits for files and archives.
    #[property("provider.details", "Facts for the list of providers", text = PROVIDER_DETAILS, lines)]
    pub provider_details: String,
    /// BOSH sessions. Changes apply to new ones.
    #[properties]
    pub bosh: BoshSettings,
    /// Address at which browsers reach this server, for links to uploaded files and invitations, and for
    /// /.well-known/host-meta. Needed if a proxy is in front of this server. Empty: links have the domain of the host
    /// and the port of http.tls_listen, and host-meta has the address of the request.
    #[property("http.public_url", "Public web address of this server", text = PUBLIC_URL)]
    pub public_url: String,
    /// Public IP addresses of this server, for clients that read all addresses from host-meta.json (XEP-0487). These
    /// clients then do not look for SRV records in DNS. Empty: these clients use DNS.
    #[property("http.public_addresses", "Public IP addresses of this server", list = ADDRESSES)]
    pub public_addresses: Vec<IpAddr>,
    /// HTTP proxies in front of this server. Their headers X-Forwarded-For and Forwarded name the client: its address
    /// is the last one there that is not a proxy. These headers count only from listed proxies. A proxy on this machine
    /// that sends them is refused until it is listed. Proxies have no limit of connections per address.
    #[property("http.proxies", "HTTP proxies in front of this server", list = Network::CHECK)]
    pub proxies: Vec<Network>,
    /// Web pages that may connect chat clients by WebSocket and BOSH, by their origin. Empty: all pages. That is safe,
    /// because clients log in with a password or a token, never with a cookie. The chat page of this server may always
    /// connect.
    #[property("http.origins", "Web pages that may connect chat clients", list = ORIGINS)]
    pub origins: Vec<String>,
}

const ORIGINS: Check = Check {
    allowed: StaticText("origins of web pages, as \"https://chat.example.org\""),
    is_allowed: is_origin,
};
const PROVIDER_DETAILS: Check = Check {
    allowed: StaticText("a JSON object of up to 8000 bytes in the format of provider files, or nothing"),
    is_allowed: crate::clients::is_valid_details,
};
const PUBLIC_URL: Check = Check {
    allowed: StaticText(
        "addresses without a path, as \"https://chat.example.org\" or \"https://chat.example.org:7443\"",
    ),
    is_allowed: |text| text.is_empty() || is_origin(text),
};
const ADDRESSES: Check = Check {
    allowed: StaticText("IP addresses"),
    is_allowed: |text| text.parse::<IpAddr>().is_ok(),
};

/// Checks for a scheme, a host and perhaps a port, as in RFC 6454 §6.2.
fn is_origin(text: &str) -> bool {
    let authority = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let is_authority_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
    authority.is_some_and(|authority| (1..=253).contains(&authority.len()) && authority.bytes().all(is_authority_byte))
}
