//! Messages from strangers (senders who are not contacts) that are held back instead of being delivered.
//!
//! The recipient is notified, and can then *release* the messages, which delivers them, or discard them. Held messages
//! are stored outside the message log, so they are never replayed, archived or exported.

use std::sync::Arc;
use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;

use crate::db::{Db, MAX_JID_BYTES, Row, Sql, args, checked_key};
use crate::{AccountId, LogId, ServerClock, StorageError};

/// Retention period for held messages, in days.
pub const HELD_RETENTION_DAYS: u32 = 30;
/// How long messages stay locked for a release. After that, the node that was delivering them is assumed to have
/// failed.
const LOCK_TTL: Duration = Duration::from_mins(5);

/// Storage handle for held messages. Callers enforce the per-account quotas.
#[derive(Clone)]
pub struct HeldMessages {
    db: Db,
    clock: Arc<ServerClock>,
}

/// A message awaiting release by its recipient.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldMessage {
    /// Log ID, which encodes the arrival time.
    pub id: LogId,
    /// The stanza as XML.
    pub stanza: Vec<u8>,
}

/// A message's sender, as needed for quota accounting.
#[derive(Debug, Clone, Copy)]
pub struct HeldMessageSource<'a> {
    /// The sender's bare JID.
    pub peer: &'a str,
    /// The party that is accountable for the sender: a local account, or the registrable domain of a remote server.
    pub origin: &'a str,
    /// Whether the sender is on a remote server.
    pub is_remote: bool,
}

/// Summary of the messages that one account is holding from one sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldSender {
    /// The sender's bare JID.
    pub peer: String,
    /// Number of messages.
    pub messages: u64,
    /// Arrival time of the most recent message.
    pub last_at: Timestamp,
}

/// Builds a query that sums the cost of an account's held messages, grouped by how closely their sender matches a given
/// one: 0 for the same JID, 1 for the same origin, 2 if both are local or both are remote, and 3 otherwise.
macro_rules! usage {
    ($integer:literal) => {
        concat!(
            "SELECT CAST(CASE WHEN peer = ? THEN 0 WHEN origin = ? THEN 1 WHEN is_remote = ? THEN 2 ELSE 3 END AS ",
            $integer,
            "), CAST(SUM(cost) AS ",
            $integer,
            ") FROM held_messages WHERE account_id = ? GROUP BY 1"
        )
    };
}

impl HeldMessages {
    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Returns the cost in bytes of an account's held messages in four nested scopes: this sender, its origin, its
    /// class (local or remote), and all senders.
    #[crate::boxed]
    pub async fn usage(&self, account: AccountId, from: &HeldMessageSource<'_>) -> Result<[u64; 4], StorageError> {
        const USAGE: Sql = Sql::with_mysql(usage!("bigint"), usage!("SIGNED"));
        let values = args![from.peer, from.origin, from.is_remote, account];
        let mut usage = [0; 4];
        for row in self.db.rows(USAGE, values).await? {
            let narrowest_scope = usize::try_from(row.int(0)?).unwrap_or_default();
            let cost = row.int(1)?;
            for sum in usage.iter_mut().skip(narrowest_scope) {
                *sum += cost.unsigned_abs();
            }
        }
        Ok(usage)
    }

