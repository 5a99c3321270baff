//! REST API tokens, valid on every node. Only hashes are stored, so a leaked table grants no access.

use std::sync::Arc;
use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, Row, args, checked_key};
use crate::grants::{GrantHolders, RevocationScope};
use crate::{AccountId, Clock, GrantParent, RevocationEvent, Role, StorageError};

/// Parameters for creating an API token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewApiToken {
    /// Unique name.
    pub name: String,
    /// The account that owns the token.
    pub account: AccountId,
    /// The administrator or API token that creates this token. A token that was created using another token is revoked
    /// along with it.
    pub parent: GrantParent,
    /// The token's role. Effective permissions never exceed the owning account's.
    pub role: Role,
    /// Expiry time; `None` for no expiry.
    pub expires_at: Option<Timestamp>,
    /// Scopes that the token is restricted to. If empty, only the role limits the token.
    pub scopes: Vec<String>,
}

/// A stored token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiToken {
    /// Unique name.
    pub name: String,
    /// Localpart of the owning account.
    pub localpart: String,
    /// Domainpart of the owning account.
    pub domain: String,
    /// The token's role.
    pub role: Role,
    /// Domain of the administered host, if the token's role is [`Role::Host`].
    pub host: Option<String>,
    /// The account's current role; `None` if it is no longer an administrator.
    pub account_role: Option<Role>,
    /// Domain of the administered host, if the account's role is [`Role::Host`].
    pub account_host: Option<String>,
    /// Whether the account is currently locked or denied access by its authentication backend.
    pub is_locked: bool,
    /// Creation time.
    pub created_at: Timestamp,
    /// Expiry time; `None` for no expiry.
    pub expires_at: Option<Timestamp>,
    /// When the token was last used, if ever.
    pub used_at: Option<Timestamp>,
    /// `true` if the token has expired.
    pub has_expired: bool,
    /// Scopes that the token is restricted to. If empty, only the role limits the token.
    pub scopes: Vec<String>,
}

/// Result of adding a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddApiTokenOutcome {
    /// The token was added.
    Done,
    /// The name is already taken.
    Exists,
    /// The [`ApiTokens::MAX_TOKENS`] limit has been reached.
    TooMany,
}

/// Storage handle for API tokens.
#[derive(Clone)]
pub struct ApiTokens {
    db: Db,
    clock: Arc<dyn Clock>,
}

impl ApiTokens {
    /// Maximum number of tokens in total, far above any reasonable use.
    pub const MAX_TOKENS: i64 = 1_000;
    /// Maximum length of a name, in bytes.
    pub const MAX_NAME_BYTES: usize = 64;
    /// Minimum interval between `used_at` updates, to reduce writes.
    const TOUCH_INTERVAL: Duration = Duration::from_mins(1);

    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Adds a token.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the name is too long.
    #[crate::boxed]
    pub async fn add(&self, token_hash: &[u8], token: &NewApiToken) -> Result<AddApiTokenOutcome, StorageError> {
        const ADD: &str = "INSERT INTO api_tokens (name, token_hash, account_id, role, host_id, created_at, expires_at, \
                           parent_token) VALUES (?, ?, ?, ?, ?, ?, ?, ?)";
        const SCOPES: &str = "INSERT INTO api_token_scopes (token_name, scopes) VALUES (?, ?)";
        let name = checked_key(
            StaticText("the size of the token name in bytes"),
            &token.name,
            Self::MAX_NAME_BYTES,
        )?;
        let last = self
            .db
            .row(
                "SELECT name FROM api_tokens ORDER BY name LIMIT 1 OFFSET ?",
                args![Self::MAX_TOKENS - 1],
            )
            .await?;
        if last.is_some() {
            return Ok(AddApiTokenOutcome::TooMany);
        }

        let role = token.role.as_str();
        let host = token.role.host();
        let now = self.clock.now();
        let values = args![
            name,
            token_hash,
            token.account,
            role,
            host,
            now,
            token.expires_at,
            token.parent.token.as_deref()
        ];
        let add = async {
            let mut tx = self.db.begin().await?;
            tx.lock_parent(&token.parent, now).await?;
            tx.execute(ADD, values).await?;
            if !token.scopes.is_empty() {
                let scopes = serde_json::Value::from(token.scopes.clone()).to_string();
                tx.execute(SCOPES, args![name, scopes.as_str()]).await?;
            }
            tx.commit().await
        };
        match add.await {
            Ok(()) => Ok(AddApiTokenOutcome::Done),
            Err(StorageError::Conflict(_)) if self.by_name(name).await?.is_some() => Ok(AddApiTokenOutcome::Exists),
            Err(error) => Err(error),
        }
    }

