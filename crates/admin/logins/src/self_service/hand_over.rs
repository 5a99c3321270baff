//! Opens the chat page without a second login, for somebody who has just typed the password on another page.
//!
//! The browser gets a login at the page for users, from which the chat page's own password follows. The console has
//! another origin and cannot set that cookie. It gives the browser a ticket, which works once.

use std::{net::IpAddr, time::Duration};

use auth::admission::{EntryPoint, Subject};
use ops::{access::Token, accounts::Password, lookup::find_account, prelude::*};
use protocol::Jid;
use storage::DevicePassword;

use super::{SelfService, User};
use crate::Logins;

/// Time for the browser to load the chat page.
const TICKET_LASTS: Duration = Duration::from_mins(2);

/// Makes a ticket for the own account of an administrator, for [`SelfService::redeem_ticket`]. Call it only after a
/// recent proof of the password: a chat session can run an administrator's commands.
///
/// # Errors
/// If the actor is not a person with an account, their console `cookie` has been revoked, or the database fails.
#[crate::boxed]
pub async fn chat_ticket(services: &Services, actor: &Actor, cookie: &Token) -> Result<Token, OpsError> {
    let Actor::Account { jid, .. } = actor else {
        return Err(actor.denied(text!("the server")));
    };
    let account = find_account(&services.storage, jid).await?;
    let account = account.ok_or_else(|| OpsError::NoAccount(jid.clone()))?;
    // The credentials version was read first, so a concurrent revocation invalidates either it or the cookie.
    if services.subsystem::<Logins>().list(cookie).await?.is_empty() {
        return Err(auth::PasswordError::OutdatedLogin.into());
    }

    let (ticket, expires_at) = (Token::generate(), storage::later(services.now(), TICKET_LASTS));
    let (accounts, account) = (services.storage.accounts(), (account.id, account.credentials_version));
    let is_added = accounts
        .add_user_session(&ticket.ticket_hash(), account, None, expires_at)
        .await?;
    is_added
        .then_some(ticket)
        .ok_or_else(|| auth::PasswordError::OutdatedLogin.into())
}

impl SelfService {
    /// Uses a ticket up, and starts a login that opens the chat page. `None` if the ticket is used or has expired, or
    /// if the browser's `present` login opens the chat page for this account already.
    ///
    /// # Errors
    /// If the account is not admitted, or the database fails.
    #[crate::boxed]
    pub async fn redeem_ticket(
        &self,
        ticket: &Token,
        present: Option<&User>,
        from: IpAddr,
    ) -> Result<Option<Token>, OpsError> {
        let arrival = self.services.authenticator.arrive(EntryPoint::ChatTicket, from)?;
        let (accounts, hash) = (self.services.storage.accounts(), ticket.ticket_hash());
        let Some(found) = accounts.user_session(&hash).await? else {
            return Ok(None);
        };
        let account = found.account;
        let has_chat =
            present.is_some_and(|user| user.session.account.id == account.id && user.session.source.is_some());
        if !accounts.remove_user_session(&hash).await? || has_chat {
            return Ok(None);
        }
        let Ok(jid) = Jid::from_parts(Some(&account.localpart), &found.domain, None) else {
            return Ok(None);
        };
        let subject = Subject::account(&jid, account.is_locked(self.services.now()));
        let grant = arrival
            .admit(subject, (account.id, account.credentials_version))
            .await?;
        self.start_login(grant, Some(DevicePassword::OWN_SOURCE))
            .await
            .map(Some)
    }

    /// Starts a login that opens the chat page, for somebody who has just chosen this password. `None` if the account
    /// portal is off or the password is wrong.
    ///
    /// # Errors
    /// If the account is not admitted, or the database fails.
    #[crate::boxed]
    pub async fn hand_over(&self, address: &str, password: &Password, from: IpAddr) -> Result<Option<Token>, OpsError> {
        if !self.is_enabled() {
            return Ok(None);
        }
        let (name, host) = address.split_once('@').unwrap_or_default();
        let Some(account) = self.check_password(host, name, password, from).await? else {
            return Ok(None);
        };
        self.start_login(account, Some(DevicePassword::OWN_SOURCE))
            .await
            .map(Some)
    }
}
