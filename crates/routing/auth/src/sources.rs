//! Delegates logins to authentication backends such as LDAP.
//!
//! The `auth_backends` crate implements the backends and determines which one is authoritative for an account. A
//! backend-managed account cannot log in with a locally stored password.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use protocol::Jid;
use protocol::sasl::{Failure, FailureCondition};
use storage::{AccountId, Login, LoginFailure, SourceLink};

use crate::PasswordError;
use crate::account_lookup::{AccountLookup, FoundAccount};
use crate::authenticator::{Authenticator, Inner};
use crate::exchange::Exchange;

/// The authentication backends configured for all hosts.
#[async_trait]
pub trait Sources: Send + Sync + 'static {
    /// Returns the combined requirements of a host's backends, or `None` if it has no backends.
    fn needs(&self, host: &str) -> Option<SourceNeeds>;

    /// Returns whether the host has a backend with this name.
    fn has(&self, host: &str, source: &str) -> bool;

    /// Returns the JSON error challenge that directs a client to the token issuer (RFC 7628 §3.2.2).
    fn token_challenge(&self, host: &str) -> String;

    /// Extracts the account JID from a bearer token without verifying the token.
    ///
    /// # Errors
    /// Fails if the token is not from one of the host's issuers or has no account name claim.
    fn name_in_token(&self, host: &str, token: &str) -> Result<Jid, Failure>;

    /// Authenticates a login, creating or updating the account on success. `login` is the existing account, if any.
    async fn decide(&self, jid: &Jid, login: Option<&Login>, proof: Proof<'_>) -> Decision;

    /// Returns whether any backend has a user with this JID, or `None` if a backend is unavailable.
    async fn knows(&self, jid: &Jid) -> Option<bool>;
}

/// Backend requirements that determine which SASL mechanisms a host offers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SourceNeeds {
    /// Whether a backend needs the plaintext password, which rules out SCRAM.
    pub sees_passwords: bool,
    /// Whether a backend accepts bearer tokens.
    pub takes_tokens: bool,
}

/// The credential presented by a client.
#[derive(Clone, Copy)]
pub enum Proof<'a> {
    /// The password exactly as typed, and the client's IP address.
    Password(&'a str, IpAddr),
    /// A JWT bearer token.
    Token(&'a str),
    /// A credential that was already verified locally: a FAST token, client certificate or device password.
    Checked,
}

/// The result of checking a login against a host's backends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// No backend manages the account, so the locally stored keys apply.
    Local,
    /// The client may log in.
    Accepted(AccountChange),
    /// The login is denied. The reason is only shown to administrators.
    Refused(LoginFailure),
    /// The bearer token is invalid. The reason is sent to the client.
    BadToken(Failure),
    /// A backend or the database is unavailable.
    NoAnswer,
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
    pub fn use_sources(&self, sources: Arc<dyn Sources>) {
        // Only the first call has any effect.
        let _ = self.inner.sources.set(sources);
    }

    /// Returns the name of the backend that manages an account on `host`, or `None` for a local account.
    #[must_use]
    pub fn source_of<'a>(&self, host: &str, link: &'a SourceLink) -> Option<&'a str> {
        self.inner.source_of(host, link)
    }

    /// Returns whether any backend has a user with this JID, or `None` if a backend is unavailable.
    #[crate::boxed]
    pub async fn is_in_source(&self, jid: &Jid) -> Option<bool> {
        match self.inner.sources.get() {
            Some(sources) => sources.knows(jid).await,
            None => Some(false),
        }
    }

    /// Fails if a backend manages the account, since its password cannot be changed locally.
    pub(crate) async fn require_own_password(&self, account: AccountId) -> Result<(), PasswordError> {
        if self.inner.sources.get().is_none() {
            return Ok(());
        }
        let account = self.inner.storage.accounts().get(account).await?;
        let Some(account) = account.filter(|account| account.link.source.is_some()) else {
            return Ok(());
        };
        let hosts = self.inner.storage.hosts().list().await?;
        let host = hosts.iter().find(|host| host.id == account.host);
        match host.and_then(|host| self.source_of(&host.domain, &account.link)) {
            Some(source) => Err(PasswordError::InSource(source.to_owned())),
            None => Ok(()),
        }
    }
}

impl Inner {
    pub(crate) fn source_needs(&self, host: &str) -> Option<SourceNeeds> {
        self.sources.get()?.needs(host)
    }

    pub(crate) fn has_source(&self, host: &str, source: &str) -> bool {
        self.sources.get().is_some_and(|backends| backends.has(host, source))
    }

    pub(crate) fn source_of<'a>(&self, host: &str, link: &'a SourceLink) -> Option<&'a str> {
        link.source.as_deref().filter(|name| self.has_source(host, name))
    }
}

impl Exchange {
    /// Checks that the account is still active in its backend, for logins that do not use the backend password.
    pub(crate) async fn require_in_source(&self, lookup: &AccountLookup) -> Result<AccountChange, Failure> {
        match self.decide(lookup, Proof::Checked).await {
            Decision::Local => Ok(AccountChange::SameCredentials),
            Decision::Accepted(change) => Ok(change),
            Decision::NoAnswer => Err(self.no_answer(lookup)),
            Decision::BadToken(failure) => Err(failure),
            Decision::Refused(reason) => Err(self.not_in_source(lookup, reason)),
        }
    }

    /// Reports and returns the failure for an authenticated client whose account is no longer active in its backend.
    pub(crate) fn not_in_source(&self, lookup: &AccountLookup, reason: LoginFailure) -> Failure {
        self.report(lookup, reason);
        Failure::new(
            FailureCondition::AccountDisabled,
            "your organization has no active account with this name",
        )
    }

    /// Returns the account after a backend has accepted the login, reloading it if its credentials changed.
    pub(crate) async fn account_after(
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

    pub(crate) async fn decide(&self, lookup: &AccountLookup, proof: Proof<'_>) -> Decision {
        let host = &self.connection.host;
        let Some(sources) = self.inner.sources.get().filter(|it| it.needs(host).is_some()) else {
            return Decision::Local;
        };
        let Ok(jid) = Jid::from_parts(Some(&lookup.name), host, None) else {
            return Decision::Local;
        };
        let login = lookup.found.as_ref().map(|found| &*found.login);
        sources.decide(&jid, login, proof).await
    }

    pub(crate) fn no_answer(&self, lookup: &AccountLookup) -> Failure {
        self.report(lookup, LoginFailure::SourceUnavailable);
        no_source_answer()
    }
}

/// Returns the temporary SASL failure for a backend that gave no usable response.
#[must_use]
pub fn no_source_answer() -> Failure {
    Failure::new(
        FailureCondition::TemporaryAuthFailure,
        "the login service is unavailable; try again later",
    )
}
