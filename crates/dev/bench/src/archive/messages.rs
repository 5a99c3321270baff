//! Generates a large synthetic archive by writing directly through the storage layer.

use crate::client::Accounts;
use crate::hearth::DOMAIN;
use anyhow::Context as _;
use futures_util::future::try_join_all;
use jiff::Timestamp;
use protocol::xep::full_text::searchable_text;
use std::time::{Duration, Instant};
use storage::{AccountId, ArchiveLimits, Clock as _, Log, LogId, Options, Storage, StoredMessage, SystemClock};

/// Time span covered by the archive (six months).
const PERIOD: Duration = Duration::from_secs(183 * 24 * 60 * 60);
/// Number of senders, assigned round-robin.
const CONTACTS: u32 = 100;
/// One in this many messages comes from the low-volume contact.
const RARE_CONTACT_INTERVAL: u32 = 50_000;
/// Rows per write batch. Must stay below the write queue's capacity of 50,000.
const BATCH_SIZE: u32 = 10_000;
/// The copies of a message are one microsecond apart, and must all precede the next message.
pub(super) const MAX_ARCHIVES: u16 = 1_000;
/// Number of concurrent full-text indexers. Each one pauses between transactions to avoid starving a live server.
const INDEXERS: usize = 4;

/// A sequence of evenly spaced messages, indexed from 0.
#[derive(Clone, Copy, Debug)]
pub(super) struct Messages {
    count: u32,
    /// Number of accounts whose archives each hold a copy of every message.
    archives: u16,
    /// Timestamp of the first message.
    start: Timestamp,
}

impl Messages {
    pub(super) fn new(count: u32, archives: u16) -> Self {
        Self {
            count,
            archives,
            start: SystemClock.now() - PERIOD,
        }
    }

    /// Returns the index of the middle message.
    pub(super) fn middle(&self) -> u32 {
        self.count / 2
    }

    pub(super) fn timestamp(&self, index: u32) -> Timestamp {
        self.start + PERIOD / self.count * index
    }

    /// Returns a message's ID in the first archive.
    pub(super) fn id(&self, index: u32) -> LogId {
        LogId::first_at(self.timestamp(index))
    }

    /// Writes all messages to the archives and, if `build_index` is set, builds the full-text index.
    ///
    /// Returns the write throughput in rows per second.
    pub(super) fn write(&self, url: &str, build_index: bool) -> anyhow::Result<f64> {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        runtime.block_on(async {
            let storage = Storage::open(&Options::new(url)).await?;
            let accounts = find_accounts(&storage, self.archives).await?;
            let started = Instant::now();
            self.append(storage.log(), &accounts).await?;
            let rate = f64::from(self.count) * f64::from(self.archives) / started.elapsed().as_secs_f64();
            if build_index {
                eprintln!("building the full-text index");
                let indexers = (0..INDEXERS).map(|_| storage.log().update_search_index(searchable_text, u64::MAX));
                try_join_all(indexers).await?;
            }
            storage.close().await?;
            Ok(rate)
        })
    }

    async fn append(&self, log: &Log, accounts: &[AccountId]) -> anyhow::Result<()> {
        let messages_per_batch = BATCH_SIZE / u32::from(self.archives);
        let mut next = 0;
        while next < self.count {
            let end = self.count.min(next.saturating_add(messages_per_batch));
            let writes = (next..end)
                .flat_map(|index| (0..self.archives).map(move |archive| self.row(accounts, archive, index)))
                .map(|row| log.append(row));
            try_join_all(writes.collect::<Result<Vec<_>, _>>()?).await?;
            next = end;
        }
        Ok(())
    }

    fn row(&self, accounts: &[AccountId], archive: u16, index: u32) -> StoredMessage {
        let account = accounts[usize::from(archive)];
        let id = LogId::first_at(self.timestamp(index) + Duration::from_micros(archive.into()));
        let peer = peer(index);
        let stanza = format!(
            "<message xmlns='jabber:client' type='chat' from='{peer}/phone' to='{}@{DOMAIN}' id='{index}'>\
             <body>What say you, can you love the gentleman? {}</body></message>",
            Accounts::default().user(archive.into()),
            search_terms(index)
        );
        StoredMessage {
            is_archived: true,
            is_delivered: true,
            ..StoredMessage::received(account, id, &peer, stanza)
        }
    }
}

/// Prunes the archive to one day, as the retention job would, and returns the throughput in rows per second.
pub(super) fn prune_archive(url: &str) -> anyhow::Result<f64> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let storage = Storage::open(&Options::new(url)).await?;
        let started = Instant::now();
        let limits = ArchiveLimits {
            max_days: 1,
            max_messages: 0,
        };
        let deleted = u32::try_from(storage.log().apply_archive_limits(limits).await?)?;
        let rate = f64::from(deleted) / started.elapsed().as_secs_f64();
        storage.close().await?;
        Ok(rate)
    })
}

/// Returns the sender's bare JID for message `index`.
pub(super) fn peer(index: u32) -> String {
    if index.is_multiple_of(RARE_CONTACT_INTERVAL) {
        return format!("rare@{DOMAIN}");
    }
    format!("contact{}@{DOMAIN}", index % CONTACTS)
}

/// Returns three search terms, which occur in one of every 10, 1,000 and 100,000 messages, respectively.
fn search_terms(index: u32) -> String {
    [10, 1_000, 100_000]
        .map(|interval| search_term(interval, index))
        .join(" ")
}

/// Returns the term in message `index` that recurs every `interval` messages.
pub(super) fn search_term(interval: u32, index: u32) -> String {
    format!("every{interval}x{}x", index % interval)
}

async fn find_accounts(storage: &Storage, count: u16) -> anyhow::Result<Vec<AccountId>> {
    let host = storage.hosts().find(DOMAIN).await?.context("host not found")?;
    let mut ids = Vec::new();
    for number in 0..usize::from(count) {
        let account = storage.accounts().find(host, &Accounts::default().user(number)).await?;
        ids.push(account.context("account not found")?.id);
    }
    Ok(ids)
}
