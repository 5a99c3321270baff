//! Other programs listen and decide: webhooks and feeds get events, hooks are asked before a decision, and rules make the
//! same decisions without a program.
//!
//! | to find | look in |
//! |---|---|
//! | what administrators set, and its checks | `settings` |
//! | reading all of that from the database; counts of hits | `loaded` |
//! | the one node that numbers events; reading them | `stream` |
//! | sending events to an address | `webhook` |
//! | events about sessions and servers | `sessions` |
//! | signed requests (Standard Webhooks) | `endpoint` |
//! | stanzas and logins as cases to decide; the effects of rules | `policy` |
//! | finding the rules and hooks that match; words and links | `table`, `words`, `links` |
//! | the texts in a stanza, and their change | `texts` |
//! | asking a hook | `hook` |
//! | subscribers that are late, and hooks that fail | `warnings` |
//!
//! This crate knows no roles and no REST API: `ops` has those. With nothing set, a stanza costs it one atomic read.

mod endpoint;
mod hook;
mod links;
mod loaded;
mod policy;
mod sessions;
mod settings;
mod stream;
mod table;
mod warnings;
mod webhook;
mod words;

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::{Duration, Instant},
};

use arc_swap::ArcSwap;
use async_recursion::async_recursion as boxed;
use base::{
    jobs::{Done, Job, MINUTE},
    limits::{Bound, Budget, KeyedRate, Limit, Permit, Rate, Unit},
    settings::Live,
};
use cluster::secrets::Sealing;
use i18n::StaticText;
use storage::Storage;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use transport::http_client::TlsSource;

pub use endpoint::{new_secret, sealing_context};
pub use hook::{Decision, HookAnswer, HookFile, HookQuestion};
use loaded::{CountTable, Loaded};
pub use settings::*;
pub use stream::{EventLine, EventNode, EventPage};
pub use warnings::Warning;

/// Time for which an idempotency key is remembered.
const KEYS_KEPT: Duration = Duration::from_hours(24);
/// Requests that wait for events on one server, and those of one feed.
const READERS_MAX: usize = 200;
const READERS_OF_FEED_MAX: usize = 10;
const MESSAGE_RATE: Rate = Rate::per_second(200, 2000);
const POST_RATE: Rate = Rate::per_second(2, 100);

const READERS: Limit = Limit {
    name: "feed_readers",
    subject: "Requests that read events at the same time",
    unit: Unit::Count,
    bounds: &[
        ("server", Bound::Fixed(READERS_MAX)),
        ("feed", Bound::Fixed(READERS_OF_FEED_MAX)),
    ],
    excess: "The request gets the status 429.",
};

const MESSAGES: Limit = Limit {
    name: "program_messages",
    subject: "Messages that programs send over HTTP",
    unit: Unit::Count,
    bounds: &[
        ("token", Bound::Rate(MESSAGE_RATE)),
        ("webhook of a room", Bound::Rate(POST_RATE)),
    ],
    excess: "The request gets the status 429.",
};

/// Limits that this crate enforces.
pub const LIMITS: &[&Limit] = &[&STORED, &READERS, &hook::QUESTIONS, &MESSAGES];

/// All webhooks, feeds, hooks and rules, as this server applies them. It is a [feature](router::Feature) of the router.
pub struct Integrations {
    storage: Storage,
    sealing: Sealing,
    tls: TlsSource,
    settings: Live<Settings>,
    /// Name of this server.
    server: String,
    loaded: ArcSwap<Loaded>,
    /// Whether there is a rule or a hook.
    has_policy: AtomicBool,
    /// Allows one load at a time.
    loading: tokio::sync::Mutex<()>,
    /// Notified when `loaded` has changed.
    changes: watch::Sender<()>,
    counts: CountTable,
    readers: Budget<String>,
    messages: KeyedRate<String>,
    stopping: CancellationToken,
}

impl Integrations {
    /// Creates them for the server with this name. None applies before [`Self::load`].
    #[must_use]
    pub fn new(
        storage: Storage,
        sealing: Sealing,
        tls: TlsSource,
        settings: Live<Settings>,
        server: &str,
    ) -> Arc<Self> {
        Arc::new(Self {
            storage,
            sealing,
            tls,
            settings,
            server: server.to_owned(),
            loaded: ArcSwap::default(),
            has_policy: AtomicBool::new(false),
            loading: tokio::sync::Mutex::default(),
            changes: watch::Sender::new(()),
            counts: CountTable::default(),
            readers: Budget::new(&READERS, READERS_MAX, READERS_OF_FEED_MAX),
            messages: KeyedRate::new(&MESSAGES),
            stopping: CancellationToken::new(),
        })
    }

    /// The permit to read a feed. `None` if there are too many readers.
    #[must_use]
    pub fn admit_reader(&self, feed: &str) -> Option<Permit<String>> {
        self.readers.try_take(feed.to_owned(), 1).ok()
    }

    /// Counts a message of the program with this token. Returns whether it may be sent.
    #[must_use]
    pub fn admit_message(&self, token: &str) -> bool {
        self.messages.try_spend(token, MESSAGE_RATE, Instant::now(), 1).is_ok()
    }

    /// Counts a message of a room's webhook. Returns whether it may be sent.
    #[must_use]
    pub fn admit_post(&self, room: &str, webhook: &str) -> bool {
        let key = format!("{room}/{webhook}");
        self.messages.try_spend(&key, POST_RATE, Instant::now(), 1).is_ok()
    }

    /// The job that deletes old events and idempotency keys.
    #[must_use]
    pub fn job(self: &Arc<Self>) -> Job {
        Job::new(
            StaticText("Delete old events"),
            MINUTE,
            self.clone(),
            |this| async move {
                let (storage, settings) = (&this.storage, this.settings.load_full());
                let events = storage.events();
                // Nobody numbers the events that the last subscriber has left.
                if this.loaded.load().subscribers == 0
                    && let Some(newest) = events.newest_unnumbered().await?
                {
                    events.number(newest, storage.now()).await?;
                }
                events
                    .expire(storage.cutoff_days(settings.keep_days), settings.max_bytes)
                    .await?;
                storage
                    .idempotency_keys()
                    .forget_before(storage.clock().cutoff(KEYS_KEPT))
                    .await?;
                Ok(Done::quietly())
            },
        )
    }
}
