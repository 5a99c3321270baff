//! Authenticates logins against a host's chain of authentication backends.
//!
//! A password is sent to only one backend, the one responsible for the account. A bearer token is verified by the JWT
//! or OpenID Connect backend that is configured for its issuer. A successful login creates or updates the account.
//!
//! This module also creates accounts on demand, when a stanza is addressed to a backend user who has no account yet.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use auth::{AccountChange, BackendRequirements, Decision, LoginCredential, UNKNOWN_ACCOUNT};
use base::limits::{Bound, Limit, Rate, Unit};
use i18n::{Text, text};
use protocol::{
    Jid,
    sasl::{Failure, FailureCondition},
};
use storage::{Login, LoginFailure};
use tokio::time::timeout;

use crate::{
    BackendError, BackendRegistry, BackendUser, LookupResult,
    accounts::backend_username,
    backend::Backend,
    identity::{IdentityCheck, IdentityMatch},
    issuer::{Claims, Issuer, untrusted_issuer_error},
    registry::{BackendChain, StoredAccount},
};

const LOOKUP_RATE: Rate = Rate::per_second(1, 50);
/// Maximum concurrent recipient lookups. The remaining backend request slots are left for logins.
pub(crate) const LOOKUP_CONCURRENCY: usize = 4;
/// Timeout for a recipient lookup. It is short because the sender's subsequent stanzas wait for the result.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) const LOOKUPS: Limit = Limit {
    name: "source_lookups",
    subject: "Authentication backend lookups for recipients without an account",
    unit: Unit::Count,
    bounds: &[("account or remote domain", Bound::Rate(LOOKUP_RATE))],
    when_exceeded: "Local senders get a temporary error. For remote senders, the recipient is treated as nonexistent.",
};

/// The OAuth scope that grants normal client access (XEP-0493 §3).
const CHAT_SCOPE: &str = "xmpp:client:normal";

#[async_trait]
impl auth::AuthBackends for BackendRegistry {
    fn requirements(&self, host: &str) -> Option<BackendRequirements> {
        self.hosts.load().get(host).map(|chain| BackendRequirements {
            needs_plaintext: chain.0.iter().any(|backend| backend.needs_plaintext()),
            accepts_tokens: chain.0.iter().any(|backend| backend.bearer_token_issuer().is_some()),
        })
    }

    fn has_backend(&self, host: &str, backend: &str) -> bool {
        self.chain(host).by_name(backend).is_some()
    }

    fn token_challenge(&self, host: &str) -> String {
        let mut challenge = serde_json::json!({"status": "invalid_token"});
        if let Some(url) = self
            .chain(host)
            .0
            .iter()
            .find_map(|backend| backend.bearer_token_issuer()?.discovery_url())
        {
            challenge["openid-configuration"] = url.into();
        }
        challenge.to_string()
    }

    fn jid_from_token(&self, host: &str, token: &str) -> Result<Jid, Failure> {
        let chain = self.chain(host);
        let claims = Claims::unverified(token);
        let jid =
            find_issuer(&chain, &claims).and_then(|(backend, issuer)| backend.jid_for(issuer.account_name(&claims)?));
        jid.map_err(|reason| bad_token(&reason))
    }

    async fn decide(&self, jid: &Jid, login: Option<&Login>, credential: LoginCredential<'_>) -> Decision {
        let chain = self.chain(jid.domain());
        let account = login.map(StoredAccount::from);
        let decision = match credential {
            LoginCredential::Password(password, client_ip) => {
                self.log_in(&chain, jid, account.as_ref(), Some((password, client_ip)))
                    .await
            }
            LoginCredential::Verified => self.log_in(&chain, jid, account.as_ref(), None).await,
            LoginCredential::Token(token) => match self.log_in_by_token(&chain, jid, account, token).await {
                Err(BackendError::UserSpecific(reason)) => Ok(Decision::BadToken(bad_token(&reason))),
                result => result.map(Decision::Accepted),
            },
        };
        decision.unwrap_or_else(|error| {
            match error {
                BackendError::UserSpecific(_) => {
                    tracing::info!(target: "sources", account = %jid, %error, "backend failed to verify a login");
                }
                // Outages are logged per backend, so individual logins only need debug level.
                BackendError::Failed(_) => {
                    let account = login.map_or(UNKNOWN_ACCOUNT, |_| jid.as_str());
                    tracing::debug!(target: "sources", %account, %error, "login failed because the backend is unavailable");
                }
            }
            Decision::Unavailable
        })
    }

