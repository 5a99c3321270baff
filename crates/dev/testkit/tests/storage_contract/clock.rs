//! An incorrect clock must never cause data to be deleted or permanently skew timestamps.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use storage::{
    AccountId, ArchiveFilter, ArchiveLimits, Clock, ClockStatus, Credentials, LogId, Options, PageEnd, Storage,
    StoredMessage, SystemClock,
};
use testkit::databases::{Kind, TestDatabase, fresh};

use crate::fixture::SECOND;

const HOUR: i64 = 3_600 * SECOND;
const DAY: i64 = 24 * HOUR;

/// The system clocks with adjustable offsets, in microseconds.
#[derive(Default)]
struct Machine {
    /// Shifts only the wall clock, simulating a clock error.
    wall: AtomicI64,
    /// Shifts both the wall clock and the monotonic clock, simulating elapsed time.
    uptime: AtomicI64,
}

impl Clock for Machine {
    fn now(&self) -> jiff::Timestamp {
        storage::time(
            SystemClock.now().as_microsecond() + self.wall.load(Ordering::SeqCst) + self.uptime.load(Ordering::SeqCst),
        )
    }

    fn monotonic_micros(&self) -> Option<i64> {
        Some(SystemClock.monotonic_micros()? + self.uptime.load(Ordering::SeqCst))
    }
}

/// The point in a node's lifecycle at which the clock changes.
#[derive(Debug, Clone, Copy)]
enum Change {
    WhileRunning,
    Restart,
    /// A restart on a database that has no checkpoint yet.
    Upgrade,
}

const CHANGES: [Change; 3] = [Change::WhileRunning, Change::Restart, Change::Upgrade];

struct Node {
    database: Arc<TestDatabase>,
    machine: Arc<Machine>,
    storage: Storage,
    account: AccountId,
}

async fn start(database: &TestDatabase, machine: &Arc<Machine>) -> Storage {
    let options = Options {
        clock: machine.clone(),
        ..Options::new(database.url())
    };
    let storage = Storage::open(&options).await.unwrap();
    storage.clock_checks().check().await.unwrap();
    storage
}

impl Node {
    async fn new(kind: Kind) -> Self {
        let database = Arc::new(fresh(kind).await.unwrap());
        let machine = Arc::default();
        let storage = start(&database, &machine).await;
        let host = storage.hosts().seed(&["localhost"]).await.unwrap()[0].id;
        let account = storage
            .accounts()
            .create(host, "juliet", &Credentials::default())
            .await
            .unwrap()
            .unwrap();
        Self {
            database,
            machine,
            storage,
            account,
        }
    }

    async fn peer(&self) -> Self {
        let machine = Arc::default();
        Self {
            storage: start(&self.database, &machine).await,
            database: self.database.clone(),
            machine,
            account: self.account,
        }
    }

    async fn set_clock(&mut self, error: i64, change: Change) -> ClockStatus {
        self.machine.wall.store(error, Ordering::SeqCst);
        match change {
            Change::WhileRunning => {}
            Change::Restart => self.restart().await,
            Change::Upgrade => {
                self.sql("UPDATE counters SET value = 0 WHERE name = 'clock_checkpoint'")
                    .await;
                self.restart().await;
            }
        }
        self.check().await
    }

    async fn restart(&mut self) {
        self.storage.close().await.unwrap();
        self.storage = start(&self.database, &self.machine).await;
    }

    async fn sql(&self, statement: &'static str) {
        self.database.execute(statement).await.unwrap();
    }

    async fn check(&self) -> ClockStatus {
        self.storage.clock_checks().check().await.unwrap()
    }

    async fn confirm(&self) {
        let status = self.storage.clock_checks().confirm(self.machine.now()).await;
        assert_eq!(status.unwrap(), ClockStatus::Trusted);
    }

    /// Archives a message that both kinds of retention keep for 30 days.
    async fn write(&self) -> LogId {
        let id = self.storage.log().next_id();
        let row = StoredMessage {
            expires_at: Some(self.storage.clock().id_to_time(id) + storage::days(30)),
            ..StoredMessage::archived(self.account, id, "romeo@localhost", "<message/>")
        };
        self.storage.log().append(row).unwrap().await.unwrap();
        id
    }

