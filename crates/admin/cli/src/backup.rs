//! The `hearth backup` commands.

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
use ops::{Download, Operation, Printout, format_timestamp};
use serde::Serialize;
use serde_json::json;

use crate::{Client, Commands, Confirmation, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Save>();
    commands.add_custom::<Now>();
    commands.add_custom::<Check>();
    commands.add_custom::<Fetch>();
    commands.add_custom::<Restore>();
}

/// How often to poll a running backup or restore.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Back up accounts, messages, uploaded files, properties and keys to a single file, without stopping the server.
///
/// The backup does not include the configuration file or the files it references. The subcommands manage the backups
/// stored by the server.
#[derive(Debug, Args)]
pub(crate) struct Save {
    /// File to create, or - for standard output.
    file: PathBuf,
    /// Omit uploaded files.
    #[arg(long)]
    without_files: bool,
}

impl CustomCommand for Save {
    const COMMAND: &str = "backup";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let files = Some(!self.without_files);
        save(client, &CreateBackup { files }, &self.file, "was written").await
    }
}

/// Create and verify a backup, using the same destination as automatic backups.
#[derive(Debug, Args)]
struct Now {}

impl CustomCommand for Now {
    const COMMAND: &str = "backup.now";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let backup = client.call(&StartBackup {}).await?;
        wait_for(client, backup).await
    }
}

/// Verify that a stored backup still exists and is intact.
#[derive(Debug, Args)]
struct Check {
    /// Backup name, as shown by `hearth backup list`.
    backup: String,
}

impl CustomCommand for Check {
    const COMMAND: &str = "backup.check";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let backup = client.call(&CheckBackup { backup: self.backup }).await?;
        wait_for(client, backup).await
    }
}

/// Download a stored backup from whichever node or bucket holds it.
#[derive(Debug, Args)]
struct Fetch {
    /// Backup name, as shown by `hearth backup list`.
    backup: String,
    /// File to create, or - for standard output.
    file: PathBuf,
}

impl CustomCommand for Fetch {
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

/// Restore one account or room while the server is running. Only missing data is added.
///
/// To restore an entire backup, use `hearth restore`.
#[derive(Debug, Args)]
struct Restore {
    /// JID of the account or room. A room JID must include its domain.
    #[arg(value_name = "ACCOUNT")]
    jid: String,
    /// Backup name [default: the newest good backup].
    #[arg(long, value_name = "BACKUP")]
    from: Option<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl CustomCommand for Restore {
    const COMMAND: &str = "backup.restore";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        client.require_running()?;
        let jid = self.jid;
        let backup = self.from;
        let plan = client.call(&PlanRestore { jid, backup }).await?;
        let effects = plan.effects.iter().chain(&plan.warning).map(ToString::to_string);
        let question = format!(
            "Restore {} from the backup taken {}?",
            plan.jid,
            format_timestamp(plan.backup.started_at)
        );
        self.confirmation
            .require(&effects.chain([question]).collect::<Vec<_>>().join("\n"))?;

        let request = StartRestore {
            jid: plan.jid,
            backup: Some(plan.backup.name),
            merge: plan.exists,
        };
        let mut restore = client.call(&request).await?;
        while restore.is_running() {
            tokio::time::sleep(POLL_INTERVAL).await;
            let mut all = client.call(&ListRestores {}).await?.restores.into_iter();
            let found = all.find(|other| other.started_at == restore.started_at);
            restore = found.ok_or_else(|| Failure::Operation("the restore is no longer listed".to_owned()))?;
        }

        let summary = restore
            .summary
            .iter()
            .map(|summary| format!("{} restored; {summary}", restore.jid));
        let printout: Printout = summary.chain(restore.notes.iter().map(ToString::to_string)).collect();
        let failure = restore.failure.as_ref().map(ToString::to_string);
        client.output.print(&restore, printout.with_failure(failure))
    }
}

/// Polls until the server has finished writing or verifying a backup, then prints the result.
async fn wait_for(client: &mut Client, mut backup: Backup) -> Result<(), Failure> {
    while backup.is_busy {
        tokio::time::sleep(POLL_INTERVAL).await;
        backup = client.call(&ShowBackup { backup: backup.name }).await?;
    }
    let printout = match backup.state {
        BackupState::Good => backup.summary_line().into(),
        _ => Printout::default().with_failure(Some(backup.summary_line())),
    };
    client.output.print(&backup, printout)
}

/// Streams a backup to a new file, or to standard output if `path` is `-`.
async fn save<O>(client: &mut Client, request: &O, path: &Path, outcome: &str) -> Result<(), Failure>
where
    O: Operation<Output = Download> + Serialize,
{
    let file = path.display();
    let is_standard_output = path == Path::new("-");
    if !is_standard_output && path.exists() {
        return Err(Failure::Operation(format!(
            "{file} already exists: choose another name"
        )));
    }
    if let Some(directory) = missing_directory(path) {
        let message = format!("directory {} does not exist: create it first", directory.display());
        return Err(Failure::Operation(message));
    }

    let backup = client.download(request).await?;
    if is_standard_output {
        copy_download(backup, &mut tokio::io::stdout()).await?;
        return Ok(());
    }
    let bytes = save_backup(backup, path).await?;
    let done = format!(
        "{file} {outcome}, {bytes} bytes. Protect it like a password: anyone who has it can read all messages and \
         impersonate this server."
    );
    client
        .output
        .print(&json!({ "file": file.to_string(), "bytes": bytes }), done)
}

/// Returns the parent directory of `file` if that directory does not exist.
fn missing_directory(file: &Path) -> Option<&Path> {
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty())?;
    matches!(directory.try_exists(), Ok(false)).then_some(directory)
}
