//! Login and session-start queries, and the login cache, which must never return stale account data.

use std::sync::Arc;

use storage::{
    Correspondent, HostChange, Lock, Login, PushDevice, RosterItem, SessionStart, Storage, StoredProfile,
    StrangerPolicy,
};
use testkit::databases::Kind;

use crate::Fixture;
use crate::fixture::{SECOND, START, credentials};
use crate::log::append;

on_every_database!(
    every_change_of_an_account_applies_to_the_next_login,
    unlock_does_not_revive_earlier_sessions,
    enabling_a_host_does_not_revive_earlier_sessions,
    nothing_is_cached_that_other_processes_may_change,
    a_session_starts_only_while_its_login_is_valid,
    a_session_learns_of_messages_that_are_not_committed_yet,
    a_session_learns_the_ends_of_its_archive,
    a_profile_has_what_the_single_tables_have,
);

async fn with_cache(g: &Fixture) -> Storage {
    g.open_again(|options| options.cache_logins = true).await
}

async fn login(storage: &Storage, g: &Fixture, name: &str) -> Option<Arc<Login>> {
    let accounts = storage.accounts();
    // Look the account up twice so that the second result can come from the cache.
    let first = accounts.for_login(g.host, name, true).await.unwrap();
    let second = accounts.for_login(g.host, name, true).await.unwrap();
    assert_eq!(first, second, "{name}");
    assert_eq!(first, accounts.for_login(g.host, name, false).await.unwrap(), "{name}");
    second
}

async fn every_change_of_an_account_applies_to_the_next_login(g: Fixture) {
    let storage = with_cache(&g).await;
    let accounts = storage.accounts();
    let id = accounts
        .create(g.host, "juliet", &credentials(1))
        .await
        .unwrap()
        .unwrap();
    let now = async || login(&storage, &g, "juliet").await;
    assert_eq!(login(&storage, &g, "nobody").await, None);
    let first = now().await.unwrap();
    assert_eq!(
        (first.account, &first.credentials, &first.lock),
        (id, &credentials(1), &None)
    );

    let lock = Lock {
        reason: Some("spam".to_owned()),
        until: Some(storage::time(9)),
    };
    assert!(accounts.set_lock(id, Some(&lock)).await.unwrap());
    let locked = now().await.unwrap();
    assert_eq!(locked.lock, Some(lock));
    assert!(locked.is_locked(storage::time(8)) && !locked.is_locked(storage::time(9)));
    assert!(accounts.set_lock(id, None).await.unwrap());
    assert_eq!(now().await.unwrap().lock, None);

    assert!(accounts.change_credentials(id, &credentials(2)).await.unwrap());
    assert_eq!(now().await.unwrap().credentials, credentials(2));
    let raised = accounts.upgrade_credentials(id, &credentials(2), &credentials(3)).await;
    assert!(raised.unwrap());
    assert_eq!(now().await.unwrap().credentials, credentials(3));

    assert!(accounts.delete(id).await.unwrap());
    assert_eq!(now().await, None);
    let again = accounts
        .create(g.host, "juliet", &credentials(4))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(now().await.unwrap().account, again);

    storage.hosts().add("montague.example").await.unwrap();
    let deleted = storage.hosts().delete("capulet.example").await.unwrap();
    assert!(
        matches!(deleted, HostChange::Done(deleted) if deleted.accounts == 1),
        "{deleted:?}"
    );
    assert_eq!(now().await, None);
}

async fn unlock_does_not_revive_earlier_sessions(g: Fixture) {
    let id = g.account("juliet").await;
    let accounts = g.storage.accounts();
    let before = login(&g.storage, &g, "juliet").await.unwrap();
    accounts.set_lock(id, Some(&Lock::default())).await.unwrap();
    accounts.set_lock(id, None).await.unwrap();
    let after = login(&g.storage, &g, "juliet").await.unwrap();

    let access = accounts.access(&[id]).await.unwrap().remove(&id).unwrap();
    for client in ["", "phone"] {
        assert!(access.is_device_revoked(client, "desk", before.revocations_version));
        assert!(!access.is_device_revoked(client, "desk", after.revocations_version));
    }
    assert_eq!(after.credentials_version, before.credentials_version);
}

