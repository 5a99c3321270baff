//! Single sign-on (SSO) state: users' sign-ons with identity providers, and used authorization codes.

use std::time::Duration;

use jiff::Timestamp;

use crate::db::{Row, Sql, args};
use crate::grants::{GrantHolders, RevocationScope};
use crate::{AccountId, Accounts, HostId, RevocationEvent, StorageError};

/// How long used codes are retained to detect replays. RFC 6749 §4.1.2 recommends a maximum code lifetime of ten
/// minutes.
const CODE_RETENTION: Duration = Duration::from_hours(1);

/// A user's sign-on with an identity provider.
#[derive(Clone, PartialEq, Eq)]
pub struct SsoRecord {
    /// The user's local account.
    pub account: AccountId,
    /// Encrypted refresh token for revalidating the user, if the provider issued one.
    pub refresh_token: Option<Vec<u8>>,
    /// When the provider last confirmed the user.
    pub confirmed_at: Timestamp,
}

impl Accounts {
    /// Records that a provider has just confirmed a user. If `refresh_token` is `None`, the existing token is kept.
    #[crate::boxed]
    pub async fn confirm_sso(
        &self,
        account: AccountId,
        provider: &str,
        refresh_token: Option<&[u8]>,
    ) -> Result<(), StorageError> {
        const PUT: Sql = Sql::with_mysql(
            "INSERT INTO sign_ons (account_id, source_name, refresh_token, confirmed_at) VALUES (?, ?, ?, ?) \
             ON CONFLICT (account_id, source_name) DO UPDATE SET confirmed_at = excluded.confirmed_at, \
             refresh_token = COALESCE(excluded.refresh_token, sign_ons.refresh_token)",
            "INSERT INTO sign_ons (account_id, source_name, refresh_token, confirmed_at) VALUES (?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE confirmed_at = VALUES(confirmed_at), \
             refresh_token = COALESCE(VALUES(refresh_token), refresh_token)",
        );
        self.db
            .execute(PUT, args![account, provider, refresh_token, self.clock.now()])
            .await
            .map(|_| ())
    }

    /// Returns a page of a provider's sign-ons, ordered by account ID.
    #[crate::boxed]
    pub async fn sso_records(
        &self,
        host: HostId,
        provider: &str,
        after: AccountId,
        limit: u32,
    ) -> Result<Vec<SsoRecord>, StorageError> {
        const PAGE: &str = "SELECT s.account_id, s.refresh_token, s.confirmed_at FROM sign_ons s \
                            JOIN accounts a ON a.id = s.account_id \
                            WHERE a.host_id = ? AND s.source_name = ? AND s.account_id > ? ORDER BY s.account_id LIMIT ?";
        let read = |row: &Row| {
            Ok(SsoRecord {
                account: row.account(0)?,
                refresh_token: row.maybe_bytes(1)?,
                confirmed_at: row.time(2)?,
            })
        };
        let rows = self
            .db
            .rows(PAGE, args![host.get(), provider, after, i64::from(limit)])
            .await?;
        rows.iter().map(read).collect()
    }

    /// Returns whether `record` still holds the user's current refresh token, which a new sign-on replaces.
    #[crate::boxed]
    pub async fn is_current_sso_record(&self, record: &SsoRecord, provider: &str) -> Result<bool, StorageError> {
        const TOKEN: &str = "SELECT refresh_token FROM sign_ons WHERE account_id = ? AND source_name = ?";
        let row = self.db.row(TOKEN, args![record.account, provider]).await?;
        Ok(row.map(|row| row.maybe_bytes(0)).transpose()?.as_ref() == Some(&record.refresh_token))
    }

    /// Deletes a user's sign-on with a provider and applies [`RevocationEvent::SsoEnded`].
    #[crate::boxed]
    pub async fn end_sso(&self, account: AccountId, provider: &str) -> Result<(), StorageError> {
        const DELETE: &str = "DELETE FROM sign_ons WHERE account_id = ? AND source_name = ?";
        let change = async {
            let mut tx = self.db.begin().await?;
            tx.revoke_within(
                GrantHolders::Account(account),
                RevocationEvent::SsoEnded,
                RevocationScope::Provider(provider),
            )
            .await?;
            tx.execute(DELETE, args![account, provider]).await?;
            tx.commit().await
        };
        self.logins.with_invalidation(Some(account), change).await
    }

    /// Marks an authorization code, given as its SHA-256 hash, as used. Returns `false` if it was already used on any
    /// node.
    #[crate::boxed]
    pub async fn use_sso_code(&self, code_hash: &[u8]) -> Result<bool, StorageError> {
        const USE: &str = "INSERT INTO sign_on_codes (code_hash, used_at) VALUES (?, ?)";
        match self.db.execute_once(USE, args![code_hash, self.clock.now()]).await {
            Err(StorageError::Conflict(_)) => Ok(false),
            added => added.map(|_| true),
        }
    }

    /// Deletes used codes that are past their retention period and returns the number deleted.
    #[crate::boxed]
    pub async fn delete_old_sso_codes(&self) -> Result<u64, StorageError> {
        const OLD: &str = "DELETE FROM sign_on_codes WHERE used_at < ?";
        self.db.execute(OLD, args![self.clock.cutoff(CODE_RETENTION)]).await
    }
}
