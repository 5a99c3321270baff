//! Backup and restore history, and selective restore of a single account or room.

use std::time::Duration;

use i18n::Text;
use jiff::Timestamp;
use storage::{
    BackupRecord, Backups, Extract, ExtractOf, FilePlace, Options, RestoreRecord, RestoreReport, RoomConfig, Storage,
    StoredFile, ValueOwner,
};
use testkit::databases::{Kind, fresh};

use crate::Fixture;

on_every_database!(
    backups_are_listed_and_a_late_renewal_does_not_revive_one,
    only_the_last_restores_are_kept,
    an_extract_has_one_account_whose_data_can_be_put_back,
);

async fn backups_are_listed_and_a_late_renewal_does_not_revive_one(g: Fixture) {
    let (it, now) = (g.storage.backups(), g.storage.now());
    let record = |name: &str, started_at| BackupRecord {
        name: name.to_owned(),
        started_at,
        server: "chät".to_owned(),
        busy_until: Some(now),
        ..BackupRecord::default()
    };
    let (older, mut newer) = (record("b", now), record("a", now + Duration::from_secs(1)));
    for (record, is_new) in [(&older, true), (&newer, true), (&older, false)] {
        assert_eq!(it.add(record).await.unwrap(), is_new);
    }
    (newer.bytes, newer.failure, newer.busy_until) = (Some(1 << 40), Some(Text::untranslated("full")), None);
    it.update(&newer).await.unwrap();
    for name in ["a", "b"] {
        it.renew(name, newer.started_at).await.unwrap();
    }
    let renewed = BackupRecord {
        busy_until: Some(newer.started_at),
        ..older
    };
    assert_eq!(it.list().await.unwrap(), [newer.clone(), renewed]);
    it.remove("b").await.unwrap();
    assert_eq!(
        (it.get("a").await.unwrap(), it.get("b").await.unwrap()),
        (Some(newer), None)
    );
}

async fn only_the_last_restores_are_kept(g: Fixture) {
    let (it, last) = (g.storage.backups(), storage::time(Backups::RESTORES_KEPT));
    let record = |started_at| RestoreRecord {
        started_at,
        backup: "b".to_owned(),
        address: "a@localhost".to_owned(),
        outcome: None,
        busy_until: started_at,
    };
    for number in 0..=Backups::RESTORES_KEPT {
        it.add_restore(&record(storage::time(number))).await.unwrap();
    }
    let (outcome, busy_until) = (Ok(RestoreReport::default()), g.storage.now());
    it.renew_restore(last, busy_until).await.unwrap();
    it.end_restore(last, &outcome).await.unwrap();
    let restores = it.restores().await.unwrap();
    assert_eq!(
        restores[0],
        RestoreRecord {
            outcome: Some(outcome),
            busy_until,
            ..record(last)
        }
    );
    assert_eq!(restores.last(), Some(&record(storage::time(1))));
}

async fn an_extract_has_one_account_whose_data_can_be_put_back(g: Fixture) {
    let (storage, a, b) = (&g.storage, g.account("a").await, g.account("b").await);
    let host = storage.hosts().list().await.unwrap().remove(0);
    storage
        .hosts()
        .set_values(ValueOwner::Account(a), &[("desk", Some("7"))])
        .await
        .unwrap();
    storage
        .log()
        .add_backdated(vec![g.message(a, "hers"), g.message(b, "his")])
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
        place: FilePlace::S3,
        created_at: storage::time(5),
        expires_at: Timestamp::MAX,
    };
    // The second attempt replaces the interrupted first one.
    for _ in 0..2 {
        storage.backups().begin_file(a, &file, file.place).await.unwrap();
    }
    assert!(storage.files().complete("cat", file.expires_at).await.unwrap());

    let database = fresh(Kind::Sqlite).await.unwrap();
    let (options, mut snapshot) = (
        Options::new(database.url()),
        storage.backups().snapshot(true).await.unwrap(),
    );
    let subject = ExtractOf::Account {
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
            extract.log().undelivered(account.into(), None, 5).await.unwrap().len(),
            count
        );
    }
    assert_eq!(
        storage.backups().affiliated_rooms("a@x").await.unwrap(),
        [(host.domain, "garden".to_owned())]
    );

    assert!(!storage.backups().reclaim_file(b, "cat").await.unwrap());
    storage.accounts().delete(a).await.unwrap();
    g.time.pass(Duration::from_secs(1));
    let (old, new) = (extract.accounts().get(a).await.unwrap().unwrap(), g.account("a").await);
    storage
        .backups()
        .put_back_preferences(new, extract.backups(), &old)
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
        .put_back_room_creation(room, file.created_at)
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
