//! Test fixture: an empty database with one host, and a clock that the test controls.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use storage::{AccountId, Clock, Credentials, HostId, LogOwner, Options, ScramKeys, Storage, StoredMessage};
use testkit::databases::{Kind, TestDatabase, migrated};

/// The fixture clock's initial time, 2026-01-01T00:00:00Z, as Unix time in microseconds.
pub(crate) const START: i64 = 1_767_225_600_000_000;
pub(crate) const SECOND: i64 = 1_000_000;

/// Runs a test on a new fixture. Not generic, so the setup is compiled once rather than a thousand times.
pub(crate) fn run(kind: Kind, test: fn(Fixture) -> LocalBoxFuture<'static, ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async { test(Fixture::new(kind).await).await });
}

pub(crate) struct Fixture {
    pub(crate) kind: Kind,
    pub(crate) database: TestDatabase,
    pub(crate) time: Arc<ManualClock>,
    pub(crate) storage: Storage,
    pub(crate) host: HostId,
}

/// A clock that only moves when a test advances it.
pub(crate) struct ManualClock(AtomicI64);

impl ManualClock {
    pub(crate) fn advance(&self, micros: i64) {
        self.0.fetch_add(micros, Ordering::SeqCst);
    }

    pub(crate) fn advance_by(&self, duration: Duration) {
        self.advance(duration.as_micros().try_into().unwrap());
    }
}

impl Clock for ManualClock {
    fn now(&self) -> jiff::Timestamp {
        storage::time(self.0.load(Ordering::SeqCst))
    }
}

impl Fixture {
    pub(crate) async fn new(kind: Kind) -> Self {
        Self::with_database(kind, migrated(kind).await.unwrap()).await
    }

    pub(crate) async fn with_database(kind: Kind, database: TestDatabase) -> Self {
        let time = Arc::new(ManualClock(AtomicI64::new(START)));
        let options = Options {
            clock: time.clone(),
            ..Options::new(database.url())
        };
        let storage = Storage::open(&options).await.unwrap();
        let host = storage.hosts().seed(&["capulet.example"]).await.unwrap()[0].id;
        Self {
            kind,
            database,
            time,
            storage,
            host,
        }
    }

    /// Opens the same database again, as another node would.
    pub(crate) async fn open_again(&self, configure: impl FnOnce(&mut Options)) -> Storage {
        let mut options = Options {
            clock: self.time.clone(),
            ..Options::new(self.database.url())
        };
        configure(&mut options);
        Storage::open(&options).await.unwrap()
    }

    pub(crate) async fn account(&self, localpart: &str) -> AccountId {
        self.storage
            .accounts()
            .create(self.host, localpart, &Credentials::default())
            .await
            .unwrap()
            .unwrap()
    }

    /// Builds an incoming message for `account` with the next log ID.
    pub(crate) fn message(&self, account: AccountId, text: &str) -> StoredMessage {
        let stanza = format!("<message><body>{text}</body></message>");
        StoredMessage::received(
            account,
            self.storage.log().next_id(),
            "romeo@montague.example/orchard",
            stanza,
        )
    }

    /// Returns an account's undelivered messages, in order.
    pub(crate) async fn undelivered(&self, account: AccountId) -> Vec<StoredMessage> {
        self.undelivered_for(account.into()).await
    }

    /// Returns any log owner's undelivered messages, in order.
    pub(crate) async fn undelivered_for(&self, owner: LogOwner) -> Vec<StoredMessage> {
        self.storage
            .log()
            .undelivered_messages(owner, None, 100_000)
            .await
            .unwrap()
    }
}

pub(crate) fn credentials(seed: u8) -> Credentials {
    let keys = |length: usize| ScramKeys {
        salt: vec![seed, 0, 255],
        iterations: 10_000 + u32::from(seed),
        stored_key: vec![seed; length],
        server_key: vec![seed ^ 0xff; length],
    };
    Credentials {
        sha1: Some(keys(20)),
        sha256: Some(keys(32)),
    }
}

/// Returns an account ID with its current credentials version, as a successful password check would.
pub(crate) async fn login(storage: &Storage, account: AccountId) -> (AccountId, i64) {
    let stored = storage.accounts().get(account).await.unwrap().unwrap();
    (account, stored.credentials_version)
}
