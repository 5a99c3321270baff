//! Backup permissions, stored backups, restoring a single account or room, and migrating uploaded files to a different
//! database type.

use std::{collections::BTreeMap, io::Write, sync::Arc};

use backup::{
    BackupFile, BackupJob, BackupManager, BackupManagerDeps, BackupSettings, BucketSettings, ServerFiles,
    operations::{
        Backup, BackupState, CheckBackup, CreateBackup, ListBackups, ListRestores, PlanRestore, ReadLastBackup,
        Restore, ShowBackup, StartBackup, StartRestore, record_restore,
    },
};
use futures_util::StreamExt;
use i18n::Text;
use ops::{
    OpsError, Page, Role,
    accounts::DeleteAccount,
    audit::{Audit, ListAuditLog},
};
use storage::{
    AccountId, ArchiveFilter, BeginUploadOutcome, FileLocation, FileQuota, GroupConfig, LogOwner, NewFile, NodeOwner,
    NodeOwnerId, Options, PageEnd, RoomAffiliation, RoomConfig, RosterItem, Storage, StoredMessage, Subscription,
};
use tempfile::{NamedTempFile, TempDir};
use testkit::{
    databases::{Kind, TestDatabase, fresh},
    s3::S3Server,
    uploads::Uploads,
};

use crate::{Fixture, administrator, local};

struct FakeServerFiles;

impl ServerFiles for FakeServerFiles {
    fn read(&self) -> Result<BTreeMap<String, String>, Text> {
        Ok(BTreeMap::from([("secret.key".to_owned(), "abc".to_owned())]))
    }
}

struct World {
    fixture: Fixture,
    uploads: Uploads,
    settings: base::settings::Live<BackupSettings>,
    data_dir: TempDir,
    _database: TestDatabase,
}

async fn world() -> World {
    // An in-memory database has a single connection, which a running backup would hold while the test polls its status.
    let database = fresh(Kind::Sqlite).await.unwrap();
    let storage = Storage::open(&Options::new(database.url())).await.unwrap();
    storage.hosts().seed(&["one.example", "two.example"]).await.unwrap();

    let mut fixture = Fixture::from_storage(storage, Arc::new(storage::SystemClock)).await;
    let uploads = Uploads::new(&fixture.storage);
    fixture.services.files = uploads.files.clone();
    fixture
        .services
        .subsystems
        .insert::<dyn ServerFiles>(Arc::new(FakeServerFiles));
    let settings = base::settings::Live::default();
    let data_dir = TempDir::new().unwrap();
    fixture
        .services
        .subsystems
        .insert(Arc::new(BackupManager::new(BackupManagerDeps {
            storage: fixture.storage.clone(),
            files: uploads.files.clone(),
            settings: Arc::clone(&settings),
            data_dir: data_dir.path().to_owned(),
            node_name: "node1".into(),
        })));
    World {
        fixture,
        uploads,
        settings,
        data_dir,
        _database: database,
    }
}

impl World {
    /// Stores an upload owned by `a@one.example` in the upload directory.
    async fn upload(&self, id: &str, content: &[u8]) {
        let host = self.fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
        let owner = self.fixture.storage.accounts().find(host, "a").await.unwrap().unwrap();
        let new = NewFile {
            id: id.into(),
            account: owner.id,
            name: "cat.jpg".into(),
            media_type: "image/jpeg".into(),
            bytes: content.len() as u64,
            location: FileLocation::Directory,
            expires_at: jiff::Timestamp::MAX,
        };
        let quota = FileQuota {
            files_per_day: 10,
            bytes_per_day: u64::MAX,
            total_bytes: u64::MAX,
        };
        let files = self.fixture.storage.files();
        assert_eq!(files.begin(&new, &quota).await.unwrap(), BeginUploadOutcome::Accepted);
        store(&self.uploads, id, content).await;
        assert!(files.complete(id, jiff::Timestamp::MAX).await.unwrap());
    }

    async fn back_up(&self, with_files: bool) -> (NamedTempFile, BackupFile) {
        let mut file = NamedTempFile::new().unwrap();
        let mut backup = self
            .fixture
            .call(
                &local(),
                CreateBackup {
                    files: Some(with_files),
                },
            )
            .await
            .unwrap();
        while let Some(part) = backup.next().await {
            file.write_all(&part.unwrap()).unwrap();
        }
        let backup = BackupFile::open(file.path()).unwrap();
        (file, backup)
    }
}

