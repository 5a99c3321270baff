//! Requests and responses for reading the log and changing its levels.

use std::{fmt, str::FromStr};

use i18n::{Text, text};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Log level, most severe first. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogLevel {
    /// Failures.
    Error,
    /// Problems that may need attention.
    Warn,
    /// Messages for operators.
    Info,
    /// Messages for developers.
    Debug,
    /// Every single step.
    Trace,
}

/// A log line.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogLine {
    /// Number since the start of the server.
    // In a log file: its position in bytes. Both begin at 1.
    pub number: u64,
    /// Time.
    // The start of 1970 if it is unknown.
    #[serde(with = "micros")]
    pub at: Timestamp,
    /// Level.
    #[schema(value_type = String)]
    pub level: LogLevel,
    /// Module that wrote it.
    #[serde(rename = "part")]
    pub target: String,
    /// Message.
    // Control characters for terminals and text direction are escaped.
    pub text: String,
}

/// Filter and page for log lines. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFilter {
    /// Last line number that the caller has.
    pub after: u64,
    /// Lowest level to return; none: all.
    pub level: Option<LogLevel>,
    /// Prefix of the module name; empty: all.
    pub target: String,
    /// Text to find, ignoring case; empty: all.
    pub text: String,
    /// Number of lines to return, the latest ones; at most [`LOG_PAGE_MAX`].
    pub limit: u32,
    /// Only lines before this number; 0: up to the latest one.
    pub before: u64,
    /// Whether to search the log file instead of the lines in memory. It may have older ones.
    pub is_file: bool,
}

/// Log lines of a node. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// Lines, oldest first.
    pub lines: Vec<LogLine>,
    /// Number of the latest line, even if the filter excludes it.
    pub last: u64,
    /// Number of requested lines that are no longer in memory.
    pub missed: u64,
    /// Number of lines that the node keeps in memory.
    pub remembers: u64,
    /// Log filter of the configuration.
    pub configured: String,
    /// Temporary log levels.
    pub switched: Vec<SwitchedLevel>,
    /// Value of [`LogFilter::before`] for older lines; none: there are none.
    pub older: Option<u64>,
    /// Size of the log file in bytes; none: the server writes none, or cannot read it.
    pub file_bytes: Option<u64>,
}

/// Temporary log level of a module. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SwitchedLevel {
    /// Module.
    pub target: String,
    /// Lowest level to log.
    pub level: LogLevel,
    /// Remaining time in seconds.
    pub left_secs: u64,
}

/// Request to change a log level for a limited time. Sent between nodes: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLevelChange {
    /// One of [`LOG_TARGETS`], or a module inside it such as `c2s::session`.
    pub target: String,
    /// Lowest level to log; none: as configured.
    pub level: Option<LogLevel>,
    /// Duration in seconds.
    pub secs: u32,
}

/// Upper limit for log lines in one answer.
pub const LOG_PAGE_MAX: u32 = 200;

/// Upper limit for modules with a temporary level.
pub const SWITCHED_LEVELS_MAX: usize = 16;

/// Modules whose level can be changed. Third-party crates are excluded: from `debug` on, their lines may contain
/// secrets.
pub const LOG_TARGETS: [&str; 35] = [
    "acme",
    "api",
    "archive",
    "auth",
    "backup",
    "bosh",
    "c2s",
    "certificates",
    "cluster",
    "commands",
    "component",
    "console",
    "devices",
    "features",
    "files",
    "hearth",
    "http",
    "import",
    "jobs",
    "logins",
    "muc",
    "offline",
    "ops",
    "protocol",
    "pubsub",
    "push",
    "registration",
    "reports",
    "roster",
    "router",
    "s2s",
    "storage",
    "subscription",
    "transport",
    "web",
];

impl LogLevel {
    /// All levels, most severe first.
    pub const ALL: [Self; 5] = [Self::Error, Self::Warn, Self::Info, Self::Debug, Self::Trace];

    /// Name of the level.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warn => "warn",
            Self::Info => "info",
            Self::Debug => "debug",
            Self::Trace => "trace",
        }
    }
}

impl fmt::Display for LogLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for LogLevel {
    type Err = Text;

    fn from_str(name: &str) -> Result<Self, Text> {
        let found = Self::ALL.into_iter().find(|level| level.name() == name);
        found.ok_or_else(|| text!("the level must be error, warn, info, debug or trace"))
    }
}

/// Whether this is one of [`LOG_TARGETS`], or a module inside one.
#[must_use]
pub fn is_log_target(target: &str) -> bool {
    const BYTES_MAX: usize = 64;
    let mut names = target.split("::");
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    target.len() <= BYTES_MAX && names.next().is_some_and(|first| LOG_TARGETS.contains(&first)) && names.all(is_name)
}

/// Encodes a time as RFC 3339 in JSON, and as Unix microseconds between nodes.
mod micros {
    use jiff::{Timestamp, fmt::serde::timestamp::microsecond};
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(super) fn serialize<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => time.serialize(serializer),
            false => microsecond::required::serialize(time, serializer),
        }
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Timestamp, D::Error> {
        match deserializer.is_human_readable() {
            true => Timestamp::deserialize(deserializer),
            false => microsecond::required::deserialize(deserializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_level_can_be_changed_only_for_server_modules() {
        for (target, expected) in [
            ("c2s", true),
            ("c2s::session", true),
            ("cluster::engine::driver", true),
            ("", false),
            ("c2s::", false),
            ("c2s::a=b", false),
            ("c2s,sqlx=trace", false),
            ("c2s2", false),
            ("sqlx", false),
            ("rustls::server", false),
        ] {
            assert_eq!(is_log_target(target), expected, "{target}");
        }
        assert!(!is_log_target(&format!("c2s::{}", "a".repeat(100))));
    }

    #[test]
    fn log_level_names_are_parsed() {
        for level in LogLevel::ALL {
            assert_eq!(level.name().parse::<LogLevel>().ok(), Some(level));
        }
        assert!("off".parse::<LogLevel>().is_err());
    }
}
