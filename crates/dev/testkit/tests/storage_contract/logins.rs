//! Login and session-start queries, and the login cache, which must never return stale account data.

use std::sync::Arc;

use storage::{
    Correspondent, HostChangeOutcome, Lock, Login, PushDevice, RosterItem, SessionStart, Storage, StoredProfile,
    StrangerPolicy,
};
use testkit::databases::Kind;

use crate::Fixture;
use crate::fixture::{SECOND, START, credentials};
use crate::log::append;

on_every_database!(
    every_account_change_applies_to_next_login,
    unlock_does_not_revive_earlier_sessions,
    enabling_host_does_not_revive_earlier_sessions,
    cache_is_bypassed_on_shared_databases,
    session_starts_only_while_login_is_valid,
    session_start_sees_uncommitted_messages,
    session_start_returns_archive_bounds,
    profile_matches_individual_tables,
);

async fn with_cache(fx: &Fixture) -> Storage {
    fx.open_again(|options| options.cache_logins = true).await
}

async fn login(storage: &Storage, fx: &Fixture, name: &str) -> Option<Arc<Login>> {
    let accounts = storage.accounts();
    // Look the account up twice so that the second result can come from the cache.
    let first = accounts.login_data(fx.host, name, true).await.unwrap();
    let second = accounts.login_data(fx.host, name, true).await.unwrap();
    assert_eq!(first, second, "{name}");
    assert_eq!(
        first,
        accounts.login_data(fx.host, name, false).await.unwrap(),
        "{name}"
    );
    second
}

async fn every_account_change_applies_to_next_login(fx: Fixture) {
    let storage = with_cache(&fx).await;
    let accounts = storage.accounts();
    let id = accounts
        .create(fx.host, "juliet", &credentials(1))
        .await
        .unwrap()
        .unwrap();
    let current_login = async || login(&storage, &fx, "juliet").await;
    assert_eq!(login(&storage, &fx, "nobody").await, None);
    let first = current_login().await.unwrap();
    assert_eq!(
        (first.account, &first.credentials, &first.lock),
        (id, &credentials(1), &None)
    );

    let lock = Lock {
        reason: Some("spam".to_owned()),
        until: Some(storage::time(9)),
    };
    assert!(accounts.set_lock(id, Some(&lock)).await.unwrap());
    let locked = current_login().await.unwrap();
    assert_eq!(locked.lock, Some(lock));
    assert!(locked.is_locked(storage::time(8)) && !locked.is_locked(storage::time(9)));
    assert!(accounts.set_lock(id, None).await.unwrap());
    assert_eq!(current_login().await.unwrap().lock, None);

    assert!(accounts.change_credentials(id, &credentials(2)).await.unwrap());
    assert_eq!(current_login().await.unwrap().credentials, credentials(2));
    let upgraded = accounts.upgrade_credentials(id, &credentials(2), &credentials(3)).await;
    assert!(upgraded.unwrap());
    assert_eq!(current_login().await.unwrap().credentials, credentials(3));

    assert!(accounts.delete(id).await.unwrap());
    assert_eq!(current_login().await, None);
    let recreated = accounts
        .create(fx.host, "juliet", &credentials(4))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(current_login().await.unwrap().account, recreated);

    storage.hosts().add("montague.example").await.unwrap();
    let deleted = storage.hosts().delete("capulet.example").await.unwrap();
    assert!(
        matches!(deleted, HostChangeOutcome::Done(deleted) if deleted.accounts == 1),
        "{deleted:?}"
    );
    assert_eq!(current_login().await, None);
}

async fn unlock_does_not_revive_earlier_sessions(fx: Fixture) {
    let id = fx.account("juliet").await;
    let accounts = fx.storage.accounts();
    let before = login(&fx.storage, &fx, "juliet").await.unwrap();
    accounts.set_lock(id, Some(&Lock::default())).await.unwrap();
    accounts.set_lock(id, None).await.unwrap();
    let after = login(&fx.storage, &fx, "juliet").await.unwrap();

    let access = accounts.access(&[id]).await.unwrap().remove(&id).unwrap();
    for client in ["", "phone"] {
        assert!(access.is_device_revoked(client, "desk", before.revocations_version));
        assert!(!access.is_device_revoked(client, "desk", after.revocations_version));
    }
    assert_eq!(after.credentials_version, before.credentials_version);
}

async fn enabling_host_does_not_revive_earlier_sessions(fx: Fixture) {
    let id = fx.account("juliet").await;
    let storage = with_cache(&fx).await;
    let hosts = storage.hosts();
    hosts.add("montague.example").await.unwrap();

    for was_disabled in [false, true, true] {
        let before = login(&storage, &fx, "juliet").await.unwrap();
        for is_disabled in [was_disabled, false] {
            let change = hosts.set_disabled("capulet.example", is_disabled).await.unwrap();
            assert_eq!(change, HostChangeOutcome::Done(()));
        }
        let after = login(&storage, &fx, "juliet").await.unwrap();

        let access = storage.accounts().access(&[id]).await.unwrap().remove(&id).unwrap();
        assert_eq!(
            access.is_device_revoked("", "desk", before.revocations_version),
            was_disabled
        );
        assert!(!access.is_device_revoked("", "desk", after.revocations_version));
    }
}

