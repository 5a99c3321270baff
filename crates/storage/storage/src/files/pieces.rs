//! Contents of files in the database, in pieces: a row for each. So a file is never in memory as a whole.

use std::ops::Range;

use i18n::StaticText;

use super::Files;
use crate::StorageError;
use crate::db::{Sql, args};

/// Size of a piece. Only the last one of a file is smaller.
pub const PIECE_BYTES: usize = 256 * 1024;

impl Files {
    /// Stores a piece of a file's content; the first one has the number 0.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the piece is larger than the size of a piece.
    #[crate::boxed]
    pub async fn put_piece(&self, id: &str, number: u64, content: &[u8]) -> Result<(), StorageError> {
        const PUT: Sql = Sql::differing(
            "INSERT INTO file_pieces (file_id, number, content) VALUES (?, ?, ?) \
             ON CONFLICT (file_id, number) DO UPDATE SET content = excluded.content",
            "INSERT INTO file_pieces (file_id, number, content) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE content = VALUES(content)",
        );
        if content.len() > PIECE_BYTES {
            return Err(StorageError::TooLarge {
                what: StaticText("a piece of a file, in bytes,"),
                limit: PIECE_BYTES,
            });
        }
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        self.db.execute(PUT, args![id, number, content]).await?;
        Ok(())
    }

    /// Reads bytes of a piece of a file's content; `None` if the file does not have this piece. `part` counts from the
    /// beginning of the piece. The result is shorter if the piece ends earlier.
    #[crate::boxed]
    pub async fn piece(&self, id: &str, number: u64, part: Range<usize>) -> Result<Option<Vec<u8>>, StorageError> {
        const GET: Sql = Sql::differing(
            "SELECT SUBSTR(content, CAST(? AS integer) + 1, CAST(? AS integer)) FROM file_pieces \
             WHERE file_id = ? AND number = ?",
            "SELECT SUBSTR(content, ? + 1, ?) FROM file_pieces WHERE file_id = ? AND number = ?",
        );
        let [start, length] = [part.start, part.len()].map(|bytes| bytes.min(PIECE_BYTES) as i64);
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        let row = self.db.row(GET, args![start, length, id, number]).await?;
        row.map(|row| row.bytes(0)).transpose()
    }

    /// Deletes all pieces of a file's content.
    #[crate::boxed]
    pub async fn remove_pieces(&self, id: &str) -> Result<(), StorageError> {
        let remove = "DELETE FROM file_pieces WHERE file_id = ?";
        self.db.execute(remove, args![id]).await.map(|_| ())
    }
}
