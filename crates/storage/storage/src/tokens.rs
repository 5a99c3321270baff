//! XEP-0484: tokens with which clients log in again without their password.
//!
//! A client has at most two tokens: the last one that it has used, and a newer one that it has not used yet. The
//! hashed-token mechanisms need the token on the server, like any shared key. The crate `auth` stores only a seed for
//! it.

use std::fmt;
use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::db::{Db, MAX_PART_BYTES, Row, args, key};
use crate::login_cache::LoginCache;
use crate::{AccountId, ServerClock, StorageError};

/// The id of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TokenId(i64);

/// A token to be stored.
#[derive(Clone)]
pub struct NewToken {
    /// The token's mechanism, for example `HT-SHA-256-EXPR`.
    pub mechanism: String,
    /// The seed from which the token is derived.
    pub secret: Vec<u8>,
    /// Expiry time.
    pub expires_at: Timestamp,
    /// Version of the account's credentials at the login that requested the token.
    pub credentials_version: i64,
    /// [`Login::revocations_version`](crate::Login::revocations_version) at that login.
    pub revocations_version: i64,
}

/// A stored token.
#[derive(Clone, Serialize, Deserialize)]
pub struct Token {
    /// The id.
    pub id: TokenId,
    /// The token's mechanism.
    pub mechanism: String,
    /// The seed from which the token is derived.
    pub secret: Vec<u8>,
    /// Expiry time.
    pub expires_at: Timestamp,
    /// The highest counter that the client has sent.
    pub counter: i64,
    /// Creation time.
    pub created_at: Timestamp,
}

impl fmt::Debug for Token {
    /// Leaves out the secret: it must not reach a log.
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

/// The tokens of all clients.
#[derive(Clone)]
pub struct Tokens {
    db: Db,
    clock: Arc<ServerClock>,
    logins: LoginCache,
}

impl Tokens {
    /// Maximum number of tokens per account. Above it, the oldest ones are deleted.
    pub const MAX_PER_ACCOUNT: i64 = 64;

    pub(crate) fn new(db: Db, clock: Arc<ServerClock>, logins: LoginCache) -> Self {
        Self { db, clock, logins }
    }

    /// Stores a new token for a client. Deletes the client's other tokens, except `used`, with which it has just logged
    /// in. If the new token never reaches the client, it can still use the old one. Returns `false` and stores nothing
    /// if the password was changed or the client was logged out since the login.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the client's id is too long. [`StorageError::Conflict`] if the account has been
    /// deleted.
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
        let client = key(StaticText("the client's id, in bytes,"), client, MAX_PART_BYTES)?;
        let secret = token.secret.as_slice();
        let now = self.clock.now();
        let mut tx = self.db.begin().await?;
        let version = tx.lock_credentials(account).await?;
        let version = version.ok_or_else(|| StorageError::gone("the account has been deleted"))?;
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
        let surplus = tx.row(SURPLUS, args![account, Self::MAX_PER_ACCOUNT]).await?;
        if let Some(newest) = surplus.map(|row| row.int(0)).transpose()? {
            tx.execute(
                "DELETE FROM tokens WHERE account_id = ? AND id <= ?",
                args![account, newest],
            )
            .await?;
        }
        tx.commit().await?;
        self.remember(account, client).await;
        Ok(true)
    }

    /// Remembers the present tokens of a client, because its next login may come during an outage.
    async fn remember(&self, account: AccountId, client: &str) {
        let generation = self.logins.generation();
        if self.logins.is_for_outages() {
            let tokens = self.find(account, client).await.unwrap_or_default();
            self.logins.insert_tokens(generation, account, client, &tokens);
        }
    }

    /// Reads the client's valid tokens, the newest first.
    #[crate::boxed]
    pub async fn find(&self, account: AccountId, client: &str) -> Result<Vec<Token>, StorageError> {
        const FIND: &str = "SELECT id, mechanism, secret, expires_at, counter, created_at FROM tokens \
                            WHERE account_id = ? AND client = ? AND expires_at > ? ORDER BY id + 0 DESC";
        let rows = self.db.rows(FIND, args![account, client, self.clock.now()]).await?;
        rows.iter().filter_map(|row| Token::read(row, 0).transpose()).collect()
    }

    /// Deletes all other tokens of a client, after it has logged in with `used`.
    #[crate::boxed]
    pub async fn confirm(&self, account: AccountId, client: &str, used: TokenId) -> Result<(), StorageError> {
        self.db.execute(DELETE_OTHERS, args![account, client, used.0]).await?;
        self.remember(account, client).await;
        Ok(())
    }

    /// XEP-0484 §3.4: stores a counter if it is greater than all earlier ones; otherwise returns `false`. If two nodes
    /// get the same counter at the same time, only one call returns `true`.
    #[crate::boxed]
    pub async fn advance(&self, account: AccountId, token: TokenId, counter: i64) -> Result<bool, StorageError> {
        const ADVANCE: &str = "UPDATE tokens SET counter = ? WHERE id = ? AND account_id = ? AND counter < ?";
        Ok(self
            .db
            .execute_once(ADVANCE, args![counter, token.0, account, counter])
            .await?
            > 0)
    }

    /// Revokes the tokens of one client.
    #[crate::boxed]
    pub async fn revoke(&self, account: AccountId, client: &str) -> Result<(), StorageError> {
        const REVOKE: &str = "DELETE FROM tokens WHERE account_id = ? AND client = ?";
        let values = args![account, client];
        self.logins
            .changing(Some(account), self.db.execute(REVOKE, values))
            .await
            .map(|_| ())
    }

    /// Deletes expired tokens and returns their number.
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
const SURPLUS: &str = "SELECT id FROM tokens WHERE account_id = ? ORDER BY id DESC LIMIT 1 OFFSET ?";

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
