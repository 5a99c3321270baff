//! The scheduled job that creates backups and prunes expired ones.

use std::sync::Arc;

use base::jobs::{Job, JobSuccess, MINUTE, Outcome};
use futures_util::stream;
use i18n::{StaticText, Text, text};
use jiff::Timestamp;
use parking_lot::Mutex;
use storage::StorageError;

use crate::{BackupList, BackupManager, BackupSettings, BackupSource, State, destination::missing_file_error};

/// Backup status as of the job's last run, used for warnings and metrics.
#[derive(Default)]
pub struct LastBackup {
    failure: Mutex<Option<BackupFailure>>,
    last_good_at: Mutex<Option<Timestamp>>,
    /// The settings used for this node's last attempt. If they change after a failure, the backup is retried
    /// immediately, since the change may have fixed the problem.
    last_attempt_settings: Mutex<Option<Arc<BackupSettings>>>,
}

/// The latest backup, if it failed or is damaged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupFailure {
    /// Name of the node that made the attempt.
    pub node: String,
    /// The error recorded for the backup.
    pub reason: Text,
    /// Whether the scheduled job will retry the backup.
    pub will_retry: bool,
}

/// The backup job. Only the leader creates backups, but every node maintains its own backup directory.
pub struct BackupJob {
    /// Produces the backup data.
    pub source: Arc<dyn BackupSource>,
    /// Stores, verifies and prunes backups.
    pub manager: BackupManager,
    /// Updated after each run.
    pub last: Arc<LastBackup>,
}

impl LastBackup {
    /// Returns the last backup's failure, if any. Only the leader reports failures.
    pub fn failure(&self) -> Option<BackupFailure> {
        self.failure.lock().clone()
    }

    /// Returns the start time of the cluster's newest good backup.
    pub fn last_good_at(&self) -> Option<Timestamp> {
        *self.last_good_at.lock()
    }
}

impl BackupFailure {
    fn from_list(list: &BackupList, will_retry: bool) -> Option<Self> {
        let (record, reason) = list.latest_failure()?;
        // With scheduled backups disabled, no later backup would clear the warning. In that case, report only a failed
        // manual backup, not an old scheduled one or a file that was moved elsewhere.
        let is_failed_manual = !record.is_scheduled && record.failure.is_some() && reason != missing_file_error();
        (will_retry || is_failed_manual).then(|| Self {
            node: record.node.clone(),
            reason,
            will_retry,
        })
    }
}

impl BackupJob {
    /// Builds a job that runs on every node, once a minute and whenever the manager wakes it.
    #[must_use]
    pub fn job(self) -> Job {
        let changes = stream::unfold(Arc::clone(&self.manager.changed), |changed| async {
            changed.notified().await;
            Some(((), changed))
        });
        let job = Job::new(StaticText("Create backups"), MINUTE, Arc::new(self), Self::run);
        job.on_every_node().woken_by(changes)
    }

    async fn run(self: Arc<Self>) -> Outcome {
        let manager = &self.manager;
        let settings = self.manager.settings();
        let is_leader = self.source.is_leader();
        let runs_schedule = is_leader && settings.interval_days > 0;
        manager.delete_work_files().await?;
        manager.reconcile_directory().await?;

        let mut list = self.list().await?;
        let mut created = None;
        if runs_schedule && self.is_due(&list, &settings) {
            *self.last.last_attempt_settings.lock() = Some(settings);
            created = Some(manager.create(manager.begin(true).await?, &*self.source).await?);
            list = self.list().await?;
        } else if let Some(newest) = list.records.first()
            && State::from_record(newest, list.now) == State::Unchecked
            && newest.node == manager.deps.node_name
            && let Some(chunks) = manager.read(newest).await.transpose()
        {
            // This node's newest backup has not been verified yet.
            manager
                .check(manager.begin_check(newest.clone()).await?, chunks)
                .await?;
            list = self.list().await?;
        }

        let failure = if is_leader {
            BackupFailure::from_list(&list, runs_schedule)
        } else {
            None
        };
        self.last.failure.lock().clone_from(&failure);
        *self.last.last_good_at.lock() = list.newest(&State::Good).map(|good| good.started_at);

        let deleted = manager.delete_expired(is_leader).await;
        if let Some(failure) = failure
            && failure.will_retry
        {
            return Err(failure.reason.on_node(&failure.node).into());
        }
        Ok(match (created, deleted?) {
            (Some(created), _) => JobSuccess::with_summary(text!(
                "created backup: {file}, {bytes} bytes",
                file = format!("{}/{}", created.location, created.name),
                bytes = created.bytes.unwrap_or(0)
            )),
            (None, 0) => JobSuccess::skipped(),
            (None, deleted) => JobSuccess::deleted(deleted),
        })
    }

    async fn list(&self) -> Result<BackupList, StorageError> {
        BackupList::read(&self.manager.deps.storage).await
    }

    fn is_due(&self, list: &BackupList, settings: &BackupSettings) -> bool {
        let is_worth_retrying =
            list.latest_failure().is_some() && self.last.last_attempt_settings.lock().as_deref() != Some(settings);
        let is_time = list.next_due_at(settings).is_some_and(|next| next <= list.now);
        (is_time || is_worth_retrying) && list.newest(&State::Running).is_none()
    }
}
