//! Recovery addresses: the private email addresses that receive password reset links.
//!
//! Invariant: a recovery address receives reset links only if the holder of the *current* password has approved the
//! address, or has set that password through a link sent to it.
//!
//! Any other password change suspends the address, because an attacker who knew the old password may have added it. A
//! suspended address is kept so that it can still be notified when it is replaced or removed. If it were deleted
//! instead, an attacker could suppress that notification by changing the password first.

use jiff::Timestamp;

use crate::db::{Row, Transaction, args};
use crate::{AccountId, Accounts, GrantKind, StorageError};

/// A confirmed recovery email address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryAddress {
    /// The email address.
    pub address: String,
    /// A suspended address receives notices, but no links.
    pub is_suspended: bool,
}

/// An email address awaiting confirmation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryConfirmation {
    /// The account's bare JID.
    pub jid: String,
    /// The email address.
    pub address: String,
}

/// A change to the recovery address. Every change invalidates any pending confirmation.
#[derive(Debug, Clone, Copy)]
pub enum RecoveryChange<'a> {
    /// Starts a confirmation. The current recovery address remains in effect until it completes.
    Request {
        /// At most [`RecoveryAddress::MAX_BYTES`] long.
        address: &'a str,
        /// SHA-256 of the mailed token.
        token_hash: &'a [u8],
        /// When the token expires.
        expires_at: Timestamp,
    },
    /// Completes the confirmation with this token hash and revokes all password reset links.
    Confirm(&'a [u8]),
    /// Lifts the suspension, provided that this is still the account's recovery address.
    Resume(&'a str),
    /// Removes the recovery address and revokes all password reset links.
    Remove,
}

/// Result of a [`RecoveryChange`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RecoveryOutcome {
    /// The change was committed.
    Done {
        /// The address that was replaced or removed, which the caller must notify.
        replaced: Option<String>,
    },
    /// Nothing changed, because the password, token or address is no longer current.
    Outdated,
}

/// The credentials that are revoked when the recovery address is replaced or removed.
const RECOVERY_GRANTS: &[GrantKind] = &[
    GrantKind::RecoveryAddress,
    GrantKind::RecoveryConfirmation,
    GrantKind::PasswordLink,
];

const FIND: &str = "SELECT address, suspended FROM recovery_addresses WHERE account_id = ?";

impl Accounts {
    /// Reads an account's confirmed recovery email address.
    #[crate::boxed]
    pub async fn recovery_address(&self, account: AccountId) -> Result<Option<RecoveryAddress>, StorageError> {
        let row = self.db.row(FIND, args![account]).await?;
        row.as_ref().map(RecoveryAddress::read).transpose()
    }

    /// Finds an unexpired confirmation without consuming it.
    #[crate::boxed]
    pub async fn recovery_confirmation(&self, token_hash: &[u8]) -> Result<Option<RecoveryConfirmation>, StorageError> {
        const PENDING: &str = "SELECT a.localpart, h.domain, c.address FROM recovery_confirmations c \
                               JOIN accounts a ON a.id = c.account_id JOIN hosts h ON h.id = a.host_id \
                               WHERE c.token_hash = ? AND c.expires_at > ?";
        let Some(row) = self.db.row(PENDING, args![token_hash, self.clock.now()]).await? else {
            return Ok(None);
        };
        Ok(Some(RecoveryConfirmation {
            jid: format!("{}@{}", row.text(0)?, row.text(1)?),
            address: row.text(2)?,
        }))
    }

