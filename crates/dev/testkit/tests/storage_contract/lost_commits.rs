//! No ID or version is issued twice, even if the database loses commits and no process remembers them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use storage::{AccountId, Clock, HostId, LogId, Options, PushDevice, RosterDelta, RosterItem, Storage, SystemClock};
use testkit::databases::{Durability, Kind, Server};

use crate::backup::restore;
use crate::fixture::{Fixture, credentials};

/// Number of IDs of each kind that the database must be able to lose without causing a collision.
const LOST_IDS: i64 = 10_000;

#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_never_reuses_lost_ids() {
    never_reuses_lost_ids(Kind::Postgres).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn mysql_never_reuses_lost_ids() {
    never_reuses_lost_ids(Kind::Mysql).await;
}

/// Whether the nodes stay up during the database failover.
#[derive(Debug, Clone, Copy)]
enum Nodes {
    KeepRunning,
    Restart,
}

async fn never_reuses_lost_ids(kind: Kind) {
    let mut server = Server::start(kind, Durability::Full).unwrap();
    let options = Options::new(server.url());
    let mut storage = Storage::open(&options).await.unwrap();
    let host = storage.hosts().seed(&["capulet.example"]).await.unwrap()[0].id;
    let juliet = create_account(&storage, host, "juliet").await;
    // Both rounds return to this state, so the second also loses whatever the first did to recover.
    server.save_snapshot().unwrap();
    let original = issue_ids(&storage, host, juliet).await;
    let mut previous = original.clone();

    for nodes in [Nodes::KeepRunning, Nodes::Restart] {
        match nodes {
            Nodes::KeepRunning => server.revert_to_snapshot().unwrap(),
            Nodes::Restart => {
                storage.close().await.unwrap();
                server.revert_to_snapshot().unwrap();
                storage = Storage::open(&options).await.unwrap();
            }
        }

        let issued = issue_ids(&storage, host, juliet).await;
        for (name, id) in &issued {
            assert!(
                *id > original[name] + LOST_IDS,
                "{nodes:?}: {name} {id} follows {}",
                original[name]
            );
        }
        assert_ne!(issued["account"], previous["account"], "{nodes:?}");
        let since_lost = storage
            .roster()
            .changes_since(juliet, previous["roster version"])
            .await
            .unwrap();
        assert!(matches!(since_lost, RosterDelta::Full), "{nodes:?}: {since_lost:?}");
        assert_eq!(storage.hosts().list().await.unwrap().len(), 1);
        previous = issued;
    }

    let another_node = Storage::open(&options).await.unwrap();
    let next = create_account(&another_node, host, "nurse").await;
    assert_eq!(next.get(), previous["account"] + 1, "IDs are skipped once per failover");
}

/// A frozen clock, which models the worst case of stepping back: every process sees the same microsecond.
struct StoppedClock(i64);

impl Clock for StoppedClock {
    fn now(&self) -> jiff::Timestamp {
        storage::time(self.0)
    }
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn lost_stanza_ids_are_not_reused_when_clock_steps_back() {
    for kind in [Kind::Postgres, Kind::Mysql] {
        let mut server = Server::start(kind, Durability::Full).unwrap();
        let options = Options {
            clock: Arc::new(StoppedClock(SystemClock.now().as_microsecond())),
            ..Options::new(server.url())
        };
        stanza_ids_from_new_node(&options).await;
        server.save_snapshot().unwrap();
        let lost = stanza_ids_from_new_node(&options).await;

        server.revert_to_snapshot().unwrap();
        let issued = stanza_ids_from_new_node(&options).await;

        let first_time = |ids: &BTreeSet<LogId>| ids.first().unwrap().timestamp();
        assert_eq!(
            first_time(&issued),
            first_time(&lost),
            "{kind}: both runs should start at the same time"
        );
        assert!(issued.is_disjoint(&lost), "{kind}");
    }
}

async fn stanza_ids_from_new_node(options: &Options) -> BTreeSet<LogId> {
    let storage = Storage::open(options).await.unwrap();
    storage.log().set_node(storage.cluster().reserve_id().await.unwrap());
    let ids = (0..LOST_IDS).map(|_| storage.log().next_id()).collect();
    storage.close().await.unwrap();
    ids
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn restore_in_place_does_not_reuse_later_ids() {
    for kind in [Kind::Postgres, Kind::Mysql] {
        let original = Fixture::new(Kind::Sqlite).await;
        original.account("juliet").await;
        let live = Fixture::new(kind).await;
        live.account("juliet").await;
        let discarded = live.account("romeo").await;
        live.storage.close().await.unwrap();

        let backup = original.storage.backups().snapshot(true).await.unwrap();
        restore(backup, live.database.url(), true).await.unwrap();
        let restored = live.open_again(|_| {}).await;
        assert!(
            create_account(&restored, live.host, "tybalt").await > discarded,
            "{kind}"
        );
    }
}

/// Issues new IDs and versions, then returns the latest value of each kind, including every generated column in the
/// schema.
async fn issue_ids(storage: &Storage, host: HostId, juliet: AccountId) -> BTreeMap<String, i64> {
    let account = create_account(storage, host, "romeo").await;
    let node = storage.cluster().reserve_id().await.unwrap();
    let contact = RosterItem {
        jid: "romeo@capulet.example".to_owned(),
        listed: true,
        ..RosterItem::default()
    };
    let roster_version = storage.roster().upsert(juliet, contact, 9).await.unwrap();
    let device = PushDevice {
        resource: "phone",
        client: "",
    };
    let credentials_version = storage
        .accounts()
        .change_own_credentials(juliet, 0, &device, &credentials(2))
        .await;

    let snapshot = storage.backups().snapshot(true).await.unwrap();
    let mut ids = snapshot.info().last_ids.clone();
    assert!(ids.contains_key("rooms"));
    ids.insert("account".to_owned(), account.get());
    ids.insert("node".to_owned(), node.try_into().unwrap());
    ids.insert("roster version".to_owned(), roster_version);
    ids.insert("credentials version".to_owned(), credentials_version.unwrap().unwrap());
    ids
}

async fn create_account(storage: &Storage, host: HostId, name: &str) -> AccountId {
    storage
        .accounts()
        .create(host, name, &credentials(1))
        .await
        .unwrap()
        .unwrap()
}
