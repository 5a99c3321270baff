//! Interprets the backup records in the database: the state of each backup, when the next one is due, and which ones
//! have expired.

use std::time::Duration;

use i18n::{Text, text};
use jiff::{SignedDuration, Timestamp};
use storage::{BackupRecord, Storage, StorageError};

use crate::BackupSettings;

/// A snapshot of the cluster's backup records.
#[derive(Debug, Clone)]
pub struct BackupList {
    /// Backups and failed attempts, newest first.
    pub records: Vec<BackupRecord>,
    /// When the list was read.
    pub now: Timestamp,
}

/// State of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// Being written, or verified for the first time.
    Running,
    /// Read back in full, with a matching checksum and encryption key.
    Good,
    /// Written, or found in the backup directory, but not yet verified.
    Unchecked,
    /// The attempt produced no file.
    Failed(Text),
    /// The file is corrupt or unreadable.
    Damaged(Text),
}

/// Delay before retrying a failed backup. Long, because backups can be expensive.
const RETRY_DELAY: Duration = Duration::from_secs(3600);
/// Backups dated further in the future than this are ignored for scheduling.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(3600);
/// Number of failed attempts retained in the list.
const MAX_RETAINED_FAILURES: usize = 10;

impl State {
    /// Determines a backup's state as of `now`.
    #[must_use]
    pub fn from_record(record: &BackupRecord, now: Timestamp) -> Self {
        match (record.bytes, record.failure.clone()) {
            (None, Some(error)) => Self::Failed(error),
            (Some(_), Some(error)) => Self::Damaged(error),
            _ if record.verified_at.is_some() => Self::Good,
            _ if is_busy(record, now) => Self::Running,
            (None, None) => Self::Failed(text!("the node stopped before the backup completed")),
            (Some(_), None) => Self::Unchecked,
        }
    }

    /// Returns the error if the backup failed or is damaged.
    #[must_use]
    pub fn failure(self) -> Option<Text> {
        match self {
            Self::Failed(error) | Self::Damaged(error) => Some(error),
            Self::Running | Self::Good | Self::Unchecked => None,
        }
    }
}

/// Returns whether a node is currently writing or verifying the backup.
pub(crate) fn is_busy(record: &BackupRecord, now: Timestamp) -> bool {
    record.lease_expires_at.is_some_and(|until| now < until)
}

impl BackupList {
    /// Reads the list with one query.
    ///
    /// # Errors
    /// Fails on a database error.
    #[crate::boxed]
    pub async fn read(storage: &Storage) -> Result<Self, StorageError> {
        Ok(Self {
            records: storage.backups().list().await?,
            now: storage.now(),
        })
    }

    /// Pairs each record with its state.
    ///
    /// Skips backups that a faulty clock has dated in the future. They would always count as the newest, which would
    /// postpone the next scheduled backup and push correctly dated ones out of retention.
    fn states(&self) -> impl Iterator<Item = (&BackupRecord, State)> {
        self.records
            .iter()
            .filter(|record| record.started_at <= storage::later(self.now, MAX_CLOCK_SKEW))
            .map(|record| (record, State::from_record(record, self.now)))
    }

    /// Returns the newest backup in the given state.
    #[must_use]
    pub fn newest(&self, target_state: &State) -> Option<&BackupRecord> {
        self.states()
            .find(|(_, state)| state == target_state)
            .map(|(record, _)| record)
    }

    /// Returns the most recently finished backup and its error, if it failed or is damaged.
    #[must_use]
    pub fn latest_failure(&self) -> Option<(&BackupRecord, Text)> {
        let (record, state) = self.states().find(|(_, state)| *state != State::Running)?;
        Some((record, state.failure()?))
    }

    /// Returns completed scheduled backups that are not known to be damaged, newest first.
    pub(crate) fn scheduled(&self) -> impl Iterator<Item = &BackupRecord> {
        let usable = self
            .states()
            .filter(|(_, state)| matches!(state, State::Good | State::Unchecked));
        usable.map(|(record, _)| record).filter(|record| record.is_scheduled)
    }

    /// Returns when the next scheduled backup is due, possibly in the past, or `None` if scheduling is disabled.
    #[must_use]
    pub fn next_due_at(&self, settings: &BackupSettings) -> Option<Timestamp> {
        if settings.interval_days == 0 {
            return None;
        }
        if let Some((failed, _)) = self.latest_failure() {
            return Some(failed.started_at + RETRY_DELAY);
        }
        let Some(last) = self.scheduled().next() else {
            return Some(self.now);
        };
        // Count days from the configured hour rather than from midnight.
        let hour = i64::from(settings.hour);
        let day = (last.started_at.as_duration().as_hours() - hour).div_euclid(24);
        let hours = (day + i64::from(settings.interval_days)) * 24 + hour;
        Timestamp::from_duration(SignedDuration::from_hours(hours)).ok()
    }