    async fn has_user(&self, jid: &Jid) -> Option<bool> {
        for backend in self.chain(jid.domain()).password_backends() {
            if backend.has_user(jid).await.ok()? {
                return Some(true);
            }
        }
        Some(false)
    }
}

#[async_trait]
impl router::RecipientProvisioner for BackendRegistry {
    async fn create(&self, recipient: &Jid, rate_limit_key: &str) -> Option<bool> {
        let chain = self.chain(recipient.domain());
        let backends = chain.password_backends();
        if backends.is_empty() {
            return Some(false);
        } else if self.has_outage(recipient.domain()) {
            return None;
        }
        self.lookup_rate
            .try_spend(rate_limit_key, LOOKUP_RATE, Instant::now(), 1)
            .ok()?;
        let lookup = async {
            let _permit = self.lookup_permits.acquire().await;
            self.log_in(&chain, recipient, None, None).await
        };
        let decision = timeout(LOOKUP_TIMEOUT, lookup).await.ok()?.ok()?;
        Some(matches!(decision, Decision::Accepted(_)))
    }
}

impl BackendRegistry {
    /// Authenticates against the backend that is authoritative for `jid`. No other backend receives the password.
    ///
    /// `password` is paired with the client's IP address. If it is `None`, this only checks that the user is active in
    /// the backend.
    async fn log_in(
        &self,
        chain: &BackendChain,
        jid: &Jid,
        account: Option<&StoredAccount>,
        password: Option<(&str, IpAddr)>,
    ) -> Result<Decision, BackendError> {
        let Some(backend) = self
            .authoritative_backend(chain, jid, account)
            .await?
            .filter(|backend| !backend.config.is_local())
        else {
            return Ok(Decision::Local);
        };
        let managed_account = account.filter(|account| account.is_managed_by(backend));
        if !backend.checks_passwords {
            return Ok(
                match (
                    password,
                    managed_account.and_then(|account| account.link.deprovisioned_at),
                ) {
                    (Some(_), _) => Decision::Rejected(LoginFailure::NoPassword),
                    (None, Some(_)) => Decision::Rejected(LoginFailure::NotInBackend),
                    (None, None) => Decision::Accepted(AccountChange::SameCredentials),
                },
            );
        }

        let response = match password {
            Some((password, client_ip)) => {
                backend
                    .check_password(jid, &backend_username(managed_account), password, client_ip)
                    .await?
            }
            None => backend.find(jid, &backend_username(managed_account), None).await?,
        };
        Ok(match response {
            LookupResult::Accepted(user) => match self.provision(backend, jid, account.cloned(), &user).await {
                Err(BackendError::UserSpecific(reason)) => {
                    tracing::info!(target: "sources", account = %jid, source = backend.name(), why = %reason, "rejected a backend identity");
                    Decision::Rejected(LoginFailure::NotInBackend)
                }
                change => Decision::Accepted(change?),
            },
            LookupResult::WrongPassword => Decision::Rejected(LoginFailure::WrongPassword),
            LookupResult::Disabled(_) => Decision::Rejected(LoginFailure::DisabledInBackend),
            LookupResult::Unknown => Decision::Rejected(LoginFailure::NotInBackend),
        })
    }

