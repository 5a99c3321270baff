//! Storage behavior when the database is unavailable, locked or corrupt.

use std::os::unix::fs::PermissionsExt;

use sqlx::{Connection, Executor, SqliteConnection};
use storage::{
    AccountId, Credentials, Listed, Lock, Options, RosterEdit, RosterItem, Storage, StorageError, StoredMessage,
};
use testkit::databases::{Durability, Kind, Server};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::Fixture;

on_every_database!(opening_twice_is_fine);

async fn opening_twice_is_fine(g: Fixture) {
    let juliet = g.account("juliet").await;
    let again = g.open_again(|_| {}).await;
    assert_eq!(again.accounts().get(juliet).await.unwrap().unwrap().localpart, "juliet");
    again.check().await.unwrap();
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn storage_recovers_after_an_outage_of_postgres() {
    expect_recovery(Kind::Postgres).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn storage_recovers_after_an_outage_of_mysql() {
    expect_recovery(Kind::Mysql).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_releases_the_locks_of_a_hanging_node() {
    expect_lock_released(Kind::Postgres).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn mysql_releases_the_locks_of_a_hanging_node() {
    expect_lock_released(Kind::Mysql).await;
}

/// Hangs one node mid-transaction and checks that another can still write the locked row.
async fn expect_lock_released(kind: Kind) {
    let fixture = Fixture::new(kind).await;
    let juliet = fixture.account("juliet").await;
    let (stands_still, has_lock) = tokio::sync::oneshot::channel();
    let (go_on, goes_on) = std::sync::mpsc::channel::<()>();
    let url = fixture.database.url().to_owned();
    let silent = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let storage = Storage::open(&Options::new(&url)).await.unwrap();
            let edited = storage.roster().edit(juliet, "romeo@montague.example", 9, move |_| {
                stands_still.send(()).unwrap();
                // Block until the test drops the sender, which also happens if it fails.
                let _ = goes_on.recv();
                RosterEdit::Put(item_named("silent"))
            });
            edited.await.map(|_| ())
        })
    });
    has_lock.await.unwrap();

    let edit = fixture
        .storage
        .roster()
        .edit(juliet, "romeo@montague.example", 9, move |_| {
            RosterEdit::Put(item_named("lively"))
        });
    edit.await.unwrap();

    drop(go_on);
    assert!(silent.join().unwrap().is_err(), "the hung transaction should have been aborted");
    let (items, _) = fixture.storage.roster().load(juliet).await.unwrap();
    assert_eq!(items[0].name, "lively");
}

fn item_named(name: &str) -> RosterItem {
    RosterItem {
        name: name.to_owned(),
        listed: true,
        ..RosterItem::default()
    }
}

fn message(storage: &Storage, account: AccountId, text: &'static str) -> StoredMessage {
    StoredMessage::received(account, storage.log().next_id(), "romeo@montague.example", text)
}

async fn expect_recovery(kind: Kind) {
    let mut server = Server::start(kind, Durability::Full).unwrap();
    let storage = Storage::open(&Options::new(server.url())).await.unwrap();
    let host = storage.hosts().seed(&["capulet.example"]).await.unwrap()[0].id;
    let juliet = storage
        .accounts()
        .create(host, "juliet", &Credentials::default())
        .await
        .unwrap()
        .unwrap();
    let message = |text| message(&storage, juliet, text);
    storage.log().append(message("before")).unwrap().await.unwrap();
    // Open several connections, all of which will break.
    let checks: Vec<_> = (0..8)
        .map(|_| storage.clone())
        .map(|s| tokio::spawn(async move { s.check().await }))
        .collect();
    for check in checks {
        check.await.unwrap().unwrap();
    }

    let mut changes = storage.cluster().changes();
    let before = changes.changed().await.unwrap();
    let group = storage.cluster().read().await.unwrap().group;

    server.pause().unwrap();
    let meanwhile = storage.log().append(message("meanwhile")).unwrap();
    // Each call waits for a connection until it times out.
    tokio::time::pause();
    let results = [
        storage.check().await,
        storage.accounts().get(juliet).await.map(|_| ()),
        storage.blocking().add(juliet, &["paris@verona.example"], 9).await,
        storage.vcards().set(juliet, b"<vCard/>", 99).await,
        storage.log().flush().await,
        storage.log().undelivered(juliet.into(), None, 9).await.map(|_| ()),
        storage.cluster().read().await.map(|_| ()),
        storage.cluster().renew(group, 1_000).await.map(|_| ()),
        storage.cluster().servers().await.map(|_| ()),
    ];
    tokio::time::resume();
    for result in results {
        assert!(matches!(result, Err(StorageError::Unavailable(_))), "{result:?}");
    }

    server.resume().unwrap();
    // Await the queued write first, because other calls fail fast until the database has responded once.
    meanwhile.await.unwrap();
    storage.check().await.unwrap();
    storage
        .blocking()
        .add(juliet, &["paris@verona.example"], 9)
        .await
        .unwrap();
    storage.vcards().set(juliet, b"<vCard/>", 99).await.unwrap();
    assert!(storage.cluster().renew(group, 1_000).await.unwrap());
    assert!(
        storage
            .cluster()
            .list(group, Listed { id: 7, server: 7 })
            .await
            .unwrap()
    );
    assert_eq!(changes.changed().await.unwrap().cluster, before.cluster + 1);
    let rows = storage.log().undelivered(juliet.into(), None, 9).await.unwrap();
    assert_eq!(
        rows.iter().map(|row| &row.stanza[..]).collect::<Vec<_>>(),
        [b"before".as_slice(), b"meanwhile"]
    );

    // If the database never comes back, `close` still returns and the pending write fails.
    server.pause().unwrap();
    let lost = storage.log().append(message("lost")).unwrap();
    assert!(matches!(storage.close().await, Err(StorageError::Unavailable(_))));
    assert!(lost.await.is_err());
}

