//! Server logs: the latest lines of each node, and temporary log levels.

use std::{fmt, str::FromStr};

use crate::operation::micros;
use crate::operation::prelude::*;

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
/// Upper limit for the duration in minutes: one day. For a permanent change there is `log.level` in the configuration.
pub const LEVEL_MINUTES_MAX: u32 = 1440;
/// Upper limit for modules with a temporary level.
pub const SWITCHED_LEVELS_MAX: usize = 16;

/// Modules whose level can be changed. Third-party crates are excluded: from `debug` on, their lines may contain
/// secrets.
pub const LOG_TARGETS: [&str; 31] = [
    "acme",
    "api",
    "archive",
    "auth",
    "bosh",
    "c2s",
    "cluster",
    "commands",
    "component",
    "console",
    "devices",
    "features",
    "files",
    "hearth",
    "http",
    "jobs",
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
    type Err = OpsError;

    fn from_str(name: &str) -> Result<Self, OpsError> {
        let found = Self::ALL.into_iter().find(|level| level.name() == name);
        found.ok_or_else(|| OpsError::Field(text!("the level must be error, warn, info, debug or trace")))
    }
}

/// Read the log of a server.
#[derive(Debug, Default)]
pub struct ReadLog {
    /// Node number of the server.
    pub node: u64,
    /// The lines to read.
    pub filter: LogFilter,
}

impl Operation for ReadLog {
    const NAME: &str = "log.read";
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = LogPage;

    async fn run(self, cx: Call<'_>) -> Result<LogPage, OpsError> {
        let Self { node, filter } = self;
        let page = cx.clustering.live.log(node, filter).await;
        page.map_err(|why| OpsError::NoAnswer { node, why })
    }
}

/// Change the log level of a module on a server, for some minutes.
#[derive(Debug, Default)]
pub struct SetLogLevel {
    /// Node number of the server.
    pub node: u64,
    /// Name of the server, for the audit log.
    pub name: String,
    /// One of [`LOG_TARGETS`], or a module inside one.
    pub target: String,
    /// The level. `None`: the configured one applies again.
    pub level: Option<LogLevel>,
    /// The duration.
    pub minutes: u32,
}

impl Operation for SetLogLevel {
    const NAME: &str = "log.level";
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = match self.level {
            Some(level) => format!("{level} for {}", counted(self.minutes, "minute", "minutes")),
            None => "as configured".to_owned(),
        };
        Some(Entry::of(format!("{} of server {}", self.target, self.name)).after(after))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let Self {
            node,
            target,
            level,
            minutes,
            ..
        } = self;
        if !is_log_target(&target) {
            return Err(OpsError::Field(text!(
                "the part must be one of {parts}, or a module inside one such as c2s::session",
                parts = LOG_TARGETS.join(", ")
            )));
        }
        if level.is_some() && !(1..=LEVEL_MINUTES_MAX).contains(&minutes) {
            return Err(OpsError::Field(text!(
                "the duration must be from 1 to {max} minutes",
                max = LEVEL_MINUTES_MAX
            )));
        }
        let change = LogLevelChange {
            target,
            level,
            secs: minutes.saturating_mul(60),
        };
        let done = cx.clustering.live.switch_level(node, change).await;
        done.map_err(|why| OpsError::NoAnswer { node, why })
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