    /// Returns the backups that have fallen out of retention.
    ///
    /// Scheduled, manual, damaged and failed backups each have their own limit, so that failures and manual backups
    /// cannot displace recent scheduled ones. Once the limit on scheduled backups is reached, anything older than the
    /// oldest retained one also expires. The newest good backup is always retained.
    pub(crate) fn expired(&self, settings: &BackupSettings) -> Vec<&BackupRecord> {
        // While scheduling is disabled, existing scheduled backups are retained indefinitely.
        let scheduled_max = if settings.interval_days > 0 {
            settings.keep
        } else {
            usize::MAX
        };
        let cutoff = self.scheduled().nth(scheduled_max - 1).map(|record| record.started_at);
        let newest_good = self.newest(&State::Good);

        let mut manual = 0;
        let mut damaged = 0;
        let mut failed = 0;
        let is_expired = |(record, state): &(&BackupRecord, State)| {
            let count_exceeds = |count: &mut usize, max| {
                *count += 1;
                *count > max
            };
            let is_surplus = match state {
                State::Failed(_) => count_exceeds(&mut failed, MAX_RETAINED_FAILURES),
                State::Damaged(_) => count_exceeds(&mut damaged, settings.keep),
                State::Running => false,
                State::Good | State::Unchecked => !record.is_scheduled && count_exceeds(&mut manual, settings.keep),
            };
            let is_old = cutoff.is_some_and(|cutoff| record.started_at < cutoff);
            (is_surplus || is_old) && Some(*record) != newest_good && !is_busy(record, self.now)
        };
        self.states().filter(is_expired).map(|(record, _)| record).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn at(hour: i64) -> Timestamp {
        Timestamp::from_second(hour * 3600).unwrap()
    }

    /// Builds a list of hourly backups going back from hour 100. Each character is the initial of a kind: good, manual,
    /// unchecked, damaged, failed, running or interrupted.
    fn list(kinds: &str) -> BackupList {
        let record = |(age, kind): (i64, char)| BackupRecord {
            started_at: at(100 - age),
            is_scheduled: kind != 'm',
            bytes: "gmud".contains(kind).then_some(1),
            verified_at: "gm".contains(kind).then(|| at(100)),
            failure: "df".contains(kind).then(Text::default),
            lease_expires_at: [('r', at(101)), ('i', at(100))]
                .iter()
                .find(|lease| lease.0 == kind)
                .map(|lease| lease.1),
            ..BackupRecord::default()
        };
        BackupList {
            records: (0..).zip(kinds.chars()).map(record).collect(),
            now: at(100),
        }
    }

    fn settings(interval_days: u32, hour: u32) -> BackupSettings {
        BackupSettings {
            interval_days,
            hour,
            keep: 2,
            ..BackupSettings::default()
        }
    }

    #[test]
    fn next_backup_follows_schedule_or_retry_delay() {
        // Hour 100 is 04:00.
        for (kinds, days, hour, expected) in [
            ("g", 0, 2, None),
            ("", 1, 2, Some(100)),
            ("m", 1, 2, Some(100)),
            ("g", 1, 2, Some(122)),
            ("g", 1, 4, Some(124)),
            ("g", 1, 5, Some(101)),
            ("g", 2, 2, Some(146)),
            ("fg", 1, 2, Some(101)),
            ("ig", 1, 2, Some(101)),
            ("rdg", 1, 2, Some(100)),
            ("gf", 1, 2, Some(122)),
        ] {
            let next = list(kinds).next_due_at(&settings(days, hour));
            assert_eq!(next, expected.map(at), "{kinds} {days} {hour}");
        }
    }

    #[test]
    fn future_dated_backups_are_ignored() {
        let mut list = list("ggg");
        list.records[0].started_at = at(10_000);
        assert_eq!(list.next_due_at(&settings(1, 2)), Some(at(122)));
        assert!(list.expired(&settings(1, 2)).is_empty());
    }

    #[test]
    fn retention_keeps_latest_good_backups() {
        // In `expected`, `x` marks an expired backup and `.` a retained one.
        for (kinds, days, expected) in [
            ("gggm", 1, "..xx"),
            ("rgg", 1, "..."),
            ("mmmgg", 1, "..x.."),
            ("dddgg", 1, "..x.."),
            ("uuugg", 1, "..x.x"),
            ("fffffffffffg", 1, "..........x."),
            ("gggmmm", 0, ".....x"),
        ] {
            let list = list(kinds);
            let expired = list.expired(&settings(days, 2));
            let mark = |record| if expired.contains(&record) { 'x' } else { '.' };
            assert_eq!(list.records.iter().map(mark).collect::<String>(), expected, "{kinds}");
        }
    }
}