async fn enabling_a_host_does_not_revive_earlier_sessions(g: Fixture) {
    let id = g.account("juliet").await;
    let storage = with_cache(&g).await;
    let hosts = storage.hosts();
    hosts.add("montague.example").await.unwrap();

    for was_disabled in [false, true, true] {
        let before = login(&storage, &g, "juliet").await.unwrap();
        for is_disabled in [was_disabled, false] {
            let change = hosts.set_disabled("capulet.example", is_disabled).await.unwrap();
            assert_eq!(change, HostChange::Done(()));
        }
        let after = login(&storage, &g, "juliet").await.unwrap();

        let access = storage.accounts().access(&[id]).await.unwrap().remove(&id).unwrap();
        assert_eq!(
            access.is_device_revoked("", "desk", before.revocations_version),
            was_disabled
        );
        assert!(!access.is_device_revoked("", "desk", after.revocations_version));
    }
}

async fn nothing_is_cached_that_other_processes_may_change(g: Fixture) {
    let (here, there) = (with_cache(&g).await, with_cache(&g).await);
    let id = here
        .accounts()
        .create(g.host, "juliet", &credentials(1))
        .await
        .unwrap()
        .unwrap();
    login(&there, &g, "juliet").await.unwrap();
    let lock = Lock::default();
    assert!(here.accounts().set_lock(id, Some(&lock)).await.unwrap());
    let known = there
        .accounts()
        .for_login(g.host, "juliet", true)
        .await
        .unwrap()
        .unwrap();
    // With SQLite, the cache assumes that no other process writes to the database.
    let is_seen = g.kind != Kind::Sqlite;
    assert_eq!(known.lock.is_some(), is_seen);
    assert_eq!(login(&here, &g, "juliet").await.unwrap().lock, Some(lock.clone()));
    // Storage without the cache option always reads the database.
    login(&g.storage, &g, "juliet").await.unwrap();
    assert!(here.accounts().set_lock(id, None).await.unwrap());
    assert_eq!(login(&g.storage, &g, "juliet").await.unwrap().lock, None);
}

const JULIET: &str = "juliet@capulet.example";

async fn a_session_starts_only_while_its_login_is_valid(g: Fixture) {
    let (id, accounts) = (g.account("juliet").await, g.storage.accounts());
    let starts = async |version| {
        let start = accounts
            .start_session(g.host, JULIET, id, version, false)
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
    g.time.advance(SECOND);
    assert!(starts(1).await);
    accounts.delete(id).await.unwrap();
    assert!(!starts(1).await);
}

async fn a_session_learns_of_messages_that_are_not_committed_yet(g: Fixture) {
    let (juliet, nurse) = (g.account("juliet").await, g.account("nurse").await);
    let may_have_messages = async || match g
        .storage
        .accounts()
        .start_session(g.host, JULIET, juliet, 0, false)
        .await
    {
        Ok(SessionStart::Valid(data)) => data.may_have_messages,
        other => panic!("{other:?}"),
    };
    append(&g, &[g.message(nurse, "for another")]).await;
    g.storage.log().flush().await.unwrap();
    assert!(!may_have_messages().await);
    drop(g.storage.log().append(g.message(juliet, "hi")).unwrap());
    assert!(may_have_messages().await);
}

async fn a_session_learns_the_ends_of_its_archive(g: Fixture) {
    let (juliet, nurse) = (g.account("juliet").await, g.account("nurse").await);
    let ends = async || match g
        .storage
        .accounts()
        .start_session(g.host, JULIET, juliet, 0, true)
        .await
    {
        Ok(SessionStart::Valid(data)) => data.archive.unwrap().map(|it| (it.first, it.last_delivered, it.last)),
        other => panic!("{other:?}"),
    };
    assert_eq!(ends().await, None);
    let rows = [(juliet, true), (juliet, true), (juliet, false), (nurse, true)].map(|(owner, is_delivered)| {
        storage::StoredMessage {
            is_archived: true,
            is_delivered,
            ..g.message(owner, "hi")
        }
    });
    append(&g, &rows).await;
    g.storage.log().flush().await.unwrap();
    assert_eq!(ends().await, Some((rows[0].id, Some(rows[1].id), rows[2].id)));
}

async fn a_profile_has_what_the_single_tables_have(g: Fixture) {
    let (juliet, nurse, storage) = (g.account("juliet").await, g.account("nurse").await, &g.storage);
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
    let (room, nick) = ("ball@rooms.verona.example", "Jule 🌹");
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
    let (push, phone) = (
        storage.push_services(),
        PushDevice {
            resource: "phone",
            client: "id",
        },
    );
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
