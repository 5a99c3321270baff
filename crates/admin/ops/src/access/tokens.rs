//! API tokens: access for programs without an administrator's password.
//!
//! A token acts for an administrator and never has more permissions than that account has at the moment. It is deleted
//! with the account or its role, and does not work while the account is locked.

use std::net::IpAddr;

use auth::{
    LoginKind,
    admission::{Denial, EntryPoint, Subject},
};
use protocol::Jid;
use storage::{ApiToken, ApiTokenAdded, ApiTokens, IntegrationKind};

use super::{
    RoleName,
    administrators::{account_id, stored_role},
};
use crate::{
    Role, Services, Success,
    access::Token,
    integrations::Scope,
    lookup::{account_address, find_account},
    operation::prelude::*,
};

/// Prefix of all tokens. It helps people and secret scanners to recognise one.
const PREFIX: &str = "hearth_";
/// Prefix of those with scopes.
const SCOPED_PREFIX: &str = "hearth_scoped_";
const SCOPES_MAX: usize = 50;

/// List the tokens.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListTokens {}

/// All tokens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct TokenList {
    /// The tokens, by name.
    pub tokens: Vec<TokenInfo>,
}

/// A token. Its secret is not stored, only a hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Token)]
pub struct TokenInfo {
    /// Its name.
    pub name: String,
    /// The administrator that it acts for.
    pub owner: String,
    /// The role that it was created with.
    pub role: RoleName,
    /// The host, for the role `host`.
    pub host: Option<String>,
    /// Its role now, limited by the role of its owner. None if it is not valid.
    pub effective_role: Option<RoleName>,
    /// The host, for the effective role `host`.
    pub effective_host: Option<String>,
    /// The only things that it may do. Empty: all that its role may.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// Whether it is valid now. It is not if it has expired, or if its owner is locked or has lost the role.
    pub usable: bool,
    /// Creation time.
    pub created_at: Timestamp,
    /// Expiry time. None: it does not expire.
    pub expires_at: Option<Timestamp>,
    /// Last use, to the minute. None: never.
    pub used_at: Option<Timestamp>,
}

impl Operation for ListTokens {
    const NAME: &str = "token.list";
    const ROUTE: Route = Route::get("/tokens");
    const NEEDS: Needs = Needs::Server;
    const EFFECTS: &[Effect] = &[];
    type Output = TokenList;

    async fn run(self, cx: Call<'_>) -> Result<TokenList, OpsError> {
        let stored = cx.storage.api_tokens().list().await?;
        Ok(TokenList {
            tokens: stored.iter().map(TokenInfo::of).collect(),
        })
    }
}

impl Command for ListTokens {
    fn print(&self, list: &TokenList) -> Printout {
        let headings = ["NAME", "OWNER", "ROLE", "NOW", "EXPIRES", "LAST USED"];
        Printout::table(&list.tokens, headings, |token| {
            let rights = |role: Role| match (token.scopes.is_empty(), role) {
                (true, role) => role.to_string(),
                (false, Role::Host(host)) => format!("only {} at {host}", token.scopes.join(",")),
                (false, _) => format!("only {}", token.scopes.join(",")),
            };
            [
                token.name.clone(),
                token.owner.clone(),
                rights(token.role.on(token.host.as_deref())),
                token
                    .role_now()
                    .filter(|_| token.usable)
                    .map_or_else(|| "no rights".to_owned(), rights),
                token.expires_at.map_or_else(|| "never".to_owned(), time_text),
                or_dash(token.used_at.map(time_text)),
            ]
        })
    }
}

/// Create a token, for the same administrator as the calling token. It cannot expire later than that one.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct CreateToken {
    /// Unique name: letters, digits, `-`, `_` and `.`.
    pub name: String,
    /// Its role. A token with scopes needs none; with `host`, its scopes hold for that host only.
    pub role: Option<RoleName>,
    /// The host, for the role `host`.
    pub host: Option<String>,
    /// The only things that it may do: `send:ADDRESS` sends messages as that account, `send:*` for any account, and
    /// `events:FEED` reads that feed. Default: all that its role may, which is neither sending nor reading texts.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// Expiry time. None: it does not expire.
    #[serde(default, deserialize_with = "read_time")]
    pub expires_at: Option<Timestamp>,
    /// The administrator that it acts for. Default: the one of the calling token. Only the command line on the server
    /// may name another one.
    pub owner: Option<String>,
}

/// A new token with its secret.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct CreatedToken {
    /// The token for `Authorization: Bearer …`. It is returned only this once.
    pub token: String,
    /// Everything else about it.
    #[serde(flatten)]
    pub info: TokenInfo,
}

