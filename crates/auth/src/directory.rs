//! Logins at hosts whose accounts are in a directory (LDAP).
//!
//! The directory decides about everybody whom it knows, or has known. A password that is stored here counts only for
//! other accounts, such as that of the first administrator. Otherwise, whoever creates the account `juliet` here first
//! could log in as the Juliet of the directory.
//!
//! While the directory does not answer, only administrators can log in with a password that is stored here, so that they
//! can repair its settings. Everybody else gets a temporary error, and existing sessions stay.

use std::pin::Pin;
use std::sync::Arc;

use jiff::Timestamp;
use protocol::sasl::{Failure, FailureCondition};
use storage::{AccountId, LoginFailure, StorageError, within_login_timeout};

use crate::PasswordError;
use crate::account_lookup::{AccountLookup, FoundAccount};
use crate::authenticator::{Authenticator, Inner, unavailable};
use crate::exchange::Exchange;
use crate::lockout::Guess;

/// The directories of hosts.
pub trait Directories: Send + Sync + 'static {
    /// Returns `true` if the accounts of this host are in a directory.
    fn has(&self, host: &str) -> bool;

    /// Asks the directory of a host about an account, and checks the password if there is one. `None` if the directory
    /// does not answer.
    fn ask<'a>(&'a self, host: &'a str, localpart: &'a str, password: Option<&'a str>) -> DirectoryReply<'a>;

    /// Called when a login has created the account of somebody in a directory.
    fn account_created(&self) {}
}

/// Answer of a directory about an account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectoryAnswer {
    /// The directory has the account. If a password was sent, it is correct.
    Accepted {
        /// Time at which the password was changed, if the directory tells it.
        password_changed_at: Option<Timestamp>,
    },
    /// The password is wrong.
    WrongPassword,
    /// The account is disabled.
    Disabled,
    /// The directory does not have the account.
    Unknown,
}

/// Future for the answer of a directory.
pub type DirectoryReply<'a> = Pin<Box<dyn Future<Output = Option<DirectoryAnswer>> + Send + 'a>>;

impl Authenticator {
    /// Checks the passwords of some hosts in their directories. Call it once, before the first login.
    pub fn use_directories(&self, directories: Arc<dyn Directories>) {
        // It is set once per process; a second call has no effect.
        let _ = self.inner.directories.set(directories);
    }

    /// The directories, if one of them is for this host.
    #[must_use]
    pub fn directories_of(&self, host: &str) -> Option<&Arc<dyn Directories>> {
        self.inner.directories_of(host)
    }

    /// Fails if the password of this account is in a directory: it cannot be changed here.
    pub(crate) async fn require_own_password(&self, account: AccountId) -> Result<(), PasswordError> {
        if self.inner.directories.get().is_none() {
            return Ok(());
        }
        let account = self.inner.storage.accounts().get(account).await?;
        let Some(account) = account.filter(|account| account.is_in_directory) else {
            return Ok(());
        };
        let hosts = self.inner.storage.hosts().list().await?;
        let host = hosts.iter().find(|host| host.id == account.host);
        if host.is_some_and(|host| self.inner.directories_of(&host.domain).is_some()) {
            return Err(PasswordError::InDirectory);
        }
        Ok(())
    }
}

impl Inner {
    /// The directories, if one of them is for this host.
    pub(crate) fn directories_of(&self, host: &str) -> Option<&Arc<dyn Directories>> {
        self.directories.get().filter(|directories| directories.has(host))
    }

    /// Creates the account of somebody in the directory. An existing one, such as an imported one, gets its new owner.
    async fn adopt(&self, host: &str, lookup: &AccountLookup) -> Result<(), StorageError> {
        let accounts = self.storage.accounts();
        let account = match &lookup.found {
            Some(found) => Some(found.login.account),
            None => match self.host(host).await? {
                Some(host) => accounts.create_for_directory(host, &lookup.name).await?,
                None => None,
            },
        };
        match account {
            Some(account) => accounts.mark_in_directory(account).await,
            None => Ok(()),
        }
    }
}

