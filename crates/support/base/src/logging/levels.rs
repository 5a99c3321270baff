//! Configured log levels and temporary per-target overrides.

use std::time::Duration;

use i18n::{Text, text};
use tokio::time::Instant;
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};

use crate::logging::{LevelOverride, LogLevel, LogLevelChange, MAX_LEVEL_OVERRIDES, aliases};

pub(super) struct Levels {
    /// Filter directives from `log.level`, such as `info,c2s=warn`.
    pub(super) configured: String,
    overrides: Vec<Override>,
}

struct Override {
    target: String,
    level: LogLevel,
    expires_at: Instant,
}

impl Levels {
    pub(super) fn new(configured: &str) -> Self {
        Self {
            configured: configured.to_owned(),
            overrides: Vec::new(),
        }
    }

    /// Sets or removes the override for one target. Fails with a message for the administrator if too many are active.
    pub(super) fn set_override(&mut self, params: &LogLevelChange, now: Instant) -> Result<(), Text> {
        self.remove_expired(now);
        self.overrides.retain(|entry| entry.target != params.target);
        let Some(level) = params.level else { return Ok(()) };
        if self.overrides.len() == MAX_LEVEL_OVERRIDES {
            return Err(text!(
                "{max} log targets already have a temporary level: reset one of them first",
                max = MAX_LEVEL_OVERRIDES
            ));
        }
        self.overrides.push(Override {
            target: params.target.clone(),
            level,
            expires_at: now + Duration::from_secs(params.secs.into()),
        });
        Ok(())
    }

    pub(super) fn remove_expired(&mut self, now: Instant) {
        self.overrides.retain(|entry| entry.expires_at > now);
    }

    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.overrides.iter().map(|entry| entry.expires_at).min()
    }

    /// Returns the unexpired overrides, sorted by target.
    pub(super) fn active_overrides(&self, now: Instant) -> Vec<LevelOverride> {
        let live = self.overrides.iter().filter(|entry| entry.expires_at > now);
        let mut all: Vec<_> = live
            .map(|switched| LevelOverride {
                target: switched.target.clone(),
                level: switched.level,
                left_secs: (switched.expires_at - now).as_secs(),
            })
            .collect();
        all.sort_by(|a, b| a.target.cmp(&b.target));
        all
    }

    /// Builds the effective filter from the configured levels, overrides and target aliases.
    pub(super) fn targets(&self) -> Result<Targets, ParseError> {
        let overrides = self.overrides.iter();
        let combined = parse_targets(&self.configured)?
            .with_targets(overrides.map(|entry| (entry.target.clone(), to_filter(entry.level))));
        Ok(aliases::expand(&combined))
    }
}

fn to_filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

/// Parses filter directives. Libraries that log harmless events as problems are silenced unless `level` names them.
fn parse_targets(level: &str) -> Result<Targets, ParseError> {
    const QUIET: [(&str, LevelFilter); 3] = [
        ("openraft", LevelFilter::OFF),
        // Warns about the alert that Java sends when closing a TLS connection.
        ("rustls::common_state", LevelFilter::ERROR),
        // Warns about the rollback that follows a commit canceled too late.
        ("sqlx::postgres::notice", LevelFilter::ERROR),
    ];
    let silenced = QUIET.into_iter().filter(|(library, _)| !level.contains(library));
    Ok(level.parse::<Targets>()?.with_targets(silenced))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tracing::Level;

    use super::*;

    fn params(target: &str, level: Option<LogLevel>) -> LogLevelChange {
        LogLevelChange {
            target: target.to_owned(),
            level,
            secs: 60,
        }
    }

    #[test]
    fn override_expires() {
        let now = Instant::now();
        let later = now + Duration::from_secs(60);
        let mut levels = Levels::new("info,c2s=warn");
        let enables = |levels: &Levels, target: &str, level| levels.targets().unwrap().would_enable(target, &level);
        assert!(!enables(&levels, "c2s::session", Level::INFO));
        levels.set_override(&params("c2s", Some(LogLevel::Debug)), now).unwrap();
        assert!(enables(&levels, "c2s::session", Level::DEBUG));
        assert!(!enables(&levels, "router", Level::DEBUG));
        assert_eq!(levels.next_expiry(), Some(later));
        assert_eq!(levels.active_overrides(now)[0].left_secs, 60);
        levels.remove_expired(later);
        assert!(
            !enables(&levels, "c2s::session", Level::INFO),
            "the configured level applies again"
        );
        assert_eq!(levels.next_expiry(), None);
    }

    #[test]
    fn override_can_be_replaced_and_reset() {
        let now = Instant::now();
        let mut levels = Levels::new("info");
        for level in [LogLevel::Debug, LogLevel::Trace] {
            levels.set_override(&params("c2s", Some(level)), now).unwrap();
        }
        assert_eq!(levels.active_overrides(now).len(), 1);
        levels.set_override(&params("c2s", None), now).unwrap();
        assert_eq!(levels.active_overrides(now), []);
        for number in 0..MAX_LEVEL_OVERRIDES {
            levels
                .set_override(&params(&format!("c2s::a{number}"), Some(LogLevel::Debug)), now)
                .unwrap();
        }
        assert!(
            levels
                .set_override(&params("router", Some(LogLevel::Debug)), now)
                .is_err()
        );
        levels
            .set_override(&params("c2s::a0", Some(LogLevel::Trace)), now)
            .unwrap();
    }
}
