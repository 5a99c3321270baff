//! The scheduled job that creates backups and prunes expired ones.

use std::sync::Arc;

use base::jobs::{Done, Job, MINUTE, Outcome};
use futures_util::stream;
use i18n::{StaticText, Text, text};
use jiff::Timestamp;
use parking_lot::Mutex;
use storage::StorageError;

use crate::{BackupList, BackupSettings, Keeper, Source, State, place::missing};

/// Backup status as of the job's last run, used for warnings and metrics.
#[derive(Default)]
pub struct LastBackup {
    failure: Mutex<Option<BackupFailure>>,
    made_at: Mutex<Option<Timestamp>>,
    /// Settings used for this node's last attempt. Changing them skips the retry delay.
    tried_with: Mutex<Option<Arc<BackupSettings>>>,
}

/// The latest backup, if it failed or is damaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupFailure {
    /// Name of the node that made the attempt.
    pub node: String,
    /// The error recorded for the backup.
    pub why: Text,
    /// Whether the scheduled job will retry the backup.
    pub is_retried: bool,
}

/// The backup job. Only the leader creates backups, but every node maintains its own backup directory.
pub struct BackupJob {
    /// Produces the backup data.
    pub source: Arc<dyn Source>,
    /// Stores, verifies and prunes backups.
    pub keeper: Keeper,
    /// Updated after each run.
    pub last: Arc<LastBackup>,
}

impl LastBackup {
    /// Returns the last backup's failure, if any. Only the leader reports failures.
    pub fn failure(&self) -> Option<BackupFailure> {
        self.failure.lock().clone()
    }

    /// Returns the start time of the cluster's newest good backup.
    pub fn made_at(&self) -> Option<Timestamp> {
        *self.made_at.lock()
    }
}

impl BackupFailure {
    fn of(list: &BackupList, is_retried: bool) -> Option<Self> {
        let (record, why) = list.failure()?;
        // Without a schedule, nothing would clear a warning about an old scheduled backup or a file that was moved.
        let is_failed_manual = !record.is_scheduled && record.failure.is_some() && why != missing();
        (is_retried || is_failed_manual).then(|| Self {
            node: record.server.clone(),
            why,
            is_retried,
        })
    }
}

impl BackupJob {
    /// Builds a job that runs on every node, once a minute and whenever the manager wakes it.
    #[must_use]
    pub fn job(self) -> Job {
        let changes = stream::unfold(Arc::clone(&self.keeper.changed), |changed| async {
            changed.notified().await;
            Some(((), changed))
        });
        let job = Job::new(StaticText("Create backups"), MINUTE, Arc::new(self), Self::run);
        job.on_every_server().woken_by(changes)
    }

    async fn run(self: Arc<Self>) -> Outcome {
        let (keeper, settings, is_senior) = (&self.keeper, self.keeper.settings(), self.source.is_senior());
        let is_responsible = is_senior && settings.every_days > 0;
        keeper.delete_work_files().await?;
        keeper.compare_with_directory().await?;

        let mut list = self.list().await?;
        let mut made = None;
        if is_responsible && self.is_due(&list, &settings) {
            *self.last.tried_with.lock() = Some(settings);
            made = Some(keeper.make(keeper.begin(true).await?, &*self.source).await?);
            list = self.list().await?;
        } else if let Some(newest) = list.records.first()
            && State::of(newest, list.now) == State::Unchecked
            && newest.server == keeper.parts.server
            && let Some(parts) = keeper.read(newest).await.transpose()
        {
            keeper.check(keeper.begin_check(newest.clone()).await?, parts).await?;
            list = self.list().await?;
        }

        let failure = if is_senior {
            BackupFailure::of(&list, is_responsible)
        } else {
            None
        };
        self.last.failure.lock().clone_from(&failure);
        *self.last.made_at.lock() = list.newest(&State::Good).map(|good| good.started_at);

        let deleted = keeper.delete_expired(is_senior).await;
        if let Some(failure) = failure
            && failure.is_retried
        {
            return Err(failure.why.on_node(&failure.node).into());
        }
        Ok(match (made, deleted?) {
            (Some(made), _) => Done::saying(text!(
                "created backup: {file}, {bytes} bytes",
                file = format!("{}/{}", made.place, made.name),
                bytes = made.bytes.unwrap_or(0)
            )),
            (None, 0) => Done::skipped(),
            (None, deleted) => Done::deleted(deleted),
        })
    }

    async fn list(&self) -> Result<BackupList, StorageError> {
        BackupList::read(&self.keeper.parts.storage).await
    }

    fn is_due(&self, list: &BackupList, settings: &BackupSettings) -> bool {
        let is_worth_retrying = list.failure().is_some() && self.last.tried_with.lock().as_deref() != Some(settings);
        let is_time = list.next_at(settings).is_some_and(|next| next <= list.now);
        (is_time || is_worth_retrying) && list.newest(&State::Running).is_none()
    }
}