    /// Applies a change, provided that the password that authorized it (`credentials_version`) is still current.
    #[crate::boxed]
    pub async fn change_recovery_address(
        &self,
        account: AccountId,
        credentials_version: i64,
        change: &RecoveryChange<'_>,
    ) -> Result<RecoveryOutcome, StorageError> {
        const REQUEST: &str =
            "INSERT INTO recovery_confirmations (account_id, address, token_hash, expires_at) VALUES (?, ?, ?, ?)";
        const PENDING: &str =
            "SELECT address FROM recovery_confirmations WHERE account_id = ? AND token_hash = ? AND expires_at > ?";
        const ADD: &str = "INSERT INTO recovery_addresses (account_id, address, suspended) VALUES (?, ?, 0)";
        const RESUME: &str = "UPDATE recovery_addresses SET suspended = 0 WHERE account_id = ?";
        let mut tx = self.db.begin().await?;
        if tx.lock_credentials(account).await? != Some(credentials_version) {
            return Ok(RecoveryOutcome::Outdated);
        }
        let current = tx.row(FIND, args![account]).await?.map(|row| row.text(0)).transpose()?;

        let replaced = match *change {
            RecoveryChange::Request {
                address,
                token_hash,
                expires_at,
            } => {
                tx.discard_grants(account, &[GrantKind::RecoveryConfirmation]).await?;
                tx.execute(REQUEST, args![account, address, token_hash, expires_at])
                    .await?;
                None
            }
            RecoveryChange::Confirm(token_hash) => {
                let Some(row) = tx.row(PENDING, args![account, token_hash, self.clock.now()]).await? else {
                    return Ok(RecoveryOutcome::Outdated);
                };
                let address = row.text(0)?;
                tx.discard_grants(account, RECOVERY_GRANTS).await?;
                tx.execute(ADD, args![account, address.as_str()]).await?;
                current
            }
            RecoveryChange::Resume(address) => {
                if current.as_deref() != Some(address) {
                    return Ok(RecoveryOutcome::Outdated);
                }
                tx.discard_grants(account, &[GrantKind::RecoveryConfirmation]).await?;
                tx.execute(RESUME, args![account]).await?;
                None
            }
            RecoveryChange::Remove => {
                tx.discard_grants(account, RECOVERY_GRANTS).await?;
                current
            }
        };
        tx.commit().await?;
        Ok(RecoveryOutcome::Done { replaced })
    }

    /// Records that a password reset link is about to be mailed to `address`. `invitation` is the link's ID in the
    /// `invitations` table, where reset links are stored. Returns `false` if `address` is no longer the active recovery
    /// address, in which case the link must not be sent.
    ///
    /// This is safe against a concurrent removal or suspension, because those update the address first and revoke links
    /// second. Either this call sees the update and returns `false`, or the link is revoked.
    #[crate::boxed]
    pub async fn bind_recovery_link(
        &self,
        account: AccountId,
        address: &str,
        invitation: i64,
    ) -> Result<bool, StorageError> {
        const LINK: &str = "SELECT token_hash FROM invitations WHERE id = ? AND account_id = ?";
        const BIND: &str =
            "UPDATE recovery_addresses SET link_hash = ? WHERE account_id = ? AND address = ? AND suspended = 0";
        let Some(row) = self.db.row(LINK, args![invitation, account]).await? else {
            return Ok(false);
        };
        let hash = row.bytes(0)?;
        Ok(self.db.execute(BIND, args![hash.as_slice(), account, address]).await? > 0)
    }

    /// Deletes expired confirmations and returns the number deleted.
    #[crate::boxed]
    pub async fn delete_expired_recovery_confirmations(&self) -> Result<u64, StorageError> {
        const EXPIRED: &str = "DELETE FROM recovery_confirmations WHERE expires_at <= ?";
        self.db.execute(EXPIRED, args![self.clock.expiry_cutoff()]).await
    }
}

impl Transaction {
    /// Returns whether this password reset link is the most recent one sent to the recovery address.
    pub(crate) async fn is_recovery_link(
        &mut self,
        account: AccountId,
        token_hash: &[u8],
    ) -> Result<bool, StorageError> {
        const BOUND: &str = "SELECT account_id FROM recovery_addresses WHERE account_id = ? AND link_hash = ?";
        Ok(self.row(BOUND, args![account, token_hash]).await?.is_some())
    }
}

impl RecoveryAddress {
    /// Maximum length of an email address (RFC 5321 §4.5.3.1.3).
    pub const MAX_BYTES: usize = 254;

    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            address: row.text(0)?,
            is_suspended: row.flag(1)?,
        })
    }
}
