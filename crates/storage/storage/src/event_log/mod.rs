//! Events for other programs. An event is written in the commit of its cause, and only if somebody subscribes to it.
//!
//! Commits of several servers become visible in any order, so a reader could not keep a cursor in them. Therefore events
//! go to the table `new_events` first. One server moves them to the stream, and numbers them. No commit of a message
//! waits for that server, or for a lock.
//!
//! | to find | look in |
//! |---|---|
//! | subscribers; creating and writing events | here |
//! | the stored form of an event, and its JSON | `record` |
//! | the stream: numbering, reading, expiry | `stream` |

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
    events::{AccountData, Content, EventData, EventType, EventTypes, Filter, Subject},
};

pub use record::EventRecord;
pub use stream::{Backlog, EventBlock};

/// Size after which a block gets no further event, in bytes.
const BLOCK_BYTES: usize = 128 << 10;

/// The events of all servers. Clones share them.
#[derive(Clone)]
pub struct Events {
    db: Db,
    ids: Arc<LogClock>,
    subscribers: Arc<Subscribers>,
}

#[derive(Default)]
struct Subscribers {
    /// The types of all filters.
    types: AtomicU64,
    filters: ArcSwap<Vec<Filter>>,
}

/// An event that is not written yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewEvent {
    id: LogId,
    /// Its [`EventRecord`].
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

    /// Sets the filters of all subscribers. This process writes only the events that match one.
    pub fn set_filters(&self, filters: Vec<Filter>) {
        let types: EventTypes = filters.iter().map(|filter| filter.types).collect();
        self.subscribers.filters.store(Arc::new(filters));
        self.subscribers.types.store(types.0, Ordering::Release);
    }

    /// Whether somebody may want events of this type. It is cheap: ask it before the data of an event is collected.
    #[must_use]
    pub fn are_wanted(&self, kind: EventType) -> bool {
        EventTypes(self.subscribers.types.load(Ordering::Acquire)).contains(kind)
    }

    /// Creates an event of a host; `None` if nobody wants it. Events of the whole server have an empty host.
    #[must_use]
    pub fn create(&self, host: &str, data: &EventData) -> Option<NewEvent> {
        self.create_for_message(self.ids.next_id(), [host, ""], data, || None)
    }

    /// Like [`Self::create`], for a message between two hosts. `id` is a new ID of the message log, such as that of the
    /// message. `content` is only called if a subscriber may read it.
    pub fn create_for_message(
        &self,
        id: LogId,
        hosts: [&str; 2],
        data: &EventData,
        content: impl FnOnce() -> Option<Content>,
    ) -> Option<NewEvent> {
        let subject = Subject {
            kind: data.kind(),
            hosts,
            addresses: data.addresses(),
        };
        let filters = self.subscribers.filters.load();
        let matching = filters.iter().filter(|filter| filter.matches(&subject));
        let content = matching.map(|filter| filter.with_texts).max()?.then(content).flatten();
        base::metrics::EVENTS.increment();
        let bytes = EventRecord::encode(id, &subject, data, content.as_ref());
        Some(NewEvent { id, bytes })
    }

    /// Writes an event about an account, which must still be in the table.
    #[crate::boxed]
    pub(crate) async fn write_of_account(
        &self,
        tx: &mut Transaction,
        account: AccountId,
        event: fn(AccountData) -> EventData,
    ) -> Result<(), StorageError> {
        if self.are_wanted(event(AccountData { jid: String::new() }).kind())
            && let Some((jid, host)) = tx.address_of(account).await?
        {
            let event = self.create(&host, &event(AccountData { jid }));
            tx.write_events(event.as_slice()).await?;
        }
        Ok(())
    }
}

impl Transaction {
    /// Writes events. A second attempt after a lost connection writes nothing twice.
    #[crate::boxed]
    pub(crate) async fn write_events(&mut self, events: &[NewEvent]) -> Result<(), StorageError> {
        const ADD: Sql = Sql::differing(
            "INSERT INTO new_events (id, last_id, bytes, events) VALUES (?, ?, ?, ?) ON CONFLICT (id) DO NOTHING",
            "INSERT INTO new_events (id, last_id, bytes, events) VALUES (?, ?, ?, ?) ON DUPLICATE KEY UPDATE id = id",
        );
        let events: Vec<_> = events.iter().map(|it| (it.id, it.bytes.as_slice())).collect();
        self.add_new_events(ADD, &events).await
    }

    async fn add_new_events(&mut self, add: Sql, events: &[(LogId, &[u8])]) -> Result<(), StorageError> {
        for (block, bytes) in blocks(events) {
            let ids = block.iter().map(|(id, _)| id.raw());
            let values = args![ids.clone().min(), ids.max(), length(bytes.len()), bytes.as_slice()];
            self.execute(add, values).await?;
        }
        Ok(())
    }

    /// Bare JID and host of an account.
    pub(crate) async fn address_of(&mut self, account: AccountId) -> Result<Option<(String, String)>, StorageError> {
        const ADDRESS: &str =
            "SELECT a.localpart, h.domain FROM accounts a JOIN hosts h ON h.id = a.host_id WHERE a.id = ?";
        let Some(row) = self.row(ADDRESS, args![account]).await? else {
            return Ok(None);
        };
        Ok(Some((format!("{}@{}", row.text(0)?, row.text(1)?), row.text(1)?)))
    }
}

/// An event with its ID, as the bytes of its record.
type Encoded<'a> = (LogId, &'a [u8]);

/// Divides events into blocks, each with its bytes.
fn blocks<'a, 'e>(mut events: &'a [Encoded<'e>]) -> impl Iterator<Item = (&'a [Encoded<'e>], Vec<u8>)> {
    std::iter::from_fn(move || {
        let (mut bytes, mut count) = (Vec::new(), 0);
        while count < events.len() && bytes.len() < BLOCK_BYTES {
            bytes.extend_from_slice(events[count].1);
            count += 1;
        }
        Some((events.split_off(..count)?, bytes)).filter(|_| count > 0)
    })
}

fn length(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}
