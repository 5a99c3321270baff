//! Backups that the server makes by itself.

use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use arc_swap::ArcSwap;
use jiff::Timestamp;
use ops::{Actor, Backups, Clustering};
use parking_lot::Mutex;
use storage::{Clock, SystemClock};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{DRAFT_END, save};
use crate::{console::micros, maintenance::is_responsible};

/// Schedule and directory of the backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct BackupSettings {
    /// Days between two backups; 0: none.
    pub(crate) every_days: u32,
    /// Hour of the day in UTC.
    pub(crate) hour: u32,
    /// Directory; `None`: `backups` in the data directory.
    pub(crate) directory: Option<PathBuf>,
    /// Number of backups that stay.
    pub(crate) keep: usize,
    /// Whether uploaded files are part of them.
    pub(crate) with_files: bool,
}

impl Default for BackupSettings {
    fn default() -> Self {
        Self {
            every_days: 0,
            hour: 2,
            directory: None,
            keep: 7,
            with_files: true,
        }
    }
}

/// Result of the last backups on this server.
#[derive(Default)]
pub(crate) struct LastBackup {
    failure: Mutex<Option<String>>,
    made_at: Mutex<Option<i64>>,
}

/// Makes the backups. In a cluster, the senior server does.
pub(crate) struct BackupJob {
    pub(crate) backups: Backups,
    pub(crate) clustering: Clustering,
    pub(crate) node: String,
    pub(crate) settings: Arc<ArcSwap<BackupSettings>>,
    pub(crate) data_dir: PathBuf,
    pub(crate) last: Arc<LastBackup>,
}

/// An attempt that has failed.
struct FailedAttempt {
    settings: Arc<BackupSettings>,
    retry_at: Instant,
}

/// Interval between two looks at the clock.
const PERIOD: Duration = Duration::from_secs(60);
/// Delay after a failure: a backup can be a lot of work.
const RETRY_DELAY: Duration = Duration::from_secs(3600);

const HOUR_MICROS: i64 = 3_600_000_000;
const DAY_MICROS: i64 = 24 * HOUR_MICROS;

impl LastBackup {
    /// Reason why the last backup failed; `None` if it was made.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Time of the newest backup that this server has made or found, in microseconds since 1970.
    pub(crate) fn made_at(&self) -> Option<i64> {
        *self.made_at.lock()
    }
}

impl BackupJob {
    /// Makes a backup whenever one is due, until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let (mut ticks, mut failed) = (tokio::time::interval(PERIOD), None::<FailedAttempt>);
        while stop.run_until_cancelled(ticks.tick()).await.is_some() {
            let settings = self.settings.load_full();
            if settings.every_days == 0 || !is_responsible(&self.clustering, &self.node).await {
                // In a cluster, another server may make the backups now. It reports its own failures.
                *self.last.failure.lock() = None;
                failed = None;
                continue;
            }
            if failed
                .as_ref()
                .is_some_and(|failed| failed.must_wait(&settings, Instant::now()))
            {
                continue;
            }
            let outcome = stop.run_until_cancelled(self.back_up_if_due(&settings)).await;
            let Some(outcome) = outcome else { return };
            let failure = outcome.err().map(|error| format!("{error:#}"));
            failed = failure.as_ref().map(|why| {
                tracing::error!("could not make a backup; retrying in 1 h: {why}");
                FailedAttempt {
                    settings,
                    retry_at: Instant::now() + RETRY_DELAY,
                }
            });
            *self.last.failure.lock() = failure;
        }
    }

    async fn back_up_if_due(&self, settings: &BackupSettings) -> anyhow::Result<()> {
        let directory = settings.directory.clone();
        let directory = directory.unwrap_or_else(|| self.data_dir.join("backups"));
        let now = SystemClock.now_micros();
        let list =
            |end: &str| files(&directory, end).with_context(|| format!("{} cannot be read", directory.display()));
        let existing = list(NAME_END)?;
        let last = existing.last().map(fs::metadata).transpose()?;
        let last = last.and_then(|file| file.modified().ok()).map(micros);
        *self.last.made_at.lock() = last;
        if !is_due(last, now, settings) {
            return Ok(());
        }
        // A server that was killed could not delete its draft.
        delete(&list(&format!("{NAME_END}{DRAFT_END}"))?)?;
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700);
        builder
            .create(&directory)
            .with_context(|| format!("{} cannot be created", directory.display()))?;
        let actor = Actor::Local {
            user: "the server itself".to_owned(),
        };
        let backup = self.backups.start(&actor, settings.with_files).await?;
        let path = directory.join(file_name(now));
        let bytes = save(backup, &path).await?;
        tracing::info!(file = %path.display(), bytes, "made a backup");
        *self.last.made_at.lock() = Some(now);
        let excess = (existing.len() + 1).saturating_sub(settings.keep);
        delete(&existing[..excess.min(existing.len())])
    }
}

