//! Uploaded files (XEP-0363): owners, names, sizes, and where the contents are.
//!
//! | topic | module |
//! |---|---|
//! | files, from the upload to the deletion | here |
//! | limits for uploads | `quota` |
//! | contents in the database, in pieces | `pieces` |
//! | files of the self-test | `self_test` |

mod pieces;
mod quota;
mod self_test;

use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;
use sha2::{Digest as _, Sha256};

use crate::{
    AccountId, Events, HostId, ServerClock, StorageError,
    db::{Db, MAX_PART_BYTES, Row, Transaction, Value, args, key},
    events::{EventData, EventType, FileData},
};

pub use pieces::PIECE_BYTES;
pub use quota::{FileQuota, FileRoom, FileUsage};

/// A store for the contents of files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FilePlace {
    /// A directory.
    Directory,
    /// This database.
    Database,
    /// A server with the protocol of Amazon S3.
    S3,
}

/// A file that is about to be uploaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewFile {
    /// Random id.
    pub id: String,
    /// The account that uploads it.
    pub account: AccountId,
    /// Name, without a path.
    pub name: String,
    /// Media type, as in `image/jpeg`.
    pub media_type: String,
    /// Size.
    pub bytes: u64,
    /// Store that gets the content.
    pub place: FilePlace,
    /// End of the time for the upload.
    pub expires_at: Timestamp,
}

/// Result of [`Files::begin`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileBegun {
    /// The upload may begin.
    Done,
    /// There is a file with this id already.
    Exists,
    /// There is no room. The value says why.
    NoRoom(FileRoom),
}

/// A file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredFile {
    /// Random id, part of the file's address. Whoever knows it can download the file.
    pub id: String,
    /// Name of the file for administrators, from which nobody learns the id. See [`Files::id_of`].
    pub handle: String,
    /// Localpart of the account that uploaded it.
    pub localpart: String,
    /// Domain of that account.
    pub domain: String,
    /// Name, without a path.
    pub name: String,
    /// Media type.
    pub media_type: String,
    /// Size.
    pub bytes: u64,
    /// Store that has the content.
    pub place: FilePlace,
    /// Time of the upload.
    pub created_at: Timestamp,
    /// Time when it is deleted.
    pub expires_at: Timestamp,
}

/// Filter for a list of files, the largest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileFilter {
    /// Only files of this account.
    pub account: Option<AccountId>,
    /// Size and id of the last file of the previous page.
    pub after: Option<(u64, String)>,
}

/// The files of all accounts.
#[derive(Clone)]
pub struct Files {
    db: Db,
    clock: Arc<ServerClock>,
    events: Events,
}

