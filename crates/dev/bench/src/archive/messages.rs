//! Messages of a large archive, written by the storage code of the server.

use crate::client::Accounts;
use crate::hearth::DOMAIN;
use anyhow::Context as _;
use futures_util::future::try_join_all;
use jiff::Timestamp;
use protocol::xep::full_text::searchable_text;
use std::time::{Duration, Instant};
use storage::{AccountId, ArchiveLimits, Clock as _, Log, LogId, Options, Storage, StoredMessage, SystemClock};

/// Time between the first and the last message: half a year.
const PERIOD: Duration = Duration::from_secs(183 * 24 * 60 * 60);
/// Number of contacts who have sent the messages in turn.
const CONTACTS: u32 = 100;
/// Distance between two messages of the contact with few messages.
const RARE: u32 = 50_000;
/// Messages that are queued at the same time; the queue has room for 50,000.
const QUEUED: u32 = 10_000;
/// Tasks that add words to the index. Each pauses between its transactions, for the sake of a running server.
const INDEXERS: usize = 4;

/// Messages at regular intervals, numbered from 0 on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Messages {
    count: u32,
    /// Time of the first one.
    begin: Timestamp,
}

impl Messages {
    pub(super) fn new(count: u32) -> Self {
        Self {
            count,
            begin: SystemClock.now() - PERIOD,
        }
    }

    /// Number of the message in the middle.
    pub(super) fn middle(&self) -> u32 {
        self.count / 2
    }

    /// Time of a message.
    pub(super) fn time(&self, number: u32) -> Timestamp {
        self.begin + PERIOD / self.count * number
    }

    pub(super) fn id(&self, number: u32) -> LogId {
        LogId::first_at(self.time(number))
    }

    /// Writes all messages to the archive of the first account. If they should be found by their words, too, those are
    /// added to the index. Returns the rows that were written each second.
    pub(super) fn write(&self, url: &str, has_words: bool) -> anyhow::Result<f64> {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
        runtime.block_on(async {
            let storage = Storage::open(&Options::new(url)).await?;
            let began = Instant::now();
            self.append(storage.log(), first_account(&storage).await?).await?;
            let rate = f64::from(self.count) / began.elapsed().as_secs_f64();
            if has_words {
                eprintln!("adding their words to the index");
                let indexers = (0..INDEXERS).map(|_| storage.log().index_words(searchable_text, u64::MAX));
                try_join_all(indexers).await?;
            }
            storage.close().await?;
            Ok(rate)
        })
    }

    async fn append(&self, log: &Log, account: AccountId) -> anyhow::Result<()> {
        let mut next = 0;
        while next < self.count {
            let end = self.count.min(next.saturating_add(QUEUED));
            let appended = (next..end).map(|number| log.append(self.row(account, number)));
            try_join_all(appended.collect::<Result<Vec<_>, _>>()?).await?;
            next = end;
        }
        Ok(())
    }

    fn row(&self, account: AccountId, number: u32) -> StoredMessage {
        let peer = peer(number);
        let stanza = format!(
            "<message xmlns='jabber:client' type='chat' from='{peer}/phone' to='{}@{DOMAIN}' id='{number}'>\
             <body>What say you, can you love the gentleman? {}</body></message>",
            Accounts::default().user(0),
            words(number)
        );
        StoredMessage {
            is_archived: true,
            is_delivered: true,
            ..StoredMessage::received(account, self.id(number), &peer, stanza)
        }
    }
}

/// Applies an age limit of one day, as the server's job does. Returns the rows that were deleted each second.
pub(super) fn delete_old(url: &str) -> anyhow::Result<f64> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        let storage = Storage::open(&Options::new(url)).await?;
        let began = Instant::now();
        let limits = ArchiveLimits {
            max_days: 1,
            max_messages: 0,
        };
        let deleted = u32::try_from(storage.log().apply_archive_limits(limits).await?)?;
        let rate = f64::from(deleted) / began.elapsed().as_secs_f64();
        storage.close().await?;
        Ok(rate)
    })
}

/// Bare JID of the contact who has sent a message.
pub(super) fn peer(number: u32) -> String {
    if number.is_multiple_of(RARE) {
        return format!("rare@{DOMAIN}");
    }
    format!("contact{}@{DOMAIN}", number % CONTACTS)
}

/// Words of different frequency: the first one is in every tenth message, the last one in every 100,000th.
fn words(number: u32) -> String {
    [10, 1_000, 100_000].map(|interval| word(interval, number)).join(" ")
}

/// Word that a message has in common with each one at this distance.
pub(super) fn word(interval: u32, number: u32) -> String {
    format!("every{interval}x{}x", number % interval)
}

async fn first_account(storage: &Storage) -> anyhow::Result<AccountId> {
    let host = storage.hosts().find(DOMAIN).await?.context("the host is missing")?;
    let account = storage.accounts().find(host, &Accounts::default().user(0)).await?;
    Ok(account.context("the account is missing")?.id)
}
