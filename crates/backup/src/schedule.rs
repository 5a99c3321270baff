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
use futures_util::{future::BoxFuture, stream::BoxStream};
use jiff::Timestamp;
use jobs::{Done, Job, MINUTE, Outcome};
use parking_lot::Mutex;
use setting::{Check, Live, Properties};
use text::{StaticText, Text, text};
use tokio::time::Instant;

use crate::file::{DRAFT_END, save_backup};

/// Schedule and directory of the backups.
#[derive(Debug, Clone, PartialEq, Eq, Properties)]
pub struct BackupSettings {
    /// Days between two automatic backups. 0: none. In a cluster, only its senior server makes them. Keep copies on
    /// another machine, too.
    #[property("backup.every_days", "Time between two backups", range = 0..=365)]
    pub every_days: u32,
    /// Hour of the day for automatic backups, in UTC.
    #[property("backup.hour", "Hour of the day for backups, in UTC", range = 0..=23)]
    #[default(2)]
    pub hour: u32,
    /// Directory for automatic backups. Empty: the folder backups in the data directory. The user of the server must be
    /// able to write there. In a cluster, all servers should share it.
    #[property("backup.directory", "Directory for backups", text = DIRECTORY)]
    pub directory: Option<PathBuf>,
    /// Number of automatic backups to keep. Older ones are deleted.
    #[property("backup.keep", "Number of backups that are kept", range = 1..=1000)]
    #[default(7)]
    pub keep: usize,
    /// Whether automatic backups contain the uploaded files.
    #[property("backup.files", "Backups have the uploaded files")]
    #[default(true)]
    pub with_files: bool,
}

/// Result of the last backups on this server.
#[derive(Default)]
pub struct LastBackup {
    failure: Mutex<Option<FailedAttempt>>,
    made_at: Mutex<Option<Timestamp>>,
}

/// Makes the backups. In a cluster, the senior server does.
pub struct BackupJob {
    /// The server.
    pub source: Arc<dyn Source>,
    /// The schedule.
    pub settings: Live<BackupSettings>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Gets the results.
    pub last: Arc<LastBackup>,
}

/// A server that makes backups.
pub trait Source: Send + Sync {
    /// Whether this server makes the backups of its cluster.
    fn is_senior(&self) -> bool;

    /// The parts of a new backup, which the audit log records.
    fn backup(&self, with_files: bool) -> BoxFuture<'_, Result<Parts, Text>>;
}

/// The parts of a backup. After an error, it is not complete.
pub type Parts = BoxStream<'static, Result<Vec<u8>, Text>>;

/// An attempt that has failed.
struct FailedAttempt {
    why: String,
    settings: Arc<BackupSettings>,
    retry_at: Instant,
}

/// Delay after a failure: a backup can be a lot of work.
const RETRY_DELAY: Duration = Duration::from_secs(3600);

impl LastBackup {
    /// Reason why the last backup failed; `None` if it was made.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().as_ref().map(|failed| failed.why.clone())
    }

    /// Time of the newest backup that this server has made or found.
    pub fn made_at(&self) -> Option<Timestamp> {
        *self.made_at.lock()
    }
}

impl BackupJob {
    /// The job.
    #[must_use]
    pub fn job(self) -> Job {
        Job::new(StaticText("Make backups"), MINUTE, Arc::new(self), Self::run).on_every_server()
    }

    async fn run(self: Arc<Self>) -> Outcome {
        let (settings, failure) = (self.settings.load_full(), &self.last.failure);
        if settings.every_days == 0 || !self.source.is_senior() {
            // In a cluster, another server may make the backups now. It reports its own failures.
            *failure.lock() = None;
            return Ok(Done::skipped());
        }
        if let Some(failed) = &*failure.lock()
            && failed.must_wait(&settings, Instant::now())
        {
            return Err(failed.why.as_str().into());
        }
        let outcome = self
            .back_up_if_due(&settings)
            .await
            .map_err(|error| format!("{error:#}"));
        *failure.lock() = outcome.as_ref().err().map(|why| FailedAttempt {
            why: why.clone(),
            settings,
            retry_at: Instant::now() + RETRY_DELAY,
        });
        Ok(outcome.inspect_err(|why| tracing::error!("could not make a backup; retrying in 1 h: {why}"))?)
    }

    async fn back_up_if_due(&self, settings: &BackupSettings) -> anyhow::Result<Done> {
        let directory = settings.directory.clone();
        let directory = directory.unwrap_or_else(|| self.data_dir.join("backups"));
        let now = Timestamp::now();
        let list =
            |end: &str| files(&directory, end).with_context(|| format!("{} cannot be read", directory.display()));
        let existing = list(NAME_END)?;
        let last = existing.last().map(fs::metadata).transpose()?;
        let last = last
            .and_then(|file| file.modified().ok())
            .and_then(|time| time.try_into().ok());
        *self.last.made_at.lock() = last;
        if !is_due(last, now, settings) {
            return Ok(Done::skipped());
        }
        // A server that was killed could not delete its draft.
        delete(&list(&format!("{NAME_END}{DRAFT_END}"))?)?;
        let mut builder = DirBuilder::new();
        builder.recursive(true).mode(0o700);
        builder
            .create(&directory)
            .with_context(|| format!("{} cannot be created", directory.display()))?;
        let backup = self
            .source
            .backup(settings.with_files)
            .await
            .map_err(anyhow::Error::msg)?;
        let path = directory.join(file_name(now));
        let bytes = save_backup(backup, &path).await?;
        *self.last.made_at.lock() = Some(now);
        let excess = (existing.len() + 1).saturating_sub(settings.keep);
        delete(&existing[..excess.min(existing.len())])?;
        Ok(Done::saying(text!(
            "made a backup: {file}, {bytes} bytes",
            file = path.display()
        )))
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
fn file_name(time: Timestamp) -> String {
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
fn is_due(last: Option<Timestamp>, now: Timestamp, settings: &BackupSettings) -> bool {
    let day = |time: Timestamp| (time.as_duration().as_hours() - i64::from(settings.hour)).div_euclid(24);
    last.is_none_or(|last| day(now) - day(last) >= i64::from(settings.every_days))
}

const DIRECTORY: Check = Check {
    allowed: StaticText("an absolute path, or nothing"),
    is_allowed: |text| {
        let is_path = Path::new(text).is_absolute() && text.len() <= 1000 && !text.contains(char::is_control);
        text.is_empty() || is_path
    },
};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn at(hour: i64) -> Timestamp {
        Timestamp::from_second(hour * 3600).unwrap()
    }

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
            let due = is_due(last.map(at), at(now), &settings(days));
            assert_eq!(due, expected, "{last:?} {now} {days}");
        }
    }

    #[test]
    fn a_failed_backup_is_tried_again_later_or_with_other_settings() {
        let now = Instant::now();
        let failed = FailedAttempt {
            why: String::new(),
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
        let names = [file_name(at(24)), file_name(at(0))];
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