/// A proxy between the storage and PostgreSQL that can drop traffic.
struct Proxy {
    url: String,
    cut: watch::Sender<Cut>,
    _directory: tempfile::TempDir,
}

/// The proxy's fault state.
#[derive(Clone, Copy, Default)]
struct Cut {
    /// Number of cuts so far.
    times: u64,
    /// Whether the cut also applies to new connections.
    lasts: bool,
}

impl Proxy {
    async fn start(server: &Server) -> Self {
        const SOCKET: &str = ".s.PGSQL.5432";
        let (place, directory) = server
            .url()
            .split_once("?host=")
            .map(|(a, b)| (a.to_owned(), b.to_owned()))
            .unwrap();
        let proxy = tempfile::tempdir_in("/tmp").unwrap();
        let listener = UnixListener::bind(proxy.path().join(SOCKET)).unwrap();
        let url = format!("{place}?host={}", proxy.path().display());
        let (cut, cuts) = watch::channel(Cut::default());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let server = std::path::Path::new(&directory).join(SOCKET);
                let server = UnixStream::connect(server).await.unwrap();
                tokio::spawn(forward(client, server, cuts.clone()));
            }
        });
        Self {
            url,
            cut,
            _directory: proxy,
        }
    }

    /// Drops all traffic on existing connections without closing them, like a network failure. If `lasts` is set, new
    /// connections are affected as well until [`Self::heal`].
    async fn cut(&self, lasts: bool) {
        self.cut.send_modify(|cut| {
            cut.times += 1;
            cut.lasts = lasts;
        });
        // Wait until every forwarding task has seen the change.
        while self.cut.receiver_count() > 1 {
            tokio::task::yield_now().await;
        }
    }

    fn heal(&self) {
        self.cut.send_modify(|cut| cut.lasts = false);
    }
}