impl Operation for CreateToken {
    const NAME: &str = "token.add";
    const ROUTE: Route = Route::post("/tokens")
        .body("NewToken")
        .success(Success::Created("/tokens/{name}"));
    const NEEDS: Needs = Needs::Owner;
    // The new token cannot exceed the caller's role or lifetime.
    const EFFECTS: &[Effect] = &[];
    type Output = CreatedToken;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let role = self.role.map(|role| role.on(self.host.as_deref()).to_string());
        let rights: Vec<_> = role.into_iter().chain(self.scopes.iter().cloned()).collect();
        Some(Entry::of(&self.name).after(rights.join(", ")))
    }

    async fn run(self, cx: Call<'_>) -> Result<CreatedToken, OpsError> {
        in_future(self.expires_at, cx.now(), "expires_at")?;
        let scopes = checked_scopes(cx, &self.scopes).await?;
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
        let (role, expires_at) = (role.with(self.host.as_deref())?, self.expires_at);
        if !is_name(&self.name) {
            return Err(OpsError::TokenName);
        }
        // Otherwise a token could extend its own lifetime without end.
        if let Some(end) = cx.actor.ends_at()
            && expires_at.is_none_or(|requested| requested > end)
        {
            return Err(OpsError::TokenOutlives);
        }
        let owner = owner(cx.actor, &self)?;
        let account = account_id(&cx.storage, &owner).await?;
        let Some(account_role) = cx.storage.administrators().role(account).await? else {
            return Err(OpsError::NoAdministrator(owner));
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
            parent: cx.parent().await?,
            role: stored_role(cx, &role).await?,
            expires_at,
            scopes,
        };
        match cx.storage.api_tokens().add(&hash, &new).await? {
            ApiTokenAdded::Done => {}
            ApiTokenAdded::Exists => return Err(OpsError::TokenExists(new.name)),
            ApiTokenAdded::TooMany => return Err(OpsError::TooManyTokens(ApiTokens::MAX_TOKENS)),
        }
        let made = cx.storage.api_tokens().by_name(&new.name).await?;
        let made = made.ok_or(OpsError::NoToken(new.name))?;
        tracing::info!(actor = %cx.actor, name = made.name, %role, "a token was created");
        Ok(CreatedToken {
            token: format!("{prefix}{}", token.reveal()),
            info: TokenInfo::of(&made),
        })
    }
}

/// Revoke a token on every server, together with the tokens, links and webhooks that were created with it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RevokeToken {
    /// Name from the list.
    pub name: String,
}

impl Operation for RevokeToken {
    const NAME: &str = "token.revoke";
    const ROUTE: Route = Route::delete("/tokens/{name}");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.name).logged(|actor, _, name| tracing::info!(%actor, name, "a token was revoked")))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let is_removed = cx.storage.api_tokens().remove(&self.name).await?;
        is_removed.then_some(()).ok_or(OpsError::NoToken(self.name))
    }
}

impl Command for RevokeToken {
    fn print(&self, (): &()) -> Printout {
        format!("{} is revoked", self.name).into()
    }
}

/// Reason why a token was refused.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TokenError {
    /// Unknown token, or one that is no longer valid. The client does not learn which.
    #[error("this token is unknown or no longer valid")]
    Wrong,
    /// An unknown token, after many others from this address.
    #[error("too many wrong tokens came from this address; try again in an hour")]
    TooManyAttempts,
    /// The client was not admitted.
    #[error(transparent)]
    Denied(#[from] Denial),
    /// The database failed.
    #[error(transparent)]
    Failed(OpsError),
}

impl Services {
    /// Returns the actor of a token with its effective role. A token cannot be guessed, so a valid one works even if many
    /// wrong ones came from the same address.
    ///
    /// # Errors
    /// If the token is not valid, or the client is not admitted.
    #[crate::boxed]
    pub async fn token_actor(&self, text: &str, from: IpAddr) -> Result<Actor, TokenError> {
        self.token_actor_at(EntryPoint::Rest, text, from).await
    }

    /// [`Self::token_actor`] with the barriers of `entry`.
    #[crate::boxed]
    pub async fn token_actor_at(&self, entry: EntryPoint, text: &str, from: IpAddr) -> Result<Actor, TokenError> {
        let arrival = self.authenticator.arrive(entry, from)?;
        let failed = |error: storage::StorageError| TokenError::Failed(error.into());
        let scoped = text
            .strip_prefix(SCOPED_PREFIX)
            .and_then(Token::read)
            .map(|token| token.scoped_hash());
        let found = match scoped.or_else(|| Some(Token::read(text.strip_prefix(PREFIX)?)?.api_hash())) {
            Some(hash) => self.storage.api_tokens().find(&hash).await.map_err(failed)?,
            None => None,
        };
        let Some(token) = found else {
            if self.authenticator.is_address_blocked(LoginKind::Api, from) {
                return Err(TokenError::TooManyAttempts);
            }
            self.authenticator.count_wrong_secret(LoginKind::Api, from, text);
            return Err(TokenError::Wrong);
        };
        // The token was correct once, so this does not count as an attack.
        let (role, jid) = actor_role(&token).zip(owner_of(&token)).ok_or(TokenError::Wrong)?;
        let grant = arrival
            .admit(Subject::account(&jid, token.is_locked), (jid.clone(), role))
            .await?;
        self.storage.api_tokens().touch(&token).await.map_err(failed)?;
        Ok(Actor::program(&grant, token.name, token.expires_at))
    }

