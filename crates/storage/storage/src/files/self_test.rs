//! Files that the self-test uploads. They have no account, so no list and no event has them.

use super::{FilePlace, Files, NewFile, StoredFile, unsigned};
use crate::StorageError;
use crate::db::{Row, args};

impl Files {
    /// Beginning of the id of each file of the self-test.
    pub const SELF_TEST_PREFIX: &str = "self-test-";

    /// Adds a file of the self-test. Its account is not stored. If nobody removes it, [`Files::expired`] finds it.
    ///
    /// # Errors
    /// [`StorageError::Conflict`] if there is a file with this id.
    #[crate::boxed]
    pub async fn add_for_self_test(&self, file: &NewFile) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO files (id, name, media_type, bytes, place, is_complete, created_at, expires_at) \
                           VALUES (?, ?, ?, ?, ?, 0, ?, ?)";
        let values = args![
            file.id.as_str(),
            file.name.as_str(),
            file.media_type.as_str(),
            i64::try_from(file.bytes).unwrap_or(i64::MAX),
            file.place.word(),
            self.clock.now(),
            file.expires_at,
        ];
        self.db.execute(ADD, values).await.map(drop)
    }

    /// Finds a file of the self-test that has not expired. Its handle, localpart and domain are empty.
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
                bytes: unsigned(row.int(2)?)?,
                place: FilePlace::read(&row.text(3)?)?,
                created_at: row.time(4)?,
                expires_at: row.time(5)?,
            })
        };
        let row = self.db.row(GET, args![id, self.clock.now()]).await?;
        row.as_ref().map(read).transpose()
    }
}
