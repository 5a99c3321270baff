//! Temporary files that the server's self-test uploads to check that file sharing works.
//!
//! They belong to no account, so they never appear in listings or events.

use super::{FileLocation, Files, NewFile, StoredFile, to_u64};
use crate::StorageError;
use crate::db::{Row, args};

impl Files {
    /// ID prefix for self-test uploads.
    pub const SELF_TEST_PREFIX: &str = "self-test-";

    /// Registers a self-test upload, ignoring `file.account`. If the file is never removed, [`Files::list_expired`]
    /// eventually returns it.
    ///
    /// # Errors
    /// [`StorageError::Conflict`] if the ID is taken.
    #[crate::boxed]
    pub async fn add_for_self_test(&self, file: &NewFile) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO files (id, name, media_type, bytes, place, is_complete, created_at, expires_at) \
                           VALUES (?, ?, ?, ?, ?, 0, ?, ?)";
        let values = args![
            file.id.as_str(),
            file.name.as_str(),
            file.media_type.as_str(),
            i64::try_from(file.bytes).unwrap_or(i64::MAX),
            file.location.as_str(),
            self.clock.now(),
            file.expires_at,
        ];
        self.db.execute(ADD, values).await.map(drop)
    }

    /// Finds an unexpired self-test upload. Its handle, localpart and domain are empty.
    #[crate::boxed]
    pub async fn get_for_self_test(&self, id: &str) -> Result<Option<StoredFile>, StorageError> {
        const GET: &str = "SELECT name, media_type, bytes, place, created_at, expires_at FROM files \
                           WHERE id = ? AND id LIKE 'self-test-%' AND expires_at > ?";
        let read = |row: &Row| {
            Ok(StoredFile {
                id: id.to_owned(),
                handle: String::new(),
                localpart: String::new(),
                domain: String::new(),
                name: row.text(0)?,
                media_type: row.text(1)?,
                bytes: to_u64(row.int(2)?)?,
                location: FileLocation::read(&row.text(3)?)?,
                created_at: row.time(4)?,
                expires_at: row.time(5)?,
            })
        };
        let row = self.db.row(GET, args![id, self.clock.now()]).await?;
        row.as_ref().map(read).transpose()
    }
}