    /// Whether the token of an actor still has the same rights, for a request that lasts.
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
    fn of(token: &ApiToken) -> Self {
        let (role, host) = RoleName::of(&role(token.role, token.host.as_deref()).unwrap_or(Role::ReadOnly));
        let (effective_role, effective_host) = effective_role(token).as_ref().map(RoleName::of).unzip();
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

    /// The role that the token has now. `None` if it is not valid.
    #[must_use]
    pub fn role_now(&self) -> Option<Role> {
        self.effective_role.map(|role| role.on(self.effective_host.as_deref()))
    }
}

/// Whether a text has the format of an API token without scopes.
pub fn is_api_token(text: &str) -> bool {
    text.strip_prefix(PREFIX).and_then(Token::read).is_some()
}

/// Address of the administrator that the token acts for.
fn owner(actor: &Actor, request: &CreateToken) -> Result<String, OpsError> {
    match (actor, &request.owner) {
        (Actor::Local { .. }, Some(owner)) => Ok(account_address(owner)?.0.to_string()),
        (Actor::Local { .. }, None) => Err(OpsError::TokenWithoutOwner),
        (Actor::Account { jid, .. } | Actor::Token { jid, .. }, None) => Ok(jid.to_string()),
        (Actor::Account { jid, .. } | Actor::Token { jid, .. }, Some(owner)) if *owner == jid.to_string() => {
            Ok(owner.clone())
        }
        (_, Some(owner)) => Err(actor.denied(Text::untranslated(owner))),
    }
}

fn owner_of(token: &ApiToken) -> Option<Jid> {
    format!("{}@{}", token.localpart, token.domain).parse().ok()
}

/// Checks the name of a token or of an integration. Names are part of URLs and of the audit log, so they have no spaces or similar-looking
/// characters.
pub(crate) fn is_name(name: &str) -> bool {
    let is_part = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    (1..=ApiTokens::MAX_NAME_BYTES).contains(&name.len())
        && name.bytes().all(is_part)
        && name.bytes().any(|byte| byte.is_ascii_alphanumeric())
}

fn role(stored: storage::Role, host: Option<&str>) -> Option<Role> {
    match (stored, host) {
        (storage::Role::Owner, _) => Some(Role::Owner),
        (storage::Role::ReadOnly, _) => Some(Role::ReadOnly),
        (storage::Role::Host(_), host) => host.map(|domain| Role::Host(domain.to_owned())),
    }
}

/// Scopes in their normal form. One with a typing error would only show when the program runs.
async fn checked_scopes(cx: Call<'_>, texts: &[String]) -> Result<Vec<String>, OpsError> {
    if texts.len() > SCOPES_MAX {
        return Err(OpsError::invalid("scopes", text!("A token has at most 50 scopes.")));
    }
    let mut scopes = Vec::new();
    for text in texts {
        let scope: Scope = text.parse().map_err(|why| OpsError::invalid("scopes", why))?;
        let missing = match &scope {
            Scope::Send(jid) if find_account(&cx.storage, jid).await?.is_none() => {
                OpsError::NoAccount(jid.clone()).text()
            }
            Scope::Events(name)
                if cx
                    .storage
                    .integrations()
                    .get(IntegrationKind::Feed, name)
                    .await?
                    .is_none() =>
            {
                text!("there is no feed {name}")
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

/// The role with which a token acts. Scopes of later versions give it nothing.
fn actor_role(token: &ApiToken) -> Option<Role> {
    match effective_role(token)? {
        role if token.scopes.is_empty() => Some(role),
        Role::ReadOnly => None,
        // Scopes can reveal message bodies and send in other people's names, which no lesser role may.
        _ if token.account_role != Some(storage::Role::Owner) => None,
        role => Some(Role::Program {
            within: Box::new(role),
            scopes: token.scopes.iter().filter_map(|scope| scope.parse().ok()).collect(),
        }),
    }
}

/// Effective role of a token, apart from its scopes.
fn effective_role(token: &ApiToken) -> Option<Role> {
    if token.has_expired || token.is_locked {
        return None;
    }
    let own = role(token.role, token.host.as_deref())?;
    let account = role(token.account_role?, token.account_host.as_deref())?;
    intersection(own, account)
}

/// Intersection of two roles. None if no role describes it: there is none for reading a single host.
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
    fn token_role_is_limited_by_the_role_of_its_owner() {
        let (owner, reader) = (Role::Owner, Role::ReadOnly);
        let (one, two) = (Role::Host("one".to_owned()), Role::Host("two".to_owned()));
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
            assert!(is_name(good), "{good}");
        }
        for bad in ["", ".", "..", "-_", "a b", "a/b", "ä", "a\0", &"x".repeat(65)] {
            assert!(!is_name(bad), "{bad}");
        }
    }
}
