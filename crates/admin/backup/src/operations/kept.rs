//! Backups that the servers keep, in a directory or a bucket.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt};
use ops::{Success, prelude::*};
use storage::{BackupRecord, StorageError};

use super::content;
use crate::{BackupList, BackupSettings, Keeper, State};

/// Time after which a backup that is due is overdue.
const OVERDUE_AFTER: Duration = Duration::from_secs(3600);

/// A backup, or an attempt to make one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Backup {
    /// Name of its file.
    pub name: String,
    /// Time of its data.
    pub started_at: Timestamp,
    /// Its state.
    pub state: BackupState,
    /// Reason why it has failed, or is damaged.
    #[schema(value_type = Option<String>)]
    pub failure: Option<Text>,
    /// Size in bytes. None if there is no file.
    pub bytes: Option<u64>,
    /// Name of the server that made it.
    pub server: String,
    /// A directory, or s3:// and a bucket.
    pub place: String,
    /// Whether the schedule has started it, and not an administrator.
    pub is_scheduled: bool,
    /// Whether it has the uploaded files. False until it is checked, if the server has only found it.
    pub has_files: bool,
    /// Last time at which it was read back and found undamaged.
    pub checked_at: Option<Timestamp>,
    /// Whether a server writes or checks it now.
    pub is_busy: bool,
}

/// State of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum BackupState {
    /// It is being made.
    Running,
    /// It was read back to its end, and its hash is right.
    Good,
    /// It was not read back yet.
    Unchecked,
    /// It was not made.
    Failed,
    /// Its file is damaged, or cannot be read.
    Damaged,
}

/// Say whether the last backup is good. The exit status of the command is 1 if it is not.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReadLastBackup {}

/// The last backup of the cluster, and the next one.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct LastBackup {
    /// The newest good backup.
    pub good: Option<Backup>,
    /// The last attempt, if it has failed or is damaged.
    pub failed: Option<Backup>,
    /// Whether a backup is being made.
    pub is_running: bool,
    /// Time of the next automatic backup, which may have passed. None if they are turned off.
    pub next_at: Option<Timestamp>,
    /// Whether that was more than an hour ago.
    pub is_overdue: bool,
}

impl Operation for ReadLastBackup {
    const NAME: &str = "backup.status";
    const ROUTE: Route = Route::get("/last-backup");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = LastBackup;

    async fn run(self, cx: Call<'_>) -> Result<LastBackup, OpsError> {
        Ok(LastBackup::of(
            &BackupList::read(&cx.storage).await?,
            &cx.subsystem::<Keeper>().settings(),
        ))
    }
}

impl Command for ReadLastBackup {
    fn print(&self, last: &LastBackup) -> Printout {
        let next = last
            .next_at
            .map_or_else(|| "automatic backups are off".to_owned(), time_text);
        let lines = [
            ("last good backup", or_dash(last.good.as_ref().map(Backup::line))),
            ("next backup", next),
        ];
        let failure = match (&last.failed, &last.good) {
            (Some(failed), _) => Some(failed.line()),
            (None, None) => Some("there is no good backup: make one with `hearth backup now`".to_owned()),
            (None, Some(_)) => last.is_overdue.then(|| "the next backup is overdue".to_owned()),
        };
        Printout::details(&lines).with_failure(failure)
    }
}

/// List the backups of all servers, and the attempts that have failed.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListBackups {}

/// The backups of all servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct KeptBackups {
    /// The last backup, and the next one.
    pub last: LastBackup,
    /// Place for new backups: a directory, or s3:// and a bucket.
    pub place: String,
    /// Whether the servers of a cluster do not share that place, so that each backup is lost with its server.
    pub is_on_single_servers: bool,
    /// The backups, the newest first. The property backup.keep limits their number.
    pub backups: Vec<Backup>,
}

impl Operation for ListBackups {
    const NAME: &str = "backup.list";
    const ROUTE: Route = Route::get("/backups");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = KeptBackups;

    async fn run(self, cx: Call<'_>) -> Result<KeptBackups, OpsError> {
        let (list, settings, place) = (
            BackupList::read(&cx.storage).await?,
            cx.subsystem::<Keeper>().settings(),
            cx.subsystem::<Keeper>().place(),
        );
        let is_cluster = cx.clustering.live.here().members.len() > 1;
        let is_on_single_servers = match (&settings.directory, list.newest(&State::Good)) {
            _ if !is_cluster || !settings.bucket.name.is_empty() => false,
            (None, _) => true,
            (Some(_), Some(good)) if good.place == place => content::is_hidden_from_a_member(&cx, good).await,
            (Some(_), _) => false,
        };
        Ok(KeptBackups {
            last: LastBackup::of(&list, &settings),
            place,
            is_on_single_servers,
            backups: list.records.iter().map(|record| Backup::of(record, list.now)).collect(),
        })
    }
}

impl Command for ListBackups {
    fn print(&self, kept: &KeptBackups) -> Printout {
        let table = Printout::table(
            &kept.backups,
            ["BACKUP", "BYTES", "SERVER", "PLACE", "STATE"],
            |backup| {
                let (name, server, place) = (backup.name.clone(), backup.server.clone(), backup.place.clone());
                [name, or_dash(backup.bytes), server, place, backup.verdict()]
            },
        );
        table.with_note(kept.is_on_single_servers.then_some(
            "each backup is only on the server that made it: set backup.directory to a shared one, or backup.s3_bucket",
        ))
    }
}

/// Show a backup.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowBackup {
    /// Its name.
    pub backup: String,
}

