//! Reserves the names of deleted accounts.
//!
//! Remote servers identify an account only by its JID, so a new owner of the name would inherit the old account's
//! privileges in remote rooms and the trust of its contacts.

use std::time::Duration;

use jiff::Timestamp;

use crate::db::{Reader, Transaction, args};
use crate::{Account, Accounts, Cutoff, HostId, Lock, LookalikePolicy, NewAccount, StorageError, skeleton};

/// Minimum time between deleting an account and reusing its name, if several nodes can share the database.
///
/// A node that misses the notification learns of the deletion only when it next polls the [journal](crate::Journal).
/// Until then, it would deliver the new owner's messages to the old owner's sessions. This delay covers two polls.
const QUARANTINE: Duration = Duration::from_secs(2);

impl Accounts {
    /// Lists the localparts and deletion times of a host's accounts that were deleted after `since`, skipping names
    /// that are in use again. Results are sorted by localpart, and `after` is an exclusive cursor.
    #[crate::boxed]
    pub async fn list_deleted(
        &self,
        host: HostId,
        since: Timestamp,
        after: &str,
        limit: u32,
    ) -> Result<Vec<(String, i64)>, StorageError> {
        const LIST: &str = "SELECT d.localpart, d.deleted_at FROM deleted_accounts d WHERE d.host_id = ? AND \
                            d.deleted_at > ? AND d.localpart > ? AND NOT EXISTS (SELECT 1 FROM accounts a WHERE \
                            a.host_id = d.host_id AND a.localpart = d.localpart) ORDER BY d.localpart LIMIT ?";
        let values = args![host.get(), since, after, i64::from(limit)];
        let rows = self.db.rows(LIST, values).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.int(1)?))).collect()
    }

    /// Looks for an account named `localpart` that was deleted after `since`, and returns its name. If `lookalikes` is
    /// `Rejected`, visually confusable names match as well.
    #[crate::boxed]
    pub async fn find_deleted(
        &self,
        host: HostId,
        localpart: &str,
        lookalikes: LookalikePolicy,
        since: Timestamp,
    ) -> Result<Option<String>, StorageError> {
        find(&mut Reader::Pool(&self.db), host, localpart, lookalikes, since).await
    }

    /// Makes a deleted account's name available again. Returns `false` if it was not reserved.
    #[crate::boxed]
    pub async fn release_name(&self, host: HostId, localpart: &str) -> Result<bool, StorageError> {
        self.wait_for_quarantine(host, &[localpart]).await?;
        Ok(self.db.execute(RELEASE, args![host.get(), localpart]).await? > 0)
    }

    /// Waits out the [`QUARANTINE`] if an account with one of these names has just been deleted.
    pub(crate) async fn wait_for_quarantine(&self, host: HostId, localparts: &[&str]) -> Result<(), StorageError> {
        const RECENT: &str = "SELECT localpart FROM deleted_accounts WHERE host_id = ? AND deleted_at > ?";
        if !self.db.is_shared() {
            return Ok(());
        }
        let since = crate::earlier(self.clock.now(), QUARANTINE);
        let recent = self.db.rows(RECENT, args![host.get(), since]).await?;
        let recent: Vec<String> = recent.iter().map(|row| row.text(0)).collect::<Result<_, _>>()?;
        if recent.iter().any(|name| localparts.contains(&name.as_str())) {
            tokio::time::sleep(QUARANTINE).await;
        }
        Ok(())
    }

    /// Drops the reservations of accounts deleted before the cutoff, and returns how many were dropped.
    #[crate::boxed]
    pub async fn prune_deleted(&self, before: Cutoff) -> Result<u64, StorageError> {
        const PRUNE: &str = "DELETE FROM deleted_accounts WHERE deleted_at < ?";
        self.db.execute(PRUNE, args![before]).await
    }
}

const RELEASE: &str = "DELETE FROM deleted_accounts WHERE host_id = ? AND localpart = ?";

/// Reserves the name of an account that is being deleted. Skips accounts that were never approved, since no one else
/// knows their JID.
pub(crate) async fn reserve_name(tx: &mut Transaction, account: &Account, now: Timestamp) -> Result<(), StorageError> {
    const INSERT: &str = "INSERT INTO deleted_accounts (host_id, localpart, skeleton, deleted_at) VALUES (?, ?, ?, ?)";
    if account.last_login.is_none() && account.lock.as_ref().is_some_and(Lock::is_pending_approval) {
        return Ok(());
    }
    let host = account.host.get();
    let name = account.localpart.as_str();
    let name_skeleton = skeleton(&account.localpart);
    tx.execute(RELEASE, args![host, name]).await?;
    tx.execute(INSERT, args![host, name, name_skeleton.as_str(), now])
        .await
        .map(|_| ())
}

/// Returns whether the name of `new` is reserved by an account deleted after `since`.
pub(crate) async fn is_name_reserved(
    reader: &mut Reader<'_>,
    new: &NewAccount<'_>,
    since: Timestamp,
) -> Result<bool, StorageError> {
    let found = find(reader, new.host, new.localpart, new.lookalikes, since).await?;
    Ok(found.is_some())
}

async fn find(
    reader: &mut Reader<'_>,
    host: HostId,
    localpart: &str,
    lookalikes: LookalikePolicy,
    since: Timestamp,
) -> Result<Option<String>, StorageError> {
    const EXACT: &str = "SELECT localpart FROM deleted_accounts WHERE host_id = ? AND localpart = ? AND deleted_at > ?";
    const LOOKALIKE: &str =
        "SELECT localpart FROM deleted_accounts WHERE host_id = ? AND skeleton = ? AND deleted_at > ? LIMIT 1";
    // Confusable names share a skeleton (UTS #39). Try an exact match first, because a Unicode update can change
    // a name's skeleton.
    let mut row = reader.row(EXACT, args![host.get(), localpart, since]).await?;
    if row.is_none() && lookalikes == LookalikePolicy::Rejected {
        let name_skeleton = skeleton(localpart);
        row = reader
            .row(LOOKALIKE, args![host.get(), name_skeleton.as_str(), since])
            .await?;
    }
    row.map(|row| row.text(0)).transpose()
}
