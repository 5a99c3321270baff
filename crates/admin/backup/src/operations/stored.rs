//! Operations on backups stored in a directory or an S3 bucket.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use ops::{Success, prelude::*};
use storage::{BackupRecord, StorageError};

use super::content;
use crate::{BackupList, BackupManager, BackupSettings, State};

/// Grace period before a due backup is reported as overdue.
const OVERDUE_AFTER: Duration = Duration::from_secs(3600);

/// A backup or backup attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Backup {
    /// File name.
    pub name: String,
    /// Point in time that the backup captures.
    pub started_at: Timestamp,
    /// Current state.
    pub state: BackupState,
    /// Error message, if the backup failed or is damaged.
    #[schema(value_type = Option<String>)]
    pub failure: Option<Text>,
    /// Size in bytes. None if there is no file.
    pub bytes: Option<u64>,
    /// Name of the node that created the backup.
    #[serde(rename = "server")]
    pub node: String,
    /// Location: a directory, or s3:// followed by a bucket name.
    #[serde(rename = "place")]
    pub location: String,
    /// Whether the backup was scheduled rather than started by an administrator.
    pub is_scheduled: bool,
    /// Whether uploaded files are included. For a backup discovered on disk, false until it is verified.
    pub has_files: bool,
    /// Time of the last successful verification.
    pub checked_at: Option<Timestamp>,
    /// Whether a node is currently writing or verifying the backup.
    pub is_busy: bool,
}

/// State of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum BackupState {
    /// In progress.
    Running,
    /// Read back in full, with a matching checksum.
    Good,
    /// Not yet verified.
    Unchecked,
    /// The attempt produced no file.
    Failed,
    /// The file is corrupt or unreadable.
    Damaged,
}

/// Show whether the last backup succeeded. The command exits with status 1 if it did not.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReadLastBackup {}

/// Status of the cluster's last and next backups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastBackup {
    /// The newest good backup.
    pub good: Option<Backup>,
    /// The last attempt, if it failed or is damaged.
    pub failed: Option<Backup>,
    /// Whether a backup is in progress.
    pub is_running: bool,
    /// When the next automatic backup is due, possibly in the past. None if automatic backups are disabled.
    pub next_at: Option<Timestamp>,
    /// Whether the next backup was due more than an hour ago.
    pub is_overdue: bool,
}

impl Operation for ReadLastBackup {
    const NAME: &str = "backup.status";
    const ROUTE: Route = Route::get("/last-backup");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = LastBackup;

    async fn run(self, cx: Call<'_>) -> Result<LastBackup, OpsError> {
        Ok(LastBackup::from_list(
            &BackupList::read(&cx.storage).await?,
            &cx.subsystem::<BackupManager>().settings(),
        ))
    }
}

impl Command for ReadLastBackup {
    fn print(&self, last: &LastBackup) -> Printout {
        let next = last
            .next_at
            .map_or_else(|| "automatic backups are disabled".to_owned(), format_timestamp);
        let lines = [
            (
                "last good backup",
                or_dash(last.good.as_ref().map(Backup::summary_line)),
            ),
            ("next backup", next),
        ];
        let failure = match (&last.failed, &last.good) {
            (Some(failed), _) => Some(failed.summary_line()),
            (None, None) => Some("there is no usable backup: create one with `hearth backup now`".to_owned()),
            (None, Some(_)) => last.is_overdue.then(|| "the next backup is overdue".to_owned()),
        };
        Printout::details(&lines).with_failure(failure)
    }
}

/// List backups and failed attempts on all nodes.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListBackups {}

/// Stored backups on all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = KeptBackups)]
pub struct StoredBackups {
    /// Status of the last and next backups.
    pub last: LastBackup,
    /// Destination for new backups: a directory, or s3:// followed by a bucket name.
    #[serde(rename = "place")]
    pub location: String,
    /// True if the cluster nodes do not share the destination, so that losing a node also loses its backups.
    #[serde(rename = "is_on_single_servers")]
    pub is_node_local: bool,
    /// Backups, newest first. The backup.keep property controls retention.
    pub backups: Vec<Backup>,
}

