//! Commands that administrators send from a chat client. The password alone opens a chat session, so the allowed
//! networks and the second factor hold there as at the console.

use std::time::Duration;

use ops::{Actor, OpsError, access::SecondFactorRule, lookup::find_account};
use storage::AccountId;

use super::{LoginError, Logins, login::unavailable};

impl Logins {
    /// Checks that the actor's address may administer this server (`console.allowed`).
    ///
    /// # Errors
    /// If it may not.
    pub fn check_address(&self, actor: &Actor) -> Result<(), OpsError> {
        match actor.address() {
            Some(from) if !self.settings.load().is_address_allowed(from) => Err(OpsError::AddressNotAllowed(from)),
            _ => Ok(()),
        }
    }

    /// Whether the administrator has to enter a code before a change, because the account has a second factor.
    ///
    /// # Errors
    /// If the account has none although every administrator needs one, or the database fails.
    #[crate::boxed]
    pub async fn needs_code(&self, actor: &Actor) -> Result<bool, OpsError> {
        let factor = match self.account(actor).await? {
            Some(account) => self.storage.second_factors().get(account).await?,
            None => None,
        };
        let has_factor = factor.is_some_and(|factor| factor.confirmed_at.is_some());
        let is_required = self.settings.load().second_factor == SecondFactorRule::Required;
        if is_required && !has_factor {
            return Err(OpsError::SecondFactorRequired);
        }
        Ok(has_factor)
    }

    /// Checks a code that the administrator has entered in a chat client. The tries count together with those at the
    /// console.
    ///
    /// # Errors
    /// If the code is wrong, or there were too many attempts.
    #[crate::boxed]
    pub async fn confirm_code(&self, actor: &Actor, code: &str) -> Result<(), LoginError> {
        let account = self.account(actor).await.map_err(unavailable)?;
        let (Some(account), Some(from), Actor::Account { jid, .. }) = (account, actor.address(), actor) else {
            return Err(LoginError::Wrong);
        };
        let parts = (jid.local().unwrap_or_default().to_owned(), jid.domain().to_owned());
        self.check_code(account, &parts, code, from).await
    }

    /// Time for which a confirmed code is valid for further changes.
    #[must_use]
    pub fn proof_lasts(&self) -> Duration {
        self.settings.load().proof_lasts
    }

    async fn account(&self, actor: &Actor) -> Result<Option<AccountId>, storage::StorageError> {
        let Actor::Account { jid, .. } = actor else {
            return Ok(None);
        };
        let account = find_account(&self.storage, jid).await?;
        Ok(account.map(|account| account.id))
    }
}