impl Operation for ShowBackup {
    const NAME: &str = "backup.show";
    const ROUTE: Route = Route::get("/backups/{backup}");
    const NEEDS: Needs = ListBackups::NEEDS;
    const EFFECTS: &[Effect] = &[];
    type Output = Backup;

    async fn run(self, cx: Call<'_>) -> Result<Backup, OpsError> {
        Ok(Backup::of(&find(cx, &self.backup).await?, cx.now()))
    }
}

/// Begin to make a backup at the place of the automatic ones. It is then read back and checked.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct StartBackup {}

impl Operation for StartBackup {
    const NAME: &str = "backup.start";
    const ROUTE: Route = Route::post("/backups").success(Success::Accepted);
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Backup;

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        Some(Entry::of(cx.subsystem::<Keeper>().place()))
    }

    async fn run(self, cx: Call<'_>) -> Result<Backup, OpsError> {
        let (record, services) = (cx.subsystem::<Keeper>().begin(false).await?, Services::clone(&cx));
        let backup = Backup::of(&record, cx.now());
        tokio::spawn(async move { report(&services, services.subsystem::<Keeper>().make(record, &services).await) });
        Ok(backup)
    }
}

/// Begin to read a backup again, to check that it is still there and undamaged.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct CheckBackup {
    /// Its name.
    pub backup: String,
}

impl Operation for CheckBackup {
    const NAME: &str = "backup.check";
    const ROUTE: Route = Route::post("/backups/{backup}/check").success(Success::Accepted);
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = Backup;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.backup))
    }

    async fn run(self, cx: Call<'_>) -> Result<Backup, OpsError> {
        let record = cx
            .subsystem::<Keeper>()
            .begin_check(find_file(cx, &self.backup).await?)
            .await?;
        let (backup, services) = (Backup::of(&record, cx.now()), Services::clone(&cx));
        tokio::spawn(async move {
            let parts = content::read(&services, &record).await;
            report(&services, services.subsystem::<Keeper>().check(record, parts).await);
        });
        Ok(backup)
    }
}

/// Download a backup of the list.
///
/// Only for the command line on the server: with the keys in it, anybody can imitate this server towards its users. If
/// the response ends early, the backup is not complete.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DownloadBackup {
    /// Its name.
    pub backup: String,
}

impl Operation for DownloadBackup {
    const NAME: &str = "backup.download";
    const ROUTE: Route = Route::get("/backups/{backup}/file").local();
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent, Effect::FullControl];
    type Output = Download;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.backup))
    }

    async fn run(self, cx: Call<'_>) -> Result<Download, OpsError> {
        let parts = content::read(&cx, &find_file(cx, &self.backup).await?).await;
        Ok(parts.map_err(OpsError::Refused)?.map_err(OpsError::Refused).boxed())
    }
}

impl LastBackup {
    fn of(list: &BackupList, settings: &BackupSettings) -> Self {
        let (next_at, is_running) = (list.next_at(settings), list.newest(&State::Running).is_some());
        Self {
            good: list.newest(&State::Good).map(|good| Backup::of(good, list.now)),
            failed: list.failure().map(|(failed, _)| Backup::of(failed, list.now)),
            is_running,
            next_at,
            is_overdue: !is_running && next_at.is_some_and(|next| next + OVERDUE_AFTER < list.now),
        }
    }
}

impl Backup {
    pub(super) fn of(record: &BackupRecord, now: Timestamp) -> Self {
        let state = State::of(record, now);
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
            server: record.server.clone(),
            place: record.place.clone(),
            is_scheduled: record.is_scheduled,
            has_files: record.has_files,
            checked_at: record.checked_at,
            is_busy: record.busy_until.is_some_and(|until| now < until),
        }
    }

    /// The backup in one line, for commands.
    #[must_use]
    pub fn line(&self) -> String {
        let size = self.bytes.map(|bytes| format!(", {bytes} bytes")).unwrap_or_default();
        format!(
            "{}/{} by {}{size}: {}",
            self.place,
            self.name,
            self.server,
            self.verdict()
        )
    }

    fn verdict(&self) -> String {
        let why = or_dash(self.failure.as_ref());
        match self.state {
            BackupState::Running => "running".to_owned(),
            BackupState::Good => format!("good, checked {}", or_dash(self.checked_at.map(time_text))),
            BackupState::Unchecked => "not checked".to_owned(),
            BackupState::Failed => format!("FAILED: {why}"),
            BackupState::Damaged => format!("NOT USABLE: {why}"),
        }
    }
}

/// Ends work that has gone on after its request.
fn report(services: &Services, stored: Result<BackupRecord, StorageError>) {
    match stored {
        Ok(_) => services.subsystem::<Keeper>().wake_job(),
        Err(error) => tracing::error!(%error, "could not store the state of a backup"),
    }
}

async fn find(cx: Call<'_>, name: &str) -> Result<BackupRecord, OpsError> {
    match cx.storage.backups().get(name).await {
        Ok(Some(record)) => Ok(record),
        Ok(None) | Err(StorageError::Nul) => Err(OpsError::NoBackup(name.to_owned())),
        Err(error) => Err(error.into()),
    }
}

/// Finds a backup whose file was completed.
pub(super) async fn find_file(cx: Call<'_>, name: &str) -> Result<BackupRecord, OpsError> {
    let record = find(cx, name).await?;
    match record.bytes {
        Some(_) => Ok(record),
        None => Err(OpsError::Refused(text!(
            "the backup {name} has no file: it has failed, or is not complete yet"
        ))),
    }
}
