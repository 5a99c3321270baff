//! Node-local files that are backed up alongside the database: the encryption key and the certificates in the data
//! directory.

use std::{
    collections::BTreeMap,
    fs::{self, DirBuilder, OpenOptions},
    io::{self, Write},
    os::unix::fs::{DirBuilderExt, OpenOptionsExt},
    path::{Path, PathBuf},
};

use anyhow::{Context, anyhow, bail};
use cluster::secrets::{KeyFile, KeyStore as _, SecretKey};
use i18n::{Text, text};

use crate::{KEY_FILE_NAME, ServerFiles};

/// Name prefix for certificates in a backup.
const CERTIFICATES_PREFIX: &str = "certs/";

/// Reads and restores this node's encryption key and certificates.
pub struct LocalFiles {
    key: KeyFile,
    certificates: PathBuf,
}

impl LocalFiles {
    /// Creates a handle for the given key file and certificate directory.
    #[must_use]
    pub fn new(key: &KeyFile, certificates: PathBuf) -> Self {
        Self {
            key: key.clone(),
            certificates,
        }
    }

    /// Restores a backup's certificates and the key from [`crate::BackupFile::key`], leaving other files in place.
    ///
    /// # Errors
    /// Fails if a certificate name is invalid or a file cannot be written.
    pub fn write(&self, key: Option<&SecretKey>, files: &BTreeMap<String, String>) -> anyhow::Result<()> {
        if let Some(key) = key {
            self.key.store(key).map_err(|error| anyhow!("{error}"))?;
        }
        for (name, content) in files {
            let Some(name) = name.strip_prefix(CERTIFICATES_PREFIX) else {
                continue;
            };
            if name.is_empty() || name.starts_with('.') || name.contains('/') {
                bail!("invalid certificate name in backup: {name:?}");
            }
            let path = self.certificates.join(name);
            self.write_certificate(&path, content)
                .with_context(|| format!("failed to write {}", path.display()))?;
        }
        Ok(())
    }

    fn write_certificate(&self, path: &Path, content: &str) -> io::Result<()> {
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&self.certificates)?;
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        options.open(path)?.write_all(content.as_bytes())
    }
}

/// Returns an error message if the configured encryption key differs from the one that the backup needs.
pub fn key_conflict(configured: Option<&str>, needed: Option<&SecretKey>) -> Option<String> {
    let configured = configured.and_then(SecretKey::parse)?;
    (configured != *needed?).then(|| {
        "the configuration sets secret_key, but the backup needs a different key: remove secret_key from the \
         configuration, and the restore will write the correct key to the data directory"
            .to_owned()
    })
}

impl ServerFiles for LocalFiles {
    fn read(&self) -> Result<BTreeMap<String, String>, Text> {
        let read_error = |path: &Path, error: io::Error| text!("failed to read {file}: {error}", file = path.display());
        let mut files = BTreeMap::new();
        if let Some(key) = self.key.load()? {
            files.insert(KEY_FILE_NAME.to_owned(), key.reveal());
        }
        let entries = match fs::read_dir(&self.certificates) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(files),
            Err(error) => return Err(read_error(&self.certificates, error)),
        };
        for entry in entries {
            let path = entry.map_err(|error| read_error(&self.certificates, error))?.path();
            let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
                continue;
            };
            // A `.new` file exists only briefly, while a certificate is being replaced.
            let is_temporary = name.ends_with(".new");
            if path.is_file() && !name.starts_with('.') && !is_temporary {
                let content = fs::read_to_string(&path).map_err(|error| read_error(&path, error))?;
                files.insert(format!("{CERTIFICATES_PREFIX}{name}"), content);
            }
        }
        Ok(files)
    }
}
