//! `hearth restore`: restores the database, server files and uploads from a backup.

use std::path::PathBuf;

use backup::{BackupError, BackupFile, LocalFiles, key_conflict, operations::record_restore};
use certificates::CertificateManager;
use clap::Args;
use cli::{Confirmation, Failure, Output};
use cluster::secrets::KeyStore as _;
use nix::unistd::Uid;
use ops::{audit::Audit, format_timestamp};
use serde_json::json;
use storage::{RestoreError, Storage};

use super::to_failure;
use crate::{
    config::{Configuration, DataDir, mask_url},
    control::local_actor,
    links::{UrlServices, WebAddresses},
};

#[derive(Debug, Args)]
pub(crate) struct RestoreOptions {
    /// Backup file created by `hearth backup`.
    file: PathBuf,
    /// Overwrite all data if the database already contains accounts.
    #[arg(long)]
    replace: bool,
    /// Restore even if the encryption key for the backup's data is missing. Secrets stay unreadable without it.
    #[arg(long)]
    without_key: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Restores a backup. No node may be using the data directory or the database.
pub(super) async fn run(
    options: &RestoreOptions,
    configuration: &Configuration,
    output: Output,
) -> Result<(), Failure> {
    let config = &configuration.config;
    let file = options.file.display();
    let backup = BackupFile::open(&options.file).map_err(|error| Failure::Operation(format!("{file}: {error}")))?;
    let key = config.key_file();
    let (restored_key, next_step) = match backup.key(&key) {
        Ok(found) => (found, "You can start the server now."),
        Err(_) if options.without_key => (
            None,
            "The encryption key is missing: run `hearth check` for the next steps.",
        ),
        Err(reason) => {
            return Err(Failure::Operation(format!(
                "nothing was restored: {reason}. Copy secret.key from a node that has this key to {}, or use \
                 --without-key if the key is lost",
                key.location()
            )));
        }
    };
    if let Some(reason) = key_conflict(config.secret.key.as_deref(), restored_key.as_ref()) {
        return Err(Failure::Usage(reason));
    }

    let created_at = backup.info().created_at;
    let created = format_timestamp(created_at);
    let data_dir = DataDir::new(&config.data_dir);
    data_dir.switch_to_owner_user().map_err(anyhow::Error::from)?;
    data_dir.create().map_err(anyhow::Error::from)?;
    if data_dir.lock_for_command().map_err(anyhow::Error::from)?.is_none() {
        let holder = data_dir.lock_holder().unwrap_or_default();
        return Err(Failure::Operation(format!(
            "the server is running ({holder}): stop it first"
        )));
    }
    let _lock = data_dir.lock_for_server().await.map_err(anyhow::Error::from)?;
    if options.replace {
        options.confirmation.require(&format!(
            "Delete all data in the database {} and replace it with the backup from {created}?",
            mask_url(&config.database.url)
        ))?;
    }

    let storage_options = config.storage_options();
    // Probe the database first for an error that names the unreachable endpoint. The restore itself would only report a
    // timeout.
    diagnostics::explain_open_error(&storage_options, Storage::inspect(&storage_options).await)
        .await
        .map_err(to_failure)?;
    let restored = backup.restore_tables(&storage_options, options.replace).await;
    restored.map_err(|error| restore_failure(&error))?;
    LocalFiles::new(&key, DataDir::new(&config.data_dir).certificates())
        .write(restored_key.as_ref(), backup.server_files())?;

    let storage = diagnostics::explain_open_error(&storage_options, Storage::open(&storage_options).await)
        .await
        .map_err(to_failure)?;
    let certificates = CertificateManager::new(configuration.certificate_sources(), Vec::new(), None);
    let web_addresses = WebAddresses {
        http: &config.http.listen,
        https: &config.http.tls_listen,
    };
    let cipher = key.cipher(&storage);
    let url_services = UrlServices::new(
        config,
        &web_addresses,
        &storage,
        &cipher,
        &certificates,
        &base::settings::CurrentProperties::default(),
    );
    let audit = Audit::new(storage.clone(), config.node_name.clone());
    let files = record_restore(
        &audit,
        &local_actor(Uid::effective()),
        file.to_string(),
        backup.restore_files(&storage, &url_services.uploads),
    )
    .await;

    let mut accounts = 0;
    for host in storage.hosts().list().await.map_err(anyhow::Error::from)? {
        accounts += storage.accounts().count(host.id).await.map_err(anyhow::Error::from)?;
    }
    storage.close().await.map_err(anyhow::Error::from)?;
    files.map_err(|error| Failure::Operation(format!("restored the accounts, but not all uploaded files: {error}")))?;
    let summary = json!({ "made": created_at, "accounts": accounts });
    output.print(
        &summary,
        format!("restored the backup from {created}; accounts: {accounts}. {next_step}"),
    )
}

/// Converts a restore error to a `Failure`, suggesting `--replace` where it would help.
fn restore_failure(error: &BackupError) -> Failure {
    let hint = match error {
        BackupError::Database(RestoreError::NotEmpty(_)) => "; pass --replace to delete its contents",
        _ => "",
    };
    Failure::Operation(format!("nothing was restored: {error}{hint}"))
}