impl World {
    /// Polls `backup` until no node is working on it.
    async fn wait_until_idle(&self, mut backup: Backup) -> Backup {
        while backup.is_busy {
            tokio::time::sleep(POLL_INTERVAL).await;
            backup = self
                .fixture
                .call(&local(), ShowBackup { backup: backup.name })
                .await
                .unwrap();
        }
        backup
    }

    async fn back_up_now(&self) -> Backup {
        self.wait_until_idle(self.fixture.call(&local(), StartBackup {}).await.unwrap())
            .await
    }

    async fn restore(&self, address: &str, merge: bool) -> Restore {
        let request = StartRestore {
            jid: address.into(),
            backup: None,
            merge,
        };
        let mut restore = self.fixture.call(&local(), request).await.unwrap();
        while restore.is_running() {
            tokio::time::sleep(POLL_INTERVAL).await;
            restore = self
                .fixture
                .call(&local(), ListRestores {})
                .await
                .unwrap()
                .restores
                .remove(0);
        }
        restore
    }

    async fn run_job(&self) {
        let job = BackupJob {
            source: Arc::new(self.fixture.services.clone()),
            manager: self.fixture.subsystem::<BackupManager>().clone(),
            last: Arc::default(),
        };
        job.job().run_once().await.unwrap();
    }

    async fn states(&self) -> Vec<BackupState> {
        let kept = self.fixture.call(&local(), ListBackups {}).await.unwrap();
        kept.backups.iter().map(|backup| backup.state).collect()
    }

    async fn id(&self, name: &str) -> AccountId {
        let host = self.fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
        self.fixture
            .storage
            .accounts()
            .find(host, name)
            .await
            .unwrap()
            .unwrap()
            .id
    }

    async fn delete(&self, jid: &str) {
        self.fixture
            .call(&local(), DeleteAccount { jid: jid.into() })
            .await
            .unwrap();
    }

    async fn archive(&self, owner: LogOwner, text: &str) -> storage::LogId {
        let log = self.fixture.storage.log();
        let row = StoredMessage::archived(owner, log.next_id(), "x@y.example", text.to_owned());
        log.add_backdated(vec![row.clone()]).await.unwrap();
        row.id
    }

    async fn archived(&self, owner: LogOwner) -> Vec<String> {
        let log = self.fixture.storage.log();
        let all = ArchiveFilter::default();
        let rows = log.archived_messages(owner, &all, PageEnd::Oldest, 400).await.unwrap();
        rows.iter()
            .map(|row| String::from_utf8_lossy(&row.stanza).into_owned())
            .collect()
    }
}

const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(5);

/// Joins a restore's summary, notes and failure into one string.
fn report(restore: &Restore) -> String {
    let texts = restore.summary.iter().chain(&restore.notes).chain(&restore.failure);
    texts.map(ToString::to_string).collect::<Vec<_>>().join(" | ")
}

#[tokio::test]
async fn backup_is_good_only_while_readable() {
    let world = world().await;
    let first = world.back_up_now().await;
    let second = world.back_up_now().await;
    assert_eq!(world.states().await, [BackupState::Good; 2]);
    let path = |backup: &Backup| world.data_dir.path().join("backups").join(&backup.name);
    let mut bytes = std::fs::read(path(&second)).unwrap();
    assert_eq!(second.bytes, Some(bytes.len() as u64));
    bytes.truncate(bytes.len() / 2);
    std::fs::write(path(&second), bytes).unwrap();
    let check = async |backup: &Backup| {
        let backup = backup.name.clone();
        let checking = world.fixture.call(&local(), CheckBackup { backup }).await;
        world.wait_until_idle(checking.unwrap()).await.state
    };
    assert_eq!(check(&second).await, BackupState::Damaged);
    let last = world.fixture.call(&local(), ReadLastBackup {}).await.unwrap();
    assert_eq!(
        (last.good.unwrap().name, last.failed.unwrap().name),
        (first.name.clone(), second.name)
    );

    let aside = world.data_dir.path().join("aside");
    std::fs::rename(path(&first), &aside).unwrap();
    // A missing file could be on a node that is down, so only the job on the node that created it can mark it as
    // damaged.
    assert_eq!(check(&first).await, BackupState::Good);
    world.run_job().await;
    assert_eq!(world.states().await, [BackupState::Damaged; 2]);
    std::fs::rename(&aside, path(&first)).unwrap();
    std::fs::write(world.data_dir.path().join("backups/hearth-mine.tar.gz"), "").unwrap();
    world.run_job().await;
    assert_eq!(world.states().await, [BackupState::Damaged, BackupState::Unchecked]);
}

