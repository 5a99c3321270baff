//! ACME (RFC 8555) state: CA accounts, HTTP challenges and orders.
//!
//! Callers encrypt all keys before storing them here.

mod orders;

use std::sync::Arc;
use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, MAX_PART_BYTES, Sql, args, checked_key};
use crate::{Clock, StorageError};

pub use orders::{AcmeFailure, AcmeOrder};

/// Storage handle for ACME accounts, challenges and orders.
#[derive(Clone)]
pub struct Acme {
    db: Db,
    clock: Arc<dyn Clock>,
}

/// An account with a CA. The record is created when an administrator accepts the terms of service.
#[derive(Clone, PartialEq, Eq)]
pub struct AcmeAccount {
    /// URL of the accepted terms of service, or empty if the CA has none.
    pub terms: String,
    /// The administrator who accepted the terms.
    pub agreed_by: String,
    /// When the terms were accepted.
    pub agreed_at: Timestamp,
    /// Encrypted account credentials, or `None` until the account is registered with the CA.
    pub sealed_credentials: Option<Vec<u8>>,
}

impl Acme {
    /// Maximum number of pending challenges, far more than CAs issue in practice.
    const MAX_CHALLENGES: i64 = 1000;

    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Reads the account for the CA with the given directory URL.
    #[crate::boxed]
    pub async fn account(&self, directory: &str) -> Result<Option<AcmeAccount>, StorageError> {
        const GET: &str =
            "SELECT terms, agreed_by, agreed_at, sealed_credentials FROM acme_accounts WHERE directory = ?";
        let Some(row) = self.db.row(GET, args![directory]).await? else {
            return Ok(None);
        };
        Ok(Some(AcmeAccount {
            terms: row.text(0)?,
            agreed_by: row.text(1)?,
            agreed_at: row.time(2)?,
            sealed_credentials: row.maybe_bytes(3)?,
        }))
    }

    /// Records acceptance of a CA's terms of service, keeping any existing credentials.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the directory URL is too long.
    #[crate::boxed]
    pub async fn accept_terms(&self, directory: &str, terms: &str, accepted_by: &str) -> Result<(), StorageError> {
        const AGREE: Sql = Sql::with_mysql(
            "INSERT INTO acme_accounts (directory, terms, agreed_by, agreed_at) VALUES (?, ?, ?, ?) ON CONFLICT \
             (directory) DO UPDATE SET terms = excluded.terms, agreed_by = excluded.agreed_by, \
             agreed_at = excluded.agreed_at",
            "INSERT INTO acme_accounts (directory, terms, agreed_by, agreed_at) VALUES (?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE terms = VALUES(terms), agreed_by = VALUES(agreed_by), \
             agreed_at = VALUES(agreed_at)",
        );
        let directory = checked_key(
            StaticText("the size of the directory URL in bytes"),
            directory,
            MAX_PART_BYTES,
        )?;
        let mut tx = self.db.begin().await?;
        crate::certificates::announce_change(&mut tx).await?;
        tx.execute(AGREE, args![directory, terms, accepted_by, self.clock.now()])
            .await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }

    /// Stores the account's credentials. Pass `None` to clear them when the CA no longer recognizes the account.
    ///
    /// Returns `false` if the terms have not been accepted.
    #[crate::boxed]
    pub async fn set_credentials(&self, directory: &str, sealed: Option<&[u8]>) -> Result<bool, StorageError> {
        const SET: &str = "UPDATE acme_accounts SET sealed_credentials = ? WHERE directory = ?";
        Ok(self.db.execute(SET, args![sealed, directory]).await? > 0)
    }

    /// Reads the encrypted credentials of all accounts, sorted by directory URL.
    #[crate::boxed]
    pub async fn credentials(&self) -> Result<Vec<(String, Vec<u8>)>, StorageError> {
        const ALL: &str = "SELECT directory, sealed_credentials FROM acme_accounts \
                           WHERE sealed_credentials IS NOT NULL ORDER BY directory";
        let rows = self.db.rows(ALL, args![]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.bytes(1)?))).collect()
    }

    /// Counts the encrypted account credentials and certificate private keys.
    #[crate::boxed]
    pub async fn count_sealed(&self) -> Result<i64, StorageError> {
        const COUNT: &str = "SELECT (SELECT COUNT(*) FROM acme_accounts WHERE sealed_credentials IS NOT NULL) + \
                             (SELECT COUNT(*) FROM certificates)";
        let row = self.db.row(COUNT, args![]).await?;
        row.map_or(Ok(0), |row| row.int(0))
    }

    /// Stores an HTTP challenge response (RFC 8555 §8.3) so that any node can serve it until it expires.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the token is too long or 1,000 challenges are already pending.
    #[crate::boxed]
    pub async fn put_challenge(&self, token: &str, response: &str, ttl: Duration) -> Result<(), StorageError> {
        const TOKEN_BYTES: usize = 255;
        let token = checked_key(
            StaticText("the size of the challenge token in bytes"),
            token,
            TOKEN_BYTES,
        )?;
        let now = self.clock.now();
        let mut tx = self.db.begin().await?;
        tx.execute("DELETE FROM acme_challenges WHERE expires_at <= ?", args![now])
            .await?;
        tx.execute("DELETE FROM acme_challenges WHERE token = ?", args![token])
            .await?;
        let count = tx.row("SELECT COUNT(*) FROM acme_challenges", args![]).await?;
        if count.map_or(Ok(0), |row| row.int(0))? >= Self::MAX_CHALLENGES {
            return Err(StorageError::TooLarge {
                what: StaticText("the number of challenges"),
                limit: 1000,
            });
        }
        tx.execute(
            "INSERT INTO acme_challenges (token, answer, expires_at) VALUES (?, ?, ?)",
            args![token, response, now + ttl],
        )
        .await?;
        tx.commit().await
    }

    /// Reads a challenge response. Returns `None` if the token is unknown or has expired.
    #[crate::boxed]
    pub async fn challenge(&self, token: &str) -> Result<Option<String>, StorageError> {
        const GET: &str = "SELECT answer FROM acme_challenges WHERE token = ? AND expires_at > ?";
        let row = self.db.row(GET, args![token, self.clock.now()]).await?;
        row.map(|row| row.text(0)).transpose()
    }

    /// Deletes a challenge, if it exists.
    #[crate::boxed]
    pub async fn delete_challenge(&self, token: &str) -> Result<(), StorageError> {
        const DELETE: &str = "DELETE FROM acme_challenges WHERE token = ?";
        self.db.execute(DELETE, args![token]).await.map(|_| ())
    }
}
