//! Backup and restore history, and selective restore of a single account or room.

use std::time::Duration;

use i18n::Text;
use jiff::Timestamp;
use storage::{
    BackupRecord, Backups, Extract, ExtractSubject, FileLocation, Options, RestoreRecord, RestoreReport, RoomConfig,
    Storage, StoredFile, ValueOwner,
};
use testkit::databases::{Kind, fresh};

use crate::Fixture;

on_every_database!(
    late_renewal_does_not_revive_finished_backup,
    only_recent_restores_are_kept,
    single_account_can_be_extracted_and_restored,
);

async fn late_renewal_does_not_revive_finished_backup(fx: Fixture) {
    let backups = fx.storage.backups();
    let now = fx.storage.now();
    let record = |name: &str, started_at| BackupRecord {
        name: name.to_owned(),
        started_at,
        node: "chät".to_owned(),
        lease_expires_at: Some(now),
        ..BackupRecord::default()
    };
    let older = record("b", now);
    let mut newer = record("a", now + Duration::from_secs(1));
    for (record, is_new) in [(&older, true), (&newer, true), (&older, false)] {
        assert_eq!(backups.add(record).await.unwrap(), is_new);
    }
    (newer.bytes, newer.failure, newer.lease_expires_at) = (Some(1 << 40), Some(Text::untranslated("full")), None);
    backups.update(&newer).await.unwrap();
    for name in ["a", "b"] {
        backups.renew(name, newer.started_at).await.unwrap();
    }
    let renewed = BackupRecord {
        lease_expires_at: Some(newer.started_at),
        ..older
    };
    assert_eq!(backups.list().await.unwrap(), [newer.clone(), renewed]);
    backups.remove("b").await.unwrap();
    assert_eq!(
        (backups.get("a").await.unwrap(), backups.get("b").await.unwrap()),
        (Some(newer), None)
    );
}

async fn only_recent_restores_are_kept(fx: Fixture) {
    let backups = fx.storage.backups();
    let last = storage::time(Backups::MAX_RESTORE_RECORDS);
    let record = |started_at| RestoreRecord {
        started_at,
        backup: "b".to_owned(),
        address: "a@localhost".to_owned(),
        outcome: None,
        lease_expires_at: started_at,
    };
    for number in 0..=Backups::MAX_RESTORE_RECORDS {
        backups.add_restore(&record(storage::time(number))).await.unwrap();
    }
    let outcome = Ok(RestoreReport::default());
    let lease_expires_at = fx.storage.now();
    backups.renew_restore(last, lease_expires_at).await.unwrap();
    backups.finish_restore(last, &outcome).await.unwrap();
    let restores = backups.restores().await.unwrap();
    assert_eq!(
        restores[0],
        RestoreRecord {
            outcome: Some(outcome),
            lease_expires_at,
            ..record(last)
        }
    );
    assert_eq!(restores.last(), Some(&record(storage::time(1))));
}

async fn single_account_can_be_extracted_and_restored(fx: Fixture) {
    let storage = &fx.storage;
    let a = fx.account("a").await;
    let b = fx.account("b").await;
    let host = storage.hosts().list().await.unwrap().remove(0);
    storage
        .hosts()
        .set_values(ValueOwner::Account(a), &[("desk", Some("7"))])
        .await
        .unwrap();
    storage
        .log()
        .add_backdated(vec![fx.message(a, "hers"), fx.message(b, "his")])
        .await
        .unwrap();
    let room = storage
        .rooms()
        .create(host.id, "garden", "a@x", &RoomConfig::default())
        .await
        .unwrap()
        .unwrap();
    let file = StoredFile {
        id: "cat".to_owned(),
        handle: String::new(),
        localpart: String::new(),
        domain: String::new(),
        name: "cat.jpg".to_owned(),
        media_type: "image/jpeg".to_owned(),
        bytes: 1,
        location: FileLocation::S3,
        created_at: storage::time(5),
        expires_at: Timestamp::MAX,
    };
    // The second attempt replaces the interrupted first one.
    for _ in 0..2 {
        storage.backups().begin_file(a, &file, file.location).await.unwrap();
    }
    assert!(storage.files().complete("cat", file.expires_at).await.unwrap());

    let database = fresh(Kind::Sqlite).await.unwrap();
    let options = Options::new(database.url());
    let mut snapshot = storage.backups().snapshot(true).await.unwrap();
    let subject = ExtractSubject::Account {
        host: host.domain.clone(),
        localpart: "a".to_owned(),
    };
    let mut extract = Extract::begin(&options, snapshot.info(), subject).await.unwrap();
    while let Some(part) = snapshot.next_part().await.unwrap() {
        extract.add(part.table, &part.lines).await.unwrap();
    }
    extract.finish().await.unwrap();
    let extract = Storage::open(&options).await.unwrap();
    for (account, count) in [(a, 1), (b, 0)] {
        assert_eq!(
            extract
                .log()
                .undelivered_messages(account.into(), None, 5)
                .await
                .unwrap()
                .len(),
            count
        );
    }
    assert_eq!(
        storage.backups().affiliated_rooms("a@x").await.unwrap(),
        [(host.domain, "garden".to_owned())]
    );

    assert!(!storage.backups().reclaim_file(b, "cat").await.unwrap());
    storage.accounts().delete(a).await.unwrap();
    fx.time.advance_by(Duration::from_secs(1));
    let old = extract.accounts().get(a).await.unwrap().unwrap();
    let new = fx.account("a").await;
    storage
        .backups()
        .restore_preferences(new, extract.backups(), &old)
        .await
        .unwrap();
    assert_eq!(
        storage.accounts().get(new).await.unwrap().unwrap().created_at,
        old.created_at
    );
    assert_eq!(storage.hosts().values(ValueOwner::Account(new)).await.unwrap().len(), 1);
    assert!(storage.backups().reclaim_file(new, "cat").await.unwrap());
    assert_eq!(
        storage.files().get("cat").await.unwrap().unwrap().created_at,
        file.created_at
    );
    storage
        .backups()
        .restore_room_creation_time(room, file.created_at)
        .await
        .unwrap();
    assert_eq!(
        storage
            .rooms()
            .find(host.id, "garden")
            .await
            .unwrap()
            .unwrap()
            .created_at,
        file.created_at
    );
    extract.close().await.unwrap();
}
