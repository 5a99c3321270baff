//! Single sign-on: the people who have logged in at a provider, and the codes that they came with.

use std::time::Duration;

use jiff::Timestamp;

use crate::db::{Row, Sql, args};
use crate::grants::{Extent, Holders};
use crate::{AccountId, Accounts, HostId, RevocationEvent, StorageError};

/// Time for which a used code is remembered. RFC 6749 §4.1.2 recommends that a code lives ten minutes at most.
const CODE_MEMORY: Duration = Duration::from_hours(1);

/// A person who has logged in at a provider.
#[derive(Clone, PartialEq, Eq)]
pub struct SignOn {
    /// The account.
    pub account: AccountId,
    /// Encrypted token with which the provider is asked about the person, if it has given one.
    pub refresh_token: Option<Vec<u8>>,
    /// Last time at which the provider knew the person.
    pub confirmed_at: Timestamp,
}

impl Accounts {
    /// Notes that a provider knows a person now. Without a new `refresh_token`, the earlier one stays.
    #[crate::boxed]
    pub async fn confirm_sign_on(
        &self,
        account: AccountId,
        source: &str,
        refresh_token: Option<&[u8]>,
    ) -> Result<(), StorageError> {
        const PUT: Sql = Sql::differing(
            "INSERT INTO sign_ons (account_id, source_name, refresh_token, confirmed_at) VALUES (?, ?, ?, ?) \
             ON CONFLICT (account_id, source_name) DO UPDATE SET confirmed_at = excluded.confirmed_at, \
             refresh_token = COALESCE(excluded.refresh_token, sign_ons.refresh_token)",
            "INSERT INTO sign_ons (account_id, source_name, refresh_token, confirmed_at) VALUES (?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE confirmed_at = VALUES(confirmed_at), \
             refresh_token = COALESCE(VALUES(refresh_token), refresh_token)",
        );
        self.db
            .execute(PUT, args![account, source, refresh_token, self.clock.now()])
            .await
            .map(|_| ())
    }

    /// Reads a page of the people of a provider, in the order of their accounts.
    #[crate::boxed]
    pub async fn sign_ons(
        &self,
        host: HostId,
        source: &str,
        after: AccountId,
        limit: u32,
    ) -> Result<Vec<SignOn>, StorageError> {
        const PAGE: &str = "SELECT s.account_id, s.refresh_token, s.confirmed_at FROM sign_ons s \
                            JOIN accounts a ON a.id = s.account_id \
                            WHERE a.host_id = ? AND s.source_name = ? AND s.account_id > ? ORDER BY s.account_id LIMIT ?";
        let read = |row: &Row| {
            Ok(SignOn {
                account: row.account(0)?,
                refresh_token: row.maybe_bytes(1)?,
                confirmed_at: row.time(2)?,
            })
        };
        let rows = self
            .db
            .rows(PAGE, args![host.get(), source, after, i64::from(limit)])
            .await?;
        rows.iter().map(read).collect()
    }

    /// Whether this is still the refresh token of a person. A new sign-on replaces it.
    #[crate::boxed]
    pub async fn is_current_sign_on(&self, sign_on: &SignOn, source: &str) -> Result<bool, StorageError> {
        const TOKEN: &str = "SELECT refresh_token FROM sign_ons WHERE account_id = ? AND source_name = ?";
        let row = self.db.row(TOKEN, args![sign_on.account, source]).await?;
        Ok(row.map(|row| row.maybe_bytes(0)).transpose()?.as_ref() == Some(&sign_on.refresh_token))
    }

    /// Forgets a person's sign-on at a provider. This is a [`RevocationEvent::SignOnEnded`].
    #[crate::boxed]
    pub async fn end_sign_on(&self, account: AccountId, source: &str) -> Result<(), StorageError> {
        const FORGET: &str = "DELETE FROM sign_ons WHERE account_id = ? AND source_name = ?";
        let change = async {
            let mut tx = self.db.begin().await?;
            tx.revoke_within(
                Holders::Account(account),
                RevocationEvent::SignOnEnded,
                Extent::Provider(source),
            )
            .await?;
            tx.execute(FORGET, args![account, source]).await?;
            tx.commit().await
        };
        self.logins.changing(Some(account), change).await
    }

    /// Notes the use of the authorization code with this SHA-256. Returns `false` if it was used before, on any server.
    #[crate::boxed]
    pub async fn use_sign_on_code(&self, code_hash: &[u8]) -> Result<bool, StorageError> {
        const USE: &str = "INSERT INTO sign_on_codes (code_hash, used_at) VALUES (?, ?)";
        match self.db.execute_once(USE, args![code_hash, self.clock.now()]).await {
            Err(StorageError::Conflict(_)) => Ok(false),
            added => added.map(|_| true),
        }
    }

    /// Forgets old codes, and returns their number.
    #[crate::boxed]
    pub async fn delete_old_sign_on_codes(&self) -> Result<u64, StorageError> {
        const OLD: &str = "DELETE FROM sign_on_codes WHERE used_at < ?";
        self.db.execute(OLD, args![self.clock.cutoff(CODE_MEMORY)]).await
    }
}
