//! Eligibility for a password reset by email.

use crate::{OpsError, Services, lookup::FoundAccount};

impl FoundAccount {
    /// Returns the email address that password reset links are sent to. Returns `None` if the account is not eligible,
    /// or its recovery address is missing or suspended.
    pub async fn active_recovery_address(&self, services: &Services) -> Result<Option<String>, OpsError> {
        if !self.can_recover(services).await? {
            return Ok(None);
        }
        let stored = services.storage.accounts().recovery_address(self.account.id).await?;
        Ok(stored
            .filter(|stored| !stored.is_suspended)
            .map(|stored| stored.address))
    }

    /// Returns whether the password can be reset by email.
    ///
    /// This is always false for administrators, so that a compromised mailbox cannot lead to administrator access.
    pub async fn can_recover(&self, services: &Services) -> Result<bool, OpsError> {
        let Self { jid, account } = self;
        let has_mail_server = !services.mailer.settings().server.is_empty();
        let has_own_password = account.has_keys
            && services
                .authenticator
                .managing_backend(jid.domain(), &account.link)
                .is_none();
        if !has_mail_server || !has_own_password || account.is_locked(services.now()) {
            return Ok(false);
        }
        Ok(services.storage.administrators().role(account.id).await?.is_none())
    }
}
