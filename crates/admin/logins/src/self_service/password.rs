//! Self-service password change, and password reset by email.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use auth::admission::Grant;
use base::limits::{Bound, Limit, Rate, Unit};
use ops::{
    access::{Token, token_reminder},
    accounts::Password,
    invitations::MailResetLink,
    lookup::{FoundAccount, find_account},
    prelude::*,
};
use protocol::Jid;

use super::{SelfService, User};

/// Minimum interval between reset emails for one account, unless the previous link has been used.
const RESET_COOLDOWN: Duration = Duration::from_mins(15);

const REQUEST_RATE: Rate = Rate::per(1, 360, 10);
const MAIL_RATE: Rate = Rate::per(1, 20, 100);

pub(crate) const RESET_REQUESTS: Limit = Limit {
    name: "password_reset_requests",
    subject: "Password reset requests",
    unit: Unit::Count,
    bounds: &[("IP address, per node", Bound::Rate(REQUEST_RATE))],
    when_exceeded: "The page asks the user to try again later.",
};

pub(crate) const RESET_MAILS: Limit = Limit {
    name: "password_reset_mails",
    subject: "Password reset emails",
    unit: Unit::Count,
    bounds: &[("server", Bound::Rate(MAIL_RATE))],
    when_exceeded: "The email is not sent, and a warning is logged. The page shows no error, because an error would reveal \
         that the account exists.",
};

impl SelfService {
    /// Changes the password, which ends all of the account's logins and sessions. Returns the token for a new login.
    ///
    /// # Errors
    /// Fails if the current password is wrong, the new one is rejected, or password changes are disabled.
    #[crate::boxed]
    pub async fn change_password(
        &self,
        user: &User,
        current: &Password,
        new: &Password,
        from: IpAddr,
    ) -> Result<Token, OpsError> {
        let Services {
            authenticator,
            sessions,
            storage,
            ..
        } = &*self.services;
        let account = &user.session.account;
        if !self.settings.load().allows_password_change {
            return Err(OpsError::Rejected(text!(
                "only an administrator can change passwords here"
            )));
        }

        let grant = self.reauthenticate(&user.to_found_account(), current, from).await?;
        let (_, version) = *grant;
        let is_administrator = storage.administrators().role(account.id).await?.is_some();
        authenticator.check_new_password(&account.localpart, new.reveal(), is_administrator)?;

        let no_device = storage::PushDevice {
            resource: "",
            client: "",
        };
        let version = authenticator
            .change_own_password(account.id, version, &no_device, new.reveal())
            .await?;
        sessions.access_changed(&user.jid, account.id).await;
        if is_administrator && let Some(reminder) = token_reminder(&self.services.api_token_names(&user.jid).await?) {
            self.services
                .notify_administrator(user.jid.as_str(), &reminder.to_string())
                .await;
        }
        tracing::info!(account = %user.jid, "user changed their password");
        self.start_login(grant.map(|(account, _)| (account, version)), None)
            .await
    }

    /// Returns whether password reset by email is available.
    #[must_use]
    pub fn is_reset_available(&self) -> bool {
        let settings = self.settings.load();
        settings.allows_reset && settings.allows_password_change && !self.services.mailer.settings().server.is_empty()
    }

    /// Charges a reset request against the rate limit. Call this before [`Self::send_reset_link`].
    ///
    /// # Errors
    /// Fails if the IP address has exceeded the limit.
    pub fn check_reset_rate_limit(&self, from: IpAddr) -> Result<(), OpsError> {
        let allowed = self
            .reset_requests
            .try_spend(&transport::client_network(from), REQUEST_RATE, Instant::now(), 1);
        allowed.map_err(|_| OpsError::TooManyAttempts)
    }

    /// Emails a password reset link if the account exists and is eligible. Errors are only logged.
    ///
    /// The caller must respond without waiting for this, because the response time would reveal which accounts exist.
    #[crate::boxed]
    pub async fn send_reset_link(&self, host: &str, username: &str, from: IpAddr) {
        let (name, host) = self.split_username(host, username);
        let Ok(jid) = Jid::from_parts(Some(name), &host, None) else {
            return;
        };
        match self.try_send_reset_link(&jid).await {
            Ok(None) => {}
            Ok(Some(true)) => {
                tracing::info!(account = %jid, address = %from, "sent password reset link");
            }
            Ok(Some(false)) => {
                tracing::info!(account = %jid, address = %from, "password reset link not sent: the account has no active recovery address, is not eligible, or \
                     was sent a link recently");
            }
            Err(error) => tracing::warn!(account = %jid, %error, "failed to send password reset link"),
        }
    }

    /// Returns whether an email was sent, or `None` if the account does not exist.
    async fn try_send_reset_link(&self, jid: &Jid) -> Result<Option<bool>, OpsError> {
        let storage = &self.services.storage;
        let Some(account) = find_account(storage, jid).await? else {
            return Ok(None);
        };
        let has_recent_link = storage
            .invitations()
            .has_password_link(account.id, storage.now() - RESET_COOLDOWN)
            .await?;
        let found = FoundAccount {
            jid: jid.clone(),
            account,
        };
        if has_recent_link || !self.is_reset_available() {
            return Ok(Some(false));
        }
        let Some(to) = found.active_recovery_address(&self.services).await? else {
            return Ok(Some(false));
        };

        let allowed = self.reset_mails.try_spend(&(), MAIL_RATE, Instant::now(), 1);
        allowed.map_err(|_| OpsError::Rejected(text!("too many password reset emails have been sent")))?;
        self.services
            .call(&Actor::server(), MailResetLink { found, to })
            .await?;
        Ok(Some(true))
    }

    /// Verifies a logged-in user's password, in case someone else is using their browser. The returned grant holds the
    /// account's ID and credentials version.
    pub(super) async fn reauthenticate(
        &self,
        target: &FoundAccount,
        password: &Password,
        from: IpAddr,
    ) -> Result<Grant<(storage::AccountId, i64)>, OpsError> {
        let grant = self
            .check_password(target.jid.domain(), &target.account.localpart, password, from)
            .await?;
        grant.ok_or_else(|| OpsError::Rejected(text!("your current password is wrong")))
    }
}
