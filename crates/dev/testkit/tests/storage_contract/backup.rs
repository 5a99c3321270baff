//! Full database snapshots and restores, including across database engines.

use std::collections::{BTreeMap, BTreeSet};

use storage::{
    ArchiveFilter, Audit, FileBegun, FilePlace, FileQuota, GroupConfig, LogId, NewFile, NodeOwner, NodeOwnerId,
    Options, PIECE_BYTES, PageEnd, Restore, RestoreError, Role, RosterItem, Scope, SearchedWords, ShownTo, Snapshot,
    SnapshotInfo, Storage, StoredMessage, Subscription,
};
use testkit::databases::{Kind, fresh};

use crate::Fixture;
use crate::cluster::server;
use crate::fixture::{START, credentials};

on_every_database!(
    imported_messages_are_found_by_their_words_after_a_restore,
    a_copy_has_the_data_of_one_moment,
    a_copy_can_leave_out_uploaded_files,
    accounts_are_replaced_only_on_request,
    a_restore_that_does_not_end_changes_nothing,
    a_database_in_use_is_not_replaced,
    a_restore_does_not_wait_long_for_other_programs,
    a_copy_with_other_tables_is_refused,
);

/// Populates the database with varied data: NULLs, empty and long strings, non-UTF-8 bytes and foreign keys.
async fn fill(g: &Fixture) {
    let (storage, juliet) = (&g.storage, g.account("juliet").await);
    let nurse = storage.accounts().create(g.host, "nurse", &credentials(200)).await;
    let nurse = nurse.unwrap().unwrap();
    let contact = RosterItem {
        jid: "romeo@montague.example".to_owned(),
        name: "Roméo 🌹 \"'\\\n".to_owned(),
        subscription: Subscription::Both,
        ask: false,
        pending_in: Some(b"<presence/>".to_vec()),
        approved: true,
        groups: vec!["a".to_owned(), String::new()],
        listed: true,
    };
    storage.roster().upsert(juliet, contact, 10).await.unwrap();
    storage
        .blocking()
        .add(juliet, &["tybalt@capulet.example"], 10)
        .await
        .unwrap();
    storage.vcards().set(nurse, b"<vCard/>", 1000).await.unwrap();

    let messages = (0..120).map(|number| g.message(juliet, &format!("{number} é")));
    let waiting: Vec<_> = messages.map(|message| storage.log().append(message).unwrap()).collect();
    for message in waiting {
        message.await.unwrap();
    }

    let config = GroupConfig {
        display_name: "Staff".to_owned(),
        description: String::new(),
        shown_to: ShownTo::Host,
        viewers: Vec::new(),
    };
    assert!(storage.groups().create(g.host, "staff", &config).await.unwrap());
    let group = storage.groups().get(g.host, "staff").await.unwrap().unwrap().number;
    storage.groups().add_members(group, &[juliet, nurse]).await.unwrap();

    let owner = NodeOwner {
        jid: "juliet@capulet.example".to_owned(),
        id: NodeOwnerId::Account(juliet),
    };
    let mut change = storage.pubsub().change(&owner).await.unwrap();
    let poems = change.create("poems", &owner.jid, "", None).await.unwrap().unwrap();
    // Make an earlier row reference a later one.
    let books = change.create("books", &owner.jid, "", None).await.unwrap().unwrap();
    change.configure(&poems, "", Some(&books)).await.unwrap();
    change.commit().await.unwrap();

    storage.administrators().grant(juliet, Role::Owner, "me").await.unwrap();
    storage.second_factors().begin(juliet, &[0xff, 0, 1]).await.unwrap();
    set_property(storage, "Good night").await;
    storage.secrets().get_or_create("a", || vec![0x80; 40]).await.unwrap();

    let file = NewFile {
        id: "cat".to_owned(),
        account: juliet,
        name: "cat.jpg".to_owned(),
        media_type: "image/jpeg".to_owned(),
        bytes: 16 * PIECE_BYTES as u64,
        place: FilePlace::Database,
        expires_at: storage::time(START * 2),
    };
    let quota = FileQuota {
        day_files: 10,
        day_bytes: u64::MAX,
        total_bytes: u64::MAX,
    };
    assert_eq!(storage.files().begin(&file, &quota).await.unwrap(), FileBegun::Done);
    for number in 0..16 {
        let piece = vec![0xe0 + number; PIECE_BYTES];
        storage.files().put_piece("cat", number.into(), &piece).await.unwrap();
    }
    assert!(storage.files().complete("cat", storage::time(START * 2)).await.unwrap());
}

