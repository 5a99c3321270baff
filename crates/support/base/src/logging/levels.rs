//! Log levels: the configured ones, and temporary changes for parts of the server.

use std::time::Duration;

use i18n::{Text, text};
use tokio::time::Instant;
use tracing_subscriber::filter::{LevelFilter, ParseError, Targets};

use crate::logging::{LogLevel, LogLevelChange, SWITCHED_LEVELS_MAX, SwitchedLevel, aliases};

/// Configured log levels with temporary changes.
pub(super) struct Levels {
    pub(super) configured: String,
    switched: Vec<Switched>,
}

struct Switched {
    target: String,
    level: LogLevel,
    until: Instant,
}

impl Levels {
    pub(super) fn new(configured: &str) -> Self {
        Self {
            configured: configured.to_owned(),
            switched: Vec::new(),
        }
    }

    /// Changes the level of one part for a while, or resets it. The error is a clause for the administrator.
    pub(super) fn switch(&mut self, params: &LogLevelChange, now: Instant) -> Result<(), Text> {
        self.remove_expired(now);
        self.switched.retain(|switched| switched.target != params.target);
        let Some(level) = params.level else { return Ok(()) };
        if self.switched.len() == SWITCHED_LEVELS_MAX {
            return Err(text!(
                "{max} parts already have their own log level: reset one of them first",
                max = SWITCHED_LEVELS_MAX
            ));
        }
        self.switched.push(Switched {
            target: params.target.clone(),
            level,
            until: now + Duration::from_secs(params.secs.into()),
        });
        Ok(())
    }

    /// Removes expired changes.
    pub(super) fn remove_expired(&mut self, now: Instant) {
        self.switched.retain(|switched| switched.until > now);
    }

    /// Time when the next change expires.
    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.switched.iter().map(|switched| switched.until).min()
    }

    /// Active changes, sorted by part.
    pub(super) fn switched(&self, now: Instant) -> Vec<SwitchedLevel> {
        let live = self.switched.iter().filter(|switched| switched.until > now);
        let mut all: Vec<_> = live
            .map(|switched| SwitchedLevel {
                target: switched.target.clone(),
                level: switched.level,
                left_secs: (switched.until - now).as_secs(),
            })
            .collect();
        all.sort_by(|a, b| a.target.cmp(&b.target));
        all
    }

    pub(super) fn targets(&self) -> Result<Targets, ParseError> {
        let switched = self.switched.iter();
        let combined = targets(&self.configured)?
            .with_targets(switched.map(|switched| (switched.target.clone(), to_filter(switched.level))));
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

/// Parses log levels. Libraries that log harmless events as errors are silenced, unless `level` names them.
fn targets(level: &str) -> Result<Targets, ParseError> {
    const QUIET: [(&str, LevelFilter); 3] = [
        ("openraft", LevelFilter::OFF),
        // It warns of the alert with which Java closes a TLS connection.
        ("rustls::common_state", LevelFilter::ERROR),
        // It warns of a rollback after a commit that was cancelled too late.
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
    fn a_changed_level_expires() {
        let now = Instant::now();
        let later = now + Duration::from_secs(60);
        let mut levels = Levels::new("info,c2s=warn");
        let enables = |levels: &Levels, target: &str, level| levels.targets().unwrap().would_enable(target, &level);
        assert!(!enables(&levels, "c2s::session", Level::INFO));
        levels.switch(&params("c2s", Some(LogLevel::Debug)), now).unwrap();
        assert!(enables(&levels, "c2s::session", Level::DEBUG));
        assert!(!enables(&levels, "router", Level::DEBUG));
        assert_eq!(levels.next_expiry(), Some(later));
        assert_eq!(levels.switched(now)[0].left_secs, 60);
        levels.remove_expired(later);
        assert!(
            !enables(&levels, "c2s::session", Level::INFO),
            "the configured level applies again"
        );
        assert_eq!(levels.next_expiry(), None);
    }

    #[test]
    fn a_level_can_be_changed_again_and_reset() {
        let now = Instant::now();
        let mut levels = Levels::new("info");
        for level in [LogLevel::Debug, LogLevel::Trace] {
            levels.switch(&params("c2s", Some(level)), now).unwrap();
        }
        assert_eq!(levels.switched(now).len(), 1);
        levels.switch(&params("c2s", None), now).unwrap();
        assert_eq!(levels.switched(now), []);
        for number in 0..SWITCHED_LEVELS_MAX {
            levels
                .switch(&params(&format!("c2s::a{number}"), Some(LogLevel::Debug)), now)
                .unwrap();
        }
        assert!(levels.switch(&params("router", Some(LogLevel::Debug)), now).is_err());
        levels.switch(&params("c2s::a0", Some(LogLevel::Trace)), now).unwrap();
    }
}
