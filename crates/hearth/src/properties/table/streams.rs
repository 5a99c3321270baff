//! Client streams: limits, timeouts, stream management, sessions.

use ops::{Check, Kind};
use protocol::Jid;
use text::StaticText;

use super::{DAY, Property, connections::NETWORKS, live, number, restart};

pub(super) static ROWS: &[Property] = &[
    live(
        "c2s.tls_required",
        Kind::Bool,
        |s| &mut s.c2s.is_tls_required,
        StaticText("Whether a client's stream must be encrypted before anything else."),
    ),
    live(
        "c2s.allowed",
        Kind::List(NETWORKS),
        |s| &mut s.c2s.allowed,
        StaticText(
            "Networks from which users can log in, such as that of a company. Empty: all networks. Sessions that are \
             open stay.",
        ),
    ),
    live(
        "c2s.negotiation_secs",
        number(5..=300),
        |s| &mut s.c2s.negotiation_secs,
        StaticText("Time that a client has to authenticate and bind."),
    ),
    live(
        "c2s.max_pending_logins",
        number(100..=1_000_000),
        |s| &mut s.c2s.pending_logins,
        StaticText(
            "Clients that may be connected without having logged in, over all addresses. Each takes up to 40 KB. A \
             further one takes the place of the oldest from the address with the most.",
        ),
    ),
    live(
        "c2s.conflict_policy",
        number(-1..=100),
        |s| &mut s.c2s.conflict_policy,
        StaticText(
            "When a resource is already in use: how often the new session is refused before the old one is closed. 0 \
             closes the old one at once, -1 never.",
        ),
    ),
    live(
        "c2s.sasl_tries",
        number(1..=10),
        |s| &mut s.c2s.sasl_tries,
        StaticText("Number of failed logins after which a stream is closed."),
    ),
    live(
        "c2s.idle_timeout_secs",
        number(10..=DAY),
        |s| &mut s.c2s.idle_timeout_secs,
        StaticText("Time without data after which the server pings a client."),
    ),
    live(
        "c2s.ping_timeout_secs",
        number(5..=3600),
        |s| &mut s.c2s.ping_timeout_secs,
        StaticText("Time that a client has to answer a ping of the server."),
    ),
    live(
        "c2s.write_timeout_secs",
        number(5..=3600),
        |s| &mut s.c2s.write_timeout_secs,
        StaticText("Time that a client may take to read sent data before its connection is closed."),
    ),
    live(
        "c2s.stanza_timeout_secs",
        number(5..=3600),
        |s| &mut s.c2s.stanza_timeout_secs,
        StaticText("Time that a client may take to send one complete stanza."),
    ),
    live(
        "c2s.bytes_per_second",
        number(0..=1_000_000_000),
        |s| &mut s.c2s.rate.amount,
        StaticText("Bytes per second that a client may send on average; further data waits. 0 means no limit."),
    ),
    live(
        "c2s.burst_bytes",
        number(10_000..=1_000_000_000),
        |s| &mut s.c2s.rate.burst,
        StaticText("Bytes that a client may send at once after an idle period."),
    ),
    live(
        "c2s.stanza_bytes",
        number(10_000..=10_485_760),
        |s| &mut s.c2s.limits.stanza_bytes,
        StaticText("Maximum size of a stanza from an authenticated client, in bytes (announced by XEP-0478)."),
    ),
    // Stream management (XEP-0198) and client state (XEP-0352).
    live(
        "sm.hand_over_secs",
        number(0..=15),
        |s| &mut s.c2s.hand_over_secs,
        StaticText(
            "Time that a draining server keeps sessions, so that their clients can resume them on another server of \
             the cluster; 0 closes them at once.",
        ),
    ),
    live(
        "sm.resume_secs",
        number(0..=DAY),
        |s| &mut s.c2s.resume_secs,
        StaticText("Time that a session waits for its client to resume it; 0 means not at all."),
    ),
    live(
        "sm.sleep_secs",
        number(0..=30 * DAY),
        |s| &mut s.c2s.sleep_secs,
        StaticText(
            "Time that the session of a device with push notifications lasts without a connection. It stays in its \
             rooms, and their messages wake the device. With 0 it ends like any other session.",
        ),
    ),
    live(
        "sm.max_unacked",
        number(10..=100_000),
        |s| &mut s.c2s.unacked_stanzas,
        StaticText("Stanzas that a client may leave unacknowledged."),
    ),
    live(
        "sm.behind_timeout_secs",
        number(1..=600),
        |s| &mut s.c2s.behind_timeout_secs,
        StaticText(
            "Time that a client may read nothing while its queue is full and further stanzas wait in the message \
             log.",
        ),
    ),
    live(
        "sm.max_unacked_bytes",
        number(65_536..=1_073_741_824),
        |s| &mut s.c2s.unacked_bytes,
        StaticText("Bytes that a client may leave unacknowledged."),
    ),
    live(
        "csi.max_held",
        number(0..=10_000),
        |s| &mut s.c2s.held_presences,
        StaticText("Presences held back for an inactive client."),
    ),
    // Accounts and sessions.
    live(
        "registration.enabled",
        Kind::Bool,
        |s| &mut s.c2s.is_registration_open,
        StaticText("Whether anybody may register an account (XEP-0077)."),
    ),
    live(
        "registration.max_per_address",
        number(1..=1_000_000),
        |s| &mut s.auth.registration.quota.per_address,
        StaticText(
            "Registrations in one hour from one IPv4 address or one IPv6 /64. Those with an administrator's invitation \
             do not count.",
        ),
    ),
    live(
        "registration.max_per_network",
        number(1..=1_000_000),
        |s| &mut s.auth.registration.quota.per_network,
        StaticText("Registrations in one hour from one IPv4 /24 or one IPv6 /48."),
    ),
    live(
        "registration.max_per_hour",
        number(1..=1_000_000),
        |s| &mut s.auth.registration.quota.per_server,
        StaticText(
            "Registrations in one hour from everywhere, at all hosts and on all servers of a cluster. The last \
             quarter is kept for people whom users invite.",
        ),
    ),
    live(
        "registration.approval",
        Kind::Bool,
        |s| &mut s.auth.registration.needs_approval,
        StaticText(
            "Whether a registered account waits until an administrator approves it. One with an administrator's \
             invitation never waits.",
        ),
    ),
    live(
        "registration.young_days",
        number(0..=365),
        |s| &mut s.auth.registration.young_days,
        StaticText(
            "Days for which a newly registered account has lower limits on recipients, rooms and uploads. A change \
             applies to later registrations.",
        ),
    ),
    live(
        "registration.young_recipients",
        number(1..=100_000),
        |s| &mut s.auth.registration.young_recipients,
        StaticText(
            "New recipients in one hour for a young account, and for all guests of one IP address. Contacts do not \
             count. A change applies at the next login.",
        ),
    ),
    live(
        "registration.address_days",
        number(1..=3650),
        |s| &mut s.auth.registration.address_days,
        StaticText("Days for which the IP address of a registration is kept."),
    ),
    live(
        "registration.reserved_days",
        number(0..=36_500),
        |s| &mut s.auth.registration.reserved_days,
        StaticText(
            "Days for which nobody can register the name of a deleted account, or one that looks like it. \
             Administrators can create such an account.",
        ),
    ),
    live(
        "registration.by_invitation",
        Kind::Bool,
        |s| &mut s.c2s.accepts_invitations,
        StaticText(
            "Whether apps can register an account with the link of an invitation (XEP-0445). The web page of an \
             invitation can always do that.",
        ),
    ),
    live(
        "registration.form_timeout_secs",
        number(30..=3600),
        |s| &mut s.c2s.registration_secs,
        StaticText("Time that a person has to fill in the registration form."),
    ),
    live(
        "registration.reserved_names",
        Kind::List(NAMES),
        |s| &mut s.auth.reserved_names,
        StaticText(
            "Names that people cannot choose for an account that they make themselves, and those that look like them. \
             Administrators can create such accounts, and invite people to them.",
        ),
    ),
    live(
        "accounts.refuse_lookalikes",
        Kind::Bool,
        |s| &mut s.auth.refuses_lookalikes,
        StaticText(
            "Whether the server refuses a new account whose name looks like that of another account of the host (UTS \
             #39), for example because of a letter from another alphabet. Administrators can allow such an account.",
        ),
    ),
    restart(
        "sessions.max_per_account",
        number(1..=100),
        |s| &mut s.router.sessions_per_account,
        StaticText(
            "Sessions that one account may have at a time. A further login replaces the session that has been without \
             a connection for longest.",
        ),
    ),
    restart(
        "sessions.inbox_stanzas",
        number(100..=100_000),
        |s| &mut s.router.inbox_stanzas,
        StaticText(
            "Maximum number of stanzas that wait in memory for one session. Further messages wait in the message log. \
             If a stanza cannot wait there, the session is closed, because its client reads too slowly.",
        ),
    ),
    restart(
        "accounts.cached",
        number(0..=1_000_000),
        |s| &mut s.router.cached_accounts,
        StaticText("Maximum number of accounts without a session that are kept in memory."),
    ),
];

const NAMES: Check = Check {
    allowed: StaticText("names of accounts, without a domain"),
    is_allowed: |text| Jid::from_parts(Some(text), "localhost", None).is_ok(),
};
