//! The recovery address: a private email address that receives password reset links.
//!
//! 1. The user submits an address and their password. The address receives a confirmation link.
//! 2. The user opens the link and enters the password again, so that the owner of a mistyped address cannot confirm it.
//! 3. The previous address is notified.

use std::{
    net::IpAddr,
    time::{Duration, Instant},
};

use auth::admission::{EntryPoint, Grant, Subject};
use base::limits::{Bound, Limit, Rate, Unit};
use ops::{
    access::Token,
    accounts::Password,
    lookup::{FoundAccount, find_account, parse_account_jid},
    prelude::*,
};
use storage::{AccountId, RecoveryAddress, RecoveryChange, RecoveryConfirmation, RecoveryOutcome};

use super::{SelfService, User};

/// Path of the confirmation page. The token is in the query parameter `token`.
pub const CONFIRMATION_PATH: &str = "/account/mail/confirm";

const CONFIRMATION_TTL: Duration = Duration::from_hours(24);

const USER_RATE: Rate = Rate::per(1, 1200, 5);
const NETWORK_RATE: Rate = Rate::per(1, 30, 100);
const SERVER_RATE: Rate = Rate::per(1, 10, 300);

pub(crate) const CONFIRMATION_MAILS: Limit = Limit {
    name: "recovery_confirmation_mails",
    subject: "Recovery address confirmation emails",
    unit: Unit::Count,
    bounds: &[
        ("account, per node", Bound::Rate(USER_RATE)),
        ("recipient, per node", Bound::Rate(USER_RATE)),
        ("IP address, per node", Bound::Rate(NETWORK_RATE)),
        ("server", Bound::Rate(SERVER_RATE)),
    ],
    when_exceeded: "The page asks the user to try again later.",
};

/// Key for one of the [`CONFIRMATION_MAILS`] rate limit buckets.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum MailRateKey {
    Account(AccountId),
    Recipient(String),
    Network(IpAddr),
    Server,
}

/// Result of submitting a recovery address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressUpdate {
    /// The email address is new and has been sent a confirmation link.
    ConfirmationSent,
    /// The email address was already confirmed and is active.
    Active,
    /// The account no longer has a recovery address.
    Removed,
}

impl SelfService {
    /// Starts confirming a new recovery address, or reactivates the current one. An empty `address` removes the
    /// recovery address.
    ///
    /// # Errors
    /// Fails if the password is wrong, the email address is invalid, the account cannot use recovery, the rate limit is
    /// exceeded, or the email cannot be sent.
    #[crate::boxed]
    pub async fn set_recovery_address(
        &self,
        user: &User,
        password: &Password,
        address: &str,
        from: IpAddr,
    ) -> Result<AddressUpdate, OpsError> {
        let target = user.to_found_account();
        let (_, version) = *self.reauthenticate(&target, password, from).await?;
        if address.is_empty() {
            self.change_address(&target, version, RecoveryChange::Remove).await?;
            return Ok(AddressUpdate::Removed);
        }

        if address.len() > RecoveryAddress::MAX_BYTES || !transport::mail::is_mail_address(address) {
            return Err(OpsError::InvalidInput(text!("this is not a valid email address")));
        }
        self.require_recovery_allowed(&target).await?;
        let current = self
            .services
            .storage
            .accounts()
            .recovery_address(target.account.id)
            .await?;
        if current.is_some_and(|current| current.address == address) {
            self.change_address(&target, version, RecoveryChange::Resume(address))
                .await?;
            return Ok(AddressUpdate::Active);
        }

        self.check_confirmation_rate_limits(target.account.id, address, from)?;
        self.send_confirmation(&target, version, address).await?;
        Ok(AddressUpdate::ConfirmationSent)
    }

    /// Looks up a confirmation link without consuming it, because mail scanners open links.
    ///
    /// # Errors
    /// Fails if the link is unknown, used or expired, or the client is not admitted.
    #[crate::boxed]
    pub async fn pending_recovery_address(
        &self,
        token: &str,
        from: IpAddr,
    ) -> Result<Grant<RecoveryConfirmation>, OpsError> {
        Ok(self.admit_confirmation(token, from).await?.1)
    }

    /// Consumes a confirmation link and activates the recovery address that it was sent to.
    ///
    /// # Errors
    /// Fails if the link is unknown, used or expired, the password is wrong, or the account cannot use recovery.
    #[crate::boxed]
    pub async fn confirm_recovery_address(
        &self,
        token: &str,
        password: &Password,
        from: IpAddr,
    ) -> Result<(), OpsError> {
        let (target, _) = self.admit_confirmation(token, from).await?;
        let (_, version) = *self.reauthenticate(&target, password, from).await?;
        self.require_recovery_allowed(&target).await?;
        let hash = confirmation_hash(token)?;
        self.change_address(&target, version, RecoveryChange::Confirm(&hash))
            .await?;
        tracing::info!(account = %target.jid, address = %from, "user confirmed a recovery address");
        Ok(())
    }

