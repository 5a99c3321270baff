//! Delegates logins to authentication backends such as LDAP.
//!
//! The `auth_backends` crate implements the backends and determines which one is authoritative for an account. A
//! backend-managed account cannot log in with a locally stored password.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use protocol::Jid;
use protocol::sasl::{Failure, FailureCondition};
use storage::{AccountId, BackendLink, Login, LoginFailure};

use crate::PasswordError;
use crate::account_lookup::{AccountLookup, FoundAccount};
use crate::authenticator::{Authenticator, Inner};
use crate::exchange::Exchange;

/// The authentication backends configured for all hosts.
#[async_trait]
pub trait AuthBackends: Send + Sync + 'static {
    /// Returns the combined requirements of a host's backends, or `None` if it has no backends.
    fn requirements(&self, host: &str) -> Option<BackendRequirements>;

    /// Returns whether the host has a backend with this name.
    fn has_backend(&self, host: &str, backend: &str) -> bool;

    /// Returns the JSON error challenge that directs a client to the token issuer (RFC 7628 §3.2.2).
    fn token_challenge(&self, host: &str) -> String;

    /// Extracts the account JID from a bearer token without verifying the token.
    ///
    /// # Errors
    /// Fails if the token is not from one of the host's issuers or has no account name claim.
    fn jid_from_token(&self, host: &str, token: &str) -> Result<Jid, Failure>;

    /// Authenticates a login, creating or updating the account on success. `login` is the existing account, if any.
    async fn decide(&self, jid: &Jid, login: Option<&Login>, credential: LoginCredential<'_>) -> Decision;

    /// Returns whether any backend has a user with this JID, or `None` if a backend is unavailable.
    async fn has_user(&self, jid: &Jid) -> Option<bool>;
}

/// Backend requirements that determine which SASL mechanisms a host offers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct BackendRequirements {
    /// Whether a backend needs the plaintext password, which rules out SCRAM.
    pub needs_plaintext: bool,
    /// Whether a backend accepts bearer tokens.
    pub accepts_tokens: bool,
}

/// The credential presented by a client.
#[derive(Clone, Copy)]
pub enum LoginCredential<'a> {
    /// The password exactly as typed, and the client's IP address.
    Password(&'a str, IpAddr),
    /// A JWT bearer token.
    Token(&'a str),
    /// A credential that was already verified locally: a FAST token, client certificate or device password.
    Verified,
}

/// The result of checking a login against a host's backends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// No backend manages the account, so the locally stored keys apply.
    Local,
    /// The client may log in.
    Accepted(AccountChange),
    /// The login is denied. The reason is only shown to administrators.
    Rejected(LoginFailure),
    /// The bearer token is invalid. The reason is sent to the client.
    BadToken(Failure),
    /// A backend or the database is unavailable.
    Unavailable,
}

/// Effect of an accepted login on the stored account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountChange {
    /// Existing logins remain valid.
    SameCredentials,
    /// The account was just created, or its backend or password changed. Any FAST tokens are revoked.
    NewCredentials,
}

impl Authenticator {
    /// Installs the authentication backends. Call this once, before the first login.
    pub fn set_backends(&self, backends: Arc<dyn AuthBackends>) {
        // Only the first call has any effect.
        let _ = self.inner.backends.set(backends);
    }

