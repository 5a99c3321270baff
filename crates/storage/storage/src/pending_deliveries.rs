//! Purges pending deliveries from blocked senders: undelivered messages, messages held because the sender is not a
//! contact, presence subscription requests and PubSub subscriptions. Messages that were already delivered stay in the
//! archive.
//!
//! Senders are tested with a caller-supplied predicate rather than in SQL, because shared blocklists contain only JID
//! hashes.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::db::{Db, args};
use crate::{AccountId, Log, LogId, StorageError};

/// Number of accounts processed per batch.
const ACCOUNTS_PER_BATCH: i64 = 100;
/// Number of rows read or deleted per batch.
const ROWS_PER_BATCH: u16 = 500;
/// Pause between deletion batches, to let other writers proceed.
const PAUSE: Duration = Duration::from_millis(5);
/// Selects the senders of pending subscription requests for a range of accounts. MySQL lacks partial indexes, so it
/// scans those accounts' entire rosters.
const REQUESTS: &str =
    "SELECT account_id, jid FROM roster_items WHERE account_id BETWEEN ? AND ? AND pending_in IS NOT NULL";

/// Handle for purging pending messages, requests and subscriptions.
#[derive(Clone)]
pub struct PendingDeliveries {
    db: Db,
    log: Log,
}

/// Callbacks and running totals for one purge.
pub struct PurgeContext<'a> {
    /// Returns whether to purge a sender, given its bare or full JID.
    pub is_blocked: &'a (dyn Fn(&str) -> bool + Sync),
    /// Called with the bare JID of each account that had subscription requests removed.
    pub roster_changed: &'a (dyn Fn(&str) + Sync),
    /// Undelivered messages removed so far.
    pub messages: u64,
    /// Held messages removed so far.
    pub held: u64,
    /// Presence subscription requests removed so far.
    pub requests: u64,
    /// PubSub subscriptions removed so far.
    pub subscriptions: u64,
}

impl PendingDeliveries {
    pub(crate) fn new(db: Db, log: Log) -> Self {
        Self { db, log }
    }

    /// Removes one account's pending messages and subscription requests from blocked senders.
    #[crate::boxed]
    pub async fn remove_for_account(
        &self,
        account: AccountId,
        purge: &mut PurgeContext<'_>,
    ) -> Result<(), StorageError> {
        self.log.flush().await?;
        self.remove_between(account.get(), account.get(), purge).await
    }

    /// Removes blocked senders' pending messages, subscription requests and PubSub subscriptions across all accounts.
    /// Runs in small batches and is safe to cancel.
    #[crate::boxed]
    pub async fn remove_for_all(&self, purge: &mut PurgeContext<'_>) -> Result<(), StorageError> {
        const BATCH_END: &str =
            "SELECT MAX(id) FROM (SELECT id FROM accounts WHERE id >= ? ORDER BY id LIMIT ?) AS step";
        self.log.flush().await?;
        let mut first = 0;
        loop {
            let end = self.db.row(BATCH_END, args![first, ACCOUNTS_PER_BATCH]).await?;
            let Some(last) = end.map(|row| row.maybe_int(0)).transpose()?.flatten() else {
                return self.remove_subscriptions(purge).await;
            };
            self.remove_between(first, last, purge).await?;
            first = last + 1;
        }
    }

    /// Deletes messages from the log, including the archive, and returns the number deleted. Tombstones remain, so
    /// that a resend is still recognized as a duplicate.
    #[crate::boxed]
    pub async fn delete_messages(&self, ids: &[LogId]) -> Result<u64, StorageError> {
        self.log.flush().await?;
        let now = self.log.clock().now();
        let mut deleted = 0;
        for batch in ids.chunks(ROWS_PER_BATCH.into()) {
            let mut tx = self.db.begin().await?;
            for id in batch {
                deleted += u64::from(tx.discard_message(*id, now).await?);
            }
            tx.commit().await?;
            tokio::time::sleep(PAUSE).await;
        }
        Ok(deleted)
    }

    /// Purges pending deliveries for account IDs in `first..=last`.
    async fn remove_between(&self, first: i64, last: i64, purge: &mut PurgeContext<'_>) -> Result<(), StorageError> {
        self.remove_messages(first, last, purge).await?;
        self.remove_held(first, last, purge).await?;
        self.remove_requests(first, last, purge).await
    }

    async fn remove_messages(&self, first: i64, last: i64, purge: &mut PurgeContext<'_>) -> Result<(), StorageError> {
        // Query one account at a time, so that every database can use an index that skips delivered messages.
        const OWNERS: &str = "SELECT id FROM accounts WHERE id BETWEEN ? AND ? AND EXISTS (SELECT 1 FROM message_log \
                              WHERE owner_kind = 0 AND owner_id = accounts.id AND delivered = 0)";
        const PAGE: &str = "SELECT id, peer, peer_resource FROM message_log WHERE owner_kind = 0 AND owner_id = ? \
                            AND delivered = 0 AND id > ? ORDER BY id LIMIT ?";
        let mut to_delete = Vec::new();
        for owner in self.db.rows(OWNERS, args![first, last]).await? {
            let owner = owner.int(0)?;
            let mut after = LogId::MIN.raw();
            loop {
                let rows = self
                    .db
                    .rows(PAGE, args![owner, after, i64::from(ROWS_PER_BATCH)])
                    .await?;
                for row in &rows {
                    after = row.int(0)?;
                    let bare = row.text(1)?;
                    let resource = row.text(2)?;
                    let sender = if resource.is_empty() {
                        bare
                    } else {
                        format!("{bare}/{resource}")
                    };
                    if (purge.is_blocked)(&sender) {
                        to_delete.push(LogId::from_raw(after));
                    }
                }
                if to_delete.len() >= ROWS_PER_BATCH.into() {
                    purge.messages += self.delete_messages(&std::mem::take(&mut to_delete)).await?;
                }
                if rows.len() < ROWS_PER_BATCH.into() {
                    break;
                }
            }
        }
        if !to_delete.is_empty() {
            purge.messages += self.delete_messages(&to_delete).await?;
        }
        Ok(())
    }