    /// Looks up the pending confirmation for `token`, and applies admission control to the client and the account.
    async fn admit_confirmation(
        &self,
        token: &str,
        from: IpAddr,
    ) -> Result<(FoundAccount, Grant<RecoveryConfirmation>), OpsError> {
        let admission = self
            .services
            .authenticator
            .begin_admission(EntryPoint::RecoveryLink, from)?;
        let storage = &self.services.storage;
        let hash = confirmation_hash(token)?;
        let pending = storage.accounts().recovery_confirmation(&hash).await?;
        let pending = pending.ok_or_else(invalid_link)?;
        let (jid, _) = parse_account_jid(&pending.jid)?;
        let account = find_account(storage, &jid).await?.ok_or_else(invalid_link)?;

        let subject = Subject::account(&jid, account.is_locked(storage.now()));
        let grant = admission.admit(subject, pending).await?;
        Ok((FoundAccount { jid, account }, grant))
    }

    async fn require_recovery_allowed(&self, target: &FoundAccount) -> Result<(), OpsError> {
        if target.can_recover(&self.services).await? {
            return Ok(());
        }
        Err(OpsError::Rejected(text!(
            "this account cannot reset its password by email"
        )))
    }

    fn check_confirmation_rate_limits(&self, account: AccountId, address: &str, from: IpAddr) -> Result<(), OpsError> {
        // Charge the narrowest bucket first, so that rejected requests do not drain the shared ones.
        for (key, rate) in [
            (MailRateKey::Account(account), USER_RATE),
            (MailRateKey::Recipient(address.to_lowercase()), USER_RATE),
            (MailRateKey::Network(transport::client_network(from)), NETWORK_RATE),
            (MailRateKey::Server, SERVER_RATE),
        ] {
            let allowed = self.confirmation_mails.try_spend(&key, rate, Instant::now(), 1);
            allowed.map_err(|_| OpsError::TooManyAttempts)?;
        }
        Ok(())
    }

    async fn send_confirmation(
        &self,
        target: &FoundAccount,
        credentials_version: i64,
        address: &str,
    ) -> Result<(), OpsError> {
        let token = Token::generate();
        let hash = token.confirmation_hash();
        let request = RecoveryChange::Request {
            address,
            token_hash: &hash,
            expires_at: storage::later(self.services.now(), CONFIRMATION_TTL),
        };
        self.change_address(target, credentials_version, request).await?;

        let jid = &target.jid;
        let origin = self.services.invitations.public_url.for_domain(jid.domain());
        let body = format!(
            "Open this link to receive password reset links for the chat account {jid} at this address:\n\n\
             {origin}{CONFIRMATION_PATH}?token={}\n\n\
             The link works once, within 24 hours. If this is not your account, ignore this email.\n",
            token.reveal()
        );
        let sent = self
            .services
            .mailer
            .send(&[address.to_owned()], "Confirm your recovery address", &body)
            .await;
        // The underlying error identifies the mail server, so log it instead of showing it to the user.
        sent.map_err(|error| {
            tracing::warn!(account = %jid, %error, "failed to send a recovery address confirmation");
            OpsError::Rejected(text!(
                "the email could not be sent; check the email address, or try again later"
            ))
        })
    }

    /// Commits a change, and emails a notice to the previous recovery address if the change replaces it.
    ///
    /// These notices are not rate-limited, because an attacker could exhaust the limit in order to suppress them. Their
    /// number is still bounded, since an address receives one only after being confirmed, and confirmations are
    /// rate-limited.
    async fn change_address(
        &self,
        target: &FoundAccount,
        credentials_version: i64,
        change: RecoveryChange<'_>,
    ) -> Result<(), OpsError> {
        let accounts = self.services.storage.accounts();
        let replaced = match accounts
            .change_recovery_address(target.account.id, credentials_version, &change)
            .await?
        {
            RecoveryOutcome::Done {
                replaced: Some(address),
            } => address,
            RecoveryOutcome::Done { replaced: None } => return Ok(()),
            RecoveryOutcome::Outdated => {
                return Err(OpsError::Rejected(text!("your account has just changed; try again")));
            }
        };

        let jid = &target.jid;
        let body = format!(
            "This is no longer the recovery address for your chat account {jid}.\n\n\
             If you did not make this change, someone else knows your password. Change it now, or contact your \
             administrator.\n"
        );
        let sent = self
            .services
            .mailer
            .send(&[replaced], "Your recovery address was changed", &body)
            .await;
        if let Err(error) = sent {
            tracing::warn!(account = %jid, %error, "failed to notify the previous recovery address");
        }
        Ok(())
    }
}

fn confirmation_hash(token: &str) -> Result<[u8; 32], OpsError> {
    Ok(Token::parse(token).ok_or_else(invalid_link)?.confirmation_hash())
}

fn invalid_link() -> OpsError {
    OpsError::Rejected(text!("this link has expired or was already used"))
}