#[tokio::test]
async fn s3_backups_are_verified_restored_and_pruned() {
    let world = world().await;
    let server = S3Server::start().await;
    let s3 = server.settings();
    world.settings.store(Arc::new(BackupSettings {
        keep: 1,
        bucket: BucketSettings {
            name: s3.bucket.clone(),
            endpoint: s3.endpoint.clone(),
            ..BucketSettings::default()
        },
        ..BackupSettings::default()
    }));
    world.fixture.add("a@one.example").await;
    let first = world.back_up_now().await;
    let second = world.back_up_now().await;
    assert_eq!(
        (second.state, second.location.as_str()),
        (BackupState::Good, "s3://bucket")
    );
    let bucket = world.uploads.files.bucket(&s3).unwrap();
    assert!(bucket.read(&first.name, 0..1).await.is_ok());
    world.run_job().await;
    assert!(bucket.read(&first.name, 0..1).await.is_err());
    assert_eq!(world.states().await, [BackupState::Good]);
    world.delete("a@one.example").await;
    assert_eq!(world.restore("a@one.example", false).await.failure, None);
}

#[tokio::test]
async fn account_restore_recovers_relationships_and_is_idempotent() {
    let world = world().await;
    let storage = &world.fixture.storage;
    for name in ["a", "b"] {
        world.fixture.add(&format!("{name}@one.example")).await;
    }
    let a = world.id("a").await;
    let b = world.id("b").await;
    for (owner, jid) in [(a, "b@one.example"), (b, "a@one.example"), (a, "far@y.example")] {
        let item = RosterItem {
            jid: jid.into(),
            subscription: Subscription::Both,
            listed: true,
            ..RosterItem::default()
        };
        storage.roster().upsert(owner, item, 10).await.unwrap();
    }
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    storage
        .groups()
        .create(host, "staff", &GroupConfig::default())
        .await
        .unwrap();
    let staff = storage.groups().get(host, "staff").await.unwrap().unwrap().id;
    storage.groups().add_members(staff, &[a]).await.unwrap();
    let room = storage
        .rooms()
        .create(host, "garden", "a@one.example", &RoomConfig::default())
        .await
        .unwrap()
        .unwrap();
    let retracted = world.archive(a.into(), "secret").await;
    // Enough messages to span several pages.
    for _ in 0..250 {
        world.archive(a.into(), "hers").await;
    }
    world.archive(b.into(), "his").await;
    let film: Vec<u8> = (0..=u8::MAX).cycle().take(1_500_000).collect();
    world.upload("film", &film).await;
    let keys = storage.accounts().credentials(a).await.unwrap();
    world.back_up_now().await;
    world.delete("a@one.example").await;
    world.uploads.files.delete_expired().await.unwrap();

    let expected = "contacts: 2, messages: 251, files: 1 | Contacts who must approve presence sharing again: 1. | \
                    The restored account is locked. Unlock it to give the user access again.";
    assert_eq!(report(&world.restore("a@one.example", false).await), expected);
    let a = world.id("a").await;
    assert_eq!(storage.accounts().credentials(a).await.unwrap(), keys);
    storage.accounts().set_lock(a, None).await.unwrap();
    assert!(read(&world.uploads, "film").await.unwrap() == film);
    let renewed = world.fixture.live.new_contacts.lock().unwrap().clone();
    assert_eq!(renewed, [("a@one.example".to_owned(), "b@one.example".to_owned())]);
    assert_eq!(storage.groups().memberships(a).await.unwrap().len(), 1);
    assert_eq!(
        storage.rooms().affiliations(room).await.unwrap(),
        [RoomAffiliation::new("a@one.example", "owner")]
    );

    storage
        .log()
        .replace_archived(a.into(), retracted, b"retracted")
        .await
        .unwrap();
    storage.groups().remove_member(staff, a).await.unwrap();
    assert_eq!(
        report(&world.restore("a@one.example", true).await),
        "contacts: 0, messages: 0, files: 0"
    );
    assert_eq!(world.archived(a.into()).await[..2], ["retracted", "hers"]);
    assert!(storage.groups().memberships(a).await.unwrap().is_empty());
    assert!(report(&world.restore("c@one.example", false).await).contains("does not contain c@one.example"));

    world.delete("a@one.example").await;
    world.fixture.add("a@one.example").await;
    assert!(report(&world.restore("a@one.example", true).await).contains("messages: 251"));
    let namesake = storage.groups().memberships(world.id("a").await).await.unwrap();
    assert!(namesake.is_empty(), "the JID may now belong to a different user");
}