impl Exchange {
    /// Checks a password in the directory of the host. `None` if the keys that are stored here decide.
    pub(crate) async fn directory_login(
        &self,
        lookup: &AccountLookup,
        password: &str,
        guess: Guess<'_>,
    ) -> Result<Option<FoundAccount>, Failure> {
        let Some(answer) = self.ask_directory(lookup, Some(password)).await? else {
            return Ok(None);
        };
        self.wait_for_turn(lookup).await?;
        let reason = match answer {
            DirectoryAnswer::Accepted { .. } => return self.directory_account(lookup).await.map(Some),
            DirectoryAnswer::WrongPassword => LoginFailure::WrongPassword,
            DirectoryAnswer::Disabled => LoginFailure::DisabledInDirectory,
            DirectoryAnswer::Unknown => LoginFailure::NotInDirectory,
        };
        Err(self.fail_because(lookup, guess, reason))
    }

    /// Checks that the directory still has an account whose client logs in without the password. Returns the time at
    /// which the password was changed there, if it is known.
    pub(crate) async fn require_in_directory(&self, lookup: &AccountLookup) -> Result<Option<Timestamp>, Failure> {
        let reason = match self.ask_directory(lookup, None).await? {
            None => return Ok(None),
            Some(DirectoryAnswer::Accepted { password_changed_at }) => return Ok(password_changed_at),
            Some(DirectoryAnswer::Unknown) => LoginFailure::NotInDirectory,
            Some(DirectoryAnswer::Disabled | DirectoryAnswer::WrongPassword) => LoginFailure::DisabledInDirectory,
        };
        self.report(lookup, reason);
        Err(Failure::new(
            FailureCondition::AccountDisabled,
            "the directory of this server has no active account with this name",
        ))
    }

    /// Asks the directory of the host. `None` if the keys that are stored here decide.
    async fn ask_directory(
        &self,
        lookup: &AccountLookup,
        password: Option<&str>,
    ) -> Result<Option<DirectoryAnswer>, Failure> {
        let host = &self.connection.host;
        let Some(directories) = self.inner.directories_of(host) else {
            return Ok(None);
        };
        match directories.ask(host, &lookup.name, password).await {
            Some(DirectoryAnswer::Unknown) if !is_marked(lookup) => Ok(None),
            Some(answer) => Ok(Some(answer)),
            None if self.is_local_administrator(lookup).await? => Ok(None),
            None => {
                self.report(lookup, LoginFailure::DirectoryUnavailable);
                Err(Failure::new(
                    FailureCondition::TemporaryAuthFailure,
                    "the server cannot reach its directory of accounts; try again later",
                ))
            }
        }
    }

    async fn is_local_administrator(&self, lookup: &AccountLookup) -> Result<bool, Failure> {
        let Some(found) = lookup.found.as_ref().filter(|_| !is_marked(lookup)) else {
            return Ok(false);
        };
        let administrators = self.inner.storage.administrators();
        let role = within_login_timeout(administrators.role(found.login.account)).await;
        role.map(|role| role.is_some()).map_err(|error| unavailable(&error))
    }

    /// The account of somebody whose password the directory has accepted. Their first login creates it.
    async fn directory_account(&self, lookup: &AccountLookup) -> Result<FoundAccount, Failure> {
        if let Some(found) = lookup.found.clone().filter(|_| is_marked(lookup)) {
            return Ok(found);
        }
        let host = &self.connection.host;
        let adopted = within_login_timeout(self.inner.adopt(host, lookup)).await;
        adopted.map_err(|error| unavailable(&error))?;
        if let Some(directories) = self.inner.directories_of(host) {
            directories.account_created();
        }
        self.look_up_account(&lookup.name).await?.found.ok_or_else(|| {
            tracing::warn!(target: "auth", host, "an invitation reserves the name of an account in the directory");
            let text = "an invitation reserves the name of this account; ask an administrator";
            Failure::new(FailureCondition::TemporaryAuthFailure, text)
        })
    }
}

/// Whether the directory has known the account.
fn is_marked(lookup: &AccountLookup) -> bool {
    lookup.found.as_ref().is_some_and(|found| found.login.is_in_directory)
}
