//! The console, its page about the database, and the retention of audit records.

use ops::{Check, Kind};
use text::StaticText;

use super::{Property, connections::NETWORKS, live, number};

pub(super) static ROWS: &[Property] = &[
    live(
        "database.slow_statement_ms",
        number(1..=60_000),
        |s| &mut s.database.slow_statement_ms,
        StaticText(
            "Database statements that take at least this many milliseconds, including the wait for a connection, are \
             listed as slow on the console's database page.",
        ),
    ),
    live(
        "console.idle_timeout_secs",
        number(60..=43_200),
        |s| &mut s.console.idle_timeout,
        StaticText(
            "Time without a request after which an administrator has to log in again. A login always ends after 12 \
             hours.",
        ),
    ),
    live(
        "console.proof_lasts_secs",
        number(0..=43_200),
        |s| &mut s.console.proof_lasts,
        StaticText(
            "Time for which a password, and a code if there is a second factor, is valid for critical actions, such \
             as granting rights or deleting something. After that, the console asks for it again. 0: each time.",
        ),
    ),
    live(
        "console.second_factor",
        Kind::Choice(&["optional", "required"]),
        |s| &mut s.console.second_factor,
        StaticText(
            "Whether every administrator needs a second factor at the console. Administrators without one have to set \
             it up on the next page.",
        ),
    ),
    live(
        "console.hosts",
        Kind::List(NAMES),
        |s| &mut s.console.hosts,
        StaticText(
            "Additional host names of the console, such as the name of a proxy in front of it. The console's \
             addresses, this server's name, its domains and the names in its certificate are always allowed.",
        ),
    ),
    live(
        "console.allowed",
        Kind::List(NETWORKS),
        |s| &mut s.console.allowed,
        StaticText(
            "Networks that may use the console and the API, besides this machine. Empty: all networks. If there is a \
             proxy in front of them, list it in http.proxies.",
        ),
    ),
    live(
        "console.warning_messages",
        Kind::Bool,
        |s| &mut s.console.sends_warnings,
        StaticText(
            "Whether the server sends a chat message about each serious warning, such as a failed server or backup, to \
             all administrators who can see the whole server.",
        ),
    ),
    live(
        "audit.keep_days",
        number(1..=36_500),
        |s| &mut s.keep.audit_days,
        StaticText("Days that actions of administrators stay in the audit log."),
    ),
    live(
        "trace.keep_days",
        number(0..=90),
        |s| &mut s.router.trace.keep_days,
        StaticText(
            "Days for which the way of each message is kept, without its text. 0 records nothing, and deletes what was \
             recorded.",
        ),
    ),
    live(
        "trace.max_bytes",
        number(1 << 24..=1 << 40),
        |s| &mut s.router.trace.max_bytes,
        StaticText(
            "Space in the database for the traces of messages, in bytes. A message takes about 300. Above it, the oldest \
             are deleted. Strangers and chat rooms have a quarter of it each.",
        ),
    ),
    live(
        "properties.history_keep_days",
        number(1..=36_500),
        |s| &mut s.keep.history_days,
        StaticText("Days that changes of system properties stay in their history, and can be undone."),
    ),
];

pub(super) const NAMES: Check = Check {
    allowed: StaticText("host names without a port, as \"console.example.org\""),
    is_allowed: |text| {
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        (1..=253).contains(&text.len()) && text.bytes().all(is_name_byte)
    },
};
