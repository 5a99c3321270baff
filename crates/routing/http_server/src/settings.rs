//! Properties for HTTP listeners. Changes take effect without a restart.

use std::net::IpAddr;

use base::settings::{Check, Properties, StaticText};
use transport::Network;

use crate::{BoshSettings, WebOrigin};

/// Settings shared by all HTTP listeners.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct HttpSettings {
    /// Details about this service for providers.xmpp.net, such as its website and legal notice. Paste the JSON from
    /// that site's generator. The server adds its actual limits for files and archives.
    #[property("provider.details", "Details for the provider list", text = PROVIDER_DETAILS, lines)]
    #[effects(none)]
    pub provider_details: String,
    /// BOSH settings. Changes apply to new sessions.
    #[properties]
    pub bosh: BoshSettings,
    /// Used in links to uploaded files and invitations, and in /.well-known/host-meta. Required if this server is
    /// behind a proxy. If empty, links use the host's domain and the port of http.tls_listen, and host-meta uses the
    /// request URL.
    #[property("http.public_url", "Public URL", text = PUBLIC_URL)]
    #[effects(PersistentAccess, FullControl)]
    pub public_url: WebOrigin,
    /// Advertised in host-meta.json (XEP-0487), so that clients that support it can skip the DNS SRV lookup. If empty,
    /// clients use DNS.
    #[property("http.public_addresses", "Public IP addresses", list = ADDRESSES)]
    #[effects(none)]
    pub public_addresses: Vec<IpAddr>,
    /// The X-Forwarded-For and Forwarded headers are trusted only from these reverse proxies. The client is the last IP
    /// address in the header that is not a proxy. If a proxy runs on this machine and sends these headers, its requests
    /// are rejected until you list it here. Proxies are exempt from the per-IP connection limit.
    #[property("http.proxies", "Trusted HTTP proxies", list = Network::CHECK)]
    #[effects(PersistentAccess)]
    pub proxies: Vec<Network>,
    /// Origins that may connect over WebSocket and BOSH. If empty, all origins are allowed, which is safe because
    /// clients authenticate with a password or token, never with a cookie. The built-in web client can always connect.
    #[property("http.origins", "Allowed origins (CORS)", list = ORIGINS)]
    #[effects(none)]
    pub origins: Vec<WebOrigin>,
}

const ORIGINS: Check = Check {
    allowed: StaticText("web origins, such as \"https://chat.example.org\""),
    is_allowed: |text| !text.is_empty() && text.parse::<WebOrigin>().is_ok(),
};
const PROVIDER_DETAILS: Check = Check {
    allowed: StaticText("a JSON object of up to 8000 bytes in the provider file format, or an empty string"),
    is_allowed: crate::clients::is_valid_details,
};
const PUBLIC_URL: Check = Check {
    allowed: StaticText(
        "a URL without a path, such as \"https://chat.example.org\" or \"https://chat.example.org:7443\"",
    ),
    is_allowed: |text| text.parse::<WebOrigin>().is_ok(),
};
const ADDRESSES: Check = Check {
    allowed: StaticText("IP addresses"),
    is_allowed: |text| text.parse::<IpAddr>().is_ok(),
};
