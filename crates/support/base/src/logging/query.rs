//! Requests and responses for reading the log and changing its levels.
//!
//! These types are sent between cluster nodes in a format that identifies fields and variants by position. Add new ones
//! only at the end, and never reorder them.

use std::{fmt, str::FromStr};

use i18n::{Text, text};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Log level, ordered from most to least severe.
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
    /// Step-by-step tracing.
    Trace,
}

/// A log line.
// Sent between nodes: append, never reorder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LogLine {
    /// Sequence number since the node started.
    // For lines read from the log file, this is the byte position instead. Both are 1-based.
    pub number: u64,
    /// Time the line was logged.
    // The Unix epoch if unknown.
    #[serde(with = "micros")]
    pub at: Timestamp,
    /// Log level.
    #[schema(value_type = String)]
    pub level: LogLevel,
    /// Module that logged the line.
    #[serde(rename = "part")]
    pub target: String,
    /// Log message.
    // Terminal and bidirectional control characters are escaped.
    pub text: String,
}

/// Filter and pagination options for a log query.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFilter {
    /// Number of the last line the caller has already seen.
    pub after: u64,
    /// Minimum severity, or `None` for all levels.
    pub level: Option<LogLevel>,
    /// Substring to find in the log target. An empty string matches all targets.
    pub target: String,
    /// Case-insensitive search text. An empty string matches all lines.
    pub text: String,
    /// Page size, capped at [`MAX_LOG_PAGE`]. The most recent matches are returned.
    pub limit: u32,
    /// Exclusive upper bound on line numbers, or 0 for no bound.
    pub before: u64,
    /// Whether to search the log file, which may reach further back, instead of the in-memory buffer.
    pub is_file: bool,
}

/// One page of a node's log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// Lines, oldest first.
    pub lines: Vec<LogLine>,
    /// Number of the latest line, even if the filter excludes it.
    pub last: u64,
    /// Number of requested lines that are no longer in memory.
    pub missed: u64,
    /// Capacity of the node's in-memory buffer, in lines.
    #[serde(rename = "remembers")]
    pub buffer_capacity: u64,
    /// Configured filter directives.
    pub configured: String,
    /// Active temporary overrides.
    #[serde(rename = "switched")]
    pub overrides: Vec<LevelOverride>,
    /// Cursor to pass as [`LogFilter::before`] to fetch older lines, or `None` on the last page.
    pub older: Option<u64>,
    /// Log file size in bytes, or `None` if the node has no accessible log file.
    pub file_bytes: Option<u64>,
}

/// A temporary log level for one target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LevelOverride {
    /// Module path that the override applies to.
    pub target: String,
    /// Minimum severity to log.
    pub level: LogLevel,
    /// Seconds until the override expires.
    pub left_secs: u64,
}

/// Request to override a log level temporarily.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLevelChange {
    /// One of [`LOG_TARGETS`], or a submodule such as `c2s::session`.
    pub target: String,
    /// Minimum severity to log, or `None` to restore the configured level.
    pub level: Option<LogLevel>,
    /// Duration in seconds.
    pub secs: u32,
}

/// Maximum number of log lines per response.
pub const MAX_LOG_PAGE: u32 = 200;

/// Maximum number of targets with a temporary override.
pub const MAX_LEVEL_OVERRIDES: usize = 16;

/// Targets whose level can be overridden. Third-party crates are excluded because their `debug` and `trace` output may
/// contain secrets.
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

    /// Returns the lowercase name, as accepted by `from_str`.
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

/// Returns whether `target` is one of [`LOG_TARGETS`] or a submodule of one.
#[must_use]
pub fn is_log_target(target: &str) -> bool {
    const MAX_BYTES: usize = 64;
    let mut names = target.split("::");
    let is_name =
        |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    target.len() <= MAX_BYTES && names.next().is_some_and(|first| LOG_TARGETS.contains(&first)) && names.all(is_name)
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
