//! Creation of accounts in the database.

use protocol::Jid;
use storage::{AccountId, AccountSource, Creation, Credentials, HostId, Lookalikes, NewAccount};

use super::{Accounts, account_address};
use crate::{Actor, OpsError, Password};

/// Accounts that an import creates in one transaction. Nobody else can create accounts of the host meanwhile.
pub(super) const ACCOUNTS_AT_ONCE: usize = 100;

/// The id of a new account; `None` if the name is taken.
pub(super) type Made = Result<Option<AccountId>, OpsError>;

/// An account that an import can create.
pub(super) struct Candidate {
    pub(super) jid: Jid,
    pub(super) local: String,
    pub(super) host: HostId,
    pub(super) credentials: Credentials,
    pub(super) lock: Option<storage::Lock>,
}

impl Candidate {
    /// Created with its lock, so nobody can log in before the lock is set.
    pub(super) fn to_new(&self) -> NewAccount<'_> {
        NewAccount {
            lock: self.lock.as_ref(),
            source: AccountSource::Import,
            ..NewAccount::open(self.host, &self.local, &self.credentials)
        }
    }
}

impl Accounts {
    /// Checks the name of a new account, and creates nothing.
    ///
    /// # Errors
    /// If the name is taken, looks like another or is in a directory, or the host is unknown.
    #[crate::boxed]
    pub async fn check_new_name(&self, actor: &Actor, address: &str) -> Result<(), OpsError> {
        self.free_address(actor, address).await.map(|_| ())
    }

    /// Checks the password of a new account, and creates nothing. The address may be invalid.
    ///
    /// # Errors
    /// If the rules do not allow the password.
    pub fn check_new_password(&self, address: &str, password: &Password) -> Result<(), OpsError> {
        let local = account_address(address).map_or_else(|_| address.to_owned(), |(_, local)| local);
        Ok(self
            .authenticator
            .check_new_password(&local, password.reveal(), false)?)
    }

    /// Checks the address of a new account. Returns it with its localpart and host.
    pub(super) async fn free_address(&self, actor: &Actor, address: &str) -> Result<(Jid, String, HostId), OpsError> {
        let (jid, local) = account_address(address)?;
        actor.require_change(jid.domain())?;
        let host = self.host(actor, jid.domain()).await?;
        if self.storage.accounts().find(host, &local).await?.is_some() {
            return Err(OpsError::Exists(jid));
        }
        // While the directory does not answer, an administrator may need a new account to repair its settings.
        if self.authenticator.is_in_directory(jid.domain(), &local).await == Some(true) {
            return Err(OpsError::InDirectory(jid));
        }
        if self.refuses_lookalikes()
            && let Some(other) = self.storage.accounts().find_lookalike(host, &local).await?
        {
            return Err(looks_like(&jid, &other));
        }
        Ok((jid, local, host))
    }

    /// Creates an account in the database; `None` if the name is taken.
    pub(super) async fn make(&self, jid: &Jid, new: NewAccount<'_>) -> Made {
        match self.storage.accounts().add(&self.with_name_rule(new)).await? {
            Creation::Made(id) => Ok(Some(id)),
            Creation::Taken => Ok(None),
            Creation::Reserved | Creation::NotInvited | Creation::TooMany(_) => Err(OpsError::Reserved(jid.clone())),
            Creation::LooksLike(other) => Err(looks_like(jid, &other)),
        }
    }

    /// Creates accounts, those of one host in one transaction if possible. The results are in the same order.
    ///
    /// # Errors
    /// If the database does not answer. Problems with single accounts are part of the result.
    pub(super) async fn make_many(&self, accounts: &[(&Jid, NewAccount<'_>)]) -> Result<Vec<Made>, OpsError> {
        let mut made = Vec::with_capacity(accounts.len());
        for accounts in accounts.chunk_by(|(_, one), (_, next)| one.host == next.host) {
            let new: Vec<NewAccount<'_>> = accounts.iter().map(|(_, new)| self.with_name_rule(*new)).collect();
            let ids = self.storage.accounts().add_many(&new).await?;
            for ((jid, new), id) in accounts.iter().zip(ids) {
                made.push(match id {
                    Some(id) => Ok(Some(id)),
                    // The second attempt, alone, tells what is wrong with the account.
                    None => self.make(jid, *new).await,
                });
            }
        }
        Ok(made)
    }

    fn refuses_lookalikes(&self) -> bool {
        self.authenticator.settings().refuses_lookalikes && !self.allows_lookalikes
    }

    /// Adds the rule for names that look like existing ones.
    fn with_name_rule<'a>(&self, new: NewAccount<'a>) -> NewAccount<'a> {
        let lookalikes = if self.refuses_lookalikes() {
            Lookalikes::Refused
        } else {
            Lookalikes::Allowed
        };
        NewAccount { lookalikes, ..new }
    }
}

/// Error for a name that looks like `other`, the localpart of an account on the same host.
fn looks_like(jid: &Jid, other: &str) -> OpsError {
    let other = Jid::from_parts(Some(other), jid.domain(), None);
    OpsError::LooksLike {
        other: other.unwrap_or_else(|_| jid.clone()),
    }
}