    /// Returns the backend that decides a login for `jid`.
    ///
    /// This is normally the backend that manages the account. However, a backend earlier in the chain that has the same
    /// user takes precedence and *adopts* the account, becoming its managing backend. An administrator's account is
    /// never adopted this way.
    async fn authoritative_backend<'a>(
        &self,
        chain: &'a BackendChain,
        jid: &Jid,
        account: Option<&StoredAccount>,
    ) -> Result<Option<&'a Backend>, BackendError> {
        let Some(current_backend) = chain.managing_backend(account) else {
            if self.has_admin_role(account).await? {
                return Ok(None);
            }
            for backend in chain.password_backends() {
                if backend.has_user(jid).await? {
                    return Ok(Some(backend));
                }
            }
            return Ok(None);
        };
        for earlier in chain.before(current_backend) {
            if earlier.checks_passwords
                && let Some(LookupResult::Accepted(user) | LookupResult::Disabled(user)) =
                    earlier.find_best_effort(jid).await
                && !self.has_admin_role(account).await?
                && self.may_adopt(earlier, jid, account, &user)
            {
                return Ok(Some(earlier));
            }
        }
        Ok(Some(current_backend))
    }

    /// Returns whether `user` is entitled to `account`, which must not have an administrator role.
    ///
    /// The backend may have an unrelated user whose name happens to map to the same JID. Choosing the backend in that
    /// case would lock out the account's real user and send their password to the wrong place.
    fn may_adopt(&self, backend: &Backend, jid: &Jid, account: Option<&StoredAccount>, user: &BackendUser) -> bool {
        account.is_none_or(|account| {
            self.evaluate_identity(&IdentityCheck::new(backend, jid, account, user), false)
                .is_ok()
        })
    }

    async fn log_in_by_token(
        &self,
        chain: &BackendChain,
        jid: &Jid,
        account: Option<StoredAccount>,
        token: &str,
    ) -> Result<AccountChange, BackendError> {
        let (backend, issuer) = find_issuer(chain, &Claims::unverified(token)).map_err(BackendError::UserSpecific)?;
        let (claims, user) = verify_bearer_token(backend, issuer, token).await?;
        if backend.jid_for(&user.name).as_ref() != Ok(jid) {
            return Err(BackendError::UserSpecific(text!("the token is for another account")));
        }
        let deprovisioned_at = account
            .as_ref()
            .filter(|account| account.is_managed_by(backend))
            .and_then(|account| account.link.deprovisioned_at);
        // A token that was issued before the user was deprovisioned must not reactivate the account.
        if deprovisioned_at.is_some() && claims.time("iat") <= deprovisioned_at {
            return Err(BackendError::UserSpecific(no_active_account_error()));
        }
        self.provision_from_issuer(chain, backend, jid, account, &user).await
    }

    /// Creates or updates the account for a user authenticated by a token issuer. A rejection yields
    /// [`BackendError::UserSpecific`].
    pub(crate) async fn provision_from_issuer(
        &self,
        chain: &BackendChain,
        backend: &Backend,
        jid: &Jid,
        account: Option<StoredAccount>,
        user: &BackendUser,
    ) -> Result<AccountChange, BackendError> {
        let linked_backends = backend
            .issuer()
            .map_or(&[][..], |issuer| &issuer.settings.linked_backends);
        let authoritative = match linked_backends {
            [] => None,
            _ => self.authoritative_backend(chain, jid, account.as_ref()).await?,
        };
        if authoritative
            .is_none_or(|other| other.name() == backend.name() || !linked_backends.contains(&other.config.name))
        {
            self.require_precedence(chain, backend, jid, account.as_ref()).await?;
            return self.provision(backend, jid, account, user).await;
        }
        // The account stays with its current backend, which must also accept the user.
        let (change, current) = match self.log_in(chain, jid, account.as_ref(), None).await? {
            Decision::Local => (AccountChange::SameCredentials, account),
            Decision::Accepted(change) => (change, None),
            _ => return Err(BackendError::UserSpecific(no_active_account_error())),
        };
        Ok(match self.bind_secondary_identity(backend, jid, current, user).await? {
            IdentityMatch::Same | IdentityMatch::First => change,
            IdentityMatch::Replacement => AccountChange::NewCredentials,
        })
    }
}

/// Verifies a bearer token for an XMPP login, and returns its claims and user.
pub(crate) async fn verify_bearer_token(
    backend: &Backend,
    issuer: &Issuer,
    token: &str,
) -> Result<(Claims, BackendUser), BackendError> {
    let verified = issuer.verify(token, &issuer.audience).await;
    if let Err(error @ BackendError::Failed(_)) = &verified {
        backend.record_result(Some(error));
    }
    let claims = verified?;
    // XEP-0493 §3.1: other `xmpp:` scopes do not allow chat. A token with an `events` claim is a logout notification
    // (RFC 8417).
    let is_limited =
        claims.list("scope").iter().any(|scope| scope.starts_with("xmpp:")) && !claims.has("scope", CHAT_SCOPE);
    if is_limited || claims.0.contains_key("events") {
        return Err(BackendError::UserSpecific(text!("the token does not allow chat")));
    }
    let user = issuer.user_from_claims(&claims).map_err(BackendError::UserSpecific)?;
    Ok((claims, user))
}

/// Selects the backend that should verify a token, matching on issuer and preferring a matching audience.
fn find_issuer<'a>(chain: &'a BackendChain, claims: &Claims) -> Result<(&'a Backend, &'a Issuer), Text> {
    let issuers = chain
        .0
        .iter()
        .filter_map(|backend| Some((&**backend, backend.bearer_token_issuer()?)));
    let candidates = issuers.filter(|(_, issuer)| issuer.id == claims.text("iss"));
    candidates
        .min_by_key(|(_, issuer)| !claims.has("aud", &issuer.audience))
        .ok_or_else(untrusted_issuer_error)
}

fn no_active_account_error() -> Text {
    text!("your organization has no active account with this name")
}

fn bad_token(reason: &Text) -> Failure {
    Failure::new(FailureCondition::NotAuthorized, reason.to_string())
}
