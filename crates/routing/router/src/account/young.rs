//! Limits for new accounts and guests. They are determined at login and enforced by the `antispam` crate.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::Jid;
use storage::StorageError;

use crate::{Account, Context};

/// The rate limit on new recipients for a self-registered account or a guest.
#[derive(Debug)]
pub struct YoungLimits {
    /// Expiry time of the limit, possibly in the past.
    pub(crate) until: Timestamp,
    /// Maximum number of new recipients per hour.
    pub recipients_per_hour: u32,
    /// For a guest, the IP address whose quota it shares. `None` for an account, which has its own quota.
    pub guests_of: Option<IpAddr>,
    /// Recipients already counted. The value is `true` if the recipient was only counted for automatic replies.
    pub known: Mutex<HashMap<Box<str>, bool>>,
}

impl YoungLimits {
    /// Creates the limits for an account that counts as new until the given time.
    #[must_use]
    pub fn of_account(until: Timestamp, recipients_per_hour: u32) -> Self {
        Self {
            until,
            recipients_per_hour,
            guests_of: None,
            known: Mutex::default(),
        }
    }

    /// Creates the limits for a guest, which are shared by all guests from the same IP address or network.
    #[must_use]
    pub fn of_guest(client: IpAddr, recipients_per_hour: u32) -> Self {
        Self {
            guests_of: Some(client),
            ..Self::of_account(Timestamp::MAX, recipients_per_hour)
        }
    }
}

impl Account {
    /// Sets the limits determined at login. `None` means that an administrator vouches for the account.
    pub fn set_young_limits(&self, limits: Option<YoungLimits>) {
        *self.young_until.lock() = Some(limits.as_ref().map_or(Timestamp::UNIX_EPOCH, |limits| limits.until));
        self.young.store(limits.map(Arc::new));
    }

    /// Returns whether the account was created without an administrator, by self-registration or as a guest.
    #[must_use]
    pub fn is_self_made(&self) -> bool {
        self.is_anonymous || self.young.load().is_some()
    }
}

impl Context {
    /// Returns whether `sender` is a new local account.
    #[must_use]
    pub fn is_young_sender(&self, sender: &Jid) -> bool {
        self.router.accounts.is_young_sender(sender)
    }

    /// Returns whether an account counts as new, even if it has no session. The database is queried at most once while
    /// the account is cached.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    pub async fn is_young(&self, account: &Account) -> Result<bool, StorageError> {
        let known = *account.young_until.lock();
        match known {
            Some(until) => Ok(self.storage().now() < until),
            None => self.router.accounts.is_young(account).await,
        }
    }
}