async fn forward(mut client: UnixStream, mut server: UnixStream, mut cuts: watch::Receiver<Cut>) {
    let begun = *cuts.borrow_and_update();
    if !begun.lasts {
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut client, &mut server) => return,
            _ = cuts.wait_for(|cut| cut.times > begun.times) => {}
        }
    }
    // Keep the connection open, without forwarding anything.
    drop(cuts);
    std::future::pending::<()>().await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn silently_broken_connections_do_not_block_the_cluster() {
    let server = Server::start(Kind::Postgres, Durability::Relaxed).unwrap();
    let proxy = Proxy::start(&server).await;
    let storage = Storage::open(&Options::new(&proxy.url)).await.unwrap();
    let read_by_all = || async {
        let reads: Vec<_> = (0..4)
            .map(|_| storage.cluster().clone())
            .map(|cluster| tokio::spawn(async move { cluster.read().await }))
            .collect();
        let mut well = 0;
        for read in reads {
            well += usize::from(read.await.unwrap().is_ok());
        }
        well
    };
    assert_eq!(read_by_all().await, 4);
    // Cut more times than the pool has connections, to catch a leak of one connection per cut.
    for cuts in 1..=4 {
        proxy.cut(false).await;
        let mut tries = 0;
        while read_by_all().await < 4 {
            tries += 1;
            assert!(tries < 3, "cut {cuts}: the pool is blocked");
        }
    }
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn queries_lost_in_an_outage_are_repeated() {
    // Matches the default pool size for ordinary statements.
    const STATEMENTS: usize = 4;
    let server = Server::start(Kind::Postgres, Durability::Relaxed).unwrap();
    let proxy = Proxy::start(&server).await;
    let storage = Storage::open(&Options::new(&proxy.url)).await.unwrap();
    let host = storage.hosts().seed(&["capulet.example"]).await.unwrap()[0].id;
    let juliet = storage
        .accounts()
        .create(host, "juliet", &Credentials::default())
        .await
        .unwrap()
        .unwrap();
    let message = |text| message(&storage, juliet, text);
    // Open a connection for each statement, and one for the log.
    let ask_all = || {
        (0..STATEMENTS)
            .map(|_| storage.clone())
            .map(|storage| tokio::spawn(async move { storage.accounts().get(juliet).await }))
            .collect::<Vec<_>>()
    };
    for query in ask_all() {
    query.await.unwrap().unwrap();
    }
    storage.log().append(message("before")).unwrap().await.unwrap();
    storage.cluster().read().await.unwrap();

    proxy.cut(true).await;
    let queries = ask_all();
    let appended = storage.log().append(message("meanwhile")).unwrap();
    assert!(storage.cluster().read().await.is_err(), "the database is unavailable");
    proxy.heal();
    while storage.cluster().read().await.is_err() {}
    for query in queries {
    assert!(query.await.unwrap().unwrap().is_some());
    }
    appended.await.unwrap();
    let rows = storage.log().undelivered(juliet.into(), None, 9).await.unwrap();
    assert_eq!(
        rows.iter().map(|row| &row.stanza[..]).collect::<Vec<_>>(),
        [b"before".as_slice(), b"meanwhile"]
    );
}

#[tokio::test]
async fn a_change_waits_for_another_process_that_writes() {
    let g = Fixture::new(Kind::Sqlite).await;
    let juliet = g.account("juliet").await;
    let mut other = SqliteConnection::connect(g.database.url()).await.unwrap();
    other.execute("BEGIN IMMEDIATE").await.unwrap();
    let appended = g.storage.log().append(g.message(juliet, "waits")).unwrap();
    let locking = {
        let accounts = g.storage.accounts().clone();
        tokio::spawn(async move { accounts.set_lock(juliet, Some(&Lock::default())).await })
    };
    // Reads are not blocked.
    assert_eq!(g.storage.accounts().get(juliet).await.unwrap().unwrap().lock, None);
    other.execute("COMMIT").await.unwrap();
    appended.await.unwrap();
    assert!(locking.await.unwrap().unwrap());
}

#[tokio::test]
async fn a_sqlite_file_is_accessible_to_its_owner_only() {
    let g = Fixture::over(Kind::Sqlite, testkit::databases::fresh(Kind::Sqlite).await.unwrap()).await;
    g.account("juliet").await;
    let file = std::path::PathBuf::from(g.database.url().strip_prefix("sqlite:").unwrap());
    let others = |path: &std::path::Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o077;
    for suffix in ["", "-wal", "-shm"] {
        let file = file.with_file_name(format!("hearth.db{suffix}"));
        assert_eq!(others(&file), 0, "{}", file.display());
    }
    assert_eq!(others(file.parent().unwrap()), 0);
}

#[tokio::test]
async fn a_file_that_is_no_database_is_reported_as_corrupt() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("hearth.db");
    std::fs::write(
        &file,
        "Two households, both alike in dignity, in fair Verona".repeat(100),
    )
    .unwrap();
    let refused = Storage::open(&Options::new(format!("sqlite:{}", file.display())))
        .await
        .err()
        .unwrap();
    assert!(matches!(refused, StorageError::Corrupt(_)), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_database_is_unavailable_and_a_bad_url_is_explained() {
    for url in ["postgres://a@127.0.0.1:1/x", "mysql://a@127.0.0.1:1/x"] {
        let refused = Storage::open(&Options::new(url)).await.err().unwrap();
        assert!(matches!(refused, StorageError::Unavailable(_)), "{url}: {refused:?}");
    }
    let refused = Storage::open(&Options::new("mongodb://x/y")).await.err().unwrap();
    assert!(matches!(refused, StorageError::Url(_)), "{refused:?}");
}

#[tokio::test]
async fn a_database_in_memory_works_like_any_other() {
    let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
    let host = storage.hosts().seed(&["capulet.example"]).await.unwrap()[0].id;
    let id = storage
        .accounts()
        .create(host, "juliet", &Credentials::default())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(storage.accounts().find(host, "juliet").await.unwrap().unwrap().id, id);
    storage.close().await.unwrap();
}
