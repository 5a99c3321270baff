//! `hearth backup`

use std::path::{Path, PathBuf};

use backup::{copy_download, save_backup};
use clap::Args;
use ops::backup::CreateBackup;
use serde_json::json;

use crate::{Client, Commands, Failure, tree::Handmade};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_handmade::<Backup>();
}

/// Save everything in one file, while the server runs: accounts, messages, uploaded files, settings and keys.
///
/// The backup does not contain the configuration file, or the files that it names.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// New file for the backup. A hyphen means standard output.
    file: PathBuf,
    /// Leave out uploaded files.
    #[arg(long)]
    without_files: bool,
}

impl Handmade for Backup {
    const COMMAND: &str = "backup";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let (file, is_standard_output) = (self.file.display(), self.file == Path::new("-"));
        if !is_standard_output && self.file.exists() {
            return Err(Failure::Operation(format!(
                "{file} exists already: choose another name"
            )));
        }
        if let Some(directory) = missing_directory(&self.file) {
            let why = format!("there is no directory {}: create it first", directory.display());
            return Err(Failure::Operation(why));
        }
        let backup = client
            .download(&CreateBackup {
                files: Some(!self.without_files),
            })
            .await?;
        if is_standard_output {
            copy_download(backup, &mut tokio::io::stdout()).await?;
            return Ok(());
        }
        let bytes = save_backup(backup, &self.file).await?;
        let done = format!(
            "{file} has everything, {bytes} bytes. Keep it as safe as a password: whoever has it can read all \
     messages, and imitate this server."
        );
        client
            .output
            .print(&json!({ "file": file.to_string(), "bytes": bytes }), done)
    }
}

/// The directory of a new file, if it does not exist.
fn missing_directory(file: &Path) -> Option<&Path> {
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty())?;
    matches!(directory.try_exists(), Ok(false)).then_some(directory)
}
