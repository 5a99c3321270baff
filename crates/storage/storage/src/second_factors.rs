//! Two-factor authentication (2FA) state for administrators: TOTP secrets and recovery codes. The `ops` crate generates
//! and verifies the codes.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use crate::db::{Db, Transaction, args};
use crate::{AccountId, Clock, StorageError};

/// An account's TOTP enrollment.
#[derive(Clone, PartialEq, Eq)]
pub struct SecondFactor {
    /// The TOTP secret in its stored form.
    pub secret: Vec<u8>,
    /// When enrollment began.
    pub created_at: Timestamp,
    /// When the user confirmed enrollment with a first code, or `None` if not yet confirmed. Logins require a code from
    /// then on.
    pub confirmed_at: Option<Timestamp>,
    /// TOTP time step of the last used code.
    pub last_step: i64,
    /// End of the lockout. All attempts are rejected until then.
    pub retry_at: Timestamp,
    /// Number of unused recovery codes.
    pub recovery_codes: u32,
}

/// Store for 2FA enrollments and recovery codes.
#[derive(Clone)]
pub struct SecondFactors {
    db: Db,
    clock: Arc<dyn Clock>,
}

impl SecondFactors {
    /// Number of failed attempts that triggers a lockout.
    pub const MAX_ATTEMPTS: i64 = 5;
    /// Lockout duration. At this rate, brute-forcing a six-digit code takes years even if the password is known.
    pub const LOCKOUT: Duration = Duration::from_mins(15);

    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Returns an account's enrollment, whether or not it is confirmed.
    #[crate::boxed]
    pub async fn get(&self, account: AccountId) -> Result<Option<SecondFactor>, StorageError> {
        const GET: &str = "SELECT secret, confirmed_at, last_step, retry_at, (SELECT COUNT(*) FROM recovery_codes r \
                           WHERE r.account_id = f.account_id), made_at FROM second_factors f WHERE f.account_id = ?";
        let Some(row) = self.db.row(GET, args![account]).await? else {
            return Ok(None);
        };
        Ok(Some(SecondFactor {
            secret: row.bytes(0)?,
            created_at: row.time(5)?,
            confirmed_at: row.maybe_time(1)?,
            last_step: row.int(2)?,
            retry_at: row.time(3)?,
            recovery_codes: u32::try_from(row.int(4)?).unwrap_or(u32::MAX),
        }))
    }

    /// Returns every account's stored TOTP secret, ordered by account.
    #[crate::boxed]
    pub async fn secrets(&self) -> Result<Vec<(AccountId, Vec<u8>)>, StorageError> {
        const ALL: &str = "SELECT account_id, secret FROM second_factors ORDER BY account_id";
        let rows = self.db.rows(ALL, args![]).await?;
        rows.iter()
            .map(|row| Ok((AccountId::new(row.int(0)?), row.bytes(1)?)))
            .collect()
    }

    /// Begins enrollment with a new secret, replacing any unconfirmed one. Returns `false` if the account already has a
    /// confirmed secret.
    #[crate::boxed]
    pub async fn begin_enrollment(&self, account: AccountId, secret: &[u8]) -> Result<bool, StorageError> {
        const ADD: &str = "INSERT INTO second_factors (account_id, secret, made_at, last_step, attempts, retry_at) \
                           VALUES (?, ?, ?, 0, 0, 0)";
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        tx.execute(
            "DELETE FROM second_factors WHERE account_id = ? AND confirmed_at IS NULL",
            args![account],
        )
        .await?;
        let confirmed = tx
            .row(
                "SELECT account_id FROM second_factors WHERE account_id = ?",
                args![account],
            )
            .await?;
        if confirmed.is_some() {
            return Ok(false);
        }
        tx.execute(ADD, args![account, secret, self.clock.now()]).await?;
        tx.commit().await?;
        Ok(true)
    }

