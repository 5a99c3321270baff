//! API tokens, which give API clients access without an administrator's password.
//!
//! A token acts on behalf of an administrator and never exceeds that account's current permissions. It is deleted along
//! with the account or its role, and is unusable while the account is locked.

use std::net::IpAddr;

use auth::{
    LoginKind,
    admission::{Denial, EntryPoint, Subject},
};
use protocol::Jid;
use storage::{AddApiTokenOutcome, ApiToken, ApiTokens, IntegrationKind};

use super::{
    RoleName,
    administrators::{account_id, to_stored_role},
};
use crate::{
    Role, Services, Success,
    access::Token,
    integrations::Scope,
    lookup::{find_account, parse_account_jid},
    operation::prelude::*,
};

/// Prefix that makes tokens recognizable to humans and secret scanners.
const PREFIX: &str = "hearth_";
const SCOPED_PREFIX: &str = "hearth_scoped_";
const MAX_SCOPES: usize = 50;

/// List API tokens.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListTokens {}

/// All API tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenList {
    /// Tokens, sorted by name.
    pub tokens: Vec<TokenInfo>,
}

/// An API token. Only a hash of its secret is stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Token)]
pub struct TokenInfo {
    /// Unique token name.
    pub name: String,
    /// Administrator on whose behalf the token acts.
    pub owner: String,
    /// Role that the token was created with.
    pub role: RoleName,
    /// Host that the token is restricted to, if the role is `host`.
    pub host: Option<String>,
    /// The token's role, capped by its owner's current role. Null if the token is not valid.
    pub effective_role: Option<RoleName>,
    /// Host that the token is restricted to, if the effective role is `host`.
    pub effective_host: Option<String>,
    /// Scopes that the token is restricted to. If empty, it has all the permissions of its role.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// Whether the token is currently valid. False if it has expired, or its owner is locked or has lost the role.
    pub usable: bool,
    /// Creation time.
    pub created_at: Timestamp,
    /// Expiry time. Null if the token never expires.
    pub expires_at: Option<Timestamp>,
    /// When the token was last used, to the minute. Null if never.
    pub used_at: Option<Timestamp>,
}

impl Operation for ListTokens {
    const NAME: &str = "token.list";
    const ROUTE: Route = Route::get("/tokens");
    const PERMISSION: Permission = Permission::ReadServer;
    const EFFECTS: &[Effect] = &[];
    type Output = TokenList;

    async fn run(self, cx: Call<'_>) -> Result<TokenList, OpsError> {
        let stored = cx.storage.api_tokens().list().await?;
        Ok(TokenList {
            tokens: stored.iter().map(TokenInfo::from_stored).collect(),
        })
    }
}

impl Command for ListTokens {
    fn print(&self, list: &TokenList) -> Printout {
        let headings = ["NAME", "OWNER", "ROLE", "NOW", "EXPIRES", "LAST USED"];
        Printout::table(&list.tokens, headings, |token| {
            let permissions = |role: Role| match (token.scopes.is_empty(), role) {
                (true, role) => role.to_string(),
                (false, Role::Host(host)) => format!("only {} at {host}", token.scopes.join(",")),
                (false, _) => format!("only {}", token.scopes.join(",")),
            };
            [
                token.name.clone(),
                token.owner.clone(),
                permissions(token.role.to_role(token.host.as_deref())),
                match token.current_role() {
                    Some(role) if token.usable => permissions(role),
                    _ => "no permissions".to_owned(),
                },
                token.expires_at.map_or_else(|| "never".to_owned(), format_timestamp),
                or_dash(token.used_at.map(format_timestamp)),
            ]
        })
    }
}

/// Create an API token. A token created with another token belongs to the same administrator and cannot outlive it.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CreateToken {
    /// Unique name: letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// Role to grant. Optional for a scoped token, where `host` restricts the scopes to one host.
    pub role: Option<RoleName>,
    /// Host to restrict the token to. Required for the `host` role.
    pub host: Option<String>,
    /// Scopes to restrict the token to. `send:JID` allows sending messages as that account, `send:*` allows sending as
    /// any account, and `events:FEED` allows reading that feed. Without scopes, the token has the permissions of its
    /// role, which do not include sending messages or reading message bodies.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// Expiry time. If omitted, the token never expires.
    #[serde(default, deserialize_with = "read_time")]
    pub expires_at: Option<Timestamp>,
    /// Administrator on whose behalf the token acts. Defaults to the calling token's owner. Only the local CLI may
    /// specify a different one.
    pub owner: Option<String>,
}

