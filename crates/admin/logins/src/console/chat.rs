//! Access checks for admin commands sent from a chat client.
//!
//! Opening an XMPP session takes only a password. These commands would therefore bypass the console's IP allowlist and
//! two-factor authentication (2FA) unless they enforced both themselves.

use std::time::Duration;

use ops::{Actor, OpsError, access::SecondFactorPolicy, lookup::find_account};
use storage::AccountId;

use super::{LoginError, Logins, login::database_unavailable};

impl Logins {
    /// Checks the actor's IP address against `console.allowed`.
    ///
    /// # Errors
    /// Fails if the IP address is not allowed.
    pub fn check_ip(&self, actor: &Actor) -> Result<(), OpsError> {
        match actor.address() {
            Some(from) if !self.settings.load().is_address_allowed(from) => Err(OpsError::AddressNotAllowed(from)),
            _ => Ok(()),
        }
    }

    /// Returns whether the administrator has enabled 2FA and must therefore enter a code before making changes.
    ///
    /// # Errors
    /// Fails if 2FA is mandatory but the account has not enabled it, or on a database error.
    #[crate::boxed]
    pub async fn needs_code(&self, actor: &Actor) -> Result<bool, OpsError> {
        let factor = match self.find_account_id(actor).await? {
            Some(account) => self.storage.second_factors().get(account).await?,
            None => None,
        };
        let has_factor = factor.is_some_and(|factor| factor.confirmed_at.is_some());
        let is_required = self.settings.load().second_factor == SecondFactorPolicy::Required;
        if is_required && !has_factor {
            return Err(OpsError::SecondFactorRequired);
        }
        Ok(has_factor)
    }

    /// Verifies a 2FA code entered in a chat client. Attempts count toward the same limit as those in the console.
    ///
    /// # Errors
    /// Fails if the code is wrong or there have been too many attempts.
    #[crate::boxed]
    pub async fn confirm_code(&self, actor: &Actor, code: &str) -> Result<(), LoginError> {
        let account = self.find_account_id(actor).await.map_err(database_unavailable)?;
        let (Some(account), Some(from), Actor::Account { jid, .. }) = (account, actor.address(), actor) else {
            return Err(LoginError::InvalidCredentials);
        };
        let parts = (jid.local().unwrap_or_default().to_owned(), jid.domain().to_owned());
        self.check_code(account, &parts, code, from).await
    }

    /// Returns how long a verified code authorizes further changes.
    #[must_use]
    pub fn reauth_interval(&self) -> Duration {
        self.settings.load().reauth_interval
    }

    async fn find_account_id(&self, actor: &Actor) -> Result<Option<AccountId>, storage::StorageError> {
        let Actor::Account { jid, .. } = actor else {
            return Ok(None);
        };
        let account = find_account(&self.storage, jid).await?;
        Ok(account.map(|account| account.id))
    }
}
