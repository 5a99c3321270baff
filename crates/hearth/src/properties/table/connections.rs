//! Connections: limits, load balancers and TLS version.

use ops::{Check, Kind};
use text::StaticText;
use transport::Network;

use super::{Property, live, number, restart};

pub(super) static ROWS: &[Property] = &[
    live(
        "connections.max",
        number(1..=10_000_000),
        |s| &mut s.limiter.connections,
        StaticText("Connections open at the same time, over all addresses."),
    ),
    live(
        "connections.max_per_address",
        number(1..=10_000_000),
        |s| &mut s.limiter.connections_per_address,
        StaticText(
            "Connections open at the same time from one IPv4 address or one IPv6 /64. Each session from there \
             allows three more, unless it is of a guest or of an account that its user has registered.",
        ),
    ),
    live(
        "connections.accepts_per_second",
        number(0..=1_000_000),
        |s| &mut s.limiter.accepts_per_second,
        StaticText(
            "Connections accepted per second, over all addresses; further ones wait. One address may use a fifth of \
             them, unless it is in connections.unlimited. 0 means no limit.",
        ),
    ),
    live(
        "connections.accept_burst",
        number(1..=1_000_000),
        |s| &mut s.limiter.accept_burst,
        StaticText("Connections accepted at once after an idle period."),
    ),
    live(
        "connections.unlimited",
        Kind::List(NETWORKS),
        |s| &mut s.limiter.unlimited,
        StaticText("Networks without a limit of connections per address."),
    ),
    live(
        "connections.trusted",
        Kind::List(NETWORKS),
        |s| &mut s.auth.trusted_networks,
        StaticText(
            "Networks without any limit by address, such as that of an office: on connections, failed logins, \
             registrations and guests. Accounts that are registered from there are not young.",
        ),
    ),
    live(
        "connections.blocked",
        Kind::List(NETWORKS),
        |s| &mut s.limiter.blocked,
        StaticText(
            "Networks that cannot connect: neither clients nor other servers. Open connections stay. The console has its \
             own list, console.allowed.",
        ),
    ),
    restart(
        "proxy_protocol.balancers",
        Kind::List(NETWORKS),
        |s| &mut s.listener.balancers,
        StaticText(
            "Load balancers that begin each connection with a PROXY protocol header, version 1 or 2. The header is \
             required from these addresses and refused from all others.",
        ),
    ),
    restart(
        "tls.oldest",
        Kind::Choice(&["1.2", "1.3"]),
        |s| &mut s.tls.oldest,
        StaticText("The oldest version of TLS that is accepted."),
    ),
];

pub(super) const NETWORKS: Check = Check {
    allowed: StaticText("networks or addresses, as \"192.0.2.0/24\" or \"::1\""),
    is_allowed: |text| text.parse::<Network>().is_ok(),
};
