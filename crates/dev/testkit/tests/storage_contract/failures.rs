//! Storage behavior when the database is unavailable, locked or corrupt.

use std::os::unix::fs::PermissionsExt;

use sqlx::{Connection, Executor, SqliteConnection};
use storage::{
    AccountId, Credentials, ListedMember, Lock, Options, RosterEdit, RosterItem, Storage, StorageError, StoredMessage,
};
use testkit::databases::{Durability, Kind, Server};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::Fixture;

on_every_database!(database_can_be_opened_twice);

async fn database_can_be_opened_twice(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let again = fx.open_again(|_| {}).await;
    assert_eq!(again.accounts().get(juliet).await.unwrap().unwrap().localpart, "juliet");
    again.check().await.unwrap();
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn storage_recovers_after_outage_of_postgres() {
    expect_recovery(Kind::Postgres).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn storage_recovers_after_outage_of_mysql() {
    expect_recovery(Kind::Mysql).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_releases_locks_of_hung_node() {
    expect_lock_released(Kind::Postgres).await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn mysql_releases_locks_of_hung_node() {
    expect_lock_released(Kind::Mysql).await;
}

/// Hangs one node mid-transaction and checks that another can still write the locked row.
async fn expect_lock_released(kind: Kind) {
    let fixture = Fixture::new(kind).await;
    let juliet = fixture.account("juliet").await;
    let (locked_tx, locked_rx) = tokio::sync::oneshot::channel();
    let (resume_tx, resume_rx) = std::sync::mpsc::channel::<()>();
    let url = fixture.database.url().to_owned();
    let hung_node = std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let storage = Storage::open(&Options::new(&url)).await.unwrap();
            let edited = storage.roster().edit(juliet, "romeo@montague.example", 9, move |_| {
                locked_tx.send(()).unwrap();
                // Block until the test drops the sender, which also happens if it fails.
                let _ = resume_rx.recv();
                RosterEdit::Put(item_named("silent"))
            });
            edited.await.map(|_| ())
        })
    });
    locked_rx.await.unwrap();

    let edit = fixture
        .storage
        .roster()
        .edit(juliet, "romeo@montague.example", 9, move |_| {
            RosterEdit::Put(item_named("lively"))
        });
    edit.await.unwrap();

    drop(resume_tx);
    assert!(
        hung_node.join().unwrap().is_err(),
        "the hung transaction should have been aborted"
    );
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

    server.stop().unwrap();
    let during_outage = storage.log().append(message("meanwhile")).unwrap();
    // Each call waits for a connection until it times out.
    tokio::time::pause();
    let results = [
        storage.check().await,
        storage.accounts().get(juliet).await.map(|_| ()),
        storage.blocking().add(juliet, &["paris@verona.example"], 9).await,
        storage.vcards().set(juliet, b"<vCard/>", 99).await,
        storage.log().flush().await,
        storage
            .log()
            .undelivered_messages(juliet.into(), None, 9)
            .await
            .map(|_| ()),
        storage.cluster().read().await.map(|_| ()),
        storage.cluster().renew(group, 1_000).await.map(|_| ()),
        storage.cluster().nodes().await.map(|_| ()),
    ];
    tokio::time::resume();
    for result in results {
        assert!(matches!(result, Err(StorageError::Unavailable(_))), "{result:?}");
    }

    server.restart().unwrap();
    // Await the queued write first, because other calls fail fast until the database has responded once.
    during_outage.await.unwrap();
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
            .add_member(group, ListedMember { id: 7, server: 7 })
            .await
            .unwrap()
    );
    assert_eq!(changes.changed().await.unwrap().cluster, before.cluster + 1);
    let rows = storage
        .log()
        .undelivered_messages(juliet.into(), None, 9)
        .await
        .unwrap();
    assert_eq!(
        rows.iter().map(|row| &row.stanza[..]).collect::<Vec<_>>(),
        [b"before".as_slice(), b"meanwhile"]
    );

    // If the database never comes back, `close` still returns and the pending write fails.
    server.stop().unwrap();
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
    count: u64,
    /// Whether the cut also applies to new connections.
    persistent: bool,
}