async fn set_property(storage: &Storage, value: &str) {
    let properties = storage.properties();
    let set = properties.set(&Scope::Cluster, "greeting", value, "admin", Audit::Plain);
    set.await.unwrap();
}

/// Reads the remainder of a snapshot and returns its rows, grouped by table.
async fn rows(mut copy: Snapshot) -> BTreeMap<&'static str, BTreeSet<String>> {
    let mut tables: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    while let Some(part) = copy.next_part().await.unwrap() {
        let lines = String::from_utf8(part.lines).unwrap();
        tables
            .entry(part.table)
            .or_default()
            .extend(lines.lines().map(str::to_owned));
    }
    tables
}

async fn copy(storage: &Storage) -> Snapshot {
    storage.backups().snapshot(true).await.unwrap()
}

/// Returns a snapshot's metadata and drops the snapshot, which on MySQL would otherwise block a restore of the same
/// tables.
async fn info(storage: &Storage) -> SnapshotInfo {
    copy(storage).await.info().clone()
}

/// Restores a snapshot into the database at `url`.
pub(crate) async fn restore(mut copy: Snapshot, url: &str, replace: bool) -> Result<(), RestoreError> {
    let mut restore = Restore::begin(&Options::new(url), copy.info(), replace).await?;
    while let Some(part) = copy.next_part().await? {
        restore.add(part.table, &part.lines).await?;
    }
    restore.finish().await
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn a_copy_can_be_restored_to_every_kind_of_database() {
    for source in Kind::ALL {
        restore_to_every_kind(Fixture::new(source).await).await;
    }
}

async fn restore_to_every_kind(g: Fixture) {
    fill(&g).await;
    let last = g.account("romeo").await;
    assert!(g.storage.accounts().delete(last).await.unwrap());
    let expected = rows(copy(&g.storage).await).await;
    assert_eq!(expected["accounts"].len(), 2);
    assert_eq!(expected["message_log"].len(), 120);
    assert!(!expected.contains_key("cluster"));
    for kind in Kind::ALL {
        let database = fresh(kind).await.unwrap();
        restore(copy(&g.storage).await, database.url(), false).await.unwrap();
        let storage = g
            .open_again(|options| database.url().clone_into(&mut options.url))
            .await;
        assert_eq!(rows(copy(&storage).await).await, expected, "{kind}");
        let host = storage.hosts().find("capulet.example").await.unwrap().unwrap();
        let new = storage.accounts().create(host, "tybalt", &credentials(1)).await;
        assert!(
            new.unwrap().unwrap() > last,
            "{kind} reused a deleted account's ID"
        );
        storage.close().await.unwrap();
    }
}

async fn imported_messages_are_found_by_their_words_after_a_restore(g: Fixture) {
    let (juliet, database) = (g.account("juliet").await, fresh(Kind::Sqlite).await.unwrap());
    let old = StoredMessage::archived(juliet, LogId::first_at(storage::time(1)), "far@far.example", "balcony");
    g.storage.log().add_backdated(vec![old]).await.unwrap();
    restore(copy(&g.storage).await, database.url(), false).await.unwrap();
    let storage = Storage::open(&Options::new(database.url())).await.unwrap();
    let (log, words, all) = (storage.log(), SearchedWords::of("balcony"), ArchiveFilter::default());
    log.index_words(|text| String::from_utf8(text.to_vec()).ok(), 9)
        .await
        .unwrap();
    let found = log.search(juliet.into(), &all, &words, PageEnd::Oldest, 9).await;
    assert_eq!(found.unwrap().rows.len(), 1);
}

async fn a_copy_has_the_data_of_one_moment(g: Fixture) {
    fill(&g).await;
    // The large file makes the snapshot stall on backpressure before it reaches the properties table.
    let copy = copy(&g.storage).await;
    set_property(&g.storage, "Good morning").await;
    g.account("late").await;
    let rows = rows(copy).await;
    let properties: Vec<&String> = rows["properties"].iter().collect();
    assert!(
        properties.len() == 1 && properties[0].contains("Good night"),
        "{properties:?}"
    );
    assert_eq!(rows["accounts"].len(), 2);
}

async fn a_copy_can_leave_out_uploaded_files(g: Fixture) {
    fill(&g).await;
    let mut expected = rows(copy(&g.storage).await).await;
    assert!(expected.remove("files").is_some() && expected.remove("file_pieces").is_some());
    let copy = g.storage.backups().snapshot(false).await.unwrap();
    assert_eq!(rows(copy).await, expected);
}

async fn accounts_are_replaced_only_on_request(g: Fixture) {
    fill(&g).await;
    let other = Fixture::new(g.kind).await;
    other.account("tybalt").await;
    let before = rows(copy(&other.storage).await).await;
    let refused = restore(copy(&g.storage).await, other.database.url(), false).await;
    assert!(matches!(refused, Err(RestoreError::NotEmpty(1))), "{refused:?}");
    assert_eq!(rows(copy(&other.storage).await).await, before);
    restore(copy(&g.storage).await, other.database.url(), true)
        .await
        .unwrap();
    assert_eq!(
        rows(copy(&other.storage).await).await,
        rows(copy(&g.storage).await).await
    );
}

async fn a_restore_that_does_not_end_changes_nothing(g: Fixture) {
    g.account("juliet").await;
    let before = rows(copy(&g.storage).await).await;
    let (options, info) = (Options::new(g.database.url()), info(&g.storage).await);
    for (table, lines) in [
        ("hosts", "[1,\"montague.example\",0,null]\n"),
        ("hosts", "[1]\n"),
        ("hosts", "text"),
        ("cluster", "[]\n"),
        ("sqlite_master", "[]\n"),
    ] {
        let mut restore = Restore::begin(&options, &info, true).await.unwrap();
        let added = restore.add(table, lines.as_bytes()).await;
        let is_good = lines.contains("montague");
        assert!(
            is_good && added.is_ok() || matches!(added, Err(RestoreError::BadRow(_))),
            "{table} {lines}: {added:?}"
        );
        drop(restore);
        assert_eq!(rows(copy(&g.storage).await).await, before, "{table} {lines}");
    }
}

async fn a_database_in_use_is_not_replaced(g: Fixture) {
    let id = g.storage.cluster().register(&server("chat1", &[])).await.unwrap();
    let info = info(&g.storage).await;
    let begun = Restore::begin(&Options::new(g.database.url()), &info, true).await;
    match &begun {
        // With SQLite, a running node is protected by its data directory lock instead.
        Ok(_) => assert_eq!(g.kind, Kind::Sqlite),
        Err(RestoreError::ServerRuns(name)) => assert!(name.starts_with("chat1") && g.kind != Kind::Sqlite),
        Err(error) => panic!("{error}"),
    }
    drop(begun);
    g.storage.cluster().leave(id).await.unwrap();
    let begun = Restore::begin(&Options::new(g.database.url()), &info, true).await;
    assert!(begun.is_ok());
}

async fn a_restore_does_not_wait_long_for_other_programs(g: Fixture) {
    fill(&g).await;
    // The large file makes the snapshot stall on backpressure with its transaction open.
    let copy = copy(&g.storage).await;
    let begun = Restore::begin(&Options::new(g.database.url()), copy.info(), true).await;
    match &begun {
        // SQLite and PostgreSQL can delete rows while another transaction is reading them.
        Ok(_) => assert_ne!(g.kind, Kind::Mysql),
        Err(RestoreError::InUse(who)) => assert!(g.kind == Kind::Mysql && who.contains(" at "), "{who}"),
        Err(error) => panic!("{error}"),
    }
}

async fn a_copy_with_other_tables_is_refused(g: Fixture) {
    let options = Options::new(g.database.url());
    let info = |schema_version| SnapshotInfo {
        schema_version,
        last_ids: BTreeMap::new(),
    };
    let newer = Restore::begin(&options, &info(1_000_000), true).await;
    assert!(matches!(newer, Err(RestoreError::TooNew { found: 1_000_000, .. })));
    let older = Restore::begin(&options, &info(0), true).await;
    assert!(matches!(older, Err(RestoreError::TooOld(_))));
}
