//! Tracks the data already imported from another XMPP server, so that subsequent imports apply only the differences.
//!
//! For each imported entity, such as an account, the importer saves digests of its data under a key. The digests are
//! opaque to this module. In the `imported_records` table, `name` holds the key and `items` holds the digests.

use std::collections::HashMap;

use jiff::Timestamp;

use crate::accounts::prefix_bounds;
use crate::db::{Sql, Value, args, padded_params, repeat_rows};
use crate::{AccountId, HostId, Hosts, StorageError};

impl Hosts {
    /// Loads the digests saved under each key. Unknown keys are omitted from the result.
    #[crate::boxed]
    pub async fn load_import_digests(
        &self,
        host: HostId,
        keys: &[&str],
    ) -> Result<HashMap<String, Vec<u8>>, StorageError> {
        const SELECT_BY_KEYS: &str = concat!(
            "SELECT name, items FROM imported_records WHERE host_id = ? AND name IN (",
            repeat_rows!("?"),
            ")"
        );
        let keys: Vec<_> = keys.iter().map(|key| [Value::from(*key)]).collect();
        let mut found = HashMap::new();
        for chunk in keys.chunks(crate::db::ROWS_PER_STATEMENT) {
            for row in self
                .db
                .rows(
                    SELECT_BY_KEYS,
                    &[&args![host.get()][..], &padded_params(chunk)].concat(),
                )
                .await?
            {
                found.insert(row.text(0)?, row.bytes(1)?);
            }
        }
        Ok(found)
    }

    /// Lists the digest keys that start with `prefix`.
    #[crate::boxed]
    pub async fn list_import_digest_keys(&self, host: HostId, prefix: &str) -> Result<Vec<String>, StorageError> {
        const SELECT_KEYS: &str = "SELECT name FROM imported_records WHERE host_id = ? AND name >= ? AND name < ?";
        let (start, end) = prefix_bounds(prefix);
        let rows = self
            .db
            .rows(SELECT_KEYS, args![host.get(), start.as_str(), end.as_str()])
            .await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Upserts `(key, digests)` entries in one transaction.
    #[crate::boxed]
    pub async fn save_import_digests(&self, host: HostId, entries: &[(String, Vec<u8>)]) -> Result<(), StorageError> {
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO imported_records (host_id, name, items) VALUES (?, ?, ?) \
             ON CONFLICT (host_id, name) DO UPDATE SET items = excluded.items",
            "INSERT INTO imported_records (host_id, name, items) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE items = VALUES(items)",
        );
        let mut tx = self.db.begin().await?;
        for (key, digests) in entries {
            tx.execute(SET, args![host.get(), key.as_str(), digests.as_slice()])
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
