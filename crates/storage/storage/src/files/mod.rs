//! Metadata for uploaded files (XEP-0363): owner, name, size and content location.
//!
//! This module covers a file's lifecycle from upload to deletion. `quota` enforces upload quotas, `chunks` stores
//! content in the database, and `self_test` handles self-test uploads.

mod chunks;
mod quota;
mod self_test;

use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use crate::{
    AccountId, Events, HostId, ServerClock, StorageError,
    db::{Db, MAX_PART_BYTES, Row, Transaction, Value, args, checked_key},
    events::{EventData, EventType, FileData},
};

pub use chunks::FILE_CHUNK_BYTES;
pub use quota::{FileQuota, FileQuotaCheck, FileUsage};

/// The store that holds a file's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FileLocation {
    /// A file system directory.
    Directory,
    /// This database.
    Database,
    /// An S3-compatible bucket.
    S3,
}

/// A file that is about to be uploaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewFile {
    /// Random ID, which becomes part of the download URL.
    pub id: String,
    /// The uploading account.
    pub account: AccountId,
    /// File name, without a path.
    pub name: String,
    /// Media type, such as `image/jpeg`.
    pub media_type: String,
    /// Size in bytes.
    pub bytes: u64,
    /// The store that will receive the content.
    pub location: FileLocation,
    /// Deadline for completing the upload.
    pub expires_at: Timestamp,
}

/// Result of [`Files::begin`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BeginUploadOutcome {
    /// The upload may begin.
    Accepted,
    /// A file with this ID already exists.
    AlreadyExists,
    /// The upload would exceed the given quota.
    OverQuota(FileQuotaCheck),
}

/// Metadata for an uploaded file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredFile {
    /// Random ID that is part of the download URL. Treat it as a secret, because it grants access to the file.
    pub id: String,
    /// Identifier shown to administrators, which does not reveal the ID. See [`Files::resolve_handle`].
    pub handle: String,
    /// The uploader's localpart.
    pub localpart: String,
    /// The uploader's domainpart.
    pub domain: String,
    /// File name, without a path.
    pub name: String,
    /// Media type, such as `image/jpeg`.
    pub media_type: String,
    /// Size in bytes.
    pub bytes: u64,
    /// The store that holds the content.
    pub location: FileLocation,
    /// Time of the upload.
    pub created_at: Timestamp,
    /// When the file is due for deletion.
    pub expires_at: Timestamp,
}

/// Filter for listing files, which are sorted largest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileFilter {
    /// Matches only this account's files.
    pub account: Option<AccountId>,
    /// Pagination cursor: the size and ID of the last file on the previous page.
    pub after: Option<(u64, String)>,
}

/// Storage handle for uploaded files.
#[derive(Clone)]
pub struct Files {
    db: Db,
    clock: Arc<ServerClock>,
    events: Events,
}

