//! Connections with the servers of other domains, and with components.

use component::ComponentSecret;
use ops::{Check, Kind};
use s2s::{DomainName, Route};
use text::StaticText;

use super::{DAY, Property, connections::NETWORKS, live, number};

pub(super) static ROWS: &[Property] = &[
    live(
        "s2s.enabled",
        Kind::Bool,
        |s| &mut s.s2s.is_enabled,
        StaticText(
            "Whether users can talk to people at other domains. The servers of those domains must be able to connect \
             to this one, too: see s2s.listen in the configuration file.",
        ),
    ),
    live(
        "s2s.tls_required",
        Kind::Bool,
        |s| &mut s.s2s.is_tls_required,
        StaticText("Whether connections with the servers of other domains must be encrypted."),
    ),
    live(
        "s2s.certificates_required",
        Kind::Bool,
        |s| &mut s.s2s.needs_certificates,
        StaticText(
            "Whether the server of another domain needs a valid certificate. Without one, only DNS proves its \
             identity, and an attacker in the network could read all messages.",
        ),
    ),
    live(
        "s2s.certificate_exceptions",
        Kind::List(DOMAINS),
        |s| &mut s.s2s.certificate_exceptions,
        StaticText("Domains whose servers need no valid certificate, with their subdomains."),
    ),
    live(
        "s2s.allowed",
        Kind::List(DOMAINS),
        |s| &mut s.s2s.allowed,
        StaticText(
            "The only domains that users can talk to, with their subdomains. If the list is empty, all are allowed.",
        ),
    ),
    live(
        "s2s.blocked",
        Kind::List(DOMAINS),
        |s| &mut s.blocked_domains,
        StaticText(
            "Domains that are on the block list in addition to its entries, with their subdomains. This is for \
             configuration files; otherwise use the page Block list, or hearth blocklist.",
        ),
    ),
    live(
        "s2s.routes",
        Kind::List(ROUTES),
        |s| &mut s.s2s.routes,
        StaticText(
            "Addresses of servers that are not looked up in DNS, for example of one in the same building. A domain can \
             have several.",
        ),
    ),
    live(
        "s2s.private_networks",
        Kind::List(NETWORKS),
        |s| &mut s.s2s.private_networks,
        StaticText(
            "Private networks that the DNS records of other domains may point to. Without an entry, this server \
             connects only to public addresses of other machines, and to those in s2s.routes.",
        ),
    ),
    live(
        "s2s.guests_allowed",
        Kind::Bool,
        |s| &mut s.s2s.allows_guests,
        StaticText("Whether guests can write to other domains. Anybody can then send spam in the name of this server."),
    ),
    live(
        "s2s.timeout_secs",
        number(1..=300),
        |s| &mut s.s2s.timeout_secs,
        StaticText(
            "Time until a connection with another domain must be open. After that, the senders get their messages \
             back.",
        ),
    ),
    live(
        "s2s.retry_secs",
        number(0..=3600),
        |s| &mut s.s2s.retry_secs,
        StaticText(
            "Time between a failed attempt to connect and the next one. Until then, messages to that domain come back \
             immediately.",
        ),
    ),
    live(
        "s2s.idle_secs",
        number(10..=DAY),
        |s| &mut s.s2s.idle_secs,
        StaticText("Time after which an unused connection to another domain is closed."),
    ),
    live(
        "s2s.max_waiting",
        number(1..=100_000),
        |s| &mut s.s2s.queue.stanzas,
        StaticText("Stanzas that may wait for one connection to another domain."),
    ),
    live(
        "s2s.max_waiting_bytes",
        number(65_536..=1_073_741_824),
        |s| &mut s.s2s.queue.bytes,
        StaticText("Bytes that may wait for one connection to another domain."),
    ),
    live(
        "s2s.user_max_waiting_bytes",
        number(1_048_576..=33_554_432),
        |s| &mut s.s2s.account_bytes,
        StaticText(
            "Bytes of one user that can wait to be sent to other domains, in total. Invitations to rooms count, too.",
        ),
    ),
    live(
        "s2s.user_max_connections",
        number(6..=5_000),
        |s| &mut s.s2s.account_links,
        StaticText(
            "Connections to other domains that one user can start. Near this limit, the user's least used connection \
             is closed. If none can be closed, messages to further domains are refused.",
        ),
    ),
    live(
        "s2s.stanza_bytes",
        number(10_000..=10_485_760),
        |s| &mut s.s2s.stanza_bytes,
        StaticText("Maximum size of a stanza from another domain, in bytes (announced by XEP-0478)."),
    ),
    live(
        "s2s.bytes_per_second",
        number(0..=1_073_741_824),
        |s| &mut s.s2s.rate.amount,
        StaticText(
            "Bytes that another domain and its subdomains may send on all their connections; more wait in the \
             network. 0 means no limit.",
        ),
    ),
    live(
        "s2s.burst_bytes",
        number(0..=1_073_741_824),
        |s| &mut s.s2s.rate.burst,
        StaticText("Bytes that the server of another domain may send at once after an idle period."),
    ),
    live(
        "s2s.stranger_messages",
        number(0..=10_000_000),
        |s| &mut s.router.trust.domain_messages,
        StaticText(
            "Messages and contact requests that another domain and its subdomains may send in one hour to users who \
             do not know the sender. Half of them may come at once. 0 means no limit.",
        ),
    ),
    live(
        "components.secrets",
        Kind::List(COMPONENTS),
        |s| &mut s.components.components,
        StaticText(
            "Components that may connect (XEP-0114), each with its secret. The page Components and the command hearth \
             component add make secrets.",
        ),
    ),
    live(
        "components.for_guests",
        Kind::List(DOMAINS),
        |s| &mut s.components.for_guests,
        StaticText("Domains of the components that guests can write to."),
    ),
];

const DOMAINS: Check = Check {
    allowed: StaticText("domain names, such as \"example.org\""),
    is_allowed: |text| text.parse::<DomainName>().is_ok(),
};
const ROUTES: Check = Check {
    allowed: StaticText("domains with an address, such as \"example.org=192.0.2.7:5269\""),
    is_allowed: |text| text.parse::<Route>().is_ok(),
};
const COMPONENTS: Check = Check {
    allowed: StaticText("domains with a secret, such as \"gateway.example.org=secret\""),
    is_allowed: |text| text.parse::<ComponentSecret>().is_ok(),
};
