//! Settings of HTTP listeners. They can change while a listener runs.

use std::net::IpAddr;

use base::settings::{Check, Properties, StaticText};
use transport::Network;

use crate::BoshSettings;

/// Settings of all HTTP listeners.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct HttpSettings {
    /// Details about this service for providers.xmpp.net, such as its website and legal notice. Paste the JSON from
    /// that site's generator. The server adds its actual limits for files and archives.
    #[property("provider.details", "Details for the provider list", text = PROVIDER_DETAILS, lines)]
    #[effects(none)]
    pub provider_details: String,
    /// BOSH sessions. Changes apply to new ones.
    #[properties]
    pub bosh: BoshSettings,
    /// Used in links to uploaded files and invitations, and in /.well-known/host-meta. Required if this server is
    /// behind a proxy. Empty: links use the host's domain and the port of http.tls_listen, and host-meta uses the
    /// address of the request.
    #[property("http.public_url", "Public web address of this server", text = PUBLIC_URL)]
    #[effects(LastingAccess, FullControl)]
    pub public_url: String,
    /// For clients that read all addresses from host-meta.json (XEP-0487). These clients then skip the SRV lookup in
    /// DNS. Empty: they use DNS.
    #[property("http.public_addresses", "Public IP addresses of this server", list = ADDRESSES)]
    #[effects(none)]
    pub public_addresses: Vec<IpAddr>,
    /// The X-Forwarded-For and Forwarded headers are trusted only from these proxies. The last address in the header
    /// that is not a proxy counts as the client's address. A proxy on this machine that sends these headers is refused
    /// until it is listed. The limit on connections per address does not apply to proxies.
    #[property("http.proxies", "HTTP proxies in front of this server", list = Network::CHECK)]
    #[effects(LastingAccess)]
    pub proxies: Vec<Network>,
    /// Origins of pages that may connect by WebSocket and BOSH. Empty: all pages. This is safe, because clients log in
    /// with a password or a token, never with a cookie. This server's chat page can always connect.
    #[property("http.origins", "Web pages that may connect chat clients", list = ORIGINS)]
    #[effects(none)]
    pub origins: Vec<String>,
}

const ORIGINS: Check = Check {
    allowed: StaticText("origins of web pages, such as \"https://chat.example.org\""),
    is_allowed: is_origin,
};
const PROVIDER_DETAILS: Check = Check {
    allowed: StaticText("a JSON object of up to 8000 bytes in the format of provider files, or nothing"),
    is_allowed: crate::clients::is_valid_details,
};
const PUBLIC_URL: Check = Check {
    allowed: StaticText(
        "addresses without a path, such as \"https://chat.example.org\" or \"https://chat.example.org:7443\"",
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