async fn cache_is_bypassed_on_shared_databases(fx: Fixture) {
    let writer = with_cache(&fx).await;
    let reader = with_cache(&fx).await;
    let id = writer
        .accounts()
        .create(fx.host, "juliet", &credentials(1))
        .await
        .unwrap()
        .unwrap();
    login(&reader, &fx, "juliet").await.unwrap();
    let lock = Lock::default();
    assert!(writer.accounts().set_lock(id, Some(&lock)).await.unwrap());
    let known = reader
        .accounts()
        .login_data(fx.host, "juliet", true)
        .await
        .unwrap()
        .unwrap();
    // With SQLite, the cache assumes that no other process writes to the database.
    let sees_change = fx.kind != Kind::Sqlite;
    assert_eq!(known.lock.is_some(), sees_change);
    assert_eq!(login(&writer, &fx, "juliet").await.unwrap().lock, Some(lock.clone()));
    // Storage without the cache option always reads the database.
    login(&fx.storage, &fx, "juliet").await.unwrap();
    assert!(writer.accounts().set_lock(id, None).await.unwrap());
    assert_eq!(login(&fx.storage, &fx, "juliet").await.unwrap().lock, None);
}

const JULIET: &str = "juliet@capulet.example";

async fn session_starts_only_while_login_is_valid(fx: Fixture) {
    let id = fx.account("juliet").await;
    let accounts = fx.storage.accounts();
    let starts = async |version| {
        let start = accounts
            .start_session(fx.host, JULIET, id, version, false)
            .await
            .unwrap();
        matches!(start, SessionStart::Valid(_))
    };
    assert!(starts(0).await);
    accounts.change_credentials(id, &credentials(2)).await.unwrap();
    assert!(!starts(0).await && starts(1).await);

    let lock = Lock {
        reason: None,
        until: Some(storage::time(START + SECOND)),
    };
    accounts.set_lock(id, Some(&lock)).await.unwrap();
    assert!(!starts(1).await);
    fx.time.advance(SECOND);
    assert!(starts(1).await);
    accounts.delete(id).await.unwrap();
    assert!(!starts(1).await);
}

async fn session_start_sees_uncommitted_messages(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let may_have_messages = async || match fx
        .storage
        .accounts()
        .start_session(fx.host, JULIET, juliet, 0, false)
        .await
    {
        Ok(SessionStart::Valid(data)) => data.may_have_messages,
        other => panic!("{other:?}"),
    };
    append(&fx, &[fx.message(nurse, "for another")]).await;
    fx.storage.log().flush().await.unwrap();
    assert!(!may_have_messages().await);
    drop(fx.storage.log().append(fx.message(juliet, "hi")).unwrap());
    assert!(may_have_messages().await);
}

async fn session_start_returns_archive_bounds(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let bounds = async || match fx
        .storage
        .accounts()
        .start_session(fx.host, JULIET, juliet, 0, true)
        .await
    {
        Ok(SessionStart::Valid(data)) => data.archive.unwrap().map(|it| (it.first, it.last_delivered, it.last)),
        other => panic!("{other:?}"),
    };
    assert_eq!(bounds().await, None);
    let rows = [(juliet, true), (juliet, true), (juliet, false), (nurse, true)].map(|(owner, is_delivered)| {
        storage::StoredMessage {
            is_archived: true,
            is_delivered,
            ..fx.message(owner, "hi")
        }
    });
    append(&fx, &rows).await;
    fx.storage.log().flush().await.unwrap();
    assert_eq!(bounds().await, Some((rows[0].id, Some(rows[1].id), rows[2].id)));
}

async fn profile_matches_individual_tables(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let storage = &fx.storage;
    let romeo = RosterItem {
        jid: "romeo@montague.example".to_owned(),
        name: "Röm 🌹".to_owned(),
        listed: true,
        pending_in: Some(b"<presence/>".to_vec()),
        groups: vec!["Friends".to_owned(), "Foes".to_owned()],
        ..RosterItem::default()
    };
    storage.roster().upsert(juliet, romeo, 10).await.unwrap();
    storage
        .blocking()
        .add(juliet, &["paris@verona.example"], 10)
        .await
        .unwrap();
    let written = ["z@verona.example", "a@verona.example"].map(|jid| Correspondent {
        account: juliet,
        jid: jid.to_owned(),
        id: storage.log().next_id(),
    });
    storage.correspondents().add(&written).await.unwrap();
    let room = "ball@rooms.verona.example";
    let nick = "Jule 🌹";
    storage
        .rooms()
        .set_registration(juliet, room, Some(nick))
        .await
        .unwrap();
    let strangers = Some(StrangerPolicy::Hold);
    storage
        .stranger_policies()
        .set_for_account(juliet, strangers)
        .await
        .unwrap();
    let push = storage.push_registrations();
    let phone = PushDevice {
        resource: "phone",
        client: "id",
    };
    push.enable(juliet, "push.example", "z", &phone, Some(b"<x>\xff</x>"))
        .await
        .unwrap();
    push.enable(juliet, "other.example", "a", &phone, None).await.unwrap();

    let (contacts, roster_version) = storage.roster().load(juliet).await.unwrap();
    let expected = StoredProfile {
        contacts,
        roster_version,
        blocked: vec!["paris@verona.example".to_owned()],
        correspondents: written.map(|it| it.jid).to_vec(),
        rooms: vec![(room.to_owned(), nick.to_owned())],
        archive: None,
        strangers,
        push: push.list(juliet).await.unwrap(),
    };
    assert_eq!(storage.accounts().profile(juliet).await.unwrap(), expected);
    let empty = StoredProfile {
        roster_version: storage.roster().load(nurse).await.unwrap().1,
        ..StoredProfile::default()
    };
    assert_eq!(storage.accounts().profile(nurse).await.unwrap(), empty);
}
