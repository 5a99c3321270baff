//! History of backups and of single-account or single-room restores, shared by all nodes.

use i18n::Text;
use jiff::Timestamp;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::Backups;
use crate::StorageError;
use crate::db::{Row, args};

/// A completed, running or failed backup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackupRecord {
    /// File name, at most 64 bytes.
    pub name: String,
    /// The point in time that the backup captures.
    pub started_at: Timestamp,
    /// Name of the node that took the backup.
    pub node: String,
    /// A directory path or an `s3://` bucket URL.
    pub location: String,
    /// Whether the backup was started by the schedule rather than by an administrator.
    pub is_scheduled: bool,
    /// Whether the backup includes uploaded files.
    pub has_files: bool,
    /// File size, or `None` until the file is complete.
    pub bytes: Option<u64>,
    /// When the file was last read back and verified.
    pub verified_at: Option<Timestamp>,
    /// Error from creating or reading the backup.
    pub failure: Option<Text>,
    /// Expiry of the renewable lease held by the node that is working on the backup.
    pub lease_expires_at: Option<Timestamp>,
}

/// A restore of one account or room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreRecord {
    /// Start time, which doubles as the record's key.
    pub started_at: Timestamp,
    /// Name of the backup.
    pub backup: String,
    /// JID of the account or room.
    pub address: String,
    /// `None` until the restore finishes.
    pub outcome: Option<Result<RestoreReport, Text>>,
    /// Lease expiry. A restore that still has no outcome after this time was interrupted.
    pub lease_expires_at: Timestamp,
}

/// Result of a successful restore. Persisted with postcard, so fields may be appended but never reordered.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreReport {
    /// Summary of the restored data.
    pub summary: Text,
    /// Notes on data that was skipped or differs from the backup.
    pub notes: Vec<Text>,
}

macro_rules! select {
    ($rest:literal) => {
        concat!(
            "SELECT name, started_at, server, place, is_scheduled, has_files, bytes, checked_at, failure, busy_until \
             FROM backups ",
            $rest
        )
    };
}

impl Backups {
    /// Number of restores kept in the history.
    pub const MAX_RESTORE_RECORDS: i64 = 10;

    /// Lists backups, newest first. The query's row limit exceeds any configurable retention.
    #[crate::boxed]
    pub async fn list(&self) -> Result<Vec<BackupRecord>, StorageError> {
        const LIST: &str = select!("ORDER BY started_at DESC, name DESC LIMIT 5000");
        let rows = self.db.rows(LIST, args![]).await?;
        rows.iter().map(BackupRecord::read).collect()
    }

    /// Finds a backup by file name.
    #[crate::boxed]
    pub async fn get(&self, name: &str) -> Result<Option<BackupRecord>, StorageError> {
        let row = self.db.row(select!("WHERE name = ?"), args![name]).await?;
        row.as_ref().map(BackupRecord::read).transpose()
    }

    /// Adds a backup record. Returns `false` if the name is taken.
    #[crate::boxed]
    pub async fn add(&self, record: &BackupRecord) -> Result<bool, StorageError> {
        const ADD: &str = "INSERT INTO backups (started_at, server, place, is_scheduled, has_files, bytes, checked_at, \
                           failure, busy_until, name) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)";
        match self.write(ADD, record).await {
            Err(StorageError::Conflict(_)) => Ok(false),
            added => added.map(|()| true),
        }
    }

    /// Overwrites the record with the same name, if it still exists.
    #[crate::boxed]
    pub async fn update(&self, record: &BackupRecord) -> Result<(), StorageError> {
        const UPDATE: &str = "UPDATE backups SET started_at = ?, server = ?, place = ?, is_scheduled = ?, has_files = ?, \
                              bytes = ?, checked_at = ?, failure = ?, busy_until = ? WHERE name = ?";
        self.write(UPDATE, record).await
    }

    async fn write(&self, sql: &'static str, record: &BackupRecord) -> Result<(), StorageError> {
        let failure = record.failure.as_ref().map(encode);
        let values = args![
            record.started_at,
            record.node.as_str(),
            record.location.as_str(),
            record.is_scheduled,
            record.has_files,
            record.bytes.map(u64::cast_signed),
            record.verified_at,
            failure.as_deref(),
            record.lease_expires_at,
            record.name.as_str(),
        ];
        self.db.execute(sql, values).await.map(drop)
    }

