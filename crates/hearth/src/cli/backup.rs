//! `hearth backup` and `hearth restore`

use std::path::{Path, PathBuf};

use api::Time;
use clap::Args;
use http_body_util::BodyExt as _;
use nix::unistd::Uid;
use ops::{Audit, BackupError, BackupFile};
use serde_json::json;
use storage::{RestoreError, Storage};

use super::{AdminBackend, Failure, Output, backend::get, confirmation::Confirmation};
use crate::{
    backup::{LocalFiles, copy, key_conflict, save},
    certificates::{CertificateManager, Origins},
    check,
    config::{Configuration, mask_url},
    control::local,
    data_dir::DataDir,
    links::{Links, WebAddresses},
    secret_key::KeyFile,
    wiring,
};

#[derive(Debug, Args)]
pub(crate) struct BackupOptions {
    /// New file for the backup. A hyphen means standard output.
    file: PathBuf,
    /// Leave out uploaded files.
    #[arg(long)]
    without_files: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreOptions {
    /// File that `hearth backup` has made.
    file: PathBuf,
    /// Replace all data, if the database has accounts already.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(crate) async fn run(options: &BackupOptions, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    let file = &options.file;
    let is_standard_output = file == Path::new("-");
    if !is_standard_output && file.exists() {
        let why = format!("{} exists already: choose another name", file.display());
        return Err(Failure::Operation(why));
    }
    if let Some(directory) = missing_directory(file) {
        let why = format!("there is no directory {}: create it first", directory.display());
        return Err(Failure::Operation(why));
    }
    let files = if options.without_files { "false" } else { "true" };
    let backup = backend
        .download(get(&["backup"]).with_query(&[("files", files)]))
        .await?;
    let backup = backup.into_data_stream();
    if is_standard_output {
        copy(backup, &mut tokio::io::stdout()).await?;
        return Ok(());
    }
    let bytes = save(backup, file).await?;
    let done = json!({ "file": file.display().to_string(), "bytes": bytes });
    output.one(&done, |_| {
        format!(
            "{} has everything, {bytes} bytes. Keep it as safe as a password: whoever has it can read all messages, \
             and imitate this server.",
            file.display()
        )
    });
    Ok(())
}

/// The directory of a new file, if it does not exist.
fn missing_directory(file: &Path) -> Option<&Path> {
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty())?;
    matches!(directory.try_exists(), Ok(false)).then_some(directory)
}

/// Restores a backup. No server may run on the data directory, nor on the database.
pub(super) async fn restore(
    options: &RestoreOptions,
    configuration: &Configuration,
    output: Output,
) -> Result<(), Failure> {
    let (config, file) = (&configuration.config, options.file.display());
    let backup = BackupFile::open(&options.file).map_err(|why| Failure::Operation(format!("{file}: {why}")))?;
    if let Some(why) = key_conflict(config, backup.server_files()) {
        return Err(Failure::Usage(why));
    }
    let made = Time(backup.info().created_at);
    let data_dir = DataDir::new(&config.data_dir);
    data_dir.become_owner()?;
    data_dir.create()?;
    if data_dir.lock_for_command()?.is_none() {
        let holder = data_dir.holder().unwrap_or_default();
        return Err(Failure::Operation(format!(
            "a server runs here ({holder}): stop it first"
        )));
    }
    let _lock = data_dir.lock_for_server().await?;
    if options.replace {
        options.confirmation.require(&format!(
            "Delete all data in the database {} and replace it with the backup of {made}?",
            mask_url(&config.database.url)
        ))?;
    }
    let storage_options = wiring::storage_options(config);
    // Says where nothing answers. The restore would only report a timeout.
    check::opened(config, Storage::inspect(&storage_options).await).await?;
    let restored = backup.restore_tables(&storage_options, options.replace).await;
    restored.map_err(|error| describe(&error))?;
    let key = KeyFile::new(config);
    LocalFiles::new(config, &key).write(backup.server_files())?;

    let storage = check::opened(config, Storage::open(&storage_options).await).await?;
    let certificates = CertificateManager::new(Origins::of(configuration), Vec::new(), None);
    let web_addresses = WebAddresses {
        plain: &config.http.listen,
        encrypted: &config.http.tls_listen,
    };
    let sealing = wiring::sealing(&storage, &key);
    let links = Links::new(config, &web_addresses, &storage, &sealing, &certificates);
    let audit = Audit::new(storage.clone(), config.node_name.clone());
    let files = ops::restore_files(&backup, &storage, &links.files, &audit, &local(Uid::effective())).await;
    let mut accounts = 0;
    for host in storage.hosts().list().await.map_err(anyhow::Error::from)? {
        accounts += storage.accounts().count(host.id).await.map_err(anyhow::Error::from)?;
    }
    storage.close().await.map_err(anyhow::Error::from)?;
    files.map_err(|why| Failure::Operation(format!("the accounts are restored, but not all uploaded files: {why}")))?;
    let done = json!({ "made": made, "accounts": accounts });
    output.one(&done, |_| {
        format!("restored the backup of {made}; accounts: {accounts}. You can start the server now.")
    });
    Ok(())
}

/// Describes an error, with the option that allows the restore.
fn describe(error: &BackupError) -> Failure {
    let hint = match error {
        BackupError::Database(RestoreError::NotEmpty(_)) => " (--replace deletes it)",
        _ => "",
    };
    Failure::Operation(format!("nothing was restored: {error}{hint}"))
}
