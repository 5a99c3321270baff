//! Backups: who may make them, and the way of uploaded files to another kind of database.

use std::{collections::BTreeMap, io::Write, sync::Arc};

use backup::{BackupFile, ServerFiles};
use futures_util::StreamExt;
use ops::{
    OpsError, Page, Role,
    audit::{Audit, ListAuditLog},
    backup::CreateBackup,
};
use storage::{FileBegun, FilePlace, FileQuota, NewFile, Options, Storage};
use tempfile::NamedTempFile;
use testkit::{
    databases::{Kind, fresh},
    uploads::Uploads,
};
use text::Text;

use crate::{Fixture, administrator, fixture, local};

struct Key;

impl ServerFiles for Key {
    fn read(&self) -> Result<BTreeMap<String, String>, Text> {
        Ok(BTreeMap::from([("secret.key".to_owned(), "abc".to_owned())]))
    }
}

struct World {
    fixture: Fixture,
    uploads: Uploads,
}

async fn world() -> World {
    let mut fixture = fixture().await;
    let uploads = Uploads::new(&fixture.storage);
    fixture.services.files = uploads.files.clone();
    fixture.services.server_files = Arc::new(Key);
    World { uploads, fixture }
}

impl World {
    /// Uploads a file to the directory.
    async fn upload(&self, id: &str, content: &[u8]) {
        let host = self.fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
        let owner = self.fixture.storage.accounts().find(host, "a").await.unwrap().unwrap();
        let new = NewFile {
            id: id.into(),
            account: owner.id,
            name: "cat.jpg".into(),
            media_type: "image/jpeg".into(),
            bytes: content.len() as u64,
            place: FilePlace::Directory,
            expires_at: jiff::Timestamp::MAX,
        };
        let quota = FileQuota {
            day_files: 10,
            day_bytes: u64::MAX,
            total_bytes: u64::MAX,
        };
        let files = self.fixture.storage.files();
        assert_eq!(files.begin(&new, &quota).await.unwrap(), FileBegun::Done);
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
async fn uploaded_files_come_along_to_every_kind_of_database() {
    let world = world().await;
    world.fixture.add("a@one.example").await;
    let large: Vec<u8> = (0..=u8::MAX).cycle().take(2_500_000).collect();
    world.upload("cat", b"miaow").await;
    world.upload("film", &large).await;
    let (_file, backup) = world.back_up(true).await;
    assert_eq!(backup.server_files()["secret.key"], "abc");
    for (kind, place) in [
        (Kind::Sqlite, FilePlace::Directory),
        (Kind::Postgres, FilePlace::Database),
    ] {
        let database = fresh(kind).await.unwrap();
        let options = Options::new(database.url());
        backup.restore_tables(&options, false).await.unwrap();
        let storage = Storage::open(&options).await.unwrap();
        let uploads = Uploads::new(&storage);
        let audit = Audit::new(storage.clone(), "there".into());
        audit
            .record_restore(&local(), "file".into(), backup.restore_files(&storage, &uploads.files))
            .await
            .unwrap();
        assert_eq!(read(&uploads, "cat").await.unwrap(), b"miaow", "{kind}");
        assert!(read(&uploads, "film").await.unwrap() == large, "{kind}");
        assert_eq!(uploads.files.find("film").await.unwrap().unwrap().place, place);
        let page = ListAuditLog {
            operation: "backup.restore".into(),
            ..ListAuditLog::default()
        };
        let operations = Fixture::on(storage.clone(), Arc::new(storage::SystemClock))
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
async fn a_backup_can_leave_out_files_and_lacks_what_cannot_be_read() {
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
        audit
            .record_restore(&local(), "file".into(), backup.restore_files(&storage, &uploads.files))
            .await
            .unwrap();
        assert_eq!(read(&uploads, "cat").await.is_some(), with_files);
        assert_eq!(read(&uploads, "lost").await, None);
        storage.close().await.unwrap();
    }
}

#[tokio::test]
async fn only_owners_make_backups_and_each_is_recorded() {
    let world = world().await;
    for role in [Role::ReadOnly, Role::Host("one.example".into()), Role::User] {
        let actor = administrator("a@one.example", role);
        let refused = world
            .fixture
            .call(&actor, CreateBackup { files: Some(true) })
            .await
            .err();
        assert!(matches!(refused, Some(OpsError::Denied { .. })), "{refused:?}");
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
