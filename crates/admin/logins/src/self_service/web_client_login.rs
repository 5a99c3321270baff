//! Logs a user in to the web client automatically if they have just entered their password on another page.
//!
//! The browser is given an account portal login, from which the web client derives its password. The admin console is
//! on a different origin and cannot set the portal's cookie. It issues a single-use ticket instead, which the browser
//! then exchanges for a portal login.

use std::{net::IpAddr, time::Duration};

use auth::admission::{EntryPoint, Subject};
use ops::{access::Token, accounts::Password, lookup::find_account, prelude::*};
use protocol::Jid;
use storage::DevicePassword;

use super::{SelfService, User};
use crate::Logins;

/// Lifetime of a ticket, which only needs to last until the browser has loaded the web client.
const TICKET_TTL: Duration = Duration::from_mins(2);

/// Issues a ticket for an administrator's own account, to be passed to [`SelfService::redeem_ticket`].
///
/// The caller must require recent re-authentication, because a chat session can run admin commands.
///
/// # Errors
/// Fails if the actor is not a user account or its console `cookie` has been revoked, or on a database error.
#[crate::boxed]
pub async fn issue_web_client_ticket(services: &Services, actor: &Actor, cookie: &Token) -> Result<Token, OpsError> {
    let Actor::Account { jid, .. } = actor else {
        return Err(actor.permission_denied(text!("the server")));
    };
    let account = find_account(&services.storage, jid).await?;
    let account = account.ok_or_else(|| OpsError::AccountNotFound(jid.clone()))?;
    // Check the cookie only after reading the account's credentials version. A concurrent revocation then either has
    // already invalidated the cookie, or makes that version stale so that the ticket is invalid.
    if services.subsystem::<Logins>().list(cookie).await?.is_empty() {
        return Err(auth::PasswordError::OutdatedLogin.into());
    }

    let ticket = Token::generate();
    let expires_at = storage::later(services.now(), TICKET_TTL);
    let accounts = services.storage.accounts();
    let account = (account.id, account.credentials_version);
    let is_added = accounts
        .add_portal_session(&ticket.ticket_hash(), account, None, expires_at)
        .await?;
    is_added
        .then_some(ticket)
        .ok_or_else(|| auth::PasswordError::OutdatedLogin.into())
}

impl SelfService {
    /// Consumes a ticket and starts a login for the web client.
    ///
    /// Returns `None` if the ticket is used or expired, or if the browser's `current` login can already open the web
    /// client for this account.
    ///
    /// # Errors
    /// Fails if the account is not admitted, or on a database error.
    #[crate::boxed]
    pub async fn redeem_ticket(
        &self,
        ticket: &Token,
        current: Option<&User>,
        from: IpAddr,
    ) -> Result<Option<Token>, OpsError> {
        let admission = self
            .services
            .authenticator
            .begin_admission(EntryPoint::ChatTicket, from)?;
        let accounts = self.services.storage.accounts();
        let hash = ticket.ticket_hash();
        let Some(ticket_session) = accounts.portal_session(&hash).await? else {
            return Ok(None);
        };
        let account = ticket_session.account;
        let has_web_client_login =
            current.is_some_and(|user| user.session.account.id == account.id && user.session.provider.is_some());
        if !accounts.remove_portal_session(&hash).await? || has_web_client_login {
            return Ok(None);
        }

        let Ok(jid) = Jid::from_parts(Some(&account.localpart), &ticket_session.domain, None) else {
            return Ok(None);
        };
        let subject = Subject::account(&jid, account.is_locked(self.services.now()));
        let grant = admission
            .admit(subject, (account.id, account.credentials_version))
            .await?;
        self.start_login(grant, Some(DevicePassword::NO_BACKEND))
            .await
            .map(Some)
    }

    /// Starts a web client login for a user who has just chosen `password`. Returns `None` if the account portal is
    /// disabled or the password is wrong.
    ///
    /// # Errors
    /// Fails if the account is not admitted, or on a database error.
    #[crate::boxed]
    pub async fn start_web_client_login(
        &self,
        jid: &str,
        password: &Password,
        from: IpAddr,
    ) -> Result<Option<Token>, OpsError> {
        if !self.is_enabled() {
            return Ok(None);
        }
        let (name, host) = jid.split_once('@').unwrap_or_default();
        let Some(account) = self.check_password(host, name, password, from).await? else {
            return Ok(None);
        };
        self.start_login(account, Some(DevicePassword::NO_BACKEND))
            .await
            .map(Some)
    }
}