/// A new token with its secret.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct CreatedToken {
    /// The token for `Authorization: Bearer …`. It cannot be retrieved again.
    pub token: String,
    /// The token's metadata.
    #[serde(flatten)]
    pub info: TokenInfo,
}

impl Operation for CreateToken {
    const NAME: &str = "token.add";
    const ROUTE: Route = Route::post("/tokens")
        .body("NewToken")
        .success(Success::Created("/tokens/{name}"));
    const PERMISSION: Permission = Permission::Owner;
    // The new token cannot exceed the caller's role or lifetime.
    const EFFECTS: &[Effect] = &[];
    type Output = CreatedToken;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let role = self.role.map(|role| role.to_role(self.host.as_deref()).to_string());
        let permissions: Vec<_> = role.into_iter().chain(self.scopes.iter().cloned()).collect();
        Some(Entry::new(&self.name).after(permissions.join(", ")))
    }

    async fn run(self, cx: Call<'_>) -> Result<CreatedToken, OpsError> {
        require_future(self.expires_at, cx.now(), "expires_at")?;
        let scopes = validate_scopes(cx, &self.scopes).await?;
        let role = match (self.role, scopes.is_empty()) {
            (None, true) => return Err(OpsError::invalid("role", text!("Choose either a role or scopes."))),
            (Some(RoleName::ReadOnly), false) => {
                return Err(OpsError::invalid(
                    "role",
                    text!("A read-only token cannot have scopes."),
                ));
            }
            (role, _) => role.unwrap_or(RoleName::Owner),
        };
        let role = role.try_to_role(self.host.as_deref())?;
        let expires_at = self.expires_at;
        if !is_valid_name(&self.name) {
            return Err(OpsError::InvalidTokenName);
        }
        // The new token must not outlive the calling one, or a token could renew itself indefinitely.
        if let Some(caller_expiry) = cx.actor.expires_at()
            && expires_at.is_none_or(|requested| requested > caller_expiry)
        {
            return Err(OpsError::TokenOutlivesParent);
        }

        let owner = resolve_owner(cx.actor, &self)?;
        let account = account_id(&cx.storage, &owner).await?;
        let Some(account_role) = cx.storage.administrators().role(account).await? else {
            return Err(OpsError::NotAdministrator(owner));
        };
        if !scopes.is_empty() && account_role != storage::Role::Owner {
            return Err(OpsError::invalid(
                "scopes",
                text!("Only an owner can have a token with scopes."),
            ));
        }

        let token = Token::generate();
        let (prefix, hash) = match scopes.is_empty() {
            true => (PREFIX, token.api_hash()),
            false => (SCOPED_PREFIX, token.scoped_hash()),
        };
        let new = storage::NewApiToken {
            name: self.name,
            account,
            parent: cx.grant_parent().await?,
            role: to_stored_role(cx, &role).await?,
            expires_at,
            scopes,
        };
        match cx.storage.api_tokens().add(&hash, &new).await? {
            AddApiTokenOutcome::Done => {}
            AddApiTokenOutcome::Exists => return Err(OpsError::TokenExists(new.name)),
            AddApiTokenOutcome::TooMany => return Err(OpsError::TooManyTokens(ApiTokens::MAX_TOKENS)),
        }

        let created = cx.storage.api_tokens().by_name(&new.name).await?;
        let created = created.ok_or(OpsError::TokenNotFound(new.name))?;
        tracing::info!(actor = %cx.actor, name = created.name, %role, "API token created");
        Ok(CreatedToken {
            token: format!("{prefix}{}", token.reveal()),
            info: TokenInfo::from_stored(&created),
        })
    }
}

/// Revoke an API token on all nodes, along with the tokens, links and webhooks created with it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RevokeToken {
    /// Token name, as listed.
    pub name: String,
}

impl Operation for RevokeToken {
    const NAME: &str = "token.revoke";
    const ROUTE: Route = Route::delete("/tokens/{name}");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.name).with_log(|actor, _, name| tracing::info!(%actor, name, "API token revoked")))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let is_removed = cx.storage.api_tokens().remove(&self.name).await?;
        is_removed.then_some(()).ok_or(OpsError::TokenNotFound(self.name))
    }
}

impl Command for RevokeToken {
    fn print(&self, (): &()) -> Printout {
        format!("{} revoked", self.name).into()
    }
}

/// An API token authentication failure.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TokenError {
    /// The token is unknown or no longer valid. The two cases are indistinguishable to the client.
    #[error("this token is unknown or no longer valid")]
    Invalid,
    /// The token is unknown, and the client's IP address has already sent too many invalid tokens.
    #[error("too many invalid tokens from this IP address; try again in an hour")]
    TooManyAttempts,
    /// The client failed an admission check.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// A database error.
    #[error(transparent)]
    Failed(OpsError),
}

