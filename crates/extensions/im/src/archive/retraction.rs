//! XEP-0424: Message Retraction. Replaces retracted messages in the archive with tombstones.
//!
//! The sender and the recipient have separate archives, so a retraction is applied to each independently.
//!
//! A background task per account does the work. Because retractions are themselves archived, they need no in-memory
//! queue, which could overflow. Only the range of archive rows that contains them is recorded, and the task reads them
//! back from the database.

use std::{
    collections::{HashMap, hash_map::Entry},
    sync::Arc,
};

use base::limits::{Bound, Budget, Limit, Unit};
use parking_lot::Mutex;
use protocol::{Stanza, ns, xep::retraction};
use router::{Account, Context};
use storage::{ArchiveFilter, Conversation, Log, LogDirection, LogId, LogOwner, PageEnd, StorageError, StoredMessage};

/// Maximum number of rows fetched per database query.
const PAGE_ROWS: u32 = 100;
/// Maximum number of accounts whose retractions are applied concurrently.
const MAX_CONCURRENT_RETRACTIONS: usize = 4;

pub(crate) const CONCURRENT_RETRACTIONS: Limit = Limit {
    name: "archive_retractions",
    subject: "Archives in which retractions are applied concurrently",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(MAX_CONCURRENT_RETRACTIONS)),
        ("account or remote domain", Bound::Fixed(1)),
    ],
    when_exceeded: "The retraction waits.",
};

/// Tracks archived retractions until they have been applied.
pub(super) struct Retractions {
    /// One entry per archive with a running task. The value covers the retractions that the task has yet to pick up.
    pending: Mutex<HashMap<LogOwner, Option<ScanRange>>>,
    permits: Budget<String>,
}

/// An inclusive range of archive rows to scan for retractions.
struct ScanRange {
    first: LogId,
    last: LogId,
    /// The local account or remote domain that sent the first retraction. The scan counts against its concurrency
    /// limit.
    origin: String,
}

impl Retractions {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            pending: Mutex::default(),
            permits: Budget::new(&CONCURRENT_RETRACTIONS, MAX_CONCURRENT_RETRACTIONS, 1),
        })
    }

    /// If the newly archived `message` is a retraction, schedules a background task to replace its target.
    pub(super) fn add(self: &Arc<Self>, cx: &Context, account: &Account, message: &Stanza, row: LogId) {
        if retraction::find(message).is_none() {
            return;
        }

        let owner = account.id.into();
        let new_range = ScanRange {
            first: row,
            last: row,
            origin: cx
                .trust_policy()
                .origin(message.from.as_ref().unwrap_or(&account.jid))
                .to_owned(),
        };
        match self.pending.lock().entry(owner) {
            Entry::Vacant(entry) => _ = entry.insert(Some(new_range)),
            Entry::Occupied(entry) => {
                let range = entry.into_mut().get_or_insert(new_range);
                (range.first, range.last) = (range.first.min(row), range.last.max(row));
                return;
            }
        }

        let retractions = Arc::clone(self);
        let context = cx.clone();
        cx.spawn(async move {
            while let Some(range) = retractions.take_pending(owner) {
                if let Err(error) = retractions.apply_all(&context, owner, &range).await {
                    tracing::warn!(target: "archive", %error, "failed to read retractions; the retracted messages remain in the archive");
                }
            }
        });
    }

    /// Takes the archive's pending range. On `None`, the calling task must exit.
    fn take_pending(&self, owner: LogOwner) -> Option<ScanRange> {
        let mut pending = self.pending.lock();
        let range = pending.get_mut(&owner)?.take();
        if range.is_none() {
            pending.remove(&owner);
        }
        range
    }

    async fn apply_all(&self, cx: &Context, owner: LogOwner, range: &ScanRange) -> Result<(), StorageError> {
        // Another node may still be writing the message that is being retracted.
        cx.flush_archive(owner, None).await?;
        let log = cx.storage().log();
        let mut filter = ArchiveFilter {
            after: Some(LogId::from_raw(range.first.raw() - 1)),
            before: Some(LogId::from_raw(range.last.raw() + 1)),
            ..ArchiveFilter::default()
        };
        while filter.after.is_some() {
            let _permit = self.permits.acquire(range.origin.clone(), 1).await;
            let page = log.archived_page(owner, &filter, PageEnd::Oldest, PAGE_ROWS).await?;
            for row in &page.rows {
                // Retry once: the first attempt fails if it races with the deletion of old messages in the
                // conversation.
                if apply(log, row, range.last).await.is_err()
                    && let Err(error) = apply(log, row, range.last).await
                {
                    tracing::warn!(target: "archive", %error, "failed to replace retracted message");
                }
            }
            filter.after = page.next;
        }
        Ok(())
    }
}

/// If `row` is a retraction, replaces its target with a tombstone. All rows before `end` must already be written.
async fn apply(log: &Log, row: &StoredMessage, end: LogId) -> Result<(), StorageError> {
    let Ok(message) = Stanza::parse(&row.stanza) else {
        return Ok(());
    };
    let Some(target) = retraction::retracted_id(&message) else {
        return Ok(());
    };

    let conversation = Conversation {
        owner: row.owner,
        peer: &row.peer,
        end,
        extract_sender_id: &row_key,
    };
    let Some(found) = log
        .find_by_sender_id(&conversation, &lookup_key(row, &message, &target), row.id)
        .await?
    else {
        return Ok(());
    };

    let original = Stanza::parse(&found.stanza).ok();
    if let Some(original) = original.filter(|original| !is_tombstone(original)) {
        let mut bytes = Vec::new();
        retraction::tombstone(&original, &message, log.clock().id_to_time(row.id)).write_standalone(&mut bytes);
        log.replace_archived(row.owner, found.id, &bytes).await?;
    }
    Ok(())
}

fn is_tombstone(message: &Stanza) -> bool {
    message.children.iter().all(|child| child.name() == "retracted")
}

/// Returns an archived message's lookup key, or an empty string if the message has no ID.
fn row_key(row: &StoredMessage) -> String {
    let message = Stanza::parse(&row.stanza).ok();
    let key = message.and_then(|message| Some(lookup_key(row, &message, message.id.as_deref()?)));
    key.unwrap_or_default()
}

/// Returns the lookup key for the message with `id`. The key includes the author of `row`, so that users can only
/// retract their own messages.
fn lookup_key(row: &StoredMessage, message: &Stanza, id: &str) -> String {
    match row.direction {
        LogDirection::Sent => format!("sent\0{id}"),
        // All occupants share the room's bare JID, so include the nickname.
        LogDirection::Received if message.has("x", ns::MUC_USER) => format!("occupant\0{}\0{id}", row.peer_resource),
        LogDirection::Received => format!("received\0{id}"),
    }
}
