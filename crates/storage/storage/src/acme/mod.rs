//! ACME (RFC 8555): accounts at certificate authorities, challenges, and in `orders` the state of the orders. Callers
//! encrypt all keys before they are stored here.

mod orders;

use std::sync::Arc;
use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, MAX_PART_BYTES, Sql, args, key};
use crate::{Clock, StorageError};

pub use orders::{AcmeFailure, AcmeOrder};

/// Data for ordering certificates with ACME.
#[derive(Clone)]
pub struct Acme {
    db: Db,
    clock: Arc<dyn Clock>,
}

/// An account at a certificate authority. It starts with the agreement to the terms of service.
#[derive(Clone, PartialEq, Eq)]
pub struct AcmeAccount {
    /// URL of the accepted terms of service; empty if the authority has none.
    pub terms: String,
    /// The administrator who accepted them.
    pub agreed_by: String,
    /// Time of the agreement.
    pub agreed_at: Timestamp,
    /// The account's credentials, encrypted; `None` if the account is not created yet.
    pub sealed_credentials: Option<Vec<u8>>,
}

impl Acme {
    /// Maximum number of open challenges. Authorities set far fewer.
    const CHALLENGES_MAX: i64 = 1000;

    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Reads the account at an authority, which is identified by its directory URL.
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

    /// Stores the agreement to an authority's terms. An existing account stays.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the address of the directory is too long.
    #[crate::boxed]
    pub async fn agree(&self, directory: &str, terms: &str, by: &str) -> Result<(), StorageError> {
        const AGREE: Sql = Sql::differing(
            "INSERT INTO acme_accounts (directory, terms, agreed_by, agreed_at) VALUES (?, ?, ?, ?) ON CONFLICT \
             (directory) DO UPDATE SET terms = excluded.terms, agreed_by = excluded.agreed_by, \
             agreed_at = excluded.agreed_at",
            "INSERT INTO acme_accounts (directory, terms, agreed_by, agreed_at) VALUES (?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE terms = VALUES(terms), agreed_by = VALUES(agreed_by), \
             agreed_at = VALUES(agreed_at)",
        );
        let directory = key(
            StaticText("the address of a directory, in bytes,"),
            directory,
            MAX_PART_BYTES,
        )?;
        let mut tx = self.db.begin().await?;
        crate::certificates::announce_change(&mut tx).await?;
        tx.execute(AGREE, args![directory, terms, by, self.clock.now()]).await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }

    /// Stores the account's credentials, or deletes them if the authority no longer knows the account. Returns `false`
    /// if there is no agreement.
    #[crate::boxed]
    pub async fn keep_credentials(&self, directory: &str, sealed: Option<&[u8]>) -> Result<bool, StorageError> {
        const KEEP: &str = "UPDATE acme_accounts SET sealed_credentials = ? WHERE directory = ?";
        Ok(self.db.execute(KEEP, args![sealed, directory]).await? > 0)
    }

    /// Reads the encrypted credentials of all accounts, sorted by directory URL.
    #[crate::boxed]
    pub async fn credentials(&self) -> Result<Vec<(String, Vec<u8>)>, StorageError> {
        const ALL: &str = "SELECT directory, sealed_credentials FROM acme_accounts \
                           WHERE sealed_credentials IS NOT NULL ORDER BY directory";
        let rows = self.db.rows(ALL, args![]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.bytes(1)?))).collect()
    }

    /// Number of encrypted values: account credentials and keys of stored certificates.
    #[crate::boxed]
    pub async fn count_sealed(&self) -> Result<i64, StorageError> {
        const COUNT: &str = "SELECT (SELECT COUNT(*) FROM acme_accounts WHERE sealed_credentials IS NOT NULL) + \
                             (SELECT COUNT(*) FROM certificates)";
        let row = self.db.row(COUNT, args![]).await?;
        row.map_or(Ok(0), |row| row.int(0))
    }

    /// Stores the response to an HTTP challenge (RFC 8555 §8.3) for `lasts`. All nodes can then answer it.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the token is too long, or 1,000 challenges are open.
    #[crate::boxed]
    pub async fn put_challenge(&self, token: &str, answer: &str, lasts: Duration) -> Result<(), StorageError> {
        const TOKEN_BYTES: usize = 255;
        let token = key(StaticText("a challenge's token, in bytes,"), token, TOKEN_BYTES)?;
        let now = self.clock.now();
        let mut tx = self.db.begin().await?;
        tx.execute("DELETE FROM acme_challenges WHERE expires_at <= ?", args![now])
            .await?;
        tx.execute("DELETE FROM acme_challenges WHERE token = ?", args![token])
            .await?;
        let count = tx.row("SELECT COUNT(*) FROM acme_challenges", args![]).await?;
        if count.map_or(Ok(0), |row| row.int(0))? >= Self::CHALLENGES_MAX {
            return Err(StorageError::TooLarge {
                what: StaticText("the number of challenges"),
                limit: 1000,
            });
        }
        tx.execute(
            "INSERT INTO acme_challenges (token, answer, expires_at) VALUES (?, ?, ?)",
            args![token, answer, now + lasts],
        )
        .await?;
        tx.commit().await
    }

    /// Reads the response to a challenge; `None` if it does not exist or has expired.
    #[crate::boxed]
    pub async fn challenge(&self, token: &str) -> Result<Option<String>, StorageError> {
        const GET: &str = "SELECT answer FROM acme_challenges WHERE token = ? AND expires_at > ?";
        let row = self.db.row(GET, args![token, self.clock.now()]).await?;
        row.map(|row| row.text(0)).transpose()
    }

    /// Deletes a challenge.
    #[crate::boxed]
    pub async fn end_challenge(&self, token: &str) -> Result<(), StorageError> {
        const END: &str = "DELETE FROM acme_challenges WHERE token = ?";
        self.db.execute(END, args![token]).await.map(|_| ())
    }
}