    /// Stores a message, charging `cost` bytes against the quotas.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the sender's JID is too long.
    #[crate::boxed]
    pub async fn add(
        &self,
        account: AccountId,
        from: &HeldMessageSource<'_>,
        message: &HeldMessage,
        cost: u64,
    ) -> Result<(), StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO held_messages (id, account_id, peer, origin, is_remote, cost, claim, noticed_at, stanza) \
             VALUES (?, ?, ?, ?, ?, ?, 0, ?, ?) ON CONFLICT (id) DO NOTHING",
            "INSERT INTO held_messages (id, account_id, peer, origin, is_remote, cost, claim, noticed_at, stanza) \
             VALUES (?, ?, ?, ?, ?, ?, 0, ?, ?) ON DUPLICATE KEY UPDATE id = id",
        );
        let peer = checked_key(StaticText("the size of the JID in bytes"), from.peer, MAX_JID_BYTES)?;
        let cost = i64::try_from(cost).unwrap_or(i64::MAX);
        let stanza = message.stanza.as_slice();
        // Copy the last notification time into the new row, so that it is still known after the older rows are deleted.
        // The negative sign marks this message as not yet announced (see `notification_state`).
        let noticed_at = -self.notification_state(account).await?.1;
        let values = args![
            message.id,
            account,
            peer,
            from.origin,
            from.is_remote,
            cost,
            noticed_at,
            stanza
        ];
        self.db.execute(ADD, values).await.map(|_| ())
    }

    /// Lists the senders of an account's held messages, most recent first.
    #[crate::boxed]
    pub async fn senders(&self, account: AccountId) -> Result<Vec<HeldSender>, StorageError> {
        const SENDERS: &str =
            "SELECT peer, COUNT(*), MAX(id) FROM held_messages WHERE account_id = ? GROUP BY peer ORDER BY 3 DESC";
        let read = |row: &Row| {
            Ok(HeldSender {
                peer: row.text(0)?,
                messages: row.int(1)?.unsigned_abs(),
                last_at: self.clock.id_to_time(row.log_id(2)?),
            })
        };
        self.db.rows(SENDERS, args![account]).await?.iter().map(read).collect()
    }

    /// Reads the held messages from one sender, oldest first.
    #[crate::boxed]
    pub async fn read(&self, account: AccountId, peer: &str) -> Result<Vec<HeldMessage>, StorageError> {
        const READ: &str = "SELECT id, stanza FROM held_messages WHERE account_id = ? AND peer = ? ORDER BY id";
        let rows = self.db.rows(READ, args![account, peer]).await?;
        rows.iter().map(HeldMessage::read).collect()
    }

    /// Locks the messages from `peer` (or from all senders) for release, and returns them oldest first.
    ///
    /// `release_id` identifies this release and must be a fresh log ID. No other release can claim the messages until
    /// [`HeldMessages::finish_release`] is called or the lock expires.
    #[crate::boxed]
    pub async fn lock(
        &self,
        account: AccountId,
        peer: Option<&str>,
        release_id: LogId,
    ) -> Result<Vec<HeldMessage>, StorageError> {
        const LOCK: &str =
            "UPDATE held_messages SET claim = ? WHERE account_id = ? AND (? = 1 OR peer = ?) AND claim < ?";
        const READ: &str = "SELECT id, stanza FROM held_messages WHERE account_id = ? AND claim = ? ORDER BY id";
        let expired_before = LogId::first_at(release_id.timestamp() - LOCK_TTL);
        let values = args![
            release_id,
            account,
            peer.is_none(),
            peer.unwrap_or_default(),
            expired_before
        ];
        self.db.execute(LOCK, values).await?;
        let rows = self.db.rows(READ, args![account, release_id]).await?;
        rows.iter().map(HeldMessage::read).collect()
    }

    /// Completes a release by deleting its messages, except those in `undelivered_ids`, which are unlocked and stay held.
    #[crate::boxed]
    pub async fn finish_release(
        &self,
        account: AccountId,
        release_id: LogId,
        undelivered_ids: &[LogId],
    ) -> Result<(), StorageError> {
        const KEEP: &str = "UPDATE held_messages SET claim = 0 WHERE id = ? AND claim = ?";
        const DELETE: &str = "DELETE FROM held_messages WHERE account_id = ? AND claim = ?";
        let mut tx = self.db.begin().await?;
        for id in undelivered_ids {
            tx.execute(KEEP, args![*id, release_id]).await?;
        }
        tx.execute(DELETE, args![account, release_id]).await?;
        tx.commit().await
    }

    /// Deletes the messages from `peer` (or from all senders), and returns how many were deleted.
    #[crate::boxed]
    pub async fn discard(&self, account: AccountId, peer: Option<&str>) -> Result<u64, StorageError> {
        const DELETE: &str = "DELETE FROM held_messages WHERE account_id = ? AND (? = 1 OR peer = ?)";
        let values = args![account, peer.is_none(), peer.unwrap_or_default()];
        self.db.execute(DELETE, values).await
    }

    /// Returns whether the caller should notify the user of new held messages, and if so records the notification. If
    /// calls race, only one returns `true`.
    ///
    /// Notifications are at least `min_interval` apart, unless the account had no held messages at some point in
    /// between.
    #[crate::boxed]
    pub async fn claim_notification(&self, account: AccountId, min_interval: Duration) -> Result<bool, StorageError> {
        const RECORD: &str = "UPDATE held_messages SET noticed_at = ? WHERE account_id = ? AND noticed_at <= 0";
        let now = self.clock.now();
        let (has_new, last_at) = self.notification_state(account).await?;
        Ok(has_new
            && crate::time(last_at) <= now - min_interval
            && self.db.execute(RECORD, args![now, account]).await? > 0)
    }

    /// Returns whether the user has yet to be notified of any message, and the time of the last notification in Unix
    /// microseconds (0 if none).
    ///
    /// The `noticed_at` column encodes both. A positive value is the time when the user was notified of that message.
    /// Otherwise the message has not been announced, and the value is the negated time of the previous notification.
    async fn notification_state(&self, account: AccountId) -> Result<(bool, i64), StorageError> {
        const TIMES: &str = "SELECT MIN(noticed_at), MAX(noticed_at) FROM held_messages WHERE account_id = ?";
        let Some(times) = self.db.row(TIMES, args![account]).await? else {
            return Ok((false, 0));
        };
        let lowest = times.maybe_int(0)?;
        let highest = times.maybe_int(1)?;
        let last_at = highest.max(lowest.map(i64::saturating_neg)).unwrap_or_default();
        Ok((lowest.is_some_and(|lowest| lowest <= 0), last_at))
    }

    /// Deletes messages older than [`HELD_RETENTION_DAYS`], and returns how many were deleted.
    #[crate::boxed]
    pub async fn delete_expired(&self) -> Result<u64, StorageError> {
        let first = self
            .clock
            .first_id_at(self.clock.cutoff(crate::days(HELD_RETENTION_DAYS)).time());
        self.db
            .execute("DELETE FROM held_messages WHERE id < ?", args![first])
            .await
    }
}

impl HeldMessage {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            id: row.log_id(0)?,
            stanza: row.bytes(1)?,
        })
    }
}