    /// Applies retention, and returns what a reader still sees.
    async fn retained(&self) -> Vec<LogId> {
        let log = self.storage.log();
        log.delete_expired().await.unwrap();
        log.apply_archive_limits(ArchiveLimits {
            max_days: 30,
            max_messages: 0,
        })
        .await
        .unwrap();
        let all = ArchiveFilter::default();
        let rows = log
            .archived_messages(self.account.into(), &all, PageEnd::Oldest, 100)
            .await;
        rows.unwrap().iter().map(|row| row.id).collect()
    }

    async fn run_for_days(&self, days: u32) {
        for _ in 0..days {
            self.machine.uptime.fetch_add(DAY, Ordering::SeqCst);
            self.check().await;
        }
    }

    fn has_current_timestamp(&self, id: LogId) -> bool {
        (self.storage.clock().id_to_time(id).as_microsecond() - SystemClock.now().as_microsecond()).abs() < HOUR
    }
}

#[tokio::test]
async fn forward_jump_deletes_nothing_until_confirmed() {
    for change in CHANGES {
        let mut node = Node::new(Kind::Sqlite).await;
        let old = node.write().await;
        assert_ne!(node.set_clock(400 * DAY, change).await, ClockStatus::Trusted);
        let new = node.write().await;
        assert_eq!(node.retained().await, [old, new], "{change:?}");

        node.run_for_days(10).await;
        node.restart().await;
        assert_eq!(node.retained().await, [old, new], "{change:?}");

        node.confirm().await;
        assert_eq!(node.retained().await, [new], "{change:?}");
    }
}

#[tokio::test]
async fn jump_has_no_effect_before_next_check() {
    let node = Node::new(Kind::Sqlite).await;
    let old = node.write().await;
    for clock in [&node.machine.wall, &node.machine.uptime] {
        clock.store(400 * DAY, Ordering::SeqCst);
        assert_eq!(node.retained().await, [old]);
        assert!(node.has_current_timestamp(node.storage.log().next_id()));
    }
}

#[tokio::test]
async fn long_weekend_needs_no_confirmation() {
    for change in CHANGES {
        let mut node = Node::new(Kind::Sqlite).await;
        assert_eq!(node.set_clock(4 * DAY, change).await, ClockStatus::Trusted);
    }
}

#[tokio::test]
async fn clock_corrected_weeks_later_needs_no_confirmation() {
    let mut node = Node::new(Kind::Sqlite).await;
    node.set_clock(400 * DAY, Change::Restart).await;
    node.run_for_days(20).await;
    assert_eq!(node.set_clock(0, Change::Restart).await, ClockStatus::Trusted);
}

#[tokio::test]
async fn timestamps_recover_and_order_is_kept() {
    for error in [2 * HOUR, -2 * HOUR, 400 * DAY, -400 * DAY, 40_000 * DAY] {
        for change in CHANGES {
            let case = format!("{} hours, {change:?}", error / HOUR);
            let mut node = Node::new(Kind::Sqlite).await;
            let before = node.write().await;
            let original_time = node.storage.clock().id_to_time(before);
            node.set_clock(error, change).await;
            let during = node.write().await;
            assert_eq!(node.set_clock(0, change).await, ClockStatus::Trusted, "{case}");
            let after = node.write().await;

            node.restart().await;
            let clock = node.storage.clock();
            assert_eq!(node.retained().await, [before, during, after], "{case}");
            assert_eq!(clock.id_to_time(before), original_time, "{case}");
            assert!(node.has_current_timestamp(after), "{case}");
            assert_eq!(node.has_current_timestamp(during), error.abs() > DAY, "{case}");
            for id in [before, during, after] {
                let at = clock.id_to_time(id).as_microsecond();
                let range = clock.first_id_at(storage::time(at))..clock.end_id_at(storage::time(at + 1));
                assert!(range.contains(&id), "{case}");
            }

            node.run_for_days(31).await;
            assert_eq!(node.retained().await, [], "{case}");
        }
    }
}

