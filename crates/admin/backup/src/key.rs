//! Verifies that a backup contains the encryption key needed to decrypt its secrets.
//!
//! The database records the ID of the key that its secrets are encrypted with. This module compares that ID with the
//! key file in the backup.

use std::collections::BTreeMap;

use cluster::secrets::{KEY_ID_NAME, KeyFile, KeyId, SecretKey};
use data_encoding::HEXLOWER;
use i18n::{Text, text};
use storage::Secrets;

use crate::{ArchiveError, KEY_FILE_NAME, SERVER_FILES_ENTRY, TABLES_PREFIX, archive::Entry};

/// The key that a backup contains and the key that its data needs. They can differ in backups made by Hearth 0.1.0.
#[derive(Default)]
pub(crate) struct BackupKey {
    included_key: Option<SecretKey>,
    required_key_id: Option<KeyId>,
}

impl BackupKey {
    pub(crate) fn read_entry(&mut self, entry: &Entry) -> Result<(), ArchiveError> {
        if entry.name == SERVER_FILES_ENTRY {
            self.read_server_files(&entry.parse()?);
        } else if let Some(table) = entry.segment_after(TABLES_PREFIX) {
            self.read_rows(table, &entry.content);
        }
        Ok(())
    }

    pub(crate) fn read_server_files(&mut self, files: &BTreeMap<String, String>) {
        self.included_key = files.get(KEY_FILE_NAME).and_then(|key| SecretKey::parse(key));
    }

    pub(crate) fn read_rows(&mut self, table: &str, lines: &[u8]) {
        if let Some(id) = Secrets::find_in_backup(table, lines, KEY_ID_NAME) {
            self.required_key_id = id.try_into().ok();
        }
    }

    /// Fails if the backup does not contain the key that its data needs.
    pub(crate) fn verify(&self) -> Result<(), Text> {
        match self.required_key_id {
            Some(id) if self.included_key.as_ref().map(SecretKey::id) != Some(id) => Err(text!(
                "the backup does not contain the encryption key {id}, which its data needs",
                id = HEXLOWER.encode(&id)
            )),
            _ => Ok(()),
        }
    }

    /// Returns the key for the backup's data, preferring the included key and falling back to this node's keys.
    pub(crate) fn resolve(&self, local: &KeyFile) -> Result<Option<SecretKey>, Text> {
        match self.verify() {
            Ok(()) => Ok(self.included_key.clone()),
            Err(error) => self
                .required_key_id
                .and_then(|id| local.find_local(id))
                .map(Some)
                .ok_or(error),
        }
    }
}
