//! Reading a node's recent log lines and temporarily changing its log levels.

pub use base::logging::{
    LEVEL_OVERRIDES_MAX, LOG_PAGE_MAX, LOG_TARGETS, LevelOverride, LogFilter, LogLevel, LogLevelChange, LogLine,
    LogPage, is_log_target,
};

use crate::operation::prelude::*;

/// Maximum duration of a log level override (one day). Use the `log.level` configuration key for a permanent change.
pub const LEVEL_MINUTES_MAX: u32 = 1440;

/// Read one node's log.
#[derive(Debug, Default)]
pub struct ReadLog {
    /// Node ID.
    pub node: u64,
    /// Selects the lines to return.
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
        page.map_err(|why| OpsError::node_unreachable(node, why))
    }
}

/// Temporarily override a module's log level on one node.
#[derive(Debug, Default)]
pub struct SetLogLevel {
    /// Node ID.
    pub node: u64,
    /// Node name, for the audit log.
    pub name: String,
    /// One of [`LOG_TARGETS`], or a module inside one.
    pub target: String,
    /// The new level, or `None` to restore the configured one.
    pub level: Option<LogLevel>,
    /// Duration of the override.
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
        Some(Entry::new(format!("{} on node {}", self.target, self.name)).after(after))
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
                "the module must be one of {parts}, or a submodule such as c2s::session",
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
        let done = cx.clustering.live.set_log_level(node, change).await;
        done.map_err(|why| OpsError::node_unreachable(node, why))
    }
}
