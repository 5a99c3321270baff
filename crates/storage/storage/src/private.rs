//! XEP-0049: Private XML Storage. Clients store one element per name and namespace.

use i18n::StaticText;

use crate::db::{Db, MAX_PART_BYTES, Sql, args, checked_key};
use crate::{AccountId, StorageError};

/// Store for accounts' private XML.
#[derive(Clone)]
pub struct PrivateXml {
    db: Db,
}

impl PrivateXml {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Reads the XML stored under this name and namespace.
    #[crate::boxed]
    pub async fn get(&self, account: AccountId, name: &str, namespace: &str) -> Result<Option<Vec<u8>>, StorageError> {
        const GET: &str = "SELECT xml FROM private_xml WHERE account_id = ? AND namespace = ? AND name = ?";
        let row = self.db.row(GET, args![account, namespace, name]).await?;
        row.map(|row| row.bytes(0)).transpose()
    }

    /// Returns all of an account's elements as `(name, namespace, xml)`.
    #[crate::boxed]
    pub async fn all(&self, account: AccountId) -> Result<Vec<(String, String, Vec<u8>)>, StorageError> {
        const ALL: &str = "SELECT name, namespace, xml FROM private_xml WHERE account_id = ? ORDER BY namespace, name";
        let rows = self.db.rows(ALL, args![account]).await?;
        rows.iter()
            .map(|row| Ok((row.text(0)?, row.text(1)?, row.bytes(2)?)))
            .collect()
    }

    /// Stores the XML under this name and namespace. `max_bytes` limits the account's total private XML.
    #[crate::boxed]
    pub async fn set(
        &self,
        account: AccountId,
        name: &str,
        namespace: &str,
        xml: &[u8],
        max_bytes: usize,
    ) -> Result<(), StorageError> {
        self.set_all(account, &[(name, namespace, xml)], max_bytes).await
    }

    /// Stores several `(name, namespace, xml)` elements atomically.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if a name is too long or the account's total would exceed `max_bytes`.
    #[crate::boxed]
    pub async fn set_all(
        &self,
        account: AccountId,
        elements: &[(&str, &str, &[u8])],
        max_bytes: usize,
    ) -> Result<(), StorageError> {
        const SET: Sql = Sql::with_mysql(
            "INSERT INTO private_xml (account_id, namespace, name, xml) VALUES (?, ?, ?, ?) \
             ON CONFLICT (account_id, namespace, name) DO UPDATE SET xml = excluded.xml",
            "INSERT INTO private_xml (account_id, namespace, name, xml) VALUES (?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE xml = VALUES(xml)",
        );
        const SIZE: Sql = Sql::with_mysql(
            "SELECT CAST(COALESCE(SUM(LENGTH(xml)), 0) AS bigint) FROM private_xml WHERE account_id = ?",
            "SELECT CAST(COALESCE(SUM(LENGTH(xml)), 0) AS SIGNED) FROM private_xml WHERE account_id = ?",
        );
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        for (name, namespace, xml) in elements {
            let name = checked_key(
                StaticText("the size of the element name in bytes"),
                name,
                MAX_PART_BYTES,
            )?;
            let namespace = checked_key(
                StaticText("the size of the element namespace in bytes"),
                namespace,
                MAX_PART_BYTES,
            )?;
            tx.execute(SET, args![account, namespace, name, *xml]).await?;
        }
        let size = tx.row(SIZE, args![account]).await?.map_or(Ok(0), |row| row.int(0))?;
        if usize::try_from(size).unwrap_or(usize::MAX) > max_bytes {
            return Err(StorageError::TooLarge {
                what: StaticText("the size of the account's private XML in bytes"),
                limit: max_bytes,
            });
        }
        tx.commit().await
    }
}