#[tokio::test]
async fn restored_pubsub_node_grants_nothing_to_reused_jid() {
    let world = world().await;
    let pubsub = world.fixture.storage.pubsub();
    for name in ["a", "b", "c"] {
        world.fixture.add(&format!("{name}@one.example")).await;
    }
    let owner = NodeOwner {
        jid: "a@one.example".to_owned(),
        id: NodeOwnerId::Account(world.id("a").await),
    };
    let mut change = pubsub.begin(&owner).await.unwrap();
    let config = "<x xmlns='jabber:x:data' type='submit'/>";
    let node = change.create("diary", &owner.jid, config, None).await.unwrap().unwrap();
    for reader in ["b@one.example", "c@one.example"] {
        change.set_affiliation(&node, reader, Some("member")).await.unwrap();
    }
    change.commit().await.unwrap();
    world.back_up_now().await;
    world.delete("a@one.example").await;
    world.delete("b@one.example").await;
    world.fixture.add("b@one.example").await;

    assert_eq!(world.restore("a@one.example", false).await.failure, None);
    let (node, _) = pubsub.node(&owner.jid, "diary", &owner.jid).await.unwrap().unwrap();
    let readers = pubsub.affiliations(&node).await.unwrap();
    let readers: Vec<&str> = readers.iter().map(|it| it.jid.as_str()).collect();
    assert_eq!(readers, ["c@one.example"]);
}

#[tokio::test]
async fn restored_room_grants_nothing_to_reused_jid() {
    let world = world().await;
    let storage = &world.fixture.storage;
    let address = "garden@conference.one.example";
    for name in ["a", "b"] {
        world.fixture.add(&format!("{name}@one.example")).await;
    }
    let host = storage.hosts().find("one.example").await.unwrap().unwrap();
    let rooms = storage.rooms();
    let config = RoomConfig {
        title: "Garden".into(),
        is_persistent: true,
        ..RoomConfig::default()
    };
    let room = rooms
        .create(host, "garden", "a@one.example", &config)
        .await
        .unwrap()
        .unwrap();
    let others = [
        RoomAffiliation::new("b@one.example", "admin"),
        RoomAffiliation::new("spam.example", "outcast"),
    ];
    rooms.set_affiliations(room, &others, &[]).await.unwrap();
    world.archive(room.into(), "roses").await;
    world.back_up_now().await;
    rooms.destroy(room, true, None).await.unwrap();
    world.delete("b@one.example").await;
    world.fixture.add("b@one.example").await;

    let expected = "affiliations: 2, messages: 1 | Affiliations skipped because the account was deleted: 1.";
    assert_eq!(report(&world.restore(address, false).await), expected);
    let room = rooms.find(host, "garden").await.unwrap().unwrap();
    assert_eq!((room.config, room.destroyed), (config, None));
    let affiliations = rooms.affiliations(room.id).await.unwrap();
    assert_eq!(
        affiliations,
        [RoomAffiliation::new("a@one.example", "owner"), others[1].clone()]
    );
    assert_eq!(world.archived(room.id.into()).await, ["roses"]);
    let plan = PlanRestore {
        jid: "b@one.example".into(),
        backup: None,
    };
    assert!(world.fixture.call(&local(), plan).await.unwrap().warning.is_some());
}

async fn store(uploads: &Uploads, id: &str, content: &[u8]) {
    let mut restored = uploads.files.restore(id).unwrap();
    restored.put(content.to_vec()).await.unwrap();
    restored.finish().await.unwrap();
}