    async fn remove_held(&self, first: i64, last: i64, purge: &mut PurgeContext<'_>) -> Result<(), StorageError> {
        const SENDERS: &str = "SELECT DISTINCT account_id, peer FROM held_messages WHERE account_id BETWEEN ? AND ?";
        const DELETE: &str = "DELETE FROM held_messages WHERE account_id = ? AND peer = ?";
        let senders = self.blocked_senders(SENDERS, first, last, purge).await?;
        for batch in senders.chunks(ROWS_PER_BATCH.into()) {
            purge.held += self.execute_for_each(DELETE, batch).await?;
        }
        Ok(())
    }

    async fn remove_requests(&self, first: i64, last: i64, purge: &mut PurgeContext<'_>) -> Result<(), StorageError> {
        // Requests are not part of the client-visible roster, so its version is unchanged. The row is kept because it
        // may also serve as a removed contact's tombstone.
        const REMOVE: &str = "UPDATE roster_items SET pending_in = NULL, removed = 1 - listed \
                              WHERE account_id = ? AND jid = ? AND pending_in IS NOT NULL";
        const OWNER: &str =
            "SELECT a.localpart, h.domain FROM accounts a JOIN hosts h ON h.id = a.host_id WHERE a.id = ?";
        let senders = self.blocked_senders(REQUESTS, first, last, purge).await?;
        for batch in senders.chunks(ROWS_PER_BATCH.into()) {
            let mut owners = Vec::new();
            for account in batch.iter().map(|(account, _)| *account).collect::<BTreeSet<_>>() {
                if let Some(row) = self.db.row(OWNER, args![account]).await? {
                    owners.push(format!("{}@{}", row.text(0)?, row.text(1)?));
                }
            }
            purge.requests += self.execute_for_each(REMOVE, batch).await?;
            owners.iter().for_each(|owner| (purge.roster_changed)(owner));
        }
        Ok(())
    }

    /// Runs a query for `(account, sender)` pairs and returns those with a blocked sender. Account quotas bound the
    /// result size.
    async fn blocked_senders(
        &self,
        query: &'static str,
        first: i64,
        last: i64,
        purge: &PurgeContext<'_>,
    ) -> Result<Vec<(i64, String)>, StorageError> {
        let rows = self.db.rows(query, args![first, last]).await?;
        let pairs = rows.iter().map(|row| Ok((row.int(0)?, row.text(1)?)));
        let mut pairs = pairs.collect::<Result<Vec<_>, StorageError>>()?;
        pairs.retain(|(_, sender)| (purge.is_blocked)(sender));
        // Sort so that concurrent purges lock rows in the same order.
        pairs.sort_unstable();
        Ok(pairs)
    }

    /// Runs a statement for each `(account, sender)` pair in one transaction and returns the number of affected rows.
    async fn execute_for_each(&self, statement: &'static str, pairs: &[(i64, String)]) -> Result<u64, StorageError> {
        tokio::time::sleep(PAUSE).await;
        let mut tx = self.db.begin().await?;
        let mut changed = 0;
        for (account, sender) in pairs {
            changed += tx.execute(statement, args![*account, sender.as_str()]).await?;
        }
        tx.commit().await?;
        Ok(changed)
    }

    async fn remove_subscriptions(&self, purge: &mut PurgeContext<'_>) -> Result<(), StorageError> {
        const SUBSCRIBERS: &str =
            "SELECT DISTINCT subscriber FROM pubsub_subscriptions WHERE subscriber > ? ORDER BY subscriber LIMIT ?";
        const DELETE: &str = "DELETE FROM pubsub_subscriptions WHERE subscriber = ?";
        let mut after = String::new();
        loop {
            let values = args![after.as_str(), i64::from(ROWS_PER_BATCH)];
            let rows = self.db.rows(SUBSCRIBERS, values).await?;
            let mut subscribers = rows.iter().map(|row| row.text(0)).collect::<Result<Vec<_>, _>>()?;
            let Some(last) = subscribers.last() else { return Ok(()) };
            after.clone_from(last);
            subscribers.retain(|subscriber| (purge.is_blocked)(subscriber));
            if subscribers.is_empty() {
                continue;
            }

            let mut tx = self.db.begin().await?;
            let mut deleted = 0;
            for subscriber in &subscribers {
                deleted += tx.execute(DELETE, args![subscriber.as_str()]).await?;
            }
            tx.commit().await?;
            purge.subscriptions += deleted;
            tokio::time::sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures_util::TryStreamExt as _;

    use super::*;
    use crate::db::{AccessMode, LongTransaction};
    use crate::migrate;

    #[tokio::test]
    async fn subscription_request_lookup_uses_index() {
        let db = migrate::reference_database(migrate::newest_version()).await.unwrap();
        let mut tx = LongTransaction::begin_with_idle_timeout(&db, AccessMode::Read)
            .await
            .unwrap();
        let mut plan = tx.stream(format!("EXPLAIN QUERY PLAN {REQUESTS}"));
        let step = plan.try_next().await.unwrap().unwrap().text(3).unwrap();
        assert!(step.contains("roster_items_requests"), "{step}");
    }
}
