//! The last result of the self-test of each host, for all servers.

use std::sync::Arc;

use jiff::Timestamp;

use crate::db::{Db, Row, Sql, args};
use crate::{Clock, HostId, StorageError};

/// The last results of the self-test.
#[derive(Clone)]
pub struct SelfTests {
    db: Db,
    clock: Arc<dyn Clock>,
}

/// The last result for one host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSelfTest {
    /// Domain of the host.
    pub domain: String,
    /// End of the test.
    pub tested_at: Timestamp,
    /// The steps, as they were given.
    pub steps: Vec<u8>,
}

impl SelfTests {
    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Replaces the result of a host by that of a test which ends now.
    ///
    /// # Errors
    /// [`StorageError::Conflict`] if the host was deleted.
    #[crate::boxed]
    pub async fn put(&self, host: HostId, steps: &[u8]) -> Result<(), StorageError> {
        const PUT: Sql = Sql::differing(
            "INSERT INTO self_tests (host_id, tested_at, steps) VALUES (?, ?, ?) \
             ON CONFLICT (host_id) DO UPDATE SET tested_at = excluded.tested_at, steps = excluded.steps",
            "INSERT INTO self_tests (host_id, tested_at, steps) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE tested_at = VALUES(tested_at), steps = VALUES(steps)",
        );
        self.db.execute(PUT, args![host.get(), self.clock.now(), steps]).await?;
        Ok(())
    }

    /// Reads the results of all enabled hosts, the oldest host first.
    #[crate::boxed]
    pub async fn list(&self) -> Result<Vec<StoredSelfTest>, StorageError> {
        const LIST: &str = "SELECT h.domain, t.tested_at, t.steps FROM self_tests t JOIN hosts h ON h.id = t.host_id \
                            WHERE h.disabled_at IS NULL ORDER BY h.id";
        let read = |row: &Row| {
            Ok(StoredSelfTest {
                domain: row.text(0)?,
                tested_at: row.time(1)?,
                steps: row.bytes(2)?,
            })
        };
        self.db.rows(LIST, args![]).await?.iter().map(read).collect()
    }
}
