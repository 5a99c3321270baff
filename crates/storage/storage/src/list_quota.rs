//! Size quotas for rosters and blocklists.

use i18n::StaticText;

use crate::StorageError;
use crate::db::Row;

/// Maximum size of one account's roster or blocklist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListQuota {
    /// Maximum number of items.
    pub items: usize,
    /// Maximum total size of the items' strings, in bytes.
    pub bytes: usize,
}

impl ListQuota {
    /// Checks an `(item count, bytes)` result row against the quota. `labels` labels the two limits in the error.
    pub(crate) fn check(self, size: Option<&Row>, labels: [StaticText; 2]) -> Result<(), StorageError> {
        let read = |column| -> Result<usize, StorageError> {
            let size = size.map_or(Ok(0), |row| row.int(column))?;
            Ok(usize::try_from(size).unwrap_or(usize::MAX))
        };
        self.check_size([read(0)?, read(1)?], labels)
    }

    /// Checks `[item count, bytes]` against the quota.
    pub(crate) fn check_size(self, size: [usize; 2], labels: [StaticText; 2]) -> Result<(), StorageError> {
        for ((size, limit), what) in size.into_iter().zip([self.items, self.bytes]).zip(labels) {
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