impl Services {
    /// Authenticates an API token and returns an actor with its effective role.
    ///
    /// Tokens are unguessable, so a valid one is accepted even from an IP address that is locked out.
    ///
    /// # Errors
    /// Fails if the token is invalid or the client is denied admission.
    #[crate::boxed]
    pub async fn authenticate_token(&self, text: &str, from: IpAddr) -> Result<Actor, TokenError> {
        self.authenticate_token_at(EntryPoint::Rest, text, from).await
    }

    /// Like [`Self::authenticate_token`], but applies the admission checks for `entry`.
    #[crate::boxed]
    pub async fn authenticate_token_at(
        &self,
        entry: EntryPoint,
        text: &str,
        from: IpAddr,
    ) -> Result<Actor, TokenError> {
        let admission = self.authenticator.begin_admission(entry, from)?;
        let storage_error = |error: storage::StorageError| TokenError::Failed(error.into());
        let scoped_hash = text
            .strip_prefix(SCOPED_PREFIX)
            .and_then(Token::parse)
            .map(|token| token.scoped_hash());
        let found = match scoped_hash.or_else(|| Some(Token::parse(text.strip_prefix(PREFIX)?)?.api_hash())) {
            Some(hash) => self.storage.api_tokens().find(&hash).await.map_err(storage_error)?,
            None => None,
        };
        let Some(token) = found else {
            if self.authenticator.is_address_blocked(LoginKind::Api, from) {
                return Err(TokenError::TooManyAttempts);
            }
            self.authenticator.count_wrong_secret(LoginKind::Api, from, text);
            return Err(TokenError::Invalid);
        };
        // The token was valid at some point, so a failure from here on does not count toward a lockout.
        let (role, jid) = actor_role(&token).zip(owner_jid(&token)).ok_or(TokenError::Invalid)?;
        let grant = admission
            .admit(Subject::account(&jid, token.is_locked), (jid.clone(), role))
            .await?;
        self.storage.api_tokens().touch(&token).await.map_err(storage_error)?;
        Ok(Actor::api_client(&grant, token.name, token.expires_at))
    }

    /// Returns whether the actor's token still exists with the same permissions. Used during long-running requests.
    ///
    /// `created_at` is the token's creation time, which distinguishes it from a newer token with the same name.
    pub(crate) async fn is_still_valid(&self, actor: &Actor, created_at: Option<Timestamp>) -> Result<bool, OpsError> {
        let Actor::Token { name, role, .. } = actor else {
            return Ok(true);
        };
        let token = self.storage.api_tokens().by_name(name).await?;
        let token = token.filter(|token| Some(token.created_at) == created_at);
        Ok(token.as_ref().and_then(actor_role).as_ref() == Some(role))
    }
}

impl TokenInfo {
    fn from_stored(token: &ApiToken) -> Self {
        let (role, host) =
            RoleName::from_role(&role_from_stored(token.role, token.host.as_deref()).unwrap_or(Role::ReadOnly));
        let (effective_role, effective_host) = effective_role(token).as_ref().map(RoleName::from_role).unzip();
        Self {
            name: token.name.clone(),
            owner: format!("{}@{}", token.localpart, token.domain),
            role,
            host,
            effective_role,
            effective_host: effective_host.flatten(),
            scopes: token.scopes.clone(),
            usable: actor_role(token).is_some(),
            created_at: token.created_at,
            expires_at: token.expires_at,
            used_at: token.used_at,
        }
    }

    /// Returns the token's effective role, or `None` if the token is not valid.
    #[must_use]
    pub fn current_role(&self) -> Option<Role> {
        self.effective_role
            .map(|role| role.to_role(self.effective_host.as_deref()))
    }
}

/// Returns whether `text` is a well-formed unscoped API token.
pub fn is_api_token(text: &str) -> bool {
    text.strip_prefix(PREFIX).and_then(Token::parse).is_some()
}

/// Returns the JID of the administrator who will own the new token.
fn resolve_owner(actor: &Actor, request: &CreateToken) -> Result<String, OpsError> {
    match (actor, &request.owner) {
        (Actor::Local { .. }, Some(owner)) => Ok(parse_account_jid(owner)?.0.to_string()),
        (Actor::Local { .. }, None) => Err(OpsError::TokenWithoutOwner),
        (Actor::Account { jid, .. } | Actor::Token { jid, .. }, None) => Ok(jid.to_string()),
        (Actor::Account { jid, .. } | Actor::Token { jid, .. }, Some(owner)) if *owner == jid.to_string() => {
            Ok(owner.clone())
        }
        (_, Some(owner)) => Err(actor.permission_denied(Text::untranslated(owner))),
    }
}

