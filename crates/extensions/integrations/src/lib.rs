//! Integrations with external applications.
//!
//! There are four kinds of integration:
//!
//! - A *webhook* pushes events, such as `account.created`, to a URL.
//! - A *feed* lets an API client pull the same events.
//! - A *policy hook* asks an external service whether to allow an action, such as a login or a message.
//! - A *rule* makes the same kind of decision locally.
//!
//! The modules are organized as follows:
//!
//! - Configuration: `settings` defines and validates it, and `loaded` keeps it in sync with the database.
//! - Events: `stream` sequences and reads them, `webhook` delivers them, and `sessions` emits session and node events.
//! - Policy: `policy` evaluates stanzas and logins, matching them with `table`, `words` and `links`. `hook` calls
//!   policy hooks.
//! - `endpoint` signs requests (Standard Webhooks), and `warnings` reports lagging subscribers and failing hooks.
//!
//! Roles and the REST API live in `ops`. With no integrations configured, the overhead is one atomic load per stanza.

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
    jobs::{Job, JobSuccess, MINUTE},
    limits::{Bound, Budget, KeyedRate, Limit, Permit, Rate, Unit},
    settings::Live,
};
use cluster::secrets::SecretCipher;
use i18n::StaticText;
use storage::Storage;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use transport::http_client::TlsSource;

pub use endpoint::{encryption_context, new_secret};
pub use hook::{Decision, HookFile, HookRequest, HookResponse};
use loaded::{CounterTable, Snapshot};
pub use settings::*;
pub use stream::{EventPage, SequencerTable, SerializedEvent};
pub use warnings::Warning;

/// How long idempotency keys are retained.
const IDEMPOTENCY_KEY_TTL: Duration = Duration::from_hours(24);
/// Maximum number of concurrent feed requests per node.
const MAX_READERS: usize = 200;
const MAX_READERS_PER_FEED: usize = 10;
const MESSAGE_RATE: Rate = Rate::per_second(200, 2000);
const ROOM_WEBHOOK_RATE: Rate = Rate::per_second(2, 100);

const FEED_READERS: Limit = Limit {
    name: "feed_readers",
    subject: "Concurrent event feed requests",
    unit: Unit::Count,
    bounds: &[
        ("node", Bound::Fixed(MAX_READERS)),
        ("feed", Bound::Fixed(MAX_READERS_PER_FEED)),
    ],
    when_exceeded: "The request fails with status 429.",
};

const API_MESSAGES: Limit = Limit {
    name: "program_messages",
    subject: "Messages sent by API clients over HTTP",
    unit: Unit::Count,
    bounds: &[
        ("token", Bound::Rate(MESSAGE_RATE)),
        ("room webhook", Bound::Rate(ROOM_WEBHOOK_RATE)),
    ],
    when_exceeded: "The request fails with status 429.",
};

/// Limits that this crate enforces.
pub const LIMITS: &[&Limit] = &[&EVENT_STORAGE, &FEED_READERS, &hook::REQUESTS, &API_MESSAGES];

/// The router [feature](router::Feature) that runs all webhooks, feeds, hooks and rules on this node.
pub struct Integrations {
    storage: Storage,
    /// Decrypts the signing keys of webhooks and hooks.
    cipher: SecretCipher,
    tls: TlsSource,
    settings: Live<Settings>,
    node_name: String,
    /// The integrations currently in effect on this node.
    snapshot: ArcSwap<Snapshot>,
    /// Whether any rule or hook is active.
    has_policy: AtomicBool,
    /// Ensures that only one call to `load` runs at a time.
    load_lock: tokio::sync::Mutex<()>,
    /// Notified whenever the snapshot is replaced.
    changes: watch::Sender<()>,
    counters: CounterTable,
    reader_permits: Budget<String>,
    message_limiter: KeyedRate<String>,
    shutdown: CancellationToken,
}

impl Integrations {
    /// Creates an empty instance for the named node. No integration takes effect until [`Self::load`] is called.
    #[must_use]
    pub fn new(
        storage: Storage,
        cipher: SecretCipher,
        tls: TlsSource,
        settings: Live<Settings>,
        node_name: &str,
    ) -> Arc<Self> {
        Arc::new(Self {
            storage,
            cipher,
            tls,
            settings,
            node_name: node_name.to_owned(),
            snapshot: ArcSwap::default(),
            has_policy: AtomicBool::new(false),
            load_lock: tokio::sync::Mutex::default(),
            changes: watch::Sender::new(()),
            counters: CounterTable::default(),
            reader_permits: Budget::new(&FEED_READERS, MAX_READERS, MAX_READERS_PER_FEED),
            message_limiter: KeyedRate::new(&API_MESSAGES),
            shutdown: CancellationToken::new(),
        })
    }

    /// Acquires a permit to read a feed, or returns `None` if there are too many readers.
    #[must_use]
    pub fn admit_reader(&self, feed: &str) -> Option<Permit<String>> {
        self.reader_permits.try_acquire(feed.to_owned(), 1).ok()
    }

    /// Charges a message against an API token's rate limit. Returns whether it may be sent.
    #[must_use]
    pub fn admit_message(&self, token: &str) -> bool {
        self.message_limiter
            .try_spend(token, MESSAGE_RATE, Instant::now(), 1)
            .is_ok()
    }

    /// Charges a message against the rate limit of a room webhook, an incoming webhook that posts to a room. Returns
    /// whether it may be sent.
    #[must_use]
    pub fn admit_post(&self, room: &str, webhook: &str) -> bool {
        let key = format!("{room}/{webhook}");
        self.message_limiter
            .try_spend(&key, ROOM_WEBHOOK_RATE, Instant::now(), 1)
            .is_ok()
    }

    /// Returns the scheduled job that deletes old events and idempotency keys.
    #[must_use]
    pub fn job(self: &Arc<Self>) -> Job {
        Job::new(
            StaticText("Delete old events"),
            MINUTE,
            self.clone(),
            |this| async move {
                let storage = &this.storage;
                let settings = this.settings.load_full();
                let events = storage.events();
                // The task that assigns stream positions to events stops when the last webhook or feed is removed.
                // Assign positions to any leftover events here, so that they can expire.
                if this.snapshot.load().subscribers == 0
                    && let Some(newest) = events.newest_unsequenced().await?
                {
                    events.sequence(newest, storage.now()).await?;
                }
                events
                    .expire(storage.cutoff_days(settings.retention_days), settings.max_bytes)
                    .await?;
                storage
                    .idempotency_keys()
                    .delete_before(storage.clock().cutoff(IDEMPOTENCY_KEY_TTL))
                    .await?;
                Ok(JobSuccess::without_summary())
            },
        )
    }
}