    /// Returns the name of the backend that manages an account on `host`, or `None` for a local account.
    #[must_use]
    pub fn managing_backend<'a>(&self, host: &str, link: &'a BackendLink) -> Option<&'a str> {
        self.inner.managing_backend(host, link)
    }

    /// Returns whether any backend has a user with this JID, or `None` if a backend is unavailable.
    #[crate::boxed]
    pub async fn exists_in_backend(&self, jid: &Jid) -> Option<bool> {
        match self.inner.backends.get() {
            Some(backends) => backends.has_user(jid).await,
            None => Some(false),
        }
    }

    /// Fails if a backend manages the account, since its password cannot be changed locally.
    pub(crate) async fn require_local_password(&self, account: AccountId) -> Result<(), PasswordError> {
        if self.inner.backends.get().is_none() {
            return Ok(());
        }
        let account = self.inner.storage.accounts().get(account).await?;
        let Some(account) = account.filter(|account| account.link.backend.is_some()) else {
            return Ok(());
        };
        let hosts = self.inner.storage.hosts().list().await?;
        let host = hosts.iter().find(|host| host.id == account.host);
        match host.and_then(|host| self.managing_backend(&host.domain, &account.link)) {
            Some(backend) => Err(PasswordError::ManagedByBackend(backend.to_owned())),
            None => Ok(()),
        }
    }
}

impl Inner {
    pub(crate) fn backend_requirements(&self, host: &str) -> Option<BackendRequirements> {
        self.backends.get()?.requirements(host)
    }

    pub(crate) fn has_backend(&self, host: &str, backend: &str) -> bool {
        self.backends
            .get()
            .is_some_and(|backends| backends.has_backend(host, backend))
    }

    pub(crate) fn managing_backend<'a>(&self, host: &str, link: &'a BackendLink) -> Option<&'a str> {
        link.backend.as_deref().filter(|name| self.has_backend(host, name))
    }
}

impl Exchange {
    /// Checks that the account is still active in its backend, for logins that do not use the backend password.
    pub(crate) async fn require_active_in_backend(&self, lookup: &AccountLookup) -> Result<AccountChange, Failure> {
        match self.query_backends(lookup, LoginCredential::Verified).await {
            Decision::Local => Ok(AccountChange::SameCredentials),
            Decision::Accepted(change) => Ok(change),
            Decision::Unavailable => Err(self.report_backend_unavailable(lookup)),
            Decision::BadToken(failure) => Err(failure),
            Decision::Rejected(reason) => Err(self.inactive_in_backend(lookup, reason)),
        }
    }

    /// Reports and returns the failure for an authenticated client whose account is no longer active in its backend.
    pub(crate) fn inactive_in_backend(&self, lookup: &AccountLookup, reason: LoginFailure) -> Failure {
        self.report_failure(lookup, reason);
        Failure::new(
            FailureCondition::AccountDisabled,
            "your organization has no active account with this name",
        )
    }

    /// Returns the account after a backend has accepted the login, reloading it if its credentials changed.
    pub(crate) async fn reload_if_changed(
        &self,
        lookup: &AccountLookup,
        change: AccountChange,
    ) -> Result<FoundAccount, Failure> {
        let found = match change {
            AccountChange::SameCredentials => lookup.found.clone(),
            AccountChange::NewCredentials => None,
        };
        match found {
            Some(found) => Ok(found),
            None => self
                .look_up_account(&lookup.name)
                .await?
                .found
                .ok_or(Failure::not_authorized()),
        }
    }

    /// Asks the host's backends to decide on a login. Returns `Decision::Local` if the host has none.
    pub(crate) async fn query_backends(&self, lookup: &AccountLookup, credential: LoginCredential<'_>) -> Decision {
        let host = &self.connection.host;
        let Some(backends) = self
            .inner
            .backends
            .get()
            .filter(|installed| installed.requirements(host).is_some())
        else {
            return Decision::Local;
        };
        let Ok(jid) = Jid::from_parts(Some(&lookup.name), host, None) else {
            return Decision::Local;
        };
        let login = lookup.found.as_ref().map(|found| &*found.login);
        backends.decide(&jid, login, credential).await
    }

    pub(crate) fn report_backend_unavailable(&self, lookup: &AccountLookup) -> Failure {
        self.report_failure(lookup, LoginFailure::BackendUnavailable);
        backend_unavailable()
    }
}

/// Returns the temporary SASL failure for a backend that gave no usable response.
#[must_use]
pub fn backend_unavailable() -> Failure {
    Failure::new(
        FailureCondition::TemporaryAuthFailure,
        "the login service is unavailable; try again later",
    )
}