fn owner_jid(token: &ApiToken) -> Option<Jid> {
    format!("{}@{}", token.localpart, token.domain).parse().ok()
}

/// Validates a token or integration name. Names appear in URLs and the audit log, so spaces and confusable characters
/// are not allowed.
pub(crate) fn is_valid_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=ApiTokens::MAX_NAME_BYTES).contains(&name.len())
        && name.bytes().all(is_allowed)
        && name.bytes().any(|byte| byte.is_ascii_alphanumeric())
}

fn role_from_stored(stored: storage::Role, host: Option<&str>) -> Option<Role> {
    match (stored, host) {
        (storage::Role::Owner, _) => Some(Role::Owner),
        (storage::Role::ReadOnly, _) => Some(Role::ReadOnly),
        (storage::Role::Host(_), host) => host.map(|domain| Role::Host(domain.to_owned())),
    }
}

/// Validates and normalizes scopes, so that a typo is caught now rather than when the token is first used.
async fn validate_scopes(cx: Call<'_>, texts: &[String]) -> Result<Vec<String>, OpsError> {
    if texts.len() > MAX_SCOPES {
        return Err(OpsError::invalid(
            "scopes",
            text!("A token can have at most 50 scopes."),
        ));
    }
    let mut scopes = Vec::new();
    for text in texts {
        let scope: Scope = text.parse().map_err(|reason| OpsError::invalid("scopes", reason))?;
        let missing = match &scope {
            Scope::Send(jid) if find_account(&cx.storage, jid).await?.is_none() => {
                OpsError::AccountNotFound(jid.clone()).text()
            }
            Scope::Events(name)
                if cx
                    .storage
                    .integrations()
                    .get(IntegrationKind::Feed, name)
                    .await?
                    .is_none() =>
            {
                text!("feed {name} not found")
            }
            _ => {
                scopes.push(scope.to_string());
                continue;
            }
        };
        return Err(OpsError::invalid("scopes", missing));
    }
    Ok(scopes)
}

/// Returns the role a token acts with, including its scopes. Unknown scopes from newer versions are ignored.
fn actor_role(token: &ApiToken) -> Option<Role> {
    match effective_role(token)? {
        role if token.scopes.is_empty() => Some(role),
        Role::ReadOnly => None,
        // Scopes can expose message bodies and impersonate users, which only owners may do.
        _ if token.account_role != Some(storage::Role::Owner) => None,
        role => Some(Role::Scoped {
            base_role: Box::new(role),
            scopes: token.scopes.iter().filter_map(|scope| scope.parse().ok()).collect(),
        }),
    }
}

/// Returns a token's effective role, ignoring its scopes.
fn effective_role(token: &ApiToken) -> Option<Role> {
    if token.has_expired || token.is_locked {
        return None;
    }
    let token_role = role_from_stored(token.role, token.host.as_deref())?;
    let owner_role = role_from_stored(token.account_role?, token.account_host.as_deref())?;
    intersection(token_role, owner_role)
}

/// Intersects two roles. Returns `None` if no role represents the result, such as read-only access to one host.
fn intersection(token: Role, account: Role) -> Option<Role> {
    match (token, account) {
        (Role::Owner, role) | (role, Role::Owner) => Some(role),
        (token, account) => (token == account).then_some(token),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(token: &Role, account: &Role, expected: Option<&Role>) {
        assert_eq!(
            intersection(token.clone(), account.clone()).as_ref(),
            expected,
            "{token} of {account}"
        );
    }

    #[test]
    fn token_role_is_capped_by_owner_role() {
        let owner = Role::Owner;
        let reader = Role::ReadOnly;
        let one = Role::Host("one".to_owned());
        let two = Role::Host("two".to_owned());
        for role in [&owner, &reader, &one] {
            check(&owner, role, Some(role));
            check(role, &owner, Some(role));
            check(role, role, Some(role));
        }
        check(&one, &two, None);
        check(&one, &reader, None);
        check(&reader, &one, None);
    }

    #[test]
    fn token_names_are_safe_in_urls_and_logs() {
        for good in ["backup", "CI-2.prod_x", "9", &"x".repeat(64)] {
            assert!(is_valid_name(good), "{good}");
        }
        for bad in ["", ".", "..", "-_", "a b", "a/b", "ä", "a\0", &"x".repeat(65)] {
            assert!(!is_valid_name(bad), "{bad}");
        }
    }
}
