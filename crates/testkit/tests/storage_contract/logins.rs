//! The login cache: it never returns outdated data of an account.

use std::sync::Arc;

use storage::{HostChange, Lock, Login, Storage};
use testkit::databases::Kind;

use crate::Fixture;
use crate::fixture::credentials;

on_every_database!(
    every_change_of_an_account_applies_to_the_next_login,
    nothing_is_cached_that_other_processes_may_change,
);

async fn with_cache(g: &Fixture) -> Storage {
    g.open_again(|options| options.cache_logins = true).await
}

async fn login(storage: &Storage, g: &Fixture, name: &str) -> Option<Arc<Login>> {
    let accounts = storage.accounts();
    // Twice, so that the second result may come from the cache.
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
    // On SQLite the cache relies on being the only process that writes.
    let is_seen = g.kind != Kind::Sqlite;
    assert_eq!(known.lock.is_some(), is_seen);
    assert_eq!(login(&here, &g, "juliet").await.unwrap().lock, Some(lock.clone()));
    // Storage without the cache option always reads the database.
    login(&g.storage, &g, "juliet").await.unwrap();
    assert!(here.accounts().set_lock(id, None).await.unwrap());
    assert_eq!(login(&g.storage, &g, "juliet").await.unwrap().lock, None);
}