impl Files {
    /// Maximum length of a file ID, in bytes.
    pub const MAX_ID_BYTES: usize = 64;
    /// Maximum length of a media type, in bytes.
    pub const MAX_TYPE_BYTES: usize = 255;
    /// Maximum number of files that [`Files::list_expired`] returns.
    pub const EXPIRED_BATCH_SIZE: u32 = 200;

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>, events: Events) -> Self {
        Self { db, clock, events }
    }

    /// Registers an upload if it fits within `quota`. The file is unreadable until [`Files::complete`] is called.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the file's ID, name or media type is too long.
    #[crate::boxed]
    pub async fn begin(&self, file: &NewFile, quota: &FileQuota) -> Result<BeginUploadOutcome, StorageError> {
        const ADD: &str = "INSERT INTO files (id, account_id, name, media_type, bytes, place, is_complete, created_at, \
                           expires_at) VALUES (?, ?, ?, ?, ?, ?, 0, ?, ?)";
        let id = checked_key(
            StaticText("the size of the file ID in bytes"),
            &file.id,
            Self::MAX_ID_BYTES,
        )?;
        let name = checked_key(
            StaticText("the size of the file name in bytes"),
            &file.name,
            MAX_PART_BYTES,
        )?;
        let media_type = checked_key(
            StaticText("the size of the media type in bytes"),
            &file.media_type,
            Self::MAX_TYPE_BYTES,
        )?;

        let now = self.clock.now();
        // Summing all sizes is a full scan, so do it outside the transaction to avoid blocking other writers.
        // Concurrent uploads may therefore slightly overshoot the total quota.
        let total = self.db.row(quota::TOTAL, args![]).await?;
        let mut tx = self.db.begin().await?;
        // Serialize the account's uploads so that they cannot race past its quota.
        tx.lock_account(file.account).await?;
        if tx.row("SELECT id FROM files WHERE id = ?", args![id]).await?.is_some() {
            return Ok(BeginUploadOutcome::AlreadyExists);
        }
        let last_day = tx
            .row(quota::LAST_DAY, args![file.account, quota::day_before(now)])
            .await?;
        let check = quota.check(file.bytes, last_day.as_ref(), total.as_ref())?;
        if check != FileQuotaCheck::WithinQuota {
            return Ok(BeginUploadOutcome::OverQuota(check));
        }

        let values = args![
            id,
            file.account,
            name,
            media_type,
            i64::try_from(file.bytes).unwrap_or(i64::MAX),
            file.location.as_str(),
            now,
            file.expires_at,
        ];
        tx.execute(ADD, values).await?;
        tx.commit().await?;
        Ok(BeginUploadOutcome::Accepted)
    }

    /// Makes an uploaded file readable until `expires_at`. Returns `false` if the upload deadline has passed or the
    /// account was deleted.
    #[crate::boxed]
    pub async fn complete(&self, id: &str, expires_at: Timestamp) -> Result<bool, StorageError> {
        const COMPLETE: &str = "UPDATE files SET is_complete = 1, expires_at = ? \
                                WHERE id = ? AND account_id IS NOT NULL AND expires_at > ?";
        let values = args![expires_at, id, self.clock.now()];
        let mut tx = self.db.begin().await?;
        if tx.execute(COMPLETE, values).await? == 0 {
            return Ok(false);
        }
        if self.events.has_subscribers(EventType::FileUploaded) {
            self.write_event(&mut tx, id, EventData::FileUploaded).await?;
        }
        tx.commit().await.map(|()| true)
    }

    /// Runs a statement that deletes a file, and writes a `file.deleted` event if any integration subscribes to it.
    /// Returns whether a row matched.
    async fn delete_with_event(&self, sql: &'static str, id: &str, values: &[Value<'_>]) -> Result<bool, StorageError> {
        if !self.events.has_subscribers(EventType::FileDeleted) {
            return Ok(self.db.execute(sql, values).await? > 0);
        }
        let mut tx = self.db.begin().await?;
        self.write_event(&mut tx, id, EventData::FileDeleted).await?;
        let is_found = tx.execute(sql, values).await? > 0;
        tx.commit().await.map(|()| is_found)
    }

    /// Writes an event about a file, if it is complete and its account exists.
    async fn write_event(
        &self,
        tx: &mut Transaction,
        id: &str,
        event: fn(FileData) -> EventData,
    ) -> Result<(), StorageError> {
        let Some(row) = tx
            .row(select!("WHERE f.id = ? AND f.is_complete = 1"), args![id])
            .await?
        else {
            return Ok(());
        };
        let file = StoredFile::read(&row)?;
        let data = FileData {
            id: file.handle,
            owner: format!("{}@{}", file.localpart, file.domain),
            name: file.name,
            media_type: file.media_type,
            bytes: file.bytes,
        };
        tx.write_events(self.events.create(&file.domain, &event(data)).as_slice())
            .await
    }

    /// Finds a complete file that has not expired.
    #[crate::boxed]
    pub async fn get(&self, id: &str) -> Result<Option<StoredFile>, StorageError> {
        const GET: &str = select!("WHERE f.id = ? AND f.is_complete = 1 AND f.expires_at > ?");
        let row = self.db.row(GET, args![id, self.clock.content_time()]).await?;
        row.as_ref().map(StoredFile::read).transpose()
    }

    /// Resolves a [handle](StoredFile::handle) to the file's ID.
    #[crate::boxed]
    pub async fn resolve_handle(&self, handle: &str) -> Result<Option<String>, StorageError> {
        const IDS: &str = "SELECT id FROM files WHERE account_id = ?";
        let Some(account) = handle
            .split_once('-')
            .and_then(|(account, _)| account.parse::<i64>().ok())
        else {
            return Ok(None);
        };
        let rows = self.db.rows(IDS, args![account]).await?;
        let ids: Vec<String> = rows.iter().map(|row| row.text(0)).collect::<Result<_, _>>()?;
        Ok(ids.into_iter().find(|id| file_handle(account, id) == handle))
    }

    /// Reads a page of a host's files, largest first.
    #[crate::boxed]
    pub async fn list(&self, host: HostId, filter: &FileFilter, limit: u32) -> Result<Vec<StoredFile>, StorageError> {
        // `+ 0` disables the index on `host_id`. Otherwise SQLite would start the join by visiting every account on the
        // host.
        const ALL: &str = select!(
            "WHERE a.host_id + 0 = ? AND f.is_complete = 1 AND f.expires_at > ? AND (f.bytes < ? OR (f.bytes = ? AND \
             f.id > ?)) ORDER BY f.bytes DESC, f.id LIMIT ?"
        );
        const BY_ACCOUNT: &str = select!(
            "WHERE a.host_id = ? AND f.is_complete = 1 AND f.expires_at > ? AND (f.bytes < ? OR (f.bytes = ? AND f.id \
             > ?)) AND f.account_id = ? ORDER BY f.bytes DESC, f.id LIMIT ?"
        );
        let (bytes, id) = match &filter.after {
            Some((bytes, id)) => (i64::try_from(*bytes).unwrap_or(i64::MAX), id.as_str()),
            None => (i64::MAX, ""),
        };
        let host = host.get();
        let now = self.clock.content_time();
        let limit = i64::from(limit);
        let rows = match filter.account {
            Some(account) => {
                let values = args![host, now, bytes, bytes, id, account, limit];
                self.db.rows(BY_ACCOUNT, values).await?
            }
            None => self.db.rows(ALL, args![host, now, bytes, bytes, id, limit]).await?,
        };
        rows.iter().map(StoredFile::read).collect()
    }

    /// Makes a file unreadable, leaving a tombstone that blocks uploads with the same ID. The tombstone expires at
    /// `until` and is then cleaned up like any expired file.
    ///
    /// Returns `false` if the file does not exist.
    #[crate::boxed]
    pub async fn expire(&self, id: &str, until: Timestamp) -> Result<bool, StorageError> {
        const EXPIRE: &str = "UPDATE files SET is_complete = 0, bytes = 0, expires_at = ? WHERE id = ?";
        self.delete_with_event(EXPIRE, id, args![until, id]).await
    }

    /// Finds files whose content can be deleted: expired files, interrupted uploads and files of deleted accounts.
    /// Returns at most [`Files::EXPIRED_BATCH_SIZE`], with IDs greater than `after`.
    #[crate::boxed]
    pub async fn list_expired(&self, after: &str) -> Result<Vec<(String, FileLocation)>, StorageError> {
        const EXPIRED: &str = "SELECT id, place FROM files WHERE (expires_at <= ? OR (account_id IS NULL AND id NOT \
                               LIKE 'self-test-%')) AND id > ? ORDER BY id LIMIT ?";
        let limit = i64::from(Self::EXPIRED_BATCH_SIZE);
        let rows = self
            .db
            .rows(EXPIRED, args![self.clock.expiry_cutoff(), after, limit])
            .await?;
        rows.iter()
            .map(|row| Ok((row.text(0)?, FileLocation::read(&row.text(1)?)?)))
            .collect()
    }

    /// Records that a file's content has moved to another store. Returns `false` if the file does not exist.
    #[crate::boxed]
    pub async fn set_location(&self, id: &str, location: FileLocation) -> Result<bool, StorageError> {
        const MOVE: &str = "UPDATE files SET place = ? WHERE id = ?";
        Ok(self.db.execute(MOVE, args![location.as_str(), id]).await? > 0)
    }

    /// Removes the record of a file whose content has been deleted, along with any chunks stored in the database.
    #[crate::boxed]
    pub async fn remove(&self, id: &str) -> Result<(), StorageError> {
        self.delete_with_event("DELETE FROM files WHERE id = ?", id, args![id])
            .await
            .map(drop)
    }
}