impl Operation for ListBackups {
    const NAME: &str = "backup.list";
    const ROUTE: Route = Route::get("/backups");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = StoredBackups;

    async fn run(self, cx: Call<'_>) -> Result<StoredBackups, OpsError> {
        let list = BackupList::read(&cx.storage).await?;
        let settings = cx.subsystem::<BackupManager>().settings();
        let location = cx.subsystem::<BackupManager>().destination();
        let is_cluster = cx.clustering.live.local_state().members.len() > 1;
        let is_node_local = match (&settings.directory, list.newest(&State::Good)) {
            _ if !is_cluster || !settings.bucket.name.is_empty() => false,
            (None, _) => true,
            (Some(_), Some(good)) if good.location == location => content::is_missing_on_any_node(&cx, good).await,
            (Some(_), _) => false,
        };
        Ok(StoredBackups {
            last: LastBackup::from_list(&list, &settings),
            location,
            is_node_local,
            backups: list
                .records
                .iter()
                .map(|record| Backup::from_record(record, list.now))
                .collect(),
        })
    }
}

impl Command for ListBackups {
    fn print(&self, stored: &StoredBackups) -> Printout {
        let table = Printout::table(
            &stored.backups,
            ["BACKUP", "BYTES", "NODE", "LOCATION", "STATE"],
            |backup| {
                let name = backup.name.clone();
                let node = backup.node.clone();
                let location = backup.location.clone();
                [name, or_dash(backup.bytes), node, location, backup.state_text()]
            },
        );
        table.with_note(stored.is_node_local.then_some(
            "each backup exists only on the node that created it: set backup.directory to a shared directory, or \
             set backup.s3_bucket",
        ))
    }
}

/// Show a backup.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowBackup {
    /// Backup name.
    pub backup: String,
}

impl Operation for ShowBackup {
    const NAME: &str = "backup.show";
    const ROUTE: Route = Route::get("/backups/{backup}");
    const PERMISSION: Permission = ListBackups::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = Backup;

    async fn run(self, cx: Call<'_>) -> Result<Backup, OpsError> {
        Ok(Backup::from_record(&find(cx, &self.backup).await?, cx.now()))
    }
}

/// Start a backup to the same destination as automatic backups. It is verified once written.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct StartBackup {}

impl Operation for StartBackup {
    const NAME: &str = "backup.start";
    const ROUTE: Route = Route::post("/backups").success(Success::Accepted);
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Backup;

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(Entry::new(cx.subsystem::<BackupManager>().destination()))
    }

    async fn run(self, cx: Call<'_>) -> Result<Backup, OpsError> {
        let record = cx.subsystem::<BackupManager>().begin(false).await?;
        let services = Services::clone(&cx);
        let backup = Backup::from_record(&record, cx.now());
        tokio::spawn(async move {
            on_finished(
                &services,
                services.subsystem::<BackupManager>().create(record, &services).await,
            );
        });
        Ok(backup)
    }
}

/// Start verifying that a backup still exists and is intact.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct CheckBackup {
    /// Backup name.
    pub backup: String,
}

impl Operation for CheckBackup {
    const NAME: &str = "backup.check";
    const ROUTE: Route = Route::post("/backups/{backup}/check").success(Success::Accepted);
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Backup;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.backup))
    }

    async fn run(self, cx: Call<'_>) -> Result<Backup, OpsError> {
        let record = cx
            .subsystem::<BackupManager>()
            .begin_check(find_file(cx, &self.backup).await?)
            .await?;
        let backup = Backup::from_record(&record, cx.now());
        let services = Services::clone(&cx);
        tokio::spawn(async move {
            let chunks = content::read(&services, &record).await;
            on_finished(
                &services,
                services.subsystem::<BackupManager>().check(record, chunks).await,
            );
        });
        Ok(backup)
    }
}

