//! HTTP: proxies in front of the server, and chat clients in browsers.

use ops::{Check, Kind};
use text::StaticText;

use super::{Property, connections::NETWORKS, live, logins::ADDRESSES, number};

pub(super) static ROWS: &[Property] = &[
    live(
        "http.proxies",
        Kind::List(NETWORKS),
        |s| &mut s.http.proxies,
        StaticText(
            "HTTP proxies in front of this server. Their headers X-Forwarded-For and Forwarded name the client: its \
             address is the last one there that is not a proxy. These headers count only from listed proxies. A proxy \
             on this machine that sends them is refused until it is listed. Proxies have no limit of connections per \
             address.",
        ),
    ),
    live(
        "http.origins",
        Kind::List(ORIGINS),
        |s| &mut s.http.origins,
        StaticText(
            "Web pages that may connect chat clients by WebSocket and BOSH, by their origin. Empty: all pages. That is \
             safe, because clients log in with a password or a token, never with a cookie. The chat page of this server \
             may always connect.",
        ),
    ),
    live(
        "http.chat_page",
        Kind::Bool,
        |s| &mut s.chat_page.is_enabled,
        StaticText(
            "Whether there is a chat page at /chat, on the listeners for web clients. People can chat there without \
             installing a program.",
        ),
    ),
    live(
        "http.public_url",
        Kind::Text(PUBLIC_URL),
        |s| &mut s.http.public_url,
        StaticText(
            "Address at which browsers reach this server, for links to uploaded files and invitations, and for \
             /.well-known/host-meta. Needed if a proxy is in front of this server. Empty: links have the domain of \
             the host and the port of http.tls_listen, and host-meta has the address of the request.",
        ),
    ),
    live(
        "http.public_addresses",
        Kind::List(ADDRESSES),
        |s| &mut s.http.public_addresses,
        StaticText(
            "Public IP addresses of this server, for clients that read all addresses from host-meta.json (XEP-0487). \
             These clients then do not look for SRV records in DNS. Empty: these clients use DNS.",
        ),
    ),
    live(
        "provider.details",
        Kind::Text(PROVIDER_DETAILS),
        |s| &mut s.http.provider_details,
        StaticText(
            "Facts about this service for providers.xmpp.net, such as its website and legal notice: the JSON from the \
             generator of that site. The server adds its real limits for files and archives.",
        ),
    ),
    live(
        "bosh.max_wait_secs",
        number(1..=600),
        |s| &mut s.http.bosh.max_wait_secs,
        StaticText(
            "Time that a BOSH request may wait for its response at most. Proxies must wait longer than that. \
             Clients may ask for less.",
        ),
    ),
    live(
        "bosh.inactivity_secs",
        number(5..=600),
        |s| &mut s.http.bosh.inactivity_secs,
        StaticText(
            "Time without a request after which a BOSH session ends. Always shorter than c2s.write_timeout_secs.",
        ),
    ),
    live(
        "bosh.max_pause_secs",
        number(5..=600),
        |s| &mut s.http.bosh.max_pause_secs,
        StaticText(
            "Maximum pause without requests that a BOSH client may ask for, for example while a page loads. Always \
             shorter than c2s.write_timeout_secs.",
        ),
    ),
];

const PROVIDER_DETAILS: Check = Check {
    allowed: StaticText("a JSON object of up to 8000 bytes in the format of provider files, or nothing"),
    is_allowed: crate::provider_file::is_valid_details,
};
const ORIGINS: Check = Check {
    allowed: StaticText("origins of web pages, as \"https://chat.example.org\""),
    is_allowed: is_origin,
};
const PUBLIC_URL: Check = Check {
    allowed: StaticText(
        "addresses without a path, as \"https://chat.example.org\" or \"https://chat.example.org:7443\"",
    ),
    is_allowed: |text| text.is_empty() || is_origin(text),
};

/// Checks for a scheme, a host and perhaps a port, as in RFC 6454 §6.2.
fn is_origin(text: &str) -> bool {
    let authority = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let is_authority_byte = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
    authority.is_some_and(|authority| (1..=253).contains(&authority.len()) && authority.bytes().all(is_authority_byte))
}
