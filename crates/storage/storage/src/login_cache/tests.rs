#![allow(clippy::unwrap_used)]
use std::future::{pending, ready};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::*;
use crate::Credentials;

const HOST: HostId = HostId::new(1);

fn login(account: i64) -> Arc<Login> {
    Arc::new(Login {
        account: AccountId::new(account),
        lock: None,
        credentials: Credentials::default(),
        credentials_version: 0,
        revocations_version: 0,
        link: crate::BackendLink::default(),
        new_account_limits_until: None,
        imported_at: None,
    })
}

/// Caches an account as if it had just been read from the database.
fn insert(logins: &LoginCache, name: &str, account: i64) {
    logins.insert(logins.generation(), HOST, name, &login(account));
}

fn is_cached(logins: &LoginCache, name: &str) -> bool {
    logins.get(HOST, name).is_some()
}

async fn change_account(logins: &LoginCache, account: i64) {
    let change = logins.with_invalidation(Some(AccountId::new(account)), ready(Ok(())));
    change.await.unwrap();
}

/// Starts a change and drops it before it completes.
async fn drop_change(logins: &LoginCache, account: i64) {
    let mut change = pin!(logins.with_invalidation(Some(AccountId::new(account)), pending::<Result<(), _>>()));
    let poll = change.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(matches!(poll, Poll::Pending));
}

#[tokio::test]
async fn change_evicts_only_affected_account() {
    let logins = LoginCache::new(true);
    insert(&logins, "juliet", 1);
    insert(&logins, "romeo", 2);
    change_account(&logins, 1).await;
    assert!(!is_cached(&logins, "juliet") && is_cached(&logins, "romeo"));
    logins.with_invalidation(None, ready(Ok(()))).await.unwrap();
    assert!(!is_cached(&logins, "romeo"));
}

#[tokio::test]
async fn read_racing_with_change_is_not_cached() {
    let logins = LoginCache::new(true);
    let before = logins.generation();
    let mut change = pin!(logins.with_invalidation(Some(AccountId::new(1)), async {
        tokio::task::yield_now().await;
        Ok(())
    }));
    let poll = change.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(poll.is_pending());
    let during = logins.generation();
    for (since, description) in [(before, "read before"), (during, "read during the change")] {
        logins.insert(since, HOST, "juliet", &login(1));
        assert!(
            !is_cached(&logins, "juliet"),
            "{description}, inserted during the change"
        );
    }
    change.await.unwrap();
    for (since, description) in [(before, "read before"), (during, "read during the change")] {
        logins.insert(since, HOST, "juliet", &login(1));
        assert!(
            !is_cached(&logins, "juliet"),
            "{description}, inserted after the change"
        );
    }
    insert(&logins, "juliet", 1);
    assert!(is_cached(&logins, "juliet"), "read after the change");
}

#[tokio::test]
async fn canceled_change_disables_caching_until_later_change_completes() {
    let logins = LoginCache::new(true);
    let mut earlier = pin!(logins.with_invalidation(Some(AccountId::new(3)), async {
        tokio::task::yield_now().await;
        Ok(())
    }));
    assert!(
        earlier
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_pending()
    );
    drop_change(&logins, 1).await;
    earlier.await.unwrap();
    insert(&logins, "juliet", 1);
    assert!(
        !is_cached(&logins, "juliet"),
        "the completed change started before the dropped one"
    );
    let failed: Result<(), _> = Err(StorageError::timed_out("a test"));
    assert!(
        logins
            .with_invalidation(Some(AccountId::new(3)), ready(failed))
            .await
            .is_err()
    );
    insert(&logins, "juliet", 1);
    assert!(
        !is_cached(&logins, "juliet"),
        "a failed change may still have been executed"
    );
    change_account(&logins, 3).await;
    insert(&logins, "juliet", 1);
    assert!(is_cached(&logins, "juliet"));
}

#[test]
fn full_cache_evicts_oldest_half() {
    let logins = LoginCache::new(true);
    for account in 0..=MAX_ENTRIES {
        insert(&logins, &format!("user{account}"), account as i64);
        insert(&logins, "user0", 0);
    }
    assert!(is_cached(&logins, "user0"));
    assert!(!(1..100).any(|account| is_cached(&logins, &format!("user{account}"))));
    let state = logins.state.as_ref().unwrap().lock();
    assert_eq!(
        (state.ids.len(), state.entries.len()),
        (MAX_ENTRIES / 2 + 1, MAX_ENTRIES / 2 + 1)
    );
}

#[test]
fn disabled_cache_stores_nothing() {
    let logins = LoginCache::new(false);
    insert(&logins, "juliet", 1);
    assert!(!is_cached(&logins, "juliet"));
}
