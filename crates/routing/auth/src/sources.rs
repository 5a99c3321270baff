//! Logins at hosts with sources of accounts, such as an LDAP directory. The crate `auth_backends` has the sources, and the
//! rules for which of them decides. A password that is stored here does not count for the account of a source.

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

/// The sources of accounts of all hosts.
#[async_trait]
pub trait Sources: Send + Sync + 'static {
    /// The needs of a host's sources; `None` if it has none.
    fn needs(&self, host: &str) -> Option<SourceNeeds>;

    /// Whether the host has a source with this name.
    fn has(&self, host: &str, source: &str) -> bool;

    /// The JSON that tells a client where to get a token (RFC 7628 §3.2.2).
    fn token_challenge(&self, host: &str) -> String;

    /// The account that a token claims to be for. The token is not checked.
    ///
    /// # Errors
    /// If it is no token of an issuer of this host, or has no name.
    fn name_in_token(&self, host: &str, token: &str) -> Result<Jid, Failure>;

    /// Decides about a login. `login` is the account, if it exists. An accepted login creates or updates the account.
    async fn decide(&self, jid: &Jid, login: Option<&Login>, proof: Proof<'_>) -> Decision;

    /// Whether a source has somebody with this address. `None` if one does not answer.
    async fn knows(&self, jid: &Jid) -> Option<bool>;
}

/// The needs of the sources of a host. They decide which mechanisms are offered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SourceNeeds {
    /// A source must see the password, so SCRAM does not work.
    pub sees_passwords: bool,
    /// A source accepts tokens of an issuer.
    pub takes_tokens: bool,
}

/// The proof that a client gives.
#[derive(Clone, Copy)]
pub enum Proof<'a> {
    /// A password as it was typed, and the address of the client.
    Password(&'a str, IpAddr),
    /// A token of an issuer (JWT).
    Token(&'a str),
    /// One that this server has checked: a login token, a certificate or a device password.
    Checked,
}

/// The decision of the sources about a login.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// No source has the account. The keys that are stored here decide.
    Local,
    /// The client may log in.
    Accepted(AccountChange),
    /// The client may not log in. Only administrators learn the reason.
    Refused(LoginFailure),
    /// The token is not valid. The client learns the reason.
    BadToken(Failure),
    /// A source or the database did not answer.
    NoAnswer,
}

/// Effect of an accepted login on the stored account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AccountChange {
    /// Its logins stay valid.
    SameCredentials,
    /// It is new, or has another source or password. Its login tokens are revoked.
    NewCredentials,
}

impl Authenticator {
    /// Lets sources decide about the logins at their hosts. Call it once, before the first login.
    pub fn use_sources(&self, sources: Arc<dyn Sources>) {
        // It is set once per process; a second call has no effect.
        let _ = self.inner.sources.set(sources);
    }

    /// Name of the source that has an account of this host. `None` if its password is stored here.
    #[must_use]
    pub fn source_of<'a>(&self, host: &str, link: &'a SourceLink) -> Option<&'a str> {
        self.inner.source_of(host, link)
    }

    /// Whether a source has somebody with this address. `None` if one does not answer.
    #[crate::boxed]
    pub async fn is_in_source(&self, jid: &Jid) -> Option<bool> {
        match self.inner.sources.get() {
            Some(sources) => sources.knows(jid).await,
            None => Some(false),
        }
    }

    /// Fails if a source has this account: its password cannot be changed here.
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
        self.sources.get().is_some_and(|sources| sources.has(host, source))
    }

    pub(crate) fn source_of<'a>(&self, host: &str, link: &'a SourceLink) -> Option<&'a str> {
        link.source.as_deref().filter(|source| self.has_source(host, source))
    }
}

impl Exchange {
    /// Checks that its source still has an account whose client logs in without the password.
    pub(crate) async fn require_in_source(&self, lookup: &AccountLookup) -> Result<AccountChange, Failure> {
        match self.decide(lookup, Proof::Checked).await {
            Decision::Local => Ok(AccountChange::SameCredentials),
            Decision::Accepted(change) => Ok(change),
            Decision::NoAnswer => Err(self.no_answer(lookup)),
            Decision::BadToken(failure) => Err(failure),
            Decision::Refused(reason) => Err(self.not_in_source(lookup, reason)),
        }
    }

    /// The refusal for a client that has proved its identity.
    pub(crate) fn not_in_source(&self, lookup: &AccountLookup, reason: LoginFailure) -> Failure {
        self.report(lookup, reason);
        Failure::new(
            FailureCondition::AccountDisabled,
            "your organisation has no active account with this name",
        )
    }

    /// The account as it is after the sources have accepted a login.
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

/// The failure of a login for which a source has given no usable answer.
#[must_use]
pub fn no_source_answer() -> Failure {
    Failure::new(
        FailureCondition::TemporaryAuthFailure,
        "the server gets no usable answer from its source of accounts; try again later",
    )
}
