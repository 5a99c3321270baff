//! Tracks the data already imported from another XMPP server, so that subsequent imports apply only the differences.
//!
//! The importer stores this state as named *import records*, whose contents are opaque to this module.

use std::collections::HashMap;

use jiff::Timestamp;

use crate::accounts::prefix_bounds;
use crate::db::{Sql, Value, args, padded_params, repeat_rows};
use crate::{AccountId, HostId, Hosts, StorageError};

impl Hosts {
    /// Reads the named import records, omitting any that do not exist.
    #[crate::boxed]
    pub async fn import_records(&self, host: HostId, names: &[&str]) -> Result<HashMap<String, Vec<u8>>, StorageError> {
        const BY_NAMES: &str = concat!(
            "SELECT name, items FROM imported_records WHERE host_id = ? AND name IN (",
            repeat_rows!("?"),
            ")"
        );
        let names: Vec<_> = names.iter().map(|name| [Value::from(*name)]).collect();
        let mut found = HashMap::new();
        for chunk in names.chunks(crate::db::ROWS_PER_STATEMENT) {
            for row in self
                .db
                .rows(BY_NAMES, &[&args![host.get()][..], &padded_params(chunk)].concat())
                .await?
            {
                found.insert(row.text(0)?, row.bytes(1)?);
            }
        }
        Ok(found)
    }

    /// Lists the import record names that start with `prefix`.
    #[crate::boxed]
    pub async fn import_record_names(&self, host: HostId, prefix: &str) -> Result<Vec<String>, StorageError> {
        const NAMES: &str = "SELECT name FROM imported_records WHERE host_id = ? AND name >= ? AND name < ?";
        let (first, end) = prefix_bounds(prefix);
        let rows = self
            .db
            .rows(NAMES, args![host.get(), first.as_str(), end.as_str()])
            .await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Upserts `(name, contents)` import records in one transaction.
    #[crate::boxed]
    pub async fn put_import_records(&self, host: HostId, records: &[(String, Vec<u8>)]) -> Result<(), StorageError> {
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO imported_records (host_id, name, items) VALUES (?, ?, ?) \
             ON CONFLICT (host_id, name) DO UPDATE SET items = excluded.items",
            "INSERT INTO imported_records (host_id, name, items) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE items = VALUES(items)",
        );
        let mut tx = self.db.begin().await?;
        for (name, items) in records {
            tx.execute(SET, args![host.get(), name.as_str(), items.as_slice()])
                .await?;
        }
        tx.commit().await
    }

    /// Sets imported accounts' creation and last logout times to those from the old server, where known. Each entry in
    /// `times` is `(account, [created, last logout])`.
    #[crate::boxed]
    pub async fn backdate_accounts(&self, times: &[(AccountId, [Option<Timestamp>; 2])]) -> Result<(), StorageError> {
        const SET: &str = "UPDATE accounts SET created_at = COALESCE(?, created_at), \
                           last_logout = COALESCE(last_logout, ?), welcomed = 1 WHERE id = ?";
        let mut tx = self.db.begin().await?;
        for (account, [created, logout]) in times {
            tx.execute(SET, args![*created, *logout, *account]).await?;
        }
        tx.commit().await
    }
}
