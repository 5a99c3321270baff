//! Steps that all mechanisms share: account lookup and authorization.

use std::sync::Arc;

use protocol::sasl::{Failure, FailureCondition, Mechanism};
use protocol::{Jid, jid::escaping};
use storage::{Lock, Login, LoginFailure, StorageError, Token, within_login_timeout};

use crate::authenticator::unavailable;
use crate::exchange::Exchange;
use crate::lockout::Target;
use crate::{Authenticated, LoginKind};

/// A username from a client, with the account if it exists.
pub(crate) struct AccountLookup {
    /// The prepared localpart; the text as sent if it is not a valid localpart.
    pub(crate) name: String,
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
    /// Looks up an account, with one database query at most. A name that is not a valid localpart has no account.
    ///
    /// The login cache is used only for an address that has logged in to the account before. For all others, the lookup
    /// takes the same time whether the account exists or not.
    pub(crate) async fn look_up_account(&self, username: &str) -> Result<AccountLookup, Failure> {
        Ok(self.look_up_with_tokens(username, None).await?.0)
    }

    /// Like [`Self::look_up_account`]. With a `client`, the same query reads its tokens, the newest first.
    pub(crate) async fn look_up_with_tokens(
        &self,
        username: &str,
        client: Option<&str>,
    ) -> Result<(AccountLookup, Vec<Token>), Failure> {
        let host = &self.connection.host;
        let mut jid = Jid::from_parts(Some(username), host, None);
        if jid.is_err() && self.inner.source_needs(host).is_some() {
            // People type the name that they have at their source, such as `o'brien`.
            let without_host = username.strip_suffix(host).and_then(|name| name.strip_suffix('@'));
            jid = Jid::from_parts(Some(&escaping::escape(without_host.unwrap_or(username))), host, None);
        }
        let name = jid.as_ref().ok().and_then(Jid::local).unwrap_or(username).to_owned();
        let target = self.inner.lockout.target(&self.connection.host, &name);
        let found = match jid {
            Ok(jid) => {
                let is_known_address = self.is_known_address(target);
                let found = self.find(&name, jid, client, is_known_address).await;
                found.map_err(|error| unavailable(&error))?
            }
            Err(_) => None,
        };
        let (found, tokens) = found.unzip();
        Ok((AccountLookup { name, target, found }, tokens.unwrap_or_default()))
    }

    pub(crate) fn is_known_address(&self, target: Target) -> bool {
        let now = self.inner.clock.now();
        self.inner
            .lockout
            .is_known_address(target, self.connection.address, now)
    }

    async fn find(
        &self,
        localpart: &str,
        jid: Jid,
        client: Option<&str>,
        use_cache: bool,
    ) -> Result<Option<(FoundAccount, Vec<Token>)>, StorageError> {
        let Some(host) = within_login_timeout(self.inner.host(&self.connection.host)).await? else {
            return Ok(None);
        };
        let accounts = self.inner.storage.accounts();
        let found = match client {
            Some(client) => within_login_timeout(accounts.for_token_login(host, localpart, client)).await?,
            None => within_login_timeout(accounts.for_login(host, localpart, use_cache))
                .await?
                .map(|login| (login, Vec::new())),
        };
        Ok(found.map(|(login, tokens)| (FoundAccount { jid, login }, tokens)))
    }

    /// Finishes a login after the proof was correct. `found` is the account of `lookup`. Fails if the account is locked,
    /// or if the authorization identity (`authzid`) is another account.
    pub(crate) fn authorize(
        &self,
        lookup: &AccountLookup,
        found: FoundAccount,
        authzid: Option<&str>,
    ) -> Result<Authenticated, Failure> {
        let now = self.inner.clock.now();
        let is_locked = found.login.is_locked(now);
        if found.login.young_until.is_none() && !is_locked {
            self.inner.lockout.count_known_user(self.attempt(lookup), now);
        }
        self.inner.lockout.record_success(self.attempt(lookup), now);
        if is_locked {
            let (reason, text) = if found.login.lock.as_ref().is_some_and(Lock::is_until_approval) {
                let text = "this account waits for approval by an administrator; try again later";
                (LoginFailure::NotApproved, text)
            } else {
                (LoginFailure::Locked, "this account is locked")
            };
            self.report(lookup, reason);
            return Err(Failure::new(FailureCondition::AccountDisabled, text));
        }
        // Removing a source does not let in those whom it has dropped.
        let link = &found.login.link;
        if link.left_at.is_some() && self.inner.source_of(&self.connection.host, link).is_none() {
            return Err(self.not_in_source(lookup, LoginFailure::NotInSource));
        }
        if authzid.is_some_and(|authzid| !is_same(authzid, &found.jid)) {
            return Err(Failure::new(
                FailureCondition::InvalidAuthzid,
                "you can act as yourself only",
            ));
        }
        // The console asks for a role, and perhaps for a code, before it lets an administrator in. It records that itself.
        if self.connection.kind == LoginKind::Xmpp {
            self.inner.storage.accounts().record_login(found.login.account);
        }
        Ok(Authenticated {
            account_id: Some(found.login.account),
            jid: found.jid,
            credentials_version: found.login.credentials_version,
            revocations_version: found.login.revocations_version,
            young_until: found.login.young_until,
            mechanism: self.mechanism,
            device: None,
            additional_data: None,
            upgrades: Vec::new(),
            proven: None,
            used_token: None,
            is_self_test: false,
        })
    }
}

impl Authenticated {
    /// Result for a guest, who has no account.
    pub(crate) fn guest(jid: Jid) -> Self {
        Self {
            account_id: None,
            jid,
            credentials_version: 0,
            revocations_version: 0,
            young_until: None,
            mechanism: Mechanism::Anonymous,
            device: None,
            additional_data: None,
            upgrades: Vec::new(),
            proven: None,
            used_token: None,
            is_self_test: false,
        }
    }
}

/// RFC 6120 §6.3.8: the authorization identity is a bare JID, compared after preparation.
fn is_same(authzid: &str, jid: &Jid) -> bool {
    authzid.parse::<Jid>().is_ok_and(|authzid| authzid == *jid)
}
