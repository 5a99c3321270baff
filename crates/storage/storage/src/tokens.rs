//! FAST tokens (XEP-0484), which let clients log in again without a password.
//!
//! A client has at most two tokens: the one it last used, and a newer, unused one.
//!
//! The `HT-*` SASL mechanisms use the token as a shared key, so the server cannot store just a hash of it. Instead, the
//! database holds a seed from which the `auth` crate derives the token.

use std::fmt;
use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::db::{Db, MAX_PART_BYTES, Row, args, checked_key};
use crate::login_cache::LoginCache;
use crate::{AccountId, ServerClock, StorageError};

/// A token's database ID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenId(i64);

/// A token to be stored.
#[derive(Clone)]
pub struct NewToken {
    /// The token's SASL mechanism, for example `HT-SHA-256-EXPR`.
    pub mechanism: String,
    /// The seed from which the token is derived.
    pub secret: Vec<u8>,
    /// Expiry time.
    pub expires_at: Timestamp,
    /// The account's credentials version as of the login that requested the token.
    pub credentials_version: i64,
    /// [`Login::revocations_version`](crate::Login::revocations_version) at that login.
    pub revocations_version: i64,
}

/// A stored token.
#[derive(Clone, Serialize, Deserialize)]
pub struct Token {
    /// Database ID. Newer tokens have higher IDs.
    pub id: TokenId,
    /// The token's SASL mechanism.
    pub mechanism: String,
    /// The seed from which the token is derived.
    pub secret: Vec<u8>,
    /// Expiry time.
    pub expires_at: Timestamp,
    /// The highest replay counter that the client has sent with this token (XEP-0484 §3.4).
    pub counter: i64,
    /// Creation time.
    pub created_at: Timestamp,
}

impl fmt::Debug for Token {
    /// Omits the secret, to keep it out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("id", &self.id)
            .field("mechanism", &self.mechanism)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for NewToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewToken")
            .field("mechanism", &self.mechanism)
            .finish_non_exhaustive()
    }
}

/// Store for clients' login tokens.
#[derive(Clone)]
pub struct Tokens {
    db: Db,
    clock: Arc<ServerClock>,
    logins: LoginCache,
}

