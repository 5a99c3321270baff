//! Full database snapshots and restores, including across database engines.

use std::collections::{BTreeMap, BTreeSet};

use storage::{
    ArchiveFilter, BeginUploadOutcome, FILE_CHUNK_BYTES, FileLocation, FileQuota, GroupConfig, LogId, NewFile,
    NodeOwner, NodeOwnerId, Options, PageEnd, Redaction, Restore, RestoreError, Role, RosterItem, Scope, SearchTerms,
    ShownTo, Snapshot, SnapshotInfo, Storage, StoredMessage, Subscription,
};
use testkit::databases::{Kind, fresh};

use crate::Fixture;
use crate::cluster::node_registration;
use crate::fixture::{START, credentials};

on_every_database!(
    imported_messages_are_searchable_after_restore,
    backup_is_point_in_time_consistent,
    backup_can_omit_uploaded_files,
    accounts_are_replaced_only_on_request,
    unfinished_restore_changes_nothing,
    database_in_use_is_not_replaced,
    restore_does_not_hang_on_other_connections,
    backup_with_unsupported_schema_is_rejected,
);

/// Populates the database with varied data: NULLs, empty and long strings, non-UTF-8 bytes and foreign keys.
async fn populate(fx: &Fixture) {
    let storage = &fx.storage;
    let juliet = fx.account("juliet").await;
    let nurse = storage.accounts().create(fx.host, "nurse", &credentials(200)).await;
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

    let messages = (0..120).map(|number| fx.message(juliet, &format!("{number} é")));
    let appends: Vec<_> = messages.map(|message| storage.log().append(message).unwrap()).collect();
    for message in appends {
        message.await.unwrap();
    }

    let config = GroupConfig {
        display_name: "Staff".to_owned(),
        description: String::new(),
        shown_to: ShownTo::Host,
        viewers: Vec::new(),
    };
    assert!(storage.groups().create(fx.host, "staff", &config).await.unwrap());
    let group = storage.groups().get(fx.host, "staff").await.unwrap().unwrap().id;
    storage.groups().add_members(group, &[juliet, nurse]).await.unwrap();

    let owner = NodeOwner {
        jid: "juliet@capulet.example".to_owned(),
        id: NodeOwnerId::Account(juliet),
    };
    let mut change = storage.pubsub().begin(&owner).await.unwrap();
    let poems = change.create("poems", &owner.jid, "", None).await.unwrap().unwrap();
    // Make an earlier row reference a later one.
    let books = change.create("books", &owner.jid, "", None).await.unwrap().unwrap();
    change.configure(&poems, "", Some(&books)).await.unwrap();
    change.commit().await.unwrap();

    storage.administrators().grant(juliet, Role::Owner, "me").await.unwrap();
    storage
        .second_factors()
        .begin_enrollment(juliet, &[0xff, 0, 1])
        .await
        .unwrap();
    set_property(storage, "Good night").await;
    storage.secrets().get_or_create("a", || vec![0x80; 40]).await.unwrap();

    let file = NewFile {
        id: "cat".to_owned(),
        account: juliet,
        name: "cat.jpg".to_owned(),
        media_type: "image/jpeg".to_owned(),
        bytes: 16 * FILE_CHUNK_BYTES as u64,
        location: FileLocation::Database,
        expires_at: storage::time(START * 2),
    };
    let quota = FileQuota {
        files_per_day: 10,
        bytes_per_day: u64::MAX,
        total_bytes: u64::MAX,
    };
    assert_eq!(
        storage.files().begin(&file, &quota).await.unwrap(),
        BeginUploadOutcome::Accepted
    );
    for number in 0..16 {
        let piece = vec![0xe0 + number; FILE_CHUNK_BYTES];
        storage.files().put_chunk("cat", number.into(), &piece).await.unwrap();
    }
    assert!(storage.files().complete("cat", storage::time(START * 2)).await.unwrap());
}

async fn set_property(storage: &Storage, value: &str) {
    let properties = storage.properties();
    let set = properties.set(&Scope::Cluster, "greeting", value, "admin", Redaction::Verbatim);
    set.await.unwrap();
}

