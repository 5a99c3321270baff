//! Tracks which serious warnings have already been sent to administrators. Warnings are identified by a hash of their
//! text, so a changed warning is sent again.

use std::time::Duration;
use std::{collections::HashMap, sync::Arc};

use i18n::StaticText;

use crate::db::{Db, args, checked_key};
use crate::{Clock, StorageError};

/// Cluster-wide store of reported warnings.
#[derive(Clone)]
pub struct ReportedWarnings {
    db: Db,
    clock: Arc<dyn Clock>,
}

/// Maximum length of a warning's hash.
const MAX_HASH_BYTES: usize = 64;
/// How often an active warning's timestamp is refreshed.
const REFRESH_INTERVAL: Duration = Duration::from_hours(1);
/// A warning that recurs within this window is not reported again.
const DEDUP_WINDOW: Duration = crate::days(1);

impl ReportedWarnings {
    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Records the currently active warnings and returns those that no node has recorded in the past day.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if a hash is too long.
    #[crate::boxed]
    pub async fn record(&self, warnings: &[String]) -> Result<Vec<String>, StorageError> {
        const LIST: &str = "SELECT warning, seen_at FROM reported_warnings";
        const PRUNE: &str = "DELETE FROM reported_warnings WHERE seen_at < ?";
        const REMOVE: &str = "DELETE FROM reported_warnings WHERE warning = ?";
        const ADD: &str = "INSERT INTO reported_warnings (warning, seen_at) VALUES (?, ?)";
        let now = self.clock.now();
        let rows = self.db.rows(LIST, args![]).await?;
        let seen = rows.iter().map(|row| Ok((row.text(0)?, row.time(1)?)));
        let seen: HashMap<String, jiff::Timestamp> = seen.collect::<Result<_, StorageError>>()?;
        let unseen_for = |period: Duration| {
            let is_unseen = |warning: &&String| seen.get(*warning).is_none_or(|at| *at < now - period);
            warnings.iter().filter(is_unseen).cloned().collect::<Vec<String>>()
        };
        let new = unseen_for(DEDUP_WINDOW);
        let stale = unseen_for(REFRESH_INTERVAL);
        if stale.is_empty() {
            return Ok(new);
        }

        let mut tx = self.db.begin().await?;
        tx.execute(PRUNE, args![now - DEDUP_WINDOW]).await?;
        for warning in &stale {
            let warning = checked_key(
                StaticText("the size of the warning hash in bytes"),
                warning,
                MAX_HASH_BYTES,
            )?;
            tx.execute(REMOVE, args![warning]).await?;
            tx.execute(ADD, args![warning, now]).await?;
        }
        tx.commit().await?;
        Ok(new)
    }
}