impl FailedAttempt {
    /// Whether it is too soon for another attempt. With other settings, it may succeed at once.
    fn must_wait(&self, settings: &BackupSettings, now: Instant) -> bool {
        *self.settings == *settings && now < self.retry_at
    }
}

const NAME_BEGIN: &str = "hearth-";
const NAME_END: &str = ".tar.gz";

/// Name of a backup. Later ones sort after earlier ones.
fn file_name(now: i64) -> String {
    let time = Timestamp::from_microsecond(now).unwrap_or_default();
    format!("{NAME_BEGIN}{}{NAME_END}", time.strftime("%Y%m%d-%H%M%S"))
}

/// Files of these backups in a directory, the oldest first. Without the directory, there are none.
fn files(directory: &Path, end: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = Vec::new();
    for entry in entries {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.starts_with(NAME_BEGIN) && name.ends_with(end) {
            files.push(path);
        }
    }
    files.sort_unstable();
    Ok(files)
}

fn delete(files: &[PathBuf]) -> anyhow::Result<()> {
    for file in files {
        fs::remove_file(file).with_context(|| format!("{} cannot be deleted", file.display()))?;
    }
    Ok(())
}

/// Whether enough days have begun since the last backup. Here a day begins at the hour of the settings.
fn is_due(last: Option<i64>, now: i64, settings: &BackupSettings) -> bool {
    let day = |time: i64| (time - i64::from(settings.hour) * HOUR_MICROS).div_euclid(DAY_MICROS);
    last.is_none_or(|last| day(now) - day(last) >= i64::from(settings.every_days))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_backup_is_due_at_its_hour() {
        let settings = |every_days| BackupSettings {
            every_days,
            hour: 2,
            ..BackupSettings::default()
        };
        for (last, now, days, expected) in [
            (None, 5, 1, true),
            (Some(1), 2, 1, true),
            (Some(2), 3, 1, false),
            (Some(2), 25, 1, false),
            (Some(2), 26, 1, true),
            (Some(23), 26, 1, true),
            (Some(2), 26, 2, false),
            (Some(2), 50, 2, true),
            // The clock was changed.
            (Some(100), 26, 1, false),
        ] {
            let due = is_due(
                last.map(|hour: i64| hour * HOUR_MICROS),
                now * HOUR_MICROS,
                &settings(days),
            );
            assert_eq!(due, expected, "{last:?} {now} {days}");
        }
    }

    #[test]
    fn a_failed_backup_is_tried_again_later_or_with_other_settings() {
        let now = Instant::now();
        let failed = FailedAttempt {
            settings: Arc::default(),
            retry_at: now + RETRY_DELAY,
        };
        let other = BackupSettings {
            directory: Some("/backup".into()),
            ..BackupSettings::default()
        };
        assert!(failed.must_wait(&BackupSettings::default(), now));
        assert!(!failed.must_wait(&BackupSettings::default(), now + RETRY_DELAY));
        assert!(!failed.must_wait(&other, now));
    }

    #[test]
    fn only_backups_of_the_server_are_counted() {
        let directory = tempfile::tempdir().unwrap();
        let existing = |directory: &Path| files(directory, NAME_END).unwrap();
        assert!(existing(&directory.path().join("missing")).is_empty());
        let names = [file_name(DAY_MICROS), file_name(0)];
        assert_eq!(names[1], "hearth-19700101-000000.tar.gz");
        for name in [
            names[0].as_str(),
            &names[1],
            "hearth-19700101-000000.tar.gz.part",
            "mine.tar.gz",
        ] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        let expected = [&names[1], &names[0]].map(|name| directory.path().join(name));
        assert_eq!(existing(directory.path()), expected);
    }
}
