//! Queries for a host's locked accounts. Expired locks are ignored.

use crate::db::args;
use crate::{Accounts, HostId, StorageError};

impl Accounts {
    /// Reads the localparts of a host's locked accounts, sorted.
    #[crate::boxed]
    pub async fn list_locked(&self, host: HostId, limit: u32) -> Result<Vec<String>, StorageError> {
        const LOCKED: &str = "SELECT localpart FROM accounts WHERE host_id = ? AND locked = 1 AND \
                              (locked_until IS NULL OR locked_until > ?) ORDER BY localpart LIMIT ?";
        let values = args![host.get(), self.clock.now(), i64::from(limit)];
        let rows = self.db.rows(LOCKED, values).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Counts a host's locked accounts.
    #[crate::boxed]
    pub async fn count_locked(&self, host: HostId) -> Result<u64, StorageError> {
        const COUNT: &str = "SELECT COUNT(*) FROM accounts WHERE host_id = ? AND locked = 1 AND \
                             (locked_until IS NULL OR locked_until > ?)";
        let row = self.db.row(COUNT, args![host.get(), self.clock.now()]).await?;
        let count = row.map_or(Ok(0), |row| row.int(0))?;
        u64::try_from(count).map_err(|_| StorageError::corrupt("negative row count"))
    }
}
