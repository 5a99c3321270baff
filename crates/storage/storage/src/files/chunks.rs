//! Stores file content in the database as one row per chunk, so that a file is never held in memory in full.

use std::ops::Range;

use i18n::StaticText;

use super::Files;
use crate::StorageError;
use crate::db::{Sql, args};

/// Size of every chunk except a file's last, which may be smaller.
pub const FILE_CHUNK_BYTES: usize = 256 * 1024;

impl Files {
    /// Stores one chunk of a file. Chunks are numbered from 0.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if `content` exceeds the chunk size.
    #[crate::boxed]
    pub async fn put_chunk(&self, id: &str, number: u64, content: &[u8]) -> Result<(), StorageError> {
        const PUT: Sql = Sql::with_mysql(
            "INSERT INTO file_pieces (file_id, number, content) VALUES (?, ?, ?) \
             ON CONFLICT (file_id, number) DO UPDATE SET content = excluded.content",
            "INSERT INTO file_pieces (file_id, number, content) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE content = VALUES(content)",
        );
        if content.len() > FILE_CHUNK_BYTES {
            return Err(StorageError::TooLarge {
                what: StaticText("the size of a file chunk in bytes"),
                limit: FILE_CHUNK_BYTES,
            });
        }
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        self.db.execute(PUT, args![id, number, content]).await?;
        Ok(())
    }

    /// Reads a byte range from a chunk, or returns `None` if the chunk does not exist. The range is relative to the
    /// start of the chunk and is clamped to its end.
    #[crate::boxed]
    pub async fn read_chunk(
        &self,
        id: &str,
        number: u64,
        range: Range<usize>,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        const GET: Sql = Sql::with_mysql(
            "SELECT SUBSTR(content, CAST(? AS integer) + 1, CAST(? AS integer)) FROM file_pieces \
             WHERE file_id = ? AND number = ?",
            "SELECT SUBSTR(content, ? + 1, ?) FROM file_pieces WHERE file_id = ? AND number = ?",
        );
        let [start, length] = [range.start, range.len()].map(|bytes| bytes.min(FILE_CHUNK_BYTES) as i64);
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        let row = self.db.row(GET, args![start, length, id, number]).await?;
        row.map(|row| row.bytes(0)).transpose()
    }

    /// Deletes all of a file's chunks.
    #[crate::boxed]
    pub async fn remove_chunks(&self, id: &str) -> Result<(), StorageError> {
        let remove = "DELETE FROM file_pieces WHERE file_id = ?";
        self.db.execute(remove, args![id]).await.map(|_| ())
    }
}
