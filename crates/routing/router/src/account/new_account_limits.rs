//! Limits for new accounts and guests. They are determined at login and enforced by the `antispam` crate.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::Jid;
use storage::StorageError;

use crate::{Account, Context};

/// Limits how many different JIDs a recently self-registered account or a guest can contact, which slows down spammers.
#[derive(Debug)]
pub struct NewAccountLimits {
    /// Expiry time of the limit, possibly in the past.
    pub(crate) expires_at: Timestamp,
    /// Maximum number of new recipients per hour.
    pub recipients_per_hour: u32,
    /// For a guest, the IP address whose quota it shares. `None` for an account, which has its own quota.
    pub guest_ip: Option<IpAddr>,
    /// Recipients that have already been counted toward the limit. The value is `true` if a recipient has only been
    /// sent automatic replies so far, in which case the first regular stanza to them is counted again.
    pub counted_recipients: Mutex<HashMap<Box<str>, bool>>,
}

impl NewAccountLimits {
    /// Creates the limits for an account that counts as new until the given time.
    #[must_use]
    pub fn for_account(expires_at: Timestamp, recipients_per_hour: u32) -> Self {
        Self {
            expires_at,
            recipients_per_hour,
            guest_ip: None,
            counted_recipients: Mutex::default(),
        }
    }

    /// Creates the limits for a guest, which are shared by all guests from the same IP address or network.
    #[must_use]
    pub fn for_guest(client: IpAddr, recipients_per_hour: u32) -> Self {
        Self {
            guest_ip: Some(client),
            ..Self::for_account(Timestamp::MAX, recipients_per_hour)
        }
    }
}

impl Account {
    /// Sets the limits determined at login. `None` means that an administrator vouches for the account.
    pub fn set_new_account_limits(&self, limits: Option<NewAccountLimits>) {
        *self.new_account_limits_until.lock() = Some(
            limits
                .as_ref()
                .map_or(Timestamp::UNIX_EPOCH, |limits| limits.expires_at),
        );
        self.new_account_limits.store(limits.map(Arc::new));
    }

    /// Returns whether the account was created without an administrator, by self-registration or as a guest.
    #[must_use]
    pub fn is_self_registered(&self) -> bool {
        self.is_anonymous || self.new_account_limits.load().is_some()
    }
}

impl Context {
    /// Returns whether `sender` is a new local account.
    #[must_use]
    pub fn is_new_account_sender(&self, sender: &Jid) -> bool {
        self.router.accounts.is_new_account_sender(sender)
    }

    /// Returns whether an account counts as new, even if it has no session. The database is queried at most once while
    /// the account is cached.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn is_new_account(&self, account: &Account) -> Result<bool, StorageError> {
        let cached = *account.new_account_limits_until.lock();
        match cached {
            Some(until) => Ok(self.storage().now() < until),
            None => self.router.accounts.is_new_account(account).await,
        }
    }
}
