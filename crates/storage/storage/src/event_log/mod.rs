//! The event log, from which integrations such as webhooks learn what happens on the server.
//!
//! **Invariant:** an event commits in the same transaction as the change that caused it, and is written only if it has
//! a subscriber.
//!
//! Commits from different nodes become visible in arbitrary order, so a reader that simply remembered the last ID it
//! saw would miss events. Events are therefore first *staged* in the `new_events` table. One node then *sequences*
//! them, which moves them into a single ordered stream. Committing a message never waits for that node or for a lock.
//!
//! This module matches events against the subscribers' filters and stages them, `record` defines their encoding, and
//! `stream` sequences, reads and expires them.

mod record;
mod stream;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use arc_swap::ArcSwap;

use crate::{
    AccountId, LogClock, LogId, StorageError,
    db::{Db, Sql, Transaction, args},
    events::{AccountData, Content, EventAttributes, EventData, EventType, EventTypes, Filter},
};

pub use record::EventRecord;
pub use stream::{Backlog, EventBlock};

/// Target size of a *block*, a run of encoded events that is stored in one row. A block may exceed it by one event.
const BLOCK_BYTES: usize = 128 << 10;

/// Storage handle for the cluster-wide event log. Clones share the same subscriber filters.
#[derive(Clone)]
pub struct Events {
    db: Db,
    ids: Arc<LogClock>,
    subscribers: Arc<Subscribers>,
}

#[derive(Default)]
struct Subscribers {
    /// Union of all filters' event types, as a bitmask.
    types: AtomicU64,
    filters: ArcSwap<Vec<Filter>>,
}

/// An encoded event that has not been written yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewEvent {
    pub(crate) id: LogId,
    /// The serialized [`EventRecord`].
    pub(crate) bytes: Vec<u8>,
}

impl Events {
    pub(crate) fn new(db: Db, ids: Arc<LogClock>) -> Self {
        Self {
            db,
            ids,
            subscribers: Arc::default(),
        }
    }

    /// Replaces the subscriber filters. This node writes only events that match at least one of them.
    pub fn set_filters(&self, filters: Vec<Filter>) {
        let types: EventTypes = filters.iter().map(|filter| filter.types).collect();
        self.subscribers.filters.store(Arc::new(filters));
        self.subscribers.types.store(types.0, Ordering::Release);
    }

    /// Returns whether any subscriber may want events of this type. The check is cheap, so do it before collecting
    /// event data.
    #[must_use]
    pub fn has_subscribers(&self, kind: EventType) -> bool {
        EventTypes(self.subscribers.types.load(Ordering::Acquire)).contains(kind)
    }

    /// Creates an event for `host`, or returns `None` if no filter matches. Pass an empty host for server-wide events.
    #[must_use]
    pub fn create(&self, host: &str, data: &EventData) -> Option<NewEvent> {
        self.create_for_message(self.ids.next_id(), [host, ""], data, || None)
    }

    /// Like [`Self::create`], but for a message between two hosts.
    ///
    /// `id` must be a fresh log ID, such as the message's own. `content` is called only if a matching subscriber may
    /// read message content.
    pub fn create_for_message(
        &self,
        id: LogId,
        hosts: [&str; 2],
        data: &EventData,
        content: impl FnOnce() -> Option<Content>,
    ) -> Option<NewEvent> {
        let attributes = EventAttributes {
            kind: data.kind(),
            hosts,
            addresses: data.addresses(),
        };
        let filters = self.subscribers.filters.load();
        let matching = filters.iter().filter(|filter| filter.matches(&attributes));
        let content = matching
            .map(|filter| filter.include_content)
            .max()?
            .then(content)
            .flatten();
        base::metrics::EVENTS.increment();
        let bytes = EventRecord::encode(id, &attributes, data, content.as_ref());
        Some(NewEvent { id, bytes })
    }

    /// Writes an event about an account, whose row must still exist.
    #[crate::boxed]
    pub(crate) async fn write_account_event(
        &self,
        tx: &mut Transaction,
        account: AccountId,
        event: fn(AccountData) -> EventData,
    ) -> Result<(), StorageError> {
        if self.has_subscribers(event(AccountData { jid: String::new() }).kind())
            && let Some((jid, host)) = tx.account_jid_and_host(account).await?
        {
            let event = self.create(&host, &event(AccountData { jid }));
            tx.write_events(event.as_slice()).await?;
        }
        Ok(())
    }
}

impl Transaction {
    /// Stages events. Idempotent, so it is safe to retry after a lost connection.
    #[crate::boxed]
    pub(crate) async fn write_events(&mut self, events: &[NewEvent]) -> Result<(), StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO new_events (id, last_id, bytes, events) VALUES (?, ?, ?, ?) ON CONFLICT (id) DO NOTHING",
            "INSERT INTO new_events (id, last_id, bytes, events) VALUES (?, ?, ?, ?) ON DUPLICATE KEY UPDATE id = id",
        );
        let events: Vec<_> = events.iter().map(|event| (event.id, event.bytes.as_slice())).collect();
        self.stage_events(ADD, &events).await
    }

    async fn stage_events(&mut self, add: Sql, events: &[(LogId, &[u8])]) -> Result<(), StorageError> {
        for (block, bytes) in blocks(events) {
            let ids = block.iter().map(|(id, _)| id.raw());
            let values = args![ids.clone().min(), ids.max(), to_i64(bytes.len()), bytes.as_slice()];
            self.execute(add, values).await?;
        }
        Ok(())
    }

    /// Returns an account's bare JID and host domain.
    pub(crate) async fn account_jid_and_host(
        &mut self,
        account: AccountId,
    ) -> Result<Option<(String, String)>, StorageError> {
        const JID: &str =
            "SELECT a.localpart, h.domain FROM accounts a JOIN hosts h ON h.id = a.host_id WHERE a.id = ?";
        let Some(row) = self.row(JID, args![account]).await? else {
            return Ok(None);
        };
        Ok(Some((format!("{}@{}", row.text(0)?, row.text(1)?), row.text(1)?)))
    }
}

/// An event's ID and serialized record.
type EncodedEvent<'a> = (LogId, &'a [u8]);

/// Splits `events` into blocks, yielding each block's events and their concatenated bytes.
fn blocks<'a, 'e>(mut events: &'a [EncodedEvent<'e>]) -> impl Iterator<Item = (&'a [EncodedEvent<'e>], Vec<u8>)> {
    std::iter::from_fn(move || {
        let mut bytes = Vec::new();
        let mut count = 0;
        while count < events.len() && bytes.len() < BLOCK_BYTES {
            bytes.extend_from_slice(events[count].1);
            count += 1;
        }
        if count == 0 {
            return None;
        }
        Some((events.split_off(..count)?, bytes))
    })
}

fn to_i64(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