macro_rules! select {
    ($which:literal) => {
        concat!(
            "SELECT f.id, a.localpart, h.domain, f.name, f.media_type, f.bytes, f.place, f.created_at, f.expires_at, \
             a.id FROM files f JOIN accounts a ON a.id = f.account_id JOIN hosts h ON h.id = a.host_id ",
            $which
        )
    };
}
use select;

impl StoredFile {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            id: row.text(0)?,
            handle: file_handle(row.int(9)?, &row.text(0)?),
            localpart: row.text(1)?,
            domain: row.text(2)?,
            name: row.text(3)?,
            media_type: row.text(4)?,
            bytes: to_u64(row.int(5)?)?,
            location: FileLocation::read(&row.text(6)?)?,
            created_at: row.time(7)?,
            expires_at: row.time(8)?,
        })
    }
}

impl FileLocation {
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Directory => "directory",
            Self::Database => "database",
            Self::S3 => "s3",
        }
    }

    fn read(name: &str) -> Result<Self, StorageError> {
        match name {
            "directory" => Ok(Self::Directory),
            "database" => Ok(Self::Database),
            "s3" => Ok(Self::S3),
            _ => Err(StorageError::corrupt("unknown file location")),
        }
    }
}

/// Builds a file's handle from its account ID and a hash of its file ID. The hash cannot be reversed, so the account ID
/// is included to limit the files that must be searched to resolve the handle.
fn file_handle(account: i64, id: &str) -> String {
    let digest = Sha256::digest(format!("handle {id}"));
    let hash = u64::from_be_bytes(std::array::from_fn(|index| digest[index]));
    format!("{account}-{hash:016x}")
}

fn to_u64(number: i64) -> Result<u64, StorageError> {
    u64::try_from(number).map_err(|_| StorageError::corrupt("negative file size"))
}