/// Download a stored backup.
///
/// Available only from the local command line, because the backup contains keys that can be used to impersonate this
/// server. If the response is truncated, the backup is incomplete.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DownloadBackup {
    /// Backup name.
    pub backup: String,
}

impl Operation for DownloadBackup {
    const NAME: &str = "backup.download";
    const ROUTE: Route = Route::get("/backups/{backup}/file").local();
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent, Effect::FullControl];
    type Output = Download;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.backup))
    }

    async fn run(self, cx: Call<'_>) -> Result<Download, OpsError> {
        let chunks = content::read(&cx, &find_file(cx, &self.backup).await?).await;
        Ok(chunks.map_err(OpsError::Rejected)?.map_err(OpsError::Rejected).boxed())
    }
}

impl LastBackup {
    fn from_list(list: &BackupList, settings: &BackupSettings) -> Self {
        let next_at = list.next_due_at(settings);
        let is_running = list.newest(&State::Running).is_some();
        Self {
            good: list
                .newest(&State::Good)
                .map(|good| Backup::from_record(good, list.now)),
            failed: list
                .latest_failure()
                .map(|(failed, _)| Backup::from_record(failed, list.now)),
            is_running,
            next_at,
            is_overdue: !is_running && next_at.is_some_and(|next| next + OVERDUE_AFTER < list.now),
        }
    }
}

impl Backup {
    pub(super) fn from_record(record: &BackupRecord, now: Timestamp) -> Self {
        let state = State::from_record(record, now);
        Self {
            name: record.name.clone(),
            started_at: record.started_at,
            state: match state {
                State::Running => BackupState::Running,
                State::Good => BackupState::Good,
                State::Unchecked => BackupState::Unchecked,
                State::Failed(_) => BackupState::Failed,
                State::Damaged(_) => BackupState::Damaged,
            },
            failure: state.failure(),
            bytes: record.bytes,
            node: record.node.clone(),
            location: record.location.clone(),
            is_scheduled: record.is_scheduled,
            has_files: record.has_files,
            checked_at: record.verified_at,
            is_busy: record.lease_expires_at.is_some_and(|until| now < until),
        }
    }

    /// Formats a one-line summary for CLI output.
    #[must_use]
    pub fn summary_line(&self) -> String {
        let size = self.bytes.map_or_default(|bytes| format!(", {bytes} bytes"));
        format!(
            "{}/{} by {}{size}: {}",
            self.location,
            self.name,
            self.node,
            self.state_text()
        )
    }

    fn state_text(&self) -> String {
        let reason = or_dash(self.failure.as_ref());
        match self.state {
            BackupState::Running => "running".to_owned(),
            BackupState::Good => format!("good, verified {}", or_dash(self.checked_at.map(format_timestamp))),
            BackupState::Unchecked => "not verified".to_owned(),
            BackupState::Failed => format!("FAILED: {reason}"),
            BackupState::Damaged => format!("NOT USABLE: {reason}"),
        }
    }
}

/// Handles the result of a background backup or verification.
fn on_finished(services: &Services, result: Result<BackupRecord, StorageError>) {
    match result {
        Ok(_) => services.subsystem::<BackupManager>().wake_job(),
        Err(error) => tracing::error!(%error, "failed to save backup state"),
    }
}

async fn find(cx: Call<'_>, name: &str) -> Result<BackupRecord, OpsError> {
    match cx.storage.backups().get(name).await {
        Ok(Some(record)) => Ok(record),
        Ok(None) | Err(StorageError::Nul) => Err(OpsError::BackupNotFound(name.to_owned())),
        Err(error) => Err(error.into()),
    }
}

/// Looks up a backup, failing unless its file was fully written.
pub(super) async fn find_file(cx: Call<'_>, name: &str) -> Result<BackupRecord, OpsError> {
    let record = find(cx, name).await?;
    match record.bytes {
        Some(_) => Ok(record),
        None => Err(OpsError::Rejected(text!(
            "backup {name} has no file: it failed or is still in progress"
        ))),
    }
}
