//! What a login has found out about the age of an account. The `antispam` crate enforces the limits.

use std::{collections::HashMap, net::IpAddr, sync::Arc};

use jiff::Timestamp;
use parking_lot::Mutex;
use protocol::Jid;
use storage::StorageError;

use crate::{Account, Context};

/// The limit on new recipients of an account that its user has registered, or of a guest.
#[derive(Debug)]
pub struct YoungLimits {
    /// End of the limit. It may be past.
    pub(crate) until: Timestamp,
    /// Maximum number of new recipients per hour.
    pub recipients_per_hour: u32,
    /// Address of a guest. An account counts for itself.
    pub guests_of: Option<IpAddr>,
    /// Recipients that are counted, each with whether that was only for automatic answers.
    pub known: Mutex<HashMap<Box<str>, bool>>,
}

impl YoungLimits {
    /// Limits of an account that is young until this time.
    #[must_use]
    pub fn of_account(until: Timestamp, recipients_per_hour: u32) -> Self {
        Self {
            until,
            recipients_per_hour,
            guests_of: None,
            known: Mutex::default(),
        }
    }

    /// Limits of a guest, which it shares with the other guests of this address or network.
    #[must_use]
    pub fn of_guest(client: IpAddr, recipients_per_hour: u32) -> Self {
        Self {
            guests_of: Some(client),
            ..Self::of_account(Timestamp::MAX, recipients_per_hour)
        }
    }
}

impl Account {
    /// Sets the limits that a login has found. `None` if an administrator answers for the account.
    pub fn set_young_limits(&self, limits: Option<YoungLimits>) {
        *self.young_until.lock() = Some(limits.as_ref().map_or(Timestamp::UNIX_EPOCH, |limits| limits.until));
        self.young.store(limits.map(Arc::new));
    }

    /// Whether anybody could have made this account: it is a guest, or its user has registered it.
    #[must_use]
    pub fn is_self_made(&self) -> bool {
        self.is_anonymous || self.young.load().is_some()
    }
}

impl Context {
    /// Whether the sender of a stanza is a young account of this server.
    #[must_use]
    pub fn is_young_sender(&self, sender: &Jid) -> bool {
        self.router.accounts.is_young_sender(sender)
    }

    /// Whether an account is young, also without a session. The database is asked once while the account is in memory.
    ///
    /// # Errors
    /// If the database does not answer.
    pub async fn is_young(&self, account: &Account) -> Result<bool, StorageError> {
        let known = *account.young_until.lock();
        match known {
            Some(until) => Ok(self.storage().now() < until),
            None => self.router.accounts.is_young(account).await,
        }
    }
}