    /// Reads all tokens, sorted by name.
    #[crate::boxed]
    pub async fn list(&self) -> Result<Vec<ApiToken>, StorageError> {
        let rows = self
            .db
            .rows(select!("ORDER BY t.name LIMIT ?"), args![Self::MAX_TOKENS])
            .await?;
        let now = self.clock.now();
        rows.iter().map(|row| ApiToken::read(row, now)).collect()
    }

    /// Finds a token by name.
    #[crate::boxed]
    pub async fn by_name(&self, name: &str) -> Result<Option<ApiToken>, StorageError> {
        let row = self.db.row(select!("WHERE t.name = ?"), args![name]).await?;
        row.map(|row| ApiToken::read(&row, self.clock.now())).transpose()
    }

    /// Finds a token by hash, even if it has expired or its account has lost its role.
    #[crate::boxed]
    pub async fn find(&self, token_hash: &[u8]) -> Result<Option<ApiToken>, StorageError> {
        let row = self
            .db
            .row(select!("WHERE t.token_hash = ?"), args![token_hash])
            .await?;
        row.map(|row| ApiToken::read(&row, self.clock.now())).transpose()
    }

    /// Updates the token's last-used time, at most once per `TOUCH_INTERVAL`.
    #[crate::boxed]
    pub async fn touch(&self, token: &ApiToken) -> Result<(), StorageError> {
        let now = self.clock.now();
        if token.used_at.is_some_and(|used| now - Self::TOUCH_INTERVAL < used) {
            return Ok(());
        }
        self.db
            .execute(
                "UPDATE api_tokens SET used_at = ? WHERE name = ?",
                args![now, token.name.as_str()],
            )
            .await
            .map(|_| ())
    }

    /// Applies [`RevocationEvent::TokenRevoked`] to a token and its descendants. Returns `false` if it does not exist.
    #[crate::boxed]
    pub async fn remove(&self, name: &str) -> Result<bool, StorageError> {
        const OWNER: &str = "SELECT account_id FROM api_tokens WHERE name = ?";
        const CHILDREN: &str = "SELECT name FROM api_tokens WHERE account_id = ? AND parent_token = ?";
        let mut tx = self.db.begin().await?;
        let Some(row) = tx.row(OWNER, args![name]).await? else {
            return Ok(false);
        };
        let account = row.account(0)?;

        let mut pending = vec![name.to_owned()];
        while let Some(name) = pending.pop() {
            tx.revoke_within(
                GrantHolders::Account(account),
                RevocationEvent::TokenRevoked,
                RevocationScope::Token(&name),
            )
            .await?;
            for child in tx.rows(CHILDREN, args![account, name.as_str()]).await? {
                pending.push(child.text(0)?);
            }
        }
        tx.commit().await.map(|()| true)
    }
}

macro_rules! select {
    ($which:literal) => {
        concat!(
            "SELECT t.name, a.localpart, h.domain, t.role, t.host_id, o.domain, d.role, d.host_id, p.domain, a.locked, \
             a.locked_until, t.created_at, t.expires_at, t.used_at, a.left_source_at, s.scopes \
             FROM api_tokens t LEFT JOIN api_token_scopes s ON s.token_name = t.name \
             JOIN accounts a ON a.id = t.account_id JOIN hosts h ON h.id = a.host_id \
             LEFT JOIN hosts o ON o.id = t.host_id LEFT JOIN administrators d ON d.account_id = t.account_id \
             LEFT JOIN hosts p ON p.id = d.host_id ",
            $which
        )
    };
}
use select;

impl ApiToken {
    fn read(row: &Row, now: Timestamp) -> Result<Self, StorageError> {
        let expires_at = row.maybe_time(12)?;
        let account_role = match row.maybe_text(6)? {
            Some(_) => Some(Role::read(row, 6)?),
            None => None,
        };
        let scopes = row.maybe_text(15)?.map(|json| serde_json::from_str(&json)).transpose();
        let scopes = scopes.map_err(|_| StorageError::corrupt("invalid API token scopes"))?;
        Ok(Self {
            scopes: scopes.unwrap_or_default(),
            name: row.text(0)?,
            localpart: row.text(1)?,
            domain: row.text(2)?,
            role: Role::read(row, 3)?,
            host: row.maybe_text(5)?,
            account_role,
            account_host: row.maybe_text(8)?,
            is_locked: row.maybe_int(14)?.is_some()
                || row.flag(9)? && row.maybe_time(10)?.is_none_or(|until| now < until),
            created_at: row.time(11)?,
            expires_at,
            used_at: row.maybe_time(13)?,
            has_expired: expires_at.is_some_and(|end| end <= now),
        })
    }
}
