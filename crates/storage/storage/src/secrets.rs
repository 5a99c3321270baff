//! Deployment-wide random secrets, generated once and shared by all nodes.

use i18n::StaticText;

use crate::StorageError;
use crate::db::{Db, MAX_PART_BYTES, Sql, args, checked_key};

/// Store for named secrets, such as the key used to derive fake salts for unknown users.
#[derive(Clone)]
pub struct Secrets {
    db: Db,
}

impl Secrets {
    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Returns a secret, creating it with `generate` if necessary. If several nodes race, all of them get the value
    /// that was stored first.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the name is too long.
    pub async fn get_or_create(&self, name: &str, generate: impl FnOnce() -> Vec<u8>) -> Result<Vec<u8>, StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO secrets (name, value) VALUES (?, ?) ON CONFLICT (name) DO NOTHING",
            "INSERT INTO secrets (name, value) VALUES (?, ?) ON DUPLICATE KEY UPDATE name = name",
        );
        if let Some(secret) = self.get(name).await? {
            return Ok(secret);
        }
        let secret = generate();
        self.db
            .execute(
                ADD,
                args![
                    checked_key(StaticText("the size of the secret name in bytes"), name, MAX_PART_BYTES)?,
                    secret.as_slice()
                ],
            )
            .await?;
        let stored = self.get(name).await?;
        stored.ok_or_else(|| StorageError::corrupt("secret not found immediately after creation"))
    }

    /// Deletes a secret if it has this value. Returns `false` otherwise.
    #[crate::boxed]
    pub async fn compare_and_delete(&self, name: &str, value: &[u8]) -> Result<bool, StorageError> {
        const DELETE: &str = "DELETE FROM secrets WHERE name = ? AND value = ?";
        Ok(self.db.execute(DELETE, args![name, value]).await? > 0)
    }

    /// Returns whether any login tokens (XEP-0484) or SSO refresh tokens are stored. Both depend on the encryption key.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn has_dependent_tokens(&self) -> Result<bool, StorageError> {
        const LOGIN: &str = "SELECT account_id FROM tokens LIMIT 1";
        const REFRESH: &str = "SELECT account_id FROM sign_ons WHERE refresh_token IS NOT NULL LIMIT 1";
        Ok(self.db.row(LOGIN, args![]).await?.is_some() || self.db.row(REFRESH, args![]).await?.is_some())
    }

    /// Reads a secret; `None` if it does not exist.
    #[crate::boxed]
    pub async fn get(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
        let row = self
            .db
            .row("SELECT value FROM secrets WHERE name = ?", args![name])
            .await?;
        row.map(|row| row.bytes(0)).transpose()
    }
}
