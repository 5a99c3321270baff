//! Logins: SASL mechanisms, tokens, and protection against password guessing.

use std::net::IpAddr;

use auth::CertificateAccount;
use ops::{Check, Kind};
use protocol::Jid;
use text::StaticText;

use super::{DAY, Property, connections::NETWORKS, live, number};

/// Iterations of the password hash; `account import` reads this property.
pub(crate) const ITERATIONS: &str = "sasl.scram_iterations";

/// Hosts with accounts that have only SCRAM-SHA-1 keys; `account import` proposes it.
pub(crate) const SHA_1_HOSTS: &str = "sasl.scram_sha_1_hosts";

pub(super) static ROWS: &[Property] = &[
    live(
        ITERATIONS,
        number(4096..=1_000_000),
        |s| &mut s.auth.iterations,
        StaticText(
            "Iterations of the password hash for new passwords (SCRAM). More iterations make it harder to guess \
             passwords from a stolen database, but also make each login slower.",
        ),
    ),
    live(
        "sasl.scram_sha_1",
        Kind::Bool,
        |s| &mut s.auth.scram_sha_1,
        StaticText("Whether SCRAM-SHA-1 is offered, for clients that have no SHA-256."),
    ),
    live(
        SHA_1_HOSTS,
        Kind::List(DOMAINS),
        |s| &mut s.auth.scram_sha_1_hosts,
        StaticText(
            "Hosts that offer SCRAM-SHA-1 instead of SCRAM-SHA-256. They need it while they have accounts that were \
             imported with SCRAM-SHA-1 keys only: many clients try no second mechanism. Set it before the first \
             logins, because clients may refuse a weaker mechanism than before.",
        ),
    ),
    live(
        "sasl.plain",
        Kind::Bool,
        |s| &mut s.auth.plain,
        StaticText("Whether PLAIN is offered, inside TLS only. Turn it off if every client supports SCRAM."),
    ),
    live(
        "sasl.external",
        Kind::Bool,
        |s| &mut s.auth.external,
        StaticText(
            "Whether clients may log in by a certificate that names their account. An authority in tls.trust must have \
             signed it.",
        ),
    ),
    live(
        "sasl.anonymous_hosts",
        Kind::List(DOMAINS),
        |s| &mut s.auth.anonymous_hosts,
        StaticText("Hosts at which guests may log in without an account."),
    ),
    live(
        "sasl.certificate_accounts",
        Kind::List(MAPPED),
        |s| &mut s.auth.certificate_accounts,
        StaticText("Accounts for client certificates without an XMPP address."),
    ),
    live(
        "fast.enabled",
        Kind::Bool,
        |s| &mut s.auth.fast,
        StaticText("Whether clients may exchange their password for a token (XEP-0484)."),
    ),
    live(
        "fast.lifetime_secs",
        number(3600..=365 * DAY),
        |s| &mut s.auth.token_lifetime,
        StaticText("Time after which an unused token expires."),
    ),
    live(
        "fast.rotation_secs",
        number(60..=365 * DAY),
        |s| &mut s.auth.token_rotation,
        StaticText("Age at which a token is replaced. Its client gets the new one at the next login."),
    ),
    live(
        "lockout.failures_per_address",
        number(1..=1_000_000),
        |s| &mut s.auth.failures_per_address,
        StaticText(
            "Number of different accounts with failed logins from one address after which the address is blocked until \
             the time window ends. Accounts that have logged in from there before are not blocked.",
        ),
    ),
    live(
        "lockout.failures_per_account",
        number(1..=1_000_000),
        |s| &mut s.auth.failures_per_account,
        StaticText(
            "Number of different wrong passwords for one account from one address after which further tries from there \
             are delayed. After ten times as many, they are blocked until the time window ends.",
        ),
    ),
    live(
        "lockout.account_delay_secs",
        number(0..=30),
        |s| &mut s.auth.account_delay,
        StaticText(
            "Maximum delay for tries at an account after many wrong passwords. Logins from other addresses \
             are not delayed.",
        ),
    ),
    live(
        "lockout.window_secs",
        number(60..=DAY),
        |s| &mut s.auth.failure_window,
        StaticText("Length of the time window for failed logins."),
    ),
    live(
        "lockout.exempt",
        Kind::List(NETWORKS),
        |s| &mut s.auth.exempt_addresses,
        StaticText(
            "Networks that are never blocked after failed logins. Those in connections.trusted are not, either.",
        ),
    ),
    live(
        "sasl.password_queue",
        number(1..=10_000),
        |s| &mut s.auth.password_queue,
        StaticText("Logins that may wait for the password hash; further clients are told to try again later."),
    ),
    live(
        "passwords.min_length",
        number(1..=100),
        |s| &mut s.passwords.min_length,
        StaticText("Minimum number of characters of a new password."),
    ),
    live(
        "passwords.admin_min_length",
        number(8..=100),
        |s| &mut s.passwords.admin_min_length,
        StaticText(
            "Minimum number of characters of an administrator's new password. It also must not be a refused password \
             with digits or signs before or after it.",
        ),
    ),
    live(
        "passwords.refused",
        Kind::List(PASSWORDS),
        |s| &mut s.passwords.refused,
        StaticText("Passwords that nobody may choose, whatever their case. The default has the most common ones."),
    ),
];

const PASSWORDS: Check = Check {
    allowed: StaticText("passwords of up to 100 characters"),
    is_allowed: |text| (1..=100).contains(&text.chars().count()) && !text.contains(char::is_control),
};

pub(super) const ADDRESSES: Check = Check {
    allowed: StaticText("IP addresses"),
    is_allowed: |text| text.parse::<IpAddr>().is_ok(),
};
const DOMAINS: Check = Check {
    allowed: StaticText("domain names"),
    is_allowed: |text| Jid::from_parts(None, text, None).is_ok(),
};
const MAPPED: Check = Check {
    allowed: StaticText("pairs \"<SHA-256 of the certificate in hexadecimal>=<user>@<domain>\""),
    is_allowed: |text| text.parse::<CertificateAccount>().is_ok(),
};
