//! `hearth backup`

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use backup::{
    copy_download,
    operations::{
        Backup, BackupState, CheckBackup, CreateBackup, DownloadBackup, ListRestores, PlanRestore, ShowBackup,
        StartBackup, StartRestore,
    },
    save_backup,
};
use clap::Args;
use ops::{Download, Operation, Printout, time_text};
use serde::Serialize;
use serde_json::json;

use crate::{Client, Commands, Confirmation, Failure, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Save>();
    commands.add_handmade::<Now>();
    commands.add_handmade::<Check>();
    commands.add_handmade::<Fetch>();
    commands.add_handmade::<Restore>();
}

/// Interval between two requests for the progress of the server's work.
const INTERVAL: Duration = Duration::from_millis(250);

/// Save everything in one file, while the server runs: accounts, messages, uploaded files, settings and keys.
///
/// The backup does not contain the configuration file, or the files that it names. The commands below are for the backups
/// that the servers keep.
#[derive(Debug, Args)]
pub(crate) struct Save {
    /// New file for the backup. A hyphen means standard output.
    file: PathBuf,
    /// Leave out uploaded files.
    #[arg(long)]
    without_files: bool,
}

impl Handmade for Save {
    const COMMAND: &str = "backup";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let files = Some(!self.without_files);
        save(client, &CreateBackup { files }, &self.file, "has everything").await
    }
}

/// Make a backup at the place of the automatic ones, and check it.
#[derive(Debug, Args)]
struct Now {}

impl Handmade for Now {
    const COMMAND: &str = "backup.now";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let backup = client.call(&StartBackup {}).await?;
        wait_for(client, backup).await
    }
}

/// Read a backup again, to check that it is still there and undamaged.
#[derive(Debug, Args)]
struct Check {
    /// Name from the list.
    backup: String,
}

impl Handmade for Check {
    const COMMAND: &str = "backup.check";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let backup = client.call(&CheckBackup { backup: self.backup }).await?;
        wait_for(client, backup).await
    }
}

/// Copy a backup of the list to a file, from whichever server or bucket has it.
#[derive(Debug, Args)]
struct Fetch {
    /// Name from the list.
    backup: String,
    /// New file for the backup. A hyphen means standard output.
    file: PathBuf,
}

impl Handmade for Fetch {
    const COMMAND: &str = "backup.download";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        save(
            client,
            &DownloadBackup { backup: self.backup },
            &self.file,
            "was downloaded",
        )
        .await
    }
}

/// Restore one account or room while the servers run. Only what is missing is added.
///
/// `hearth restore` restores a whole backup.
#[derive(Debug, Args)]
struct Restore {
    /// Address of the account, or the whole address of the room.
    #[arg(value_name = "ACCOUNT")]
    address: String,
    /// Name of the backup [default: the newest good one].
    #[arg(long, value_name = "BACKUP")]
    from: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Handmade for Restore {
    const COMMAND: &str = "backup.restore";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.require_running()?;
        let (address, backup) = (self.address, self.from);
        let plan = client.call(&PlanRestore { address, backup }).await?;
        let effects = plan.effects.iter().chain(&plan.warning).map(ToString::to_string);
        let question = format!(
            "Restore {} from the backup of {}?",
            plan.address,
            time_text(plan.backup.started_at)
        );
        self.confirmation
            .require(&effects.chain([question]).collect::<Vec<_>>().join("\n"))?;
        let request = StartRestore {
            address: plan.address,
            backup: Some(plan.backup.name),
            merge: plan.exists,
        };
        let mut restore = client.call(&request).await?;
        while restore.is_running() {
            tokio::time::sleep(INTERVAL).await;
            let mut all = client.call(&ListRestores {}).await?.restores.into_iter();
            let found = all.find(|other| other.started_at == restore.started_at);
            restore = found.ok_or_else(|| Failure::Operation("the restore is no longer in the list".to_owned()))?;
        }
        let summary = restore
            .summary
            .iter()
            .map(|summary| format!("{} is restored; {summary}", restore.address));
        let printout: Printout = summary.chain(restore.notes.iter().map(ToString::to_string)).collect();
        let failure = restore.failure.as_ref().map(ToString::to_string);
        client.output.print(&restore, printout.with_failure(failure))
    }
}

/// Waits until the server has written and checked a backup, and prints the result.
async fn wait_for(client: &mut Client, mut backup: Backup) -> Result<(), Failure> {
    while backup.is_busy {
        tokio::time::sleep(INTERVAL).await;
        backup = client.call(&ShowBackup { backup: backup.name }).await?;
    }
    let printout = match backup.state {
        BackupState::Good => backup.line().into(),
        _ => Printout::default().with_failure(Some(backup.line())),
    };
    client.output.print(&backup, printout)
}

/// Writes the result of a request to a new file.
async fn save<O>(client: &mut Client, request: &O, path: &Path, outcome: &str) -> Result<(), Failure>
where
    O: Operation<Output = Download> + Serialize,
{
    let (file, is_standard_output) = (path.display(), path == Path::new("-"));
    if !is_standard_output && path.exists() {
        return Err(Failure::Operation(format!(
            "{file} exists already: choose another name"
        )));
    }
    if let Some(directory) = missing_directory(path) {
        let why = format!("there is no directory {}: create it first", directory.display());
        return Err(Failure::Operation(why));
    }
    let backup = client.download(request).await?;
    if is_standard_output {
        copy_download(backup, &mut tokio::io::stdout()).await?;
        return Ok(());
    }
    let bytes = save_backup(backup, path).await?;
    let done = format!(
        "{file} {outcome}, {bytes} bytes. Keep it as safe as a password: whoever has it can read all messages, and \
         imitate this server."
    );
    client
        .output
        .print(&json!({ "file": file.to_string(), "bytes": bytes }), done)
}

/// The directory of a new file, if it does not exist.
fn missing_directory(file: &Path) -> Option<&Path> {
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty())?;
    matches!(directory.try_exists(), Ok(false)).then_some(directory)
}
