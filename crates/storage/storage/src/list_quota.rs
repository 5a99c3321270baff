//! Quota of a roster or of a block list.

use i18n::StaticText;

use crate::StorageError;
use crate::db::Row;

/// Maximum size of the roster or block list of one account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListQuota {
    /// Number of items.
    pub items: usize,
    /// Size of the texts of all items, in bytes.
    pub bytes: usize,
}

impl ListQuota {
    /// Compares the quota with a row that has the number of items and their size. The texts name what is too large.
    pub(crate) fn check(self, size: Option<&Row>, what: [StaticText; 2]) -> Result<(), StorageError> {
        let read = |column| -> Result<usize, StorageError> {
            let size = size.map_or(Ok(0), |row| row.int(column))?;
            Ok(usize::try_from(size).unwrap_or(usize::MAX))
        };
        self.check_size([read(0)?, read(1)?], what)
    }

    /// Compares the quota with the number of items and their size.
    pub(crate) fn check_size(self, size: [usize; 2], what: [StaticText; 2]) -> Result<(), StorageError> {
        for ((size, limit), what) in size.into_iter().zip([self.items, self.bytes]).zip(what) {
            if size > limit {
                return Err(StorageError::TooLarge { what, limit });
            }
        }
        Ok(())
    }
}

/// Limits only the number of items.
impl From<usize> for ListQuota {
    fn from(items: usize) -> Self {
        Self {
            items,
            bytes: usize::MAX,
        }
    }
}