    /// Completes enrollment once the code for `step` has been verified, and stores the recovery codes. Subsequent
    /// logins require a code. Returns `false` if `secret` is not awaiting confirmation.
    #[crate::boxed]
    pub async fn confirm(
        &self,
        account: AccountId,
        secret: &[u8],
        step: i64,
        code_hashes: &[[u8; 32]],
    ) -> Result<bool, StorageError> {
        const CONFIRM: &str = "UPDATE second_factors SET confirmed_at = ?, last_step = ?, attempts = 0, retry_at = 0 \
                               WHERE account_id = ? AND secret = ? AND confirmed_at IS NULL";
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        let now = self.clock.now();
        if tx.execute(CONFIRM, args![now, step, account, secret]).await? == 0 {
            return Ok(false);
        }
        put_recovery_codes(&mut tx, account, code_hashes).await?;
        tx.commit().await?;
        Ok(true)
    }

    /// Records an attempt, or returns `false` during a lockout. Call this before verifying the code, so that concurrent
    /// attempts cannot exceed the limit.
    #[crate::boxed]
    pub async fn record_attempt(&self, account: AccountId) -> Result<bool, StorageError> {
        const ATTEMPT: &str = "UPDATE second_factors SET retry_at = CASE WHEN attempts >= ? THEN ? ELSE 0 END, \
                               attempts = attempts + 1 WHERE account_id = ? AND retry_at <= ?";
        let now = self.clock.now();
        let values = args![Self::MAX_ATTEMPTS - 1, now + Self::LOCKOUT, account, now];
        Ok(self.db.execute(ATTEMPT, values).await? > 0)
    }

    /// Marks a TOTP time step as used. Returns `false` if this or a later step has already been used.
    #[crate::boxed]
    pub async fn use_step(&self, account: AccountId, step: i64) -> Result<bool, StorageError> {
        const USE: &str = "UPDATE second_factors SET last_step = ?, attempts = 0, retry_at = 0 \
                           WHERE account_id = ? AND last_step < ? AND confirmed_at IS NOT NULL";
        Ok(self.db.execute(USE, args![step, account, step]).await? > 0)
    }

    /// Consumes a single-use recovery code. Returns `false` if no code matches `hash`.
    #[crate::boxed]
    pub async fn use_recovery_code(&self, account: AccountId, hash: &[u8]) -> Result<bool, StorageError> {
        const USE: &str = "DELETE FROM recovery_codes WHERE account_id = ? AND code_hash = ?";
        const RESET_ATTEMPTS: &str = "UPDATE second_factors SET attempts = 0, retry_at = 0 WHERE account_id = ?";
        let mut tx = self.db.begin().await?;
        if tx.execute(USE, args![account, hash]).await? == 0 {
            return Ok(false);
        }
        tx.execute(RESET_ATTEMPTS, args![account]).await?;
        tx.commit().await?;
        Ok(true)
    }

    /// Replaces the recovery codes. Returns `false` if there is no confirmed second factor.
    #[crate::boxed]
    pub async fn replace_recovery_codes(
        &self,
        account: AccountId,
        code_hashes: &[[u8; 32]],
    ) -> Result<bool, StorageError> {
        const CONFIRMED: &str =
            "SELECT account_id FROM second_factors WHERE account_id = ? AND confirmed_at IS NOT NULL";
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        if tx.row(CONFIRMED, args![account]).await?.is_none() {
            return Ok(false);
        }
        put_recovery_codes(&mut tx, account, code_hashes).await?;
        tx.commit().await?;
        Ok(true)
    }

    /// Deletes the second factor and its recovery codes. Returns `false` if there was none.
    #[crate::boxed]
    pub async fn remove(&self, account: AccountId) -> Result<bool, StorageError> {
        let mut tx = self.db.begin().await?;
        let removed = tx
            .execute("DELETE FROM second_factors WHERE account_id = ?", args![account])
            .await?;
        tx.execute("DELETE FROM recovery_codes WHERE account_id = ?", args![account])
            .await?;
        tx.commit().await?;
        Ok(removed > 0)
    }
}

async fn put_recovery_codes(
    tx: &mut Transaction,
    account: AccountId,
    code_hashes: &[[u8; 32]],
) -> Result<(), StorageError> {
    tx.execute("DELETE FROM recovery_codes WHERE account_id = ?", args![account])
        .await?;
    for hash in code_hashes {
        tx.execute(
            "INSERT INTO recovery_codes (account_id, code_hash) VALUES (?, ?)",
            args![account, hash.as_slice()],
        )
        .await?;
    }
    Ok(())
}
