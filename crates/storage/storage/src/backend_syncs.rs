//! Authentication backend sync requests and results, shared by all nodes.
//!
//! The schema uses legacy names: the table is `source_comparisons`, and `source_name` is the backend's name.

use crate::db::{Row, Sql, args};
use crate::{Accounts, HostId, StorageError};

/// Sync state of one authentication backend.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BackendSyncState {
    /// The virtual host's domain.
    pub domain: String,
    /// Name of the backend.
    pub backend: String,
    /// Number of syncs that administrators have requested.
    pub requests: i64,
    /// Result of the last sync, encoded by the `auth_backends` crate.
    pub report: Option<Vec<u8>>,
}

impl Accounts {
    /// Returns the state of every backend for which a sync has been requested or run.
    #[crate::boxed]
    pub async fn sync_states(&self) -> Result<Vec<BackendSyncState>, StorageError> {
        const SELECT_ALL: &str = "SELECT h.domain, c.source_name, c.requests, c.report FROM source_comparisons c \
                           JOIN hosts h ON h.id = c.host_id";
        let from_row = |row: &Row| {
            Ok(BackendSyncState {
                domain: row.text(0)?,
                backend: row.text(1)?,
                requests: row.int(2)?,
                report: row.maybe_bytes(3)?,
            })
        };
        self.db.rows(SELECT_ALL, args![]).await?.iter().map(from_row).collect()
    }

    /// Requests a sync by incrementing the backend's request counter.
    #[crate::boxed]
    pub async fn request_sync(&self, host: HostId, backend: &str) -> Result<(), StorageError> {
        const REQUEST: Sql = Sql::with_mysql(
            "INSERT INTO source_comparisons (host_id, source_name, requests) VALUES (?, ?, 1) \
             ON CONFLICT (host_id, source_name) DO UPDATE SET requests = source_comparisons.requests + 1",
            "INSERT INTO source_comparisons (host_id, source_name, requests) VALUES (?, ?, 1) \
             ON DUPLICATE KEY UPDATE requests = requests + 1",
        );
        self.db.execute(REQUEST, args![host.get(), backend]).await.map(|_| ())
    }

    /// Stores the result of a sync, replacing the previous one.
    #[crate::boxed]
    pub async fn store_sync_report(&self, host: HostId, backend: &str, report: &[u8]) -> Result<(), StorageError> {
        const UPSERT_REPORT: Sql = Sql::with_mysql(
            "INSERT INTO source_comparisons (host_id, source_name, requests, report) VALUES (?, ?, 0, ?) \
             ON CONFLICT (host_id, source_name) DO UPDATE SET report = excluded.report",
            "INSERT INTO source_comparisons (host_id, source_name, requests, report) VALUES (?, ?, 0, ?) \
             ON DUPLICATE KEY UPDATE report = VALUES(report)",
        );
        self.db
            .execute(UPSERT_REPORT, args![host.get(), backend, report])
            .await
            .map(|_| ())
    }
}