/// Reads the remainder of a snapshot and returns its rows, grouped by table.
async fn rows(mut snapshot: Snapshot) -> BTreeMap<&'static str, BTreeSet<String>> {
    let mut tables: BTreeMap<_, BTreeSet<String>> = BTreeMap::new();
    while let Some(part) = snapshot.next_part().await.unwrap() {
        let lines = String::from_utf8(part.lines).unwrap();
        tables
            .entry(part.table)
            .or_default()
            .extend(lines.lines().map(str::to_owned));
    }
    tables
}

async fn take_snapshot(storage: &Storage) -> Snapshot {
    storage.backups().snapshot(true).await.unwrap()
}

/// Returns a snapshot's metadata and drops the snapshot, which on MySQL would otherwise block a restore of the same
/// tables.
async fn info(storage: &Storage) -> SnapshotInfo {
    take_snapshot(storage).await.info().clone()
}

/// Restores a snapshot into the database at `url`.
pub(crate) async fn restore(mut snapshot: Snapshot, url: &str, replace: bool) -> Result<(), RestoreError> {
    let mut restore = Restore::begin(&Options::new(url), snapshot.info(), replace).await?;
    while let Some(part) = snapshot.next_part().await? {
        restore.add(part.table, &part.lines).await?;
    }
    restore.finish().await
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn backup_restores_to_every_kind_of_database() {
    for source in Kind::ALL {
        restore_to_every_kind(Fixture::new(source).await).await;
    }
}

async fn restore_to_every_kind(fx: Fixture) {
    populate(&fx).await;
    let last = fx.account("romeo").await;
    assert!(fx.storage.accounts().delete(last).await.unwrap());
    let expected = rows(take_snapshot(&fx.storage).await).await;
    assert_eq!(expected["accounts"].len(), 2);
    assert_eq!(expected["message_log"].len(), 120);
    assert!(!expected.contains_key("cluster"));
    for kind in Kind::ALL {
        let database = fresh(kind).await.unwrap();
        restore(take_snapshot(&fx.storage).await, database.url(), false)
            .await
            .unwrap();
        let storage = fx
            .open_again(|options| database.url().clone_into(&mut options.url))
            .await;
        assert_eq!(rows(take_snapshot(&storage).await).await, expected, "{kind}");
        let host = storage.hosts().find("capulet.example").await.unwrap().unwrap();
        let new = storage.accounts().create(host, "tybalt", &credentials(1)).await;
        assert!(new.unwrap().unwrap() > last, "{kind} reused a deleted account's ID");
        storage.close().await.unwrap();
    }
}

async fn imported_messages_are_searchable_after_restore(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let database = fresh(Kind::Sqlite).await.unwrap();
    let old = StoredMessage::archived(juliet, LogId::first_at(storage::time(1)), "far@far.example", "balcony");
    fx.storage.log().add_backdated(vec![old]).await.unwrap();
    restore(take_snapshot(&fx.storage).await, database.url(), false)
        .await
        .unwrap();
    let storage = Storage::open(&Options::new(database.url())).await.unwrap();
    let log = storage.log();
    let words = SearchTerms::parse("balcony");
    let all = ArchiveFilter::default();
    log.update_search_index(|text| String::from_utf8(text.to_vec()).ok(), 9)
        .await
        .unwrap();
    let found = log.search(juliet.into(), &all, &words, PageEnd::Oldest, 9).await;
    assert_eq!(found.unwrap().rows.len(), 1);
}

async fn backup_is_point_in_time_consistent(fx: Fixture) {
    populate(&fx).await;
    // The large file makes the snapshot stall on backpressure before it reaches the properties table.
    let snapshot = take_snapshot(&fx.storage).await;
    set_property(&fx.storage, "Good morning").await;
    fx.account("late").await;
    let rows = rows(snapshot).await;
    let properties: Vec<&String> = rows["properties"].iter().collect();
    assert!(
        properties.len() == 1 && properties[0].contains("Good night"),
        "{properties:?}"
    );
    assert_eq!(rows["accounts"].len(), 2);
}

async fn backup_can_omit_uploaded_files(fx: Fixture) {
    populate(&fx).await;
    let mut expected = rows(take_snapshot(&fx.storage).await).await;
    assert!(expected.remove("files").is_some() && expected.remove("file_pieces").is_some());
    let snapshot = fx.storage.backups().snapshot(false).await.unwrap();
    assert_eq!(rows(snapshot).await, expected);
}

async fn accounts_are_replaced_only_on_request(fx: Fixture) {
    populate(&fx).await;
    let other = Fixture::new(fx.kind).await;
    other.account("tybalt").await;
    let before = rows(take_snapshot(&other.storage).await).await;
    let rejected = restore(take_snapshot(&fx.storage).await, other.database.url(), false).await;
    assert!(matches!(rejected, Err(RestoreError::NotEmpty(1))), "{rejected:?}");
    assert_eq!(rows(take_snapshot(&other.storage).await).await, before);
    restore(take_snapshot(&fx.storage).await, other.database.url(), true)
        .await
        .unwrap();
    assert_eq!(
        rows(take_snapshot(&other.storage).await).await,
        rows(take_snapshot(&fx.storage).await).await
    );
}

async fn unfinished_restore_changes_nothing(fx: Fixture) {
    fx.account("juliet").await;
    let before = rows(take_snapshot(&fx.storage).await).await;
    let options = Options::new(fx.database.url());
    let info = info(&fx.storage).await;
    for (table, lines) in [
        ("hosts", "[1,\"montague.example\",0,null]\n"),
        ("hosts", "[1]\n"),
        ("hosts", "text"),
        ("cluster", "[]\n"),
        ("sqlite_master", "[]\n"),
    ] {
        let mut restore = Restore::begin(&options, &info, true).await.unwrap();
        let added = restore.add(table, lines.as_bytes()).await;
        let is_valid = lines.contains("montague");
        assert!(
            is_valid && added.is_ok() || matches!(added, Err(RestoreError::BadRow(_))),
            "{table} {lines}: {added:?}"
        );
        drop(restore);
        assert_eq!(rows(take_snapshot(&fx.storage).await).await, before, "{table} {lines}");
    }
}

async fn database_in_use_is_not_replaced(fx: Fixture) {
    let id = fx
        .storage
        .cluster()
        .register(&node_registration("chat1", &[]))
        .await
        .unwrap();
    let info = info(&fx.storage).await;
    let result = Restore::begin(&Options::new(fx.database.url()), &info, true).await;
    match &result {
        // With SQLite, a running node is protected by its data directory lock instead.
        Ok(_) => assert_eq!(fx.kind, Kind::Sqlite),
        Err(RestoreError::NodeRunning(name)) => assert!(name.starts_with("chat1") && fx.kind != Kind::Sqlite),
        Err(error) => panic!("{error}"),
    }
    drop(result);
    fx.storage.cluster().leave(id).await.unwrap();
    let result = Restore::begin(&Options::new(fx.database.url()), &info, true).await;
    assert!(result.is_ok());
}

async fn restore_does_not_hang_on_other_connections(fx: Fixture) {
    populate(&fx).await;
    // The large file makes the snapshot stall on backpressure with its transaction open.
    let snapshot = take_snapshot(&fx.storage).await;
    let result = Restore::begin(&Options::new(fx.database.url()), snapshot.info(), true).await;
    match &result {
        // SQLite and PostgreSQL can delete rows while another transaction is reading them.
        Ok(_) => assert_ne!(fx.kind, Kind::Mysql),
        Err(RestoreError::InUse(holder)) => assert!(fx.kind == Kind::Mysql && holder.contains(" at "), "{holder}"),
        Err(error) => panic!("{error}"),
    }
}

async fn backup_with_unsupported_schema_is_rejected(fx: Fixture) {
    let options = Options::new(fx.database.url());
    let info = |schema_version| SnapshotInfo {
        schema_version,
        last_ids: BTreeMap::new(),
    };
    let newer = Restore::begin(&options, &info(1_000_000), true).await;
    assert!(matches!(newer, Err(RestoreError::TooNew { found: 1_000_000, .. })));
    let older = Restore::begin(&options, &info(0), true).await;
    assert!(matches!(older, Err(RestoreError::TooOld(_))));
}
