//! Reading a node's recent log lines and temporarily changing its log levels.

pub use base::logging::{
    LOG_TARGETS, LevelOverride, LogFilter, LogLevel, LogLevelChange, LogLine, LogPage, MAX_LEVEL_OVERRIDES,
    MAX_LOG_PAGE, is_log_target,
};

use crate::operation::prelude::*;

/// Maximum duration of a log level override (one day). Use the `log.level` configuration key for a permanent change.
pub const MAX_LEVEL_MINUTES: u32 = 1440;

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
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = LogPage;

    async fn run(self, cx: Call<'_>) -> Result<LogPage, OpsError> {
        let Self { node, filter } = self;
        let page = cx.clustering.live.log(node, filter).await;
        page.map_err(|reason| OpsError::node_unreachable(node, reason))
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
    const PERMISSION: Permission = Permission::Owner;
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
            return Err(OpsError::InvalidInput(text!(
                "the module must be one of {parts}, or a submodule such as c2s::session",
                parts = LOG_TARGETS.join(", ")
            )));
        }
        if level.is_some() && !(1..=MAX_LEVEL_MINUTES).contains(&minutes) {
            return Err(OpsError::InvalidInput(text!(
                "the duration must be from 1 to {max} minutes",
                max = MAX_LEVEL_MINUTES
            )));
        }
        let change = LogLevelChange {
            target,
            level,
            secs: minutes.saturating_mul(60),
        };
        let result = cx.clustering.live.set_log_level(node, change).await;
        result.map_err(|reason| OpsError::node_unreachable(node, reason))
    }
}