impl Tokens {
    /// Maximum number of tokens per account. Beyond this, the oldest are deleted.
    pub const MAX_PER_ACCOUNT: i64 = 64;

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>, logins: LoginCache) -> Self {
        Self { db, clock, logins }
    }

    /// Stores a new token for a client and deletes its others. The token it just logged in with (`used`) is kept in
    /// case the new one never reaches the client.
    ///
    /// Returns `false` without storing anything if the password has changed or the client has been logged out since the
    /// login.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the client ID is too long, or [`StorageError::Conflict`] if the account
    /// has been deleted.
    #[crate::boxed]
    pub async fn issue(
        &self,
        account: AccountId,
        client: &str,
        token: &NewToken,
        used: Option<TokenId>,
    ) -> Result<bool, StorageError> {
        const ADD: &str = "INSERT INTO tokens (account_id, client, mechanism, secret, expires_at, counter, created_at) \
                           SELECT a.id, ?, ?, ?, ?, 0, ? FROM accounts a WHERE a.id = ? AND NOT EXISTS (SELECT 1 FROM \
                           device_revocations r WHERE r.account_id = a.id AND r.client = ? AND r.version > ?)";
        let client = checked_key(StaticText("the size of the client ID in bytes"), client, MAX_PART_BYTES)?;
        let secret = token.secret.as_slice();
        let now = self.clock.now();

        let mut tx = self.db.begin().await?;
        let version = tx.lock_credentials(account).await?;
        let version = version.ok_or_else(|| StorageError::missing_reference("the account has been deleted"))?;
        if version != token.credentials_version {
            return Ok(false);
        }

        tx.execute(DELETE_OTHERS, args![account, client, used.map_or(0, |used| used.0)])
            .await?;
        let values = args![
            client,
            token.mechanism.as_str(),
            secret,
            token.expires_at,
            now,
            account,
            client,
            token.revocations_version
        ];
        if tx.execute(ADD, values).await? == 0 {
            return Ok(false);
        }

        let excess = tx.row(PRUNE_CUTOFF, args![account, Self::MAX_PER_ACCOUNT]).await?;
        if let Some(newest) = excess.map(|row| row.int(0)).transpose()? {
            tx.execute(
                "DELETE FROM tokens WHERE account_id = ? AND id <= ?",
                args![account, newest],
            )
            .await?;
        }
        tx.commit().await?;
        self.refresh_cache(account, client).await;
        Ok(true)
    }

    /// Caches a client's current tokens, in case its next login happens during a database outage.
    async fn refresh_cache(&self, account: AccountId, client: &str) {
        let generation = self.logins.generation();
        if self.logins.is_for_outages() {
            let tokens = self.find(account, client).await.unwrap_or_default();
            self.logins.insert_tokens(generation, account, client, &tokens);
        }
    }

    /// Returns the client's unexpired tokens, newest first.
    #[crate::boxed]
    pub async fn find(&self, account: AccountId, client: &str) -> Result<Vec<Token>, StorageError> {
        // `+ 0` avoids a backward index scan, which can skip rows on InnoDB (see `db::descending`).
        const FIND: &str = "SELECT id, mechanism, secret, expires_at, counter, created_at FROM tokens \
                            WHERE account_id = ? AND client = ? AND expires_at > ? ORDER BY id + 0 DESC";
        let rows = self.db.rows(FIND, args![account, client, self.clock.now()]).await?;
        rows.iter().filter_map(|row| Token::read(row, 0).transpose()).collect()
    }

    /// Deletes a client's other tokens after it has logged in with `used`.
    #[crate::boxed]
    pub async fn confirm(&self, account: AccountId, client: &str, used: TokenId) -> Result<(), StorageError> {
        self.db.execute(DELETE_OTHERS, args![account, client, used.0]).await?;
        self.refresh_cache(account, client).await;
        Ok(())
    }

    /// Advances a token's replay counter (XEP-0484 §3.4). Returns `false` unless `counter` exceeds all previous values.
    /// If two nodes race with the same value, only one succeeds.
    #[crate::boxed]
    pub async fn advance_counter(
        &self,
        account: AccountId,
        token: TokenId,
        counter: i64,
    ) -> Result<bool, StorageError> {
        const ADVANCE: &str = "UPDATE tokens SET counter = ? WHERE id = ? AND account_id = ? AND counter < ?";
        Ok(self
            .db
            .execute_once(ADVANCE, args![counter, token.0, account, counter])
            .await?
            > 0)
    }

    /// Revokes all of a client's tokens.
    #[crate::boxed]
    pub async fn revoke(&self, account: AccountId, client: &str) -> Result<(), StorageError> {
        const REVOKE: &str = "DELETE FROM tokens WHERE account_id = ? AND client = ?";
        let values = args![account, client];
        self.logins
            .with_invalidation(Some(account), self.db.execute(REVOKE, values))
            .await
            .map(|_| ())
    }

    /// Deletes expired tokens and returns the number deleted.
    #[crate::boxed]
    pub async fn delete_expired(&self) -> Result<u64, StorageError> {
        self.db
            .execute(
                "DELETE FROM tokens WHERE expires_at <= ?",
                args![self.clock.expiry_cutoff()],
            )
            .await
    }
}

const DELETE_OTHERS: &str = "DELETE FROM tokens WHERE account_id = ? AND client = ? AND id <> ?";
const PRUNE_CUTOFF: &str = "SELECT id FROM tokens WHERE account_id = ? ORDER BY id DESC LIMIT 1 OFFSET ?";

impl Token {
    /// Reads the token whose columns start at `first`; `None` if they are NULL.
    pub(crate) fn read(row: &Row, first: usize) -> Result<Option<Self>, StorageError> {
        let Some(id) = row.maybe_int(first)? else {
            return Ok(None);
        };
        Ok(Some(Self {
            id: TokenId(id),
            mechanism: row.text(first + 1)?,
            secret: row.bytes(first + 2)?,
            expires_at: row.time(first + 3)?,
            counter: row.int(first + 4)?,
            created_at: row.time(first + 5)?,
        }))
    }
}
