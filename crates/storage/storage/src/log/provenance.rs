//! Duplicate detection for messages that a node retries or a client resends.
//!
//! Provenance is stored in the message's row and deleted with it. An unarchived message is therefore recognized only
//! until it has been delivered. A message that a block discards leaves its provenance behind (see `tombstone`).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::tombstone::TOMBSTONE_KIND;
use super::{Log, LogOwner};
use crate::db::{ROWS_PER_STATEMENT, Reader, Sql, Value, repeat_rows};
use crate::{LogId, StorageError};

/// How far before a message's [`Provenance::receipt`] a duplicate lookup starts.
pub const RESEND_WINDOW: Duration = Duration::from_mins(15);

/// Identifies a message across server-side retries and client resends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provenance {
    /// Allocated when the sender's node received the message, and kept by server-side retries.
    pub receipt: LogId,
    /// Raw [`LogId`] allocated when the sender's stream began or was last resumed; 0 without a fingerprint.
    pub stream: i64,
    /// Stable hash of the bare sender, recipient, `id` and content; 0 unless the message was sent with an `id` on a
    /// stream with stream management.
    pub fingerprint: u64,
    /// Whether the client may be repeating what a broken stream sent.
    pub may_be_resend: bool,
}

impl Provenance {
    /// Creates a provenance without a fingerprint, which matches only server-side retries.
    #[must_use]
    pub fn new(receipt: LogId) -> Self {
        Self {
            receipt,
            stream: 0,
            fingerprint: 0,
            may_be_resend: false,
        }
    }

    /// Returns whether this message is a retry or resend of `stored`, or an original that its resend has overtaken.
    #[must_use]
    pub fn duplicates(&self, stored: &Self) -> bool {
        let has_same_content = self.fingerprint != 0 && self.fingerprint == stored.fingerprint;
        let is_resend = self.may_be_resend && self.stream != stored.stream;
        let is_overtaken = stored.may_be_resend && stored.stream > self.stream;
        self.receipt == stored.receipt || (has_same_content && (is_resend || is_overtaken))
    }

    fn window_start(&self) -> LogId {
        LogId::first_at(self.receipt.timestamp() - RESEND_WINDOW)
    }

    /// Returns the `provenance` column. The lookup query relies on the positions of the first two fields.
    pub(super) fn encode(&self) -> EncodedProvenance {
        let mut column = [0; 25];
        column[..8].copy_from_slice(&self.receipt.raw().to_be_bytes());
        column[8..16].copy_from_slice(&self.fingerprint.to_be_bytes());
        column[16..24].copy_from_slice(&self.stream.to_be_bytes());
        column[24] = u8::from(self.may_be_resend);
        column
    }

    fn decode(column: &[u8]) -> Result<Self, StorageError> {
        let ([receipt, fingerprint, stream], [may_be_resend]) = column.as_chunks::<8>() else {
            return Err(StorageError::corrupt("invalid provenance in the message log"));
        };
        Ok(Self {
            receipt: LogId::from_raw(i64::from_be_bytes(*receipt)),
            stream: i64::from_be_bytes(*stream),
            fingerprint: u64::from_be_bytes(*fingerprint),
            may_be_resend: *may_be_resend != 0,
        })
    }
}

pub(super) type EncodedProvenance = [u8; 25];

impl Log {
    /// Looks for a duplicate of `message` among the owner's rows that are queued or being written.
    #[must_use]
    pub fn find_queued(&self, owner: LogOwner, message: &Provenance) -> Option<LogId> {
        self.handle.queue.find_queued(owner, message)
    }

    /// Returns the ID of a durable duplicate for each of `messages` that has one. Waits for this node's pending fences
    /// first, so that a former owner of the archive cannot add a duplicate afterwards.
    ///
    /// # Errors
    /// Fails if the database is unavailable.
    #[crate::boxed]
    pub async fn find_duplicates(
        &self,
        owner: LogOwner,
        messages: &[Provenance],
    ) -> Result<Vec<Option<LogId>>, StorageError> {
        if self.handle.queue.has_pending_fences() {
            self.flush_messages().await?;
        }
        let found = find_stored(Reader::Pool(&self.db), owner, messages).await?;
        if !self.db.is_shared() || found.iter().all(Option::is_none) {
            return Ok(found);
        }

        // A visible row may not have reached the synchronous standby. Read again in the barrier's transaction, so that
        // a failover cannot occur between the two.
        let mut tx = self.db.begin().await?;
        let found = find_stored(Reader::Transaction(&mut tx), owner, messages).await?;
        tx.replication_barrier().await?;
        tx.commit_unchanged().await?;
        Ok(found)
    }
}

/// Selects an owner's recent archived rows, unarchived rows and tombstones by receipt or fingerprint.
macro_rules! select_candidates {
    ($archive_hint:literal, $undelivered_hint:literal) => {
        concat!(
            select_candidates!($archive_hint => "archived = 1"),
            " UNION ALL ",
            select_candidates!($undelivered_hint => "delivered = 0 AND archived = 0"),
            " UNION ALL ",
            select_candidates!($undelivered_hint => "delivered = 0")
        )
    };
    ($hint:literal => $condition:literal) => {
        concat!(
            "SELECT id, provenance FROM message_log",
            $hint,
            " WHERE owner_kind = ? AND owner_id = ? AND ",
            $condition,
            " AND id >= ? AND (SUBSTR(provenance, 1, 8) IN (",
            repeat_rows!("?"),
            ") OR SUBSTR(provenance, 9, 8) IN (",
            repeat_rows!("?"),
            "))"
        )
    };
}

/// Returns the ID of the newest visible duplicate for each of `messages` that has one.
pub(super) async fn find_stored(
    mut reader: Reader<'_>,
    owner: LogOwner,
    messages: &[Provenance],
) -> Result<Vec<Option<LogId>>, StorageError> {
    const CANDIDATES: Sql = Sql::with_mysql(
        select_candidates!("", ""),
        select_candidates!(
            " FORCE INDEX (message_log_archive)",
            " FORCE INDEX (message_log_undelivered)"
        ),
    );
    let (kind, owner_id) = owner.columns();
    let message_key = [Value::from(kind), Value::from(owner_id)];
    let tombstone_key = [Value::from(TOMBSTONE_KIND), Value::from(owner.tombstone_owner_id())];
    let mut found = Vec::with_capacity(messages.len());
    for chunk in messages.chunks(ROWS_PER_STATEMENT) {
        let columns: Vec<_> = chunk.iter().map(Provenance::encode).collect();
        let mut receipts = [Value::Bytes(None); ROWS_PER_STATEMENT];
        let mut fingerprints = receipts;
        for (index, column) in columns.iter().enumerate() {
            receipts[index] = Value::from(&column[..8]);
            if chunk[index].fingerprint != 0 {
                fingerprints[index] = Value::from(&column[8..16]);
            }
        }
        let start = chunk.iter().map(Provenance::window_start).min().unwrap_or(LogId::MIN);
        let mut values = Vec::new();
        for key in [message_key, message_key, tombstone_key] {
            values.extend(key);
            values.push(Value::from(start));
            values.extend(receipts);
            values.extend(fingerprints);
        }

        let mut candidates = Vec::new();
        for row in reader.rows(CANDIDATES, &values).await? {
            candidates.push((row.log_id(0)?, Provenance::decode(&row.bytes(1)?)?));
        }
        for message in chunk {
            let duplicates = candidates
                .iter()
                .filter(|(id, stored)| message.duplicates(stored) && *id >= message.window_start());
            found.push(duplicates.map(|(id, _)| *id).max());
        }
    }
    Ok(found)
}