    /// Renews [`BackupRecord::lease_expires_at`], unless the work has already finished.
    #[crate::boxed]
    pub async fn renew(&self, name: &str, until: Timestamp) -> Result<(), StorageError> {
        const RENEW: &str = "UPDATE backups SET busy_until = ? WHERE name = ? AND busy_until IS NOT NULL";
        self.db.execute(RENEW, args![until, name]).await.map(drop)
    }

    /// Deletes a backup's record, but not its file.
    #[crate::boxed]
    pub async fn remove(&self, name: &str) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM backups WHERE name = ?";
        self.db.execute(REMOVE, args![name]).await.map(drop)
    }

    /// Lists recent restores, newest first.
    #[crate::boxed]
    pub async fn restores(&self) -> Result<Vec<RestoreRecord>, StorageError> {
        const LIST: &str = "SELECT started_at, backup_name, address, outcome, busy_until FROM backup_restores \
                            ORDER BY started_at DESC LIMIT ?";
        let read = |row: &Row| {
            Ok(RestoreRecord {
                started_at: row.time(0)?,
                backup: row.text(1)?,
                address: row.text(2)?,
                outcome: decode(row, 3)?,
                lease_expires_at: row.time(4)?,
            })
        };
        let rows = self.db.rows(LIST, args![Self::MAX_RESTORE_RECORDS]).await?;
        rows.iter().map(read).collect()
    }

    /// Records the start of a restore and prunes the oldest records.
    #[crate::boxed]
    pub async fn add_restore(&self, record: &RestoreRecord) -> Result<(), StorageError> {
        const ADD: &str =
            "INSERT INTO backup_restores (started_at, backup_name, address, busy_until) VALUES (?, ?, ?, ?)";
        const SURPLUS: &str = "SELECT started_at FROM backup_restores ORDER BY started_at DESC LIMIT 1 OFFSET ?";
        const PRUNE: &str = "DELETE FROM backup_restores WHERE started_at <= ?";
        let backup = record.backup.as_str();
        let address = record.address.as_str();
        let mut tx = self.db.begin().await?;
        tx.execute(ADD, args![record.started_at, backup, address, record.lease_expires_at])
            .await?;
        if let Some(row) = tx.row(SURPLUS, args![Self::MAX_RESTORE_RECORDS]).await? {
            tx.execute(PRUNE, args![row.int(0)?]).await?;
        }
        tx.commit().await
    }

    /// Renews [`RestoreRecord::lease_expires_at`].
    #[crate::boxed]
    pub async fn renew_restore(&self, started_at: Timestamp, until: Timestamp) -> Result<(), StorageError> {
        const RENEW: &str = "UPDATE backup_restores SET busy_until = ? WHERE started_at = ?";
        self.db.execute(RENEW, args![until, started_at]).await.map(drop)
    }

    /// Stores the outcome of a restore.
    #[crate::boxed]
    pub async fn finish_restore(
        &self,
        started_at: Timestamp,
        outcome: &Result<RestoreReport, Text>,
    ) -> Result<(), StorageError> {
        const END: &str = "UPDATE backup_restores SET outcome = ? WHERE started_at = ?";
        let outcome = encode(outcome);
        self.db
            .execute(END, args![outcome.as_slice(), started_at])
            .await
            .map(drop)
    }
}

impl BackupRecord {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            name: row.text(0)?,
            started_at: row.time(1)?,
            node: row.text(2)?,
            location: row.text(3)?,
            is_scheduled: row.flag(4)?,
            has_files: row.flag(5)?,
            bytes: row.maybe_int(6)?.map(i64::cast_unsigned),
            verified_at: row.maybe_time(7)?,
            failure: decode(row, 8)?,
            lease_expires_at: row.maybe_time(9)?,
        })
    }
}

/// Encodes with postcard, which unlike JSON keeps a `Text` translatable after it is read back.
fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("serializing to a Vec cannot fail")
}

fn decode<T: DeserializeOwned>(row: &Row, column: usize) -> Result<Option<T>, StorageError> {
    let decoded = row.maybe_bytes(column)?.map(|bytes| postcard::from_bytes(&bytes));
    decoded
        .transpose()
        .map_err(|_| StorageError::corrupt("failed to decode a message in the backup history"))
}
