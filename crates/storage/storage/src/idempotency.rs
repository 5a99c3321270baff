//! Idempotency keys for messages sent by API clients.
//!
//! A node claims the key before sending, so two nodes never send the same message concurrently.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;

use crate::db::{Db, Sql, args};
use crate::{Cutoff, LogDirection, ServerClock, StorageError};

/// How far before and after an attempt's start to search the message log for its message. Allows for clock skew.
const ATTEMPT_WINDOW: Duration = Duration::from_secs(60);

/// Storage handle for idempotency keys.
#[derive(Clone)]
pub struct IdempotencyKeys {
    db: Db,
    clock: Arc<ServerClock>,
}

/// The most recent send attempt for a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SendAttempt {
    /// SHA-256 of the sender and the key.
    pub key_hash: Vec<u8>,
    /// SHA-256 of the request.
    pub request_hash: Vec<u8>,
    /// The message's random `id` attribute, which stays the same across retries.
    pub message_id: String,
    /// Start of the attempt.
    pub claimed_at: Timestamp,
    /// Whether the message is known to have been sent.
    pub is_sent: bool,
}

impl IdempotencyKeys {
    pub(crate) fn new(db: Db, clock: Arc<ServerClock>) -> Self {
        Self { db, clock }
    }

    /// Tries to claim a key for a first attempt. Returns the attempt that now holds the key, which may be an earlier
    /// one, or `None` if the holder has just released it.
    #[crate::boxed]
    pub async fn claim(&self, new: &SendAttempt) -> Result<Option<SendAttempt>, StorageError> {
        macro_rules! add {
            ($else:literal) => {
                concat!(
                    "INSERT INTO idempotency_keys (key_hash, request_hash, message_id, claimed_at, is_sent) \
                     VALUES (?, ?, ?, ?, 0) ",
                    $else
                )
            };
        }
        const ADD: Sql = Sql::with_mysql(
            add!("ON CONFLICT (key_hash) DO NOTHING"),
            add!("ON DUPLICATE KEY UPDATE key_hash = key_hash"),
        );
        const GET: &str =
            "SELECT request_hash, message_id, claimed_at, is_sent FROM idempotency_keys WHERE key_hash = ?";
        let key = new.key_hash.as_slice();
        let request = new.request_hash.as_slice();
        self.db
            .execute(ADD, args![key, request, new.message_id.as_str(), new.claimed_at])
            .await?;
        let Some(row) = self.db.row(GET, args![key]).await? else {
            return Ok(None);
        };
        Ok(Some(SendAttempt {
            key_hash: new.key_hash.clone(),
            request_hash: row.bytes(0)?,
            message_id: row.text(1)?,
            claimed_at: row.time(2)?,
            is_sent: row.flag(3)?,
        }))
    }

    /// Reclaims the key from an unfinished attempt. Returns `false` if another caller won the race.
    #[crate::boxed]
    pub async fn reclaim(&self, old: &SendAttempt, now: Timestamp) -> Result<bool, StorageError> {
        const RECLAIM: &str =
            "UPDATE idempotency_keys SET claimed_at = ? WHERE key_hash = ? AND claimed_at = ? AND is_sent = 0";
        let values = args![now, old.key_hash.as_slice(), old.claimed_at];
        Ok(self.db.execute(RECLAIM, values).await? > 0)
    }

    /// Returns whether the attempt's message appears in the message log with the given direction.
    #[crate::boxed]
    pub async fn is_logged(&self, attempt: &SendAttempt, direction: LogDirection) -> Result<bool, StorageError> {
        // An `owner_kind` below 2 is an account or a room, which excludes compliance archives. The `+ 0` keeps the
        // query planner from choosing an index on that column.
        macro_rules! find {
            ($position:literal) => {
                concat!(
                    "SELECT id FROM message_log WHERE id >= ? AND id < ? AND owner_kind + 0 < 2 AND direction = ? AND ",
                    $position,
                    " > 0 LIMIT 1"
                )
            };
        }
        const FIND: Sql = Sql::per_dialect(
            find!("instr(stanza, ?)"),
            find!("POSITION(? IN stanza)"),
            find!("INSTR(stanza, ?)"),
        );
        let from = self
            .clock
            .first_id_at(crate::earlier(attempt.claimed_at, ATTEMPT_WINDOW));
        let to = self.clock.end_id_at(crate::later(attempt.claimed_at, ATTEMPT_WINDOW));
        let values = args![from, to, direction.column(), attempt.message_id.as_bytes()];
        Ok(self.db.row(FIND, values).await?.is_some())
    }

    /// Records that the attempt's message was sent.
    #[crate::boxed]
    pub async fn mark_sent(&self, attempt: &SendAttempt) -> Result<(), StorageError> {
        const MARK: &str = "UPDATE idempotency_keys SET is_sent = 1 WHERE key_hash = ?";
        self.db
            .execute(MARK, args![attempt.key_hash.as_slice()])
            .await
            .map(drop)
    }

    /// Releases the key after the attempt's message was rejected.
    #[crate::boxed]
    pub async fn release(&self, attempt: &SendAttempt) -> Result<(), StorageError> {
        const RELEASE: &str = "DELETE FROM idempotency_keys WHERE key_hash = ? AND claimed_at = ? AND is_sent = 0";
        let values = args![attempt.key_hash.as_slice(), attempt.claimed_at];
        self.db.execute(RELEASE, values).await.map(drop)
    }

    /// Deletes keys last claimed before the cutoff, and returns how many were deleted.
    #[crate::boxed]
    pub async fn delete_before(&self, cutoff: Cutoff) -> Result<u64, StorageError> {
        const DELETE: &str = "DELETE FROM idempotency_keys WHERE claimed_at < ?";
        self.db.execute(DELETE, args![cutoff]).await
    }
}
