//! Account lookup and authorization, shared by all mechanisms.

use std::sync::Arc;

use protocol::Jid;
use protocol::sasl::{Failure, FailureCondition, Mechanism};
use storage::{Lock, Login, LoginFailure, StorageError, Token, with_login_timeout};

use crate::authenticator::database_unavailable;
use crate::exchange::Exchange;
use crate::lockout::Target;
use crate::{AuthenticatedClient, LoginKind};

/// A client-supplied username and the matching account, if any.
pub(crate) struct AccountLookup {
    /// The normalized localpart, or the raw username if it is not a valid localpart.
    pub(crate) name: String,
    /// The key under which `lockout` counts failed logins to this name.
    pub(crate) target: Target,
    pub(crate) found: Option<FoundAccount>,
}

/// An account with its credentials.
#[derive(Clone)]
pub(crate) struct FoundAccount {
    pub(crate) jid: Jid,
    pub(crate) login: Arc<Login>,
}

impl Exchange {
    /// Looks up an account using at most one database query. An invalid localpart matches no account.
    ///
    /// The login cache is only consulted if the account has logged in from this IP address before. For other clients,
    /// the lookup takes the same time whether or not the account exists.
    pub(crate) async fn look_up_account(&self, username: &str) -> Result<AccountLookup, Failure> {
        Ok(self.look_up_with_tokens(username, None).await?.0)
    }

    /// Like [`Self::look_up_account`], but also loads the tokens issued to `client`, newest first, in the same query.
    pub(crate) async fn look_up_with_tokens(
        &self,
        username: &str,
        client: Option<&str>,
    ) -> Result<(AccountLookup, Vec<Token>), Failure> {
        let jid = self.inner.account_jid(&self.connection.host, username);
        let name = jid.as_ref().and_then(Jid::local).unwrap_or(username).to_owned();
        let target = self.inner.lockout.target(&self.connection.host, &name);
        let found = match jid {
            Some(jid) => {
                let is_known_address = self.is_known_address(target);
                let found = self.find_account(&name, jid, client, is_known_address).await;
                found.map_err(|error| database_unavailable(&error))?
            }
            None => None,
        };
        let (found, tokens) = found.unzip();
        let account = found.as_ref().map(|found| (found.login.account, found.jid.clone()));
        self.connection.notes.set_account(account);
        Ok((AccountLookup { name, target, found }, tokens.unwrap_or_default()))
    }

    /// Returns whether the account has logged in from this connection's IP address before.
    pub(crate) fn is_known_address(&self, target: Target) -> bool {
        let now = self.inner.clock.now();
        self.inner
            .lockout
            .is_known_address(target, self.connection.address, now)
    }

    async fn find_account(
        &self,
        localpart: &str,
        jid: Jid,
        client: Option<&str>,
        use_cache: bool,
    ) -> Result<Option<(FoundAccount, Vec<Token>)>, StorageError> {
        let Some(host) = with_login_timeout(self.inner.host_id(&self.connection.host)).await? else {
            return Ok(None);
        };
        let accounts = self.inner.storage.accounts();
        let found = match client {
            Some(client) => with_login_timeout(accounts.login_data_with_tokens(host, localpart, client)).await?,
            None => with_login_timeout(accounts.login_data(host, localpart, use_cache))
                .await?
                .map(|login| (login, Vec::new())),
        };
        Ok(found.map(|(login, tokens)| (FoundAccount { jid, login }, tokens)))
    }

    /// Completes a login whose credentials have been verified. `found` is the account that `lookup` resolved to.
    ///
    /// Fails if the account is locked or the authorization identity (`authzid`) names another account.
    pub(crate) fn authorize(
        &self,
        lookup: &AccountLookup,
        found: FoundAccount,
        authzid: Option<&str>,
    ) -> Result<AuthenticatedClient, Failure> {
        let now = self.inner.clock.now();
        let is_locked = found.login.is_locked(now);
        // Each established account that logs in raises the number of failures tolerated from its IP address (see
        // `lockout`). Accounts that registered under new account limits do not count.
        if found.login.new_account_limits_until.is_none() && !is_locked {
            self.inner.lockout.count_known_user(self.attempt(lookup), now);
        }
        self.inner.lockout.record_success(self.attempt(lookup), now);

        if is_locked {
            let (reason, text) = if found.login.lock.as_ref().is_some_and(Lock::is_pending_approval) {
                let text = "this account is waiting for approval by an administrator; try again later";
                (LoginFailure::NotApproved, text)
            } else {
                (LoginFailure::Locked, "this account is locked")
            };
            self.report_failure(lookup, reason);
            return Err(Failure::new(FailureCondition::AccountDisabled, text));
        }
        // A user who was deprovisioned by an authentication backend stays locked out even if that backend is later
        // removed.
        let link = &found.login.link;
        if link.deprovisioned_at.is_some() && self.inner.managing_backend(&self.connection.host, link).is_none() {
            return Err(self.inactive_in_backend(lookup, LoginFailure::NotInBackend));
        }
        if authzid.is_some_and(|authzid| !self.authzid_matches(authzid, &found.jid)) {
            return Err(Failure::new(
                FailureCondition::InvalidAuthzid,
                "you cannot log in on behalf of another account",
            ));
        }
        // The admin console records the login itself, after checking the role and any second factor.
        if self.connection.kind == LoginKind::Xmpp {
            self.inner.storage.accounts().record_login(found.login.account);
        }
        Ok(AuthenticatedClient {
            account_id: Some(found.login.account),
            jid: found.jid,
            credentials_version: found.login.credentials_version,
            revocations_version: found.login.revocations_version,
            new_account_limits_until: found.login.new_account_limits_until,
            mechanism: self.mechanism,
            device: None,
            additional_data: None,
            upgrades: Vec::new(),
            verified_key: None,
            used_token: None,
            is_self_test: false,
        })
    }

    /// Returns whether an authorization identity denotes the account `jid`.
    ///
    /// COMPAT(Smack, 3.2): RFC 6120 §6.3.8 requires a bare JID, but Smack repeats the login name, as do SASL libraries
    /// written for email clients.
    pub(crate) fn authzid_matches(&self, authzid: &str, jid: &Jid) -> bool {
        self.inner.account_jid(&self.connection.host, authzid).as_ref() == Some(jid)
    }
}

impl AuthenticatedClient {
    /// Creates the result of an anonymous login, which has no account.
    pub(crate) fn guest(jid: Jid) -> Self {
        Self {
            account_id: None,
            jid,
            credentials_version: 0,
            revocations_version: 0,
            new_account_limits_until: None,
            mechanism: Mechanism::Anonymous,
            device: None,
            additional_data: None,
            upgrades: Vec::new(),
            verified_key: None,
            used_token: None,
            is_self_test: false,
        }
    }
}