async fn read(uploads: &Uploads, id: &str) -> Option<Vec<u8>> {
    let file = uploads.files.find(id).await.unwrap()?;
    let mut content = uploads.files.read(&file, 0..file.bytes).await.ok()?;
    let mut bytes = Vec::new();
    while let Some(part) = content.next().await {
        bytes.extend_from_slice(&part.ok()?);
    }
    Some(bytes)
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn uploads_are_restored_into_every_database_type() {
    let world = world().await;
    world.fixture.add("a@one.example").await;
    let large: Vec<u8> = (0..=u8::MAX).cycle().take(2_500_000).collect();
    world.upload("cat", b"miaow").await;
    world.upload("film", &large).await;
    let (_file, backup) = world.back_up(true).await;
    assert_eq!(backup.server_files()["secret.key"], "abc");
    for (kind, place) in [
        (Kind::Sqlite, FileLocation::Directory),
        (Kind::Postgres, FileLocation::Database),
    ] {
        let database = fresh(kind).await.unwrap();
        let options = Options::new(database.url());
        backup.restore_tables(&options, false).await.unwrap();
        let storage = Storage::open(&options).await.unwrap();
        let uploads = Uploads::new(&storage);
        let audit = Audit::new(storage.clone(), "there".into());
        record_restore(
            &audit,
            &local(),
            "file".into(),
            backup.restore_files(&storage, &uploads.files),
        )
        .await
        .unwrap();
        assert_eq!(read(&uploads, "cat").await.unwrap(), b"miaow", "{kind}");
        assert!(read(&uploads, "film").await.unwrap() == large, "{kind}");
        assert_eq!(uploads.files.find("film").await.unwrap().unwrap().location, place);
        let page = ListAuditLog {
            operation: "backup.restore".into(),
            ..ListAuditLog::default()
        };
        let operations = Fixture::from_storage(storage.clone(), Arc::new(storage::SystemClock))
            .await
            .call(&local(), page)
            .await
            .unwrap()
            .entries;
        assert_eq!((operations.len(), operations[0].outcome.as_deref()), (1, Some("done")));
        storage.close().await.unwrap();
    }
}

#[tokio::test]
async fn backup_can_omit_files_and_skips_unreadable_ones() {
    let world = world().await;
    world.fixture.add("a@one.example").await;
    world.upload("cat", b"miaow").await;
    world.upload("lost", b"x").await;
    world.uploads.files.clear_directory().unwrap();
    store(&world.uploads, "cat", b"miaow").await;
    for with_files in [true, false] {
        let (_file, backup) = world.back_up(with_files).await;
        assert_eq!(backup.info().has_files, with_files);
        let database = fresh(Kind::Sqlite).await.unwrap();
        let options = Options::new(database.url());
        backup.restore_tables(&options, false).await.unwrap();
        let storage = Storage::open(&options).await.unwrap();
        let uploads = Uploads::new(&storage);
        let audit = Audit::new(storage.clone(), "there".into());
        record_restore(
            &audit,
            &local(),
            "file".into(),
            backup.restore_files(&storage, &uploads.files),
        )
        .await
        .unwrap();
        assert_eq!(read(&uploads, "cat").await.is_some(), with_files);
        assert_eq!(read(&uploads, "lost").await, None);
        storage.close().await.unwrap();
    }
}

#[tokio::test]
async fn backups_are_owner_only_and_audited() {
    let world = world().await;
    for role in [Role::ReadOnly, Role::Host("one.example".into()), Role::User] {
        let actor = administrator("a@one.example", role);
        let rejected = world
            .fixture
            .call(&actor, CreateBackup { files: Some(true) })
            .await
            .err();
        assert!(
            matches!(rejected, Some(OpsError::PermissionDenied { .. })),
            "{rejected:?}"
        );
    }
    world.back_up(true).await;
    let page = ListAuditLog {
        operation: "backup.create".into(),
        page: Page::first(10),
        ..ListAuditLog::default()
    };
    let outcomes = world.fixture.call(&local(), page).await.unwrap().entries;
    let outcomes: Vec<_> = outcomes
        .into_iter()
        .map(|operation| operation.outcome.unwrap())
        .collect();
    assert_eq!(outcomes.len(), 4);
    assert_eq!(outcomes[0], "done");
    assert!(outcomes[1..].iter().all(|outcome| outcome.starts_with("refused: ")));
}
