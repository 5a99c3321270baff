//! The password of a user: changing it, and a link by mail if it is forgotten.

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

/// Time in which an account gets no second mail, unless the first link was used.
const RESET_PAUSE: Duration = Duration::from_mins(15);

const REQUEST_RATE: Rate = Rate::per(1, 360, 10);
const MAIL_RATE: Rate = Rate::per(1, 20, 100);

pub(crate) const RESET_REQUESTS: Limit = Limit {
    name: "password_reset_requests",
    subject: "Requests for a link after a forgotten password",
    unit: Unit::Count,
    bounds: &[("IP address, at each server", Bound::Rate(REQUEST_RATE))],
    excess: "The page says to try again later.",
};

pub(crate) const RESET_MAILS: Limit = Limit {
    name: "password_reset_mails",
    subject: "Mails with such a link",
    unit: Unit::Count,
    bounds: &[("server", Bound::Rate(MAIL_RATE))],
    excess: "No mail is sent, and the log says so. The page does not, because that would tell which accounts exist.",
};

impl SelfService {
    /// Changes the password. All logins and sessions of the account end. Returns the token of a new login.
    ///
    /// # Errors
    /// If the present password is wrong, the new one cannot be used, or users may not change theirs.
    #[crate::boxed]
    pub async fn change_password(
        &self,
        user: &User,
        present: &Password,
        new: &Password,
        from: IpAddr,
    ) -> Result<Token, OpsError> {
        let (
            Services {
                authenticator,
                sessions,
                storage,
                ..
            },
            account,
        ) = (&*self.services, &user.session.account);
        if !self.settings.load().allows_password_change {
            return Err(OpsError::Refused(text!(
                "only an administrator can change passwords here"
            )));
        }
        let grant = self.confirm(&user.found(), present, from).await?;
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
        if is_administrator && let Some(reminder) = token_reminder(&self.services.api_tokens_of(&user.jid).await?) {
            self.services.tell(user.jid.as_str(), &reminder.to_string()).await;
        }
        tracing::info!(account = %user.jid, "a user changed their password");
        self.start_login(grant.map(|(account, _)| (account, version)), None)
            .await
    }

    /// Whether users can ask for a link by mail.
    #[must_use]
    pub fn offers_reset(&self) -> bool {
        let settings = self.settings.load();
        settings.allows_reset && settings.allows_password_change && !self.services.mailer.settings().server.is_empty()
    }

    /// Counts a request for a link by mail. [`Self::send_reset_link`] follows.
    ///
    /// # Errors
    /// If this IP address has asked too often.
    pub fn admit_reset(&self, from: IpAddr) -> Result<(), OpsError> {
        let allowed = self
            .reset_requests
            .try_spend(&transport::client_network(from), REQUEST_RATE, Instant::now(), 1);
        allowed.map_err(|_| OpsError::TooManyTries)
    }

    /// Sends a link for a new password, if the account exists and may get one. Errors are logged. The caller must answer
    /// without waiting: the time would tell which accounts exist.
    #[crate::boxed]
    pub async fn send_reset_link(&self, host: &str, address: &str, from: IpAddr) {
        let (name, host) = self.split_address(host, address);
        let Ok(jid) = Jid::from_parts(Some(name), &host, None) else {
            return;
        };
        match self.try_reset(&jid).await {
            Ok(None) => {}
            Ok(Some(true)) => {
                tracing::info!(account = %jid, address = %from, "a link for a forgotten password was sent");
            }
            Ok(Some(false)) => {
                tracing::info!(account = %jid, address = %from, "no link for a forgotten password was sent: the account has no active recovery address, may not reset its password, or has just got a link");
            }
            Err(error) => tracing::warn!(account = %jid, %error, "could not send a link for a forgotten password"),
        }
    }

    /// Returns whether a mail was sent; `None` if there is no such account.
    async fn try_reset(&self, jid: &Jid) -> Result<Option<bool>, OpsError> {
        let storage = &self.services.storage;
        let Some(account) = find_account(storage, jid).await? else {
            return Ok(None);
        };
        let has_link = storage
            .invitations()
            .has_password_link(account.id, storage.now() - RESET_PAUSE)
            .await?;
        let found = FoundAccount {
            jid: jid.clone(),
            account,
        };
        if has_link || !self.offers_reset() {
            return Ok(Some(false));
        }
        let Some(to) = found.active_recovery_address(&self.services).await? else {
            return Ok(Some(false));
        };
        let allowed = self.reset_mails.try_spend(&(), MAIL_RATE, Instant::now(), 1);
        allowed.map_err(|_| OpsError::Refused(text!("too many password reset emails have been sent")))?;
        self.services
            .call(&Actor::server(), MailResetLink { found, to })
            .await?;
        Ok(Some(true))
    }

    /// Checks the password of a user who is logged in: somebody else may sit at the browser. The grant has the
    /// credential version.
    pub(super) async fn confirm(
        &self,
        found: &FoundAccount,
        password: &Password,
        from: IpAddr,
    ) -> Result<Grant<(storage::AccountId, i64)>, OpsError> {
        let checked = self
            .check_password(found.jid.domain(), &found.account.localpart, password, from)
            .await?;
        checked.ok_or_else(|| OpsError::Refused(text!("your current password is wrong")))
    }
}