impl Proxy {
    async fn start(server: &Server) -> Self {
        const SOCKET: &str = ".s.PGSQL.5432";
        let (base_url, directory) = server
            .url()
            .split_once("?host=")
            .map(|(a, b)| (a.to_owned(), b.to_owned()))
            .unwrap();
        let proxy = tempfile::tempdir_in("/tmp").unwrap();
        let listener = UnixListener::bind(proxy.path().join(SOCKET)).unwrap();
        let url = format!("{base_url}?host={}", proxy.path().display());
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

    /// Drops all traffic on existing connections without closing them, like a network failure. If `persistent` is set, new
    /// connections are affected as well until [`Self::heal`].
    async fn cut(&self, persistent: bool) {
        self.cut.send_modify(|cut| {
            cut.count += 1;
            cut.persistent = persistent;
        });
        // Wait until every forwarding task has seen the change.
        while self.cut.receiver_count() > 1 {
            tokio::task::yield_now().await;
        }
    }

    fn heal(&self) {
        self.cut.send_modify(|cut| cut.persistent = false);
    }
}

async fn forward(mut client: UnixStream, mut server: UnixStream, mut cuts: watch::Receiver<Cut>) {
    let initial = *cuts.borrow_and_update();
    if !initial.persistent {
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut client, &mut server) => return,
            _ = cuts.wait_for(|cut| cut.count > initial.count) => {}
        }
    }
    // Keep the connection open, without forwarding anything.
    drop(cuts);
    std::future::pending::<()>().await;
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn silently_broken_connections_do_not_block_cluster() {
    let server = Server::start(Kind::Postgres, Durability::Relaxed).unwrap();
    let proxy = Proxy::start(&server).await;
    let storage = Storage::open(&Options::new(&proxy.url)).await.unwrap();
    let read_concurrently = || async {
        let reads: Vec<_> = (0..4)
            .map(|_| storage.cluster().clone())
            .map(|cluster| tokio::spawn(async move { cluster.read().await }))
            .collect();
        let mut succeeded = 0;
        for read in reads {
            succeeded += usize::from(read.await.unwrap().is_ok());
        }
        succeeded
    };
    assert_eq!(read_concurrently().await, 4);
    // Cut more times than the pool has connections, to catch a leak of one connection per cut.
    for cuts in 1..=4 {
        proxy.cut(false).await;
        let mut tries = 0;
        while read_concurrently().await < 4 {
            tries += 1;
            assert!(tries < 3, "cut {cuts}: the pool is blocked");
        }
    }
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn queries_lost_in_outage_are_retried() {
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
    let spawn_queries = || {
        (0..STATEMENTS)
            .map(|_| storage.clone())
            .map(|storage| tokio::spawn(async move { storage.accounts().get(juliet).await }))
            .collect::<Vec<_>>()
    };
    for query in spawn_queries() {
        query.await.unwrap().unwrap();
    }
    storage.log().append(message("before")).unwrap().await.unwrap();
    storage.cluster().read().await.unwrap();

    proxy.cut(true).await;
    let queries = spawn_queries();
    let appended = storage.log().append(message("meanwhile")).unwrap();
    assert!(storage.cluster().read().await.is_err(), "the database is unavailable");
    proxy.heal();
    while storage.cluster().read().await.is_err() {}
    for query in queries {
        assert!(query.await.unwrap().unwrap().is_some());
    }
    appended.await.unwrap();
    let rows = storage
        .log()
        .undelivered_messages(juliet.into(), None, 9)
        .await
        .unwrap();
    assert_eq!(
        rows.iter().map(|row| &row.stanza[..]).collect::<Vec<_>>(),
        [b"before".as_slice(), b"meanwhile"]
    );
}

#[tokio::test]
async fn write_waits_for_other_writing_process() {
    let fx = Fixture::new(Kind::Sqlite).await;
    let juliet = fx.account("juliet").await;
    let mut other = SqliteConnection::connect(fx.database.url()).await.unwrap();
    other.execute("BEGIN IMMEDIATE").await.unwrap();
    let appended = fx.storage.log().append(fx.message(juliet, "waits")).unwrap();
    let locking = {
        let accounts = fx.storage.accounts().clone();
        tokio::spawn(async move { accounts.set_lock(juliet, Some(&Lock::default())).await })
    };
    // Reads are not blocked.
    assert_eq!(fx.storage.accounts().get(juliet).await.unwrap().unwrap().lock, None);
    other.execute("COMMIT").await.unwrap();
    appended.await.unwrap();
    assert!(locking.await.unwrap().unwrap());
}

#[tokio::test]
async fn sqlite_file_is_accessible_only_to_owner() {
    let fx = Fixture::with_database(Kind::Sqlite, testkit::databases::fresh(Kind::Sqlite).await.unwrap()).await;
    fx.account("juliet").await;
    let file = std::path::PathBuf::from(fx.database.url().strip_prefix("sqlite:").unwrap());
    let non_owner_bits = |path: &std::path::Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o077;
    for suffix in ["", "-wal", "-shm"] {
        let file = file.with_file_name(format!("hearth.db{suffix}"));
        assert_eq!(non_owner_bits(&file), 0, "{}", file.display());
    }
    assert_eq!(non_owner_bits(file.parent().unwrap()), 0);
}

#[tokio::test]
async fn non_database_file_is_reported_as_corrupt() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("hearth.db");
    std::fs::write(
        &file,
        "Two households, both alike in dignity, in fair Verona".repeat(100),
    )
    .unwrap();
    let error = Storage::open(&Options::new(format!("sqlite:{}", file.display())))
        .await
        .err()
        .unwrap();
    assert!(matches!(error, StorageError::Corrupt(_)), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn unreachable_database_and_invalid_url_have_distinct_errors() {
    for url in ["postgres://a@127.0.0.1:1/x", "mysql://a@127.0.0.1:1/x"] {
        let error = Storage::open(&Options::new(url)).await.err().unwrap();
        assert!(matches!(error, StorageError::Unavailable(_)), "{url}: {error:?}");
    }
    let error = Storage::open(&Options::new("mongodb://x/y")).await.err().unwrap();
    assert!(matches!(error, StorageError::Url(_)), "{error:?}");
}

#[tokio::test]
async fn in_memory_database_is_supported() {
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
