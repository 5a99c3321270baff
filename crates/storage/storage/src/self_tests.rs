//! The latest self-test result for each host, shared by all nodes.

use std::sync::Arc;

use jiff::Timestamp;

use crate::db::{Db, Row, Sql, args};
use crate::{Clock, HostId, StorageError};

/// Store for self-test results.
#[derive(Clone)]
pub struct SelfTests {
    db: Db,
    clock: Arc<dyn Clock>,
}

/// A host's latest self-test result.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredSelfTest {
    /// Domain of the host.
    pub domain: String,
    /// When the test finished.
    pub tested_at: Timestamp,
    /// The serialized steps, opaque to the storage layer.
    pub steps: Vec<u8>,
}

impl SelfTests {
    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Stores the result of a test that has just finished, replacing the host's previous result.
    ///
    /// # Errors
    /// Returns [`StorageError::Conflict`] if the host has been deleted.
    #[crate::boxed]
    pub async fn put(&self, host: HostId, steps: &[u8]) -> Result<(), StorageError> {
        const PUT: Sql = Sql::with_mysql(
            "INSERT INTO self_tests (host_id, tested_at, steps) VALUES (?, ?, ?) \
             ON CONFLICT (host_id) DO UPDATE SET tested_at = excluded.tested_at, steps = excluded.steps",
            "INSERT INTO self_tests (host_id, tested_at, steps) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE tested_at = VALUES(tested_at), steps = VALUES(steps)",
        );
        self.db.execute(PUT, args![host.get(), self.clock.now(), steps]).await?;
        Ok(())
    }

    /// Returns the results for all enabled hosts, oldest host first.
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