impl Files {
    /// Maximum length of an id, in bytes.
    pub const MAX_ID_BYTES: usize = 64;
    /// Maximum length of a media type, in bytes.
    pub const MAX_TYPE_BYTES: usize = 255;
    /// Maximum number of files that [`Files::expired`] returns.
    pub const EXPIRED_BATCH_SIZE: u32 = 200;

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>, events: Events) -> Self {
        Self { db, clock, events }
    }

    /// Adds a file whose upload begins, if there is room for it. Nobody can read it before [`Files::complete`].
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the file's id, name or type is too long.
    #[crate::boxed]
    pub async fn begin(&self, file: &NewFile, quota: &FileQuota) -> Result<FileBegun, StorageError> {
        const ADD: &str = "INSERT INTO files (id, account_id, name, media_type, bytes, place, is_complete, created_at, \
                           expires_at) VALUES (?, ?, ?, ?, ?, ?, 0, ?, ?)";
        let id = key(StaticText("the file's id, in bytes,"), &file.id, Self::MAX_ID_BYTES)?;
        let name = key(StaticText("the file's name, in bytes,"), &file.name, MAX_PART_BYTES)?;
        let media_type = key(
            StaticText("the file's type, in bytes,"),
            &file.media_type,
            Self::MAX_TYPE_BYTES,
        )?;
        let now = self.clock.now();
        // This reads all sizes, so it must not keep other changes waiting. A few uploads may exceed this limit
        // together.
        let total = self.db.row(quota::TOTAL, args![]).await?;
        let mut tx = self.db.begin().await?;
        // Uploads of one account run one after another here, so that they cannot exceed its limits together.
        tx.lock_account(file.account).await?;
        if tx.row("SELECT id FROM files WHERE id = ?", args![id]).await?.is_some() {
            return Ok(FileBegun::Exists);
        }
        let last_day = tx
            .row(quota::LAST_DAY, args![file.account, quota::day_before(now)])
            .await?;
        let room = quota.room(file.bytes, last_day.as_ref(), total.as_ref())?;
        if room != FileRoom::Enough {
            return Ok(FileBegun::NoRoom(room));
        }
        let values = args![
            id,
            file.account,
            name,
            media_type,
            i64::try_from(file.bytes).unwrap_or(i64::MAX),
            file.place.word(),
            now,
            file.expires_at,
        ];
        tx.execute(ADD, values).await?;
        tx.commit().await?;
        Ok(FileBegun::Done)
    }

    /// Makes an uploaded file readable until `expires_at`. Returns `false` if it is gone: the upload took too long, or
    /// the account was deleted.
    #[crate::boxed]
    pub async fn complete(&self, id: &str, expires_at: Timestamp) -> Result<bool, StorageError> {
        const COMPLETE: &str = "UPDATE files SET is_complete = 1, expires_at = ? \
                                WHERE id = ? AND account_id IS NOT NULL AND expires_at > ?";
        let values = args![expires_at, id, self.clock.now()];
        let mut tx = self.db.begin().await?;
        if tx.execute(COMPLETE, values).await? == 0 {
            return Ok(false);
        }
        if self.events.are_wanted(EventType::FileUploaded) {
            self.write_event(&mut tx, id, EventData::FileUploaded).await?;
        }
        tx.commit().await.map(|()| true)
    }

    /// Runs a statement that deletes a file, and returns whether it has found a row.
    async fn delete_by(&self, sql: &'static str, id: &str, values: &[Value<'_>]) -> Result<bool, StorageError> {
        if !self.events.are_wanted(EventType::FileDeleted) {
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

    /// Finds the id of the file with this [handle](StoredFile::handle).
    #[crate::boxed]
    pub async fn id_of(&self, handle: &str) -> Result<Option<String>, StorageError> {
        const IDS: &str = "SELECT id FROM files WHERE account_id = ?";
        let Some(account) = handle
            .split_once('-')
            .and_then(|(account, _)| account.parse::<i64>().ok())
        else {
            return Ok(None);
        };
        let rows = self.db.rows(IDS, args![account]).await?;
        let ids: Vec<String> = rows.iter().map(|row| row.text(0)).collect::<Result<_, _>>()?;
        Ok(ids.into_iter().find(|id| handle_of(account, id) == handle))
    }

    /// Reads a page of a host's files, the largest first.
    #[crate::boxed]
    pub async fn list(&self, host: HostId, filter: &FileFilter, limit: u32) -> Result<Vec<StoredFile>, StorageError> {
        // Without `+ 0`, SQLite would begin with all accounts of the host.
        const ALL: &str = select!(
            "WHERE a.host_id + 0 = ? AND f.is_complete = 1 AND f.expires_at > ? AND (f.bytes < ? OR (f.bytes = ? AND \
             f.id > ?)) ORDER BY f.bytes DESC, f.id LIMIT ?"
        );
        const OF_ACCOUNT: &str = select!(
            "WHERE a.host_id = ? AND f.is_complete = 1 AND f.expires_at > ? AND (f.bytes < ? OR (f.bytes = ? AND f.id \
             > ?)) AND f.account_id = ? ORDER BY f.bytes DESC, f.id LIMIT ?"
        );
        let (bytes, id) = match &filter.after {
            Some((bytes, id)) => (i64::try_from(*bytes).unwrap_or(i64::MAX), id.as_str()),
            None => (i64::MAX, ""),
        };
        let (host, now, limit) = (host.get(), self.clock.content_time(), i64::from(limit));
        let rows = match filter.account {
            Some(account) => {
                let values = args![host, now, bytes, bytes, id, account, limit];
                self.db.rows(OF_ACCOUNT, values).await?
            }
            None => self.db.rows(ALL, args![host, now, bytes, bytes, id, limit]).await?,
        };
        rows.iter().map(StoredFile::read).collect()
    }

    /// Makes a file unreadable. Nobody can upload a file with its id until `until`. Then the search for expired files
    /// finds it. Returns `false` if it does not exist.
    #[crate::boxed]
    pub async fn expire(&self, id: &str, until: Timestamp) -> Result<bool, StorageError> {
        const EXPIRE: &str = "UPDATE files SET is_complete = 0, bytes = 0, expires_at = ? WHERE id = ?";
        self.delete_by(EXPIRE, id, args![until, id]).await
    }

    /// Finds files whose contents can be deleted: expired ones, interrupted uploads, and files of deleted accounts.
    /// Returns at most [`Files::EXPIRED_BATCH_SIZE`], those after the id `after`.
    #[crate::boxed]
    pub async fn expired(&self, after: &str) -> Result<Vec<(String, FilePlace)>, StorageError> {
        const EXPIRED: &str = "SELECT id, place FROM files WHERE (expires_at <= ? OR (account_id IS NULL AND id NOT \
                               LIKE 'self-test-%')) AND id > ? ORDER BY id LIMIT ?";
        let limit = i64::from(Self::EXPIRED_BATCH_SIZE);
        let rows = self
            .db
            .rows(EXPIRED, args![self.clock.expiry_cutoff(), after, limit])
            .await?;
        rows.iter()
            .map(|row| Ok((row.text(0)?, FilePlace::read(&row.text(1)?)?)))
            .collect()
    }

    /// Changes the store that has the content of a file. Returns `false` if the file does not exist.
    #[crate::boxed]
    pub async fn set_place(&self, id: &str, place: FilePlace) -> Result<bool, StorageError> {
        const MOVE: &str = "UPDATE files SET place = ? WHERE id = ?";
        Ok(self.db.execute(MOVE, args![place.word(), id]).await? > 0)
    }

    /// Removes a file whose content was deleted. Pieces in the database are deleted with it.
    #[crate::boxed]
    pub async fn remove(&self, id: &str) -> Result<(), StorageError> {
        self.delete_by("DELETE FROM files WHERE id = ?", id, args![id])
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
            handle: handle_of(row.int(9)?, &row.text(0)?),
            localpart: row.text(1)?,
            domain: row.text(2)?,
            name: row.text(3)?,
            media_type: row.text(4)?,
            bytes: unsigned(row.int(5)?)?,
            place: FilePlace::read(&row.text(6)?)?,
            created_at: row.time(7)?,
            expires_at: row.time(8)?,
        })
    }
}

impl FilePlace {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Directory => "directory",
            Self::Database => "database",
            Self::S3 => "s3",
        }
    }

    fn read(word: &str) -> Result<Self, StorageError> {
        match word {
            "directory" => Ok(Self::Directory),
            "database" => Ok(Self::Database),
            "s3" => Ok(Self::S3),
            _ => Err(StorageError::corrupt("a file is at an unknown place")),
        }
    }
}

/// The number of the account, whose files are searched for it, and a hash of the id.
fn handle_of(account: i64, id: &str) -> String {
    let digest = Sha256::digest(format!("handle {id}"));
    let hash = u64::from_be_bytes(std::array::from_fn(|index| digest[index]));
    format!("{account}-{hash:016x}")
}

fn unsigned(number: i64) -> Result<u64, StorageError> {
    u64::try_from(number).map_err(|_| StorageError::corrupt("a size is negative"))
}