#[tokio::test]
async fn timestamps_recover_after_mistaken_confirmation() {
    let mut node = Node::new(Kind::Sqlite).await;
    node.set_clock(400 * DAY, Change::Restart).await;
    node.confirm().await;
    node.write().await;
    assert_eq!(node.set_clock(0, Change::Restart).await, ClockStatus::Trusted);
    assert!(node.has_current_timestamp(node.write().await));
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn skewed_node_uses_database_time() {
    for kind in [Kind::Postgres, Kind::Mysql] {
        let mut node = Node::new(kind).await;
        let mut written = vec![node.write().await];
        for error in [2 * HOUR, 400 * DAY, -400 * DAY] {
            for change in CHANGES {
                assert!(matches!(node.set_clock(error, change).await, ClockStatus::Skewed(_)));
                let id = node.write().await;
                assert!(node.has_current_timestamp(id), "{kind:?} {error} {change:?}");
                written.push(id);
                assert_eq!(node.retained().await, written);
                assert_eq!(node.set_clock(0, Change::WhileRunning).await, ClockStatus::Trusted);
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn wrong_database_clock_is_outvoted_and_one_confirmation_reaches_all_nodes() {
    // The test cannot advance the database's clock, so it sets everything else back by 400 days instead.
    const REWIND: &str = "UPDATE counters SET value = value - 34560000000000 WHERE name = 'clock_checkpoint'";
    for kind in [Kind::Postgres, Kind::Mysql] {
        let mut node = Node::new(kind).await;
        node.sql(REWIND).await;
        assert!(matches!(
            node.set_clock(-400 * DAY, Change::Restart).await,
            ClockStatus::Skewed(_)
        ));
        let old = node.write().await;
        assert_eq!(node.retained().await, [old]);

        // Now the nodes share the database's clock, as on a single machine.
        assert!(matches!(
            node.set_clock(0, Change::Restart).await,
            ClockStatus::Jumped(_)
        ));
        assert_eq!(node.retained().await, [old]);
        node.peer().await.confirm().await;
        assert_eq!(node.check().await, ClockStatus::Trusted);
        assert_eq!(node.retained().await, []);
    }
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn correction_reaches_all_nodes_and_losing_it_never_reuses_ids() {
    for kind in [Kind::Sqlite, Kind::Postgres, Kind::Mysql] {
        let mut node = Node::new(kind).await;
        let peer = node.peer().await;
        node.storage.log().observe(LogId::first_at(storage::time(
            SystemClock.now().as_microsecond() + 400 * DAY + HOUR / 2,
        )));
        let poisoned = node.write().await;
        node.check().await;
        peer.check().await;
        let id = peer.storage.log().next_id();
        assert!(id > poisoned && node.has_current_timestamp(id) && peer.has_current_timestamp(poisoned));

        node.sql("DELETE FROM clock_corrections").await;
        peer.check().await;
        node.restart().await;
        assert_eq!(
            node.storage.clock().id_to_time(poisoned),
            peer.storage.clock().id_to_time(poisoned)
        );

        let lost = node.storage.log().next_id();
        node.sql("DELETE FROM clock_corrections").await;
        node.restart().await;
        assert!(node.storage.log().next_id() > lost);
    }
}

/// Scans the storage crate's source for methods that delete by age without going through the checked clock.
#[test]
fn every_age_based_deletion_uses_cutoff() {
    // These tables are trimmed by row count, or hold only transient state or an index.
    const EXEMPT: [&str; 8] = [
        "acme_challenges",
        "backup_restores",
        "change_journal",
        "cluster_node",
        "dismissed_warnings",
        "login_changes",
        "message_words",
        "reported_warnings",
    ];
    let mut paths = vec![std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../storage/storage/src")];
    let mut checked = 0;
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            continue;
        }
        for function in std::fs::read_to_string(&path).unwrap().split("fn ") {
            for rest in function.split("\"DELETE FROM ").skip(1) {
                let statement = rest.split('"').next().unwrap();
                let is_by_age = ["at <", "until <", "since <", "seen <", "day <"]
                    .iter()
                    .any(|test| statement.contains(test));
                if is_by_age && !EXEMPT.iter().any(|table| statement.starts_with(table)) {
                    assert!(function.to_lowercase().contains("cutoff"), "{path:?}: {statement}");
                    checked += 1;
                }
            }
        }
    }
    assert!(checked > 10);
}
