//! What the list of backups says: their states, the time of the next one, and those that are no longer kept.

use std::time::Duration;

use i18n::{Text, text};
use jiff::{SignedDuration, Timestamp};
use storage::{BackupRecord, Storage, StorageError};

use crate::BackupSettings;

/// All backups of the cluster at one moment.
#[derive(Debug, Clone)]
pub struct BackupList {
    /// The backups and the failed attempts, the newest first.
    pub records: Vec<BackupRecord>,
    /// That moment.
    pub now: Timestamp,
}

/// State of a backup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// It is being written, or read back for the first time.
    Running,
    /// It was read back to its end, and its hash and encryption key are right.
    Good,
    /// It was written or found, but not read back.
    Unchecked,
    /// There is no file.
    Failed(Text),
    /// The file is damaged, or cannot be read.
    Damaged(Text),
}

/// Delay after a failure: a backup can be a lot of work.
const RETRY_DELAY: Duration = Duration::from_secs(3600);
/// How far in the future a backup may be dated and still count for the schedule.
const FUTURE_MAX: Duration = Duration::from_secs(3600);
/// Number of failed attempts that stay in the list.
const FAILURES_KEPT: usize = 10;

impl State {
    /// The state of a backup at the time `now`.
    #[must_use]
    pub fn of(record: &BackupRecord, now: Timestamp) -> Self {
        match (record.bytes, record.failure.clone()) {
            (None, Some(why)) => Self::Failed(why),
            (Some(_), Some(why)) => Self::Damaged(why),
            _ if record.checked_at.is_some() => Self::Good,
            _ if is_busy(record, now) => Self::Running,
            (None, None) => Self::Failed(text!("the server stopped before the backup was complete")),
            (Some(_), None) => Self::Unchecked,
        }
    }

    /// The reason why the backup is of no use, if there is one.
    #[must_use]
    pub fn failure(self) -> Option<Text> {
        match self {
            Self::Failed(why) | Self::Damaged(why) => Some(why),
            Self::Running | Self::Good | Self::Unchecked => None,
        }
    }
}

/// Whether a server writes or checks this backup.
pub(crate) fn is_busy(record: &BackupRecord, now: Timestamp) -> bool {
    record.busy_until.is_some_and(|until| now < until)
}

impl BackupList {
    /// Reads the list with one query.
    ///
    /// # Errors
    /// If the database fails.
    #[crate::boxed]
    pub async fn read(storage: &Storage) -> Result<Self, StorageError> {
        Ok(Self {
            records: storage.backups().list().await?,
            now: storage.now(),
        })
    }

    /// Leaves out backups that a wrong clock has dated in the future: they would postpone and push out all real ones.
    fn states(&self) -> impl Iterator<Item = (&BackupRecord, State)> {
        self.records
            .iter()
            .filter(|record| record.started_at <= storage::later(self.now, FUTURE_MAX))
            .map(|record| (record, State::of(record, self.now)))
    }

    /// The newest backup in this state.
    #[must_use]
    pub fn newest(&self, wanted: &State) -> Option<&BackupRecord> {
        self.states()
            .find(|(_, state)| state == wanted)
            .map(|(record, _)| record)
    }

    /// The last backup that has ended, with the reason, if it has failed or is damaged.
    #[must_use]
    pub fn failure(&self) -> Option<(&BackupRecord, Text)> {
        let (record, state) = self.states().find(|(_, state)| *state != State::Running)?;
        Some((record, state.failure()?))
    }

    /// Automatic backups that have a file without a known fault, the newest first.
    pub(crate) fn scheduled(&self) -> impl Iterator<Item = &BackupRecord> {
        let usable = self
            .states()
            .filter(|(_, state)| matches!(state, State::Good | State::Unchecked));
        usable.map(|(record, _)| record).filter(|record| record.is_scheduled)
    }

    /// Time at which the next automatic backup is due; `None` if they are off. It may have passed.
    #[must_use]
    pub fn next_at(&self, settings: &BackupSettings) -> Option<Timestamp> {
        if settings.every_days == 0 {
            return None;
        }
        if let Some((failed, _)) = self.failure() {
            return Some(failed.started_at + RETRY_DELAY);
        }
        let Some(last) = self.scheduled().next() else {
            return Some(self.now);
        };
        // Here a day begins at the hour of the settings.
        let hour = i64::from(settings.hour);
        let day = (last.started_at.as_duration().as_hours() - hour).div_euclid(24);
        let hours = (day + i64::from(settings.every_days)) * 24 + hour;
        Timestamp::from_duration(SignedDuration::from_hours(hours)).ok()
    }

    /// The backups that are no longer kept. Each kind is counted by itself, so that neither failures nor the button push
    /// out the backups of the last nights. The newest good one always stays.
    pub(crate) fn expired(&self, settings: &BackupSettings) -> Vec<&BackupRecord> {
        // Without a schedule, its last backups stay as they are.
        let scheduled_max = if settings.every_days > 0 {
            settings.keep
        } else {
            usize::MAX
        };
        let oldest = self.scheduled().nth(scheduled_max - 1).map(|record| record.started_at);
        let newest_good = self.newest(&State::Good);
        let (mut manual, mut damaged, mut failed) = (0, 0, 0);
        let is_expired = |(record, state): &(&BackupRecord, State)| {
            let is_beyond = |count: &mut usize, max| {
                *count += 1;
                *count > max
            };
            let is_surplus = match state {
                State::Failed(_) => is_beyond(&mut failed, FAILURES_KEPT),
                State::Damaged(_) => is_beyond(&mut damaged, settings.keep),
                State::Running => false,
                State::Good | State::Unchecked => !record.is_scheduled && is_beyond(&mut manual, settings.keep),
            };
            let is_old = oldest.is_some_and(|oldest| record.started_at < oldest);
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

    /// A list with one backup an hour, the newest first, at the hour 100: good, manual, unchecked, damaged, failed,
    /// running or interrupted.
    fn list(kinds: &str) -> BackupList {
        let record = |(age, kind): (i64, char)| BackupRecord {
            started_at: at(100 - age),
            is_scheduled: kind != 'm',
            bytes: "gmud".contains(kind).then_some(1),
            checked_at: "gm".contains(kind).then(|| at(100)),
            failure: "df".contains(kind).then(Text::default),
            busy_until: [('r', at(101)), ('i', at(100))]
                .iter()
                .find(|it| it.0 == kind)
                .map(|it| it.1),
            ..BackupRecord::default()
        };
        BackupList {
            records: (0..).zip(kinds.chars()).map(record).collect(),
            now: at(100),
        }
    }

    fn settings(every_days: u32, hour: u32) -> BackupSettings {
        BackupSettings {
            every_days,
            hour,
            keep: 2,
            ..BackupSettings::default()
        }
    }

    #[test]
    fn the_next_backup_is_due_at_its_hour_or_an_hour_after_a_failure() {
        // The hour 100 is 04:00.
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
            let next = list(kinds).next_at(&settings(days, hour));
            assert_eq!(next, expected.map(at), "{kinds} {days} {hour}");
        }
    }

    #[test]
    fn backups_dated_in_the_future_neither_postpone_nor_push_out_others() {
        let mut list = list("ggg");
        list.records[0].started_at = at(10_000);
        assert_eq!(list.next_at(&settings(1, 2)), Some(at(122)));
        assert!(list.expired(&settings(1, 2)).is_empty());
    }

    #[test]
    fn nothing_pushes_out_the_last_good_backups() {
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
