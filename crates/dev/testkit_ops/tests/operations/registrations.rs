//! Registration approval, and expiry of unapproved accounts and stored IP addresses.

use std::sync::{
    Arc,
    atomic::{AtomicI64, Ordering},
};

use ops::{
    Page,
    accounts::{APPROVAL_TIMEOUT_DAYS, ListRegistrations, ShowAccount, UnlockAccount},
};
use storage::{Clock, Credentials, Lock, NewAccount, NewRegistration, Options, OriginKind, Storage, SystemClock};

use crate::{fixture, local};

const DAY: i64 = 86_400_000_000;

/// A clock that runs a configurable number of days behind the system clock.
#[derive(Default)]
struct DaysAgo(AtomicI64);

impl Clock for DaysAgo {
    fn now(&self) -> jiff::Timestamp {
        storage::time(SystemClock.now().as_microsecond() - self.0.load(Ordering::Relaxed) * DAY)
    }
}

#[tokio::test]
async fn unapproved_accounts_and_old_ip_addresses_expire() {
    let clock = Arc::new(DaysAgo::default());
    let options = Options {
        clock: clock.clone(),
        ..Options::new("sqlite::memory:")
    };
    let storage = Storage::open(&options).await.unwrap();
    let host = storage.hosts().add("one.example").await.unwrap();
    let lock = Lock::pending_approval();
    let no_keys = Credentials::default();
    let days = i64::from(APPROVAL_TIMEOUT_DAYS);
    let registration = NewRegistration {
        address: [192, 0, 2, 1].into(),
        invited_by: None,
        new_account_limits_until: None,
        quota: None,
        reserved_since: storage::time(0),
    };
    for (name, age, is_pending) in [
        ("old", 31, false),
        ("ignored", days + 1, true),
        ("new", days - 1, true),
        ("today", 0, false),
    ] {
        clock.0.store(age, Ordering::Relaxed);
        let new = NewAccount {
            lock: is_pending.then_some(&lock),
            source: OriginKind::OpenRegistration,
            registration: Some(&registration),
            ..NewAccount::new(host, name, &no_keys)
        };
        storage.accounts().add(&new).await.unwrap();
    }
    let fixture = crate::Fixture::from_storage(storage.clone(), clock).await;
    fixture.expire_registrations(&local()).await.unwrap();

    let page = ListRegistrations {
        page: Page::first(10),
        ..ListRegistrations::default()
    };
    let (listed, _) = fixture
        .call(&local(), page)
        .await
        .map(|it| (it.registrations, it.next))
        .unwrap();
    let listed: Vec<_> = listed.iter().map(|it| it.jid.as_str()).collect();
    assert_eq!(listed, ["today@one.example", "new@one.example"]);
    assert_eq!(storage.accounts().find(host, "ignored").await.unwrap(), None);
    let old = fixture
        .call(
            &local(),
            ShowAccount {
                jid: "old@one.example".to_owned(),
            },
        )
        .await
        .unwrap()
        .origin
        .unwrap();
    assert_eq!((old.source, old.address), (OriginKind::OpenRegistration, None));
}

#[tokio::test]
async fn new_account_period_starts_on_approval() {
    let fixture = fixture().await;
    let lock = Lock::pending_approval();
    let no_keys = Credentials::default();
    let host = fixture.storage.hosts().find("one.example").await.unwrap().unwrap();
    let registration = NewRegistration {
        address: [192, 0, 2, 1].into(),
        invited_by: None,
        new_account_limits_until: Some(storage::time(1)),
        quota: None,
        reserved_since: storage::time(0),
    };
    let new = NewAccount {
        lock: Some(&lock),
        source: OriginKind::OpenRegistration,
        registration: Some(&registration),
        ..NewAccount::new(host, "bot", &no_keys)
    };
    fixture.storage.accounts().add(&new).await.unwrap();
    let bot = "bot@one.example";
    fixture
        .call(&local(), UnlockAccount { jid: bot.to_owned() })
        .await
        .unwrap();
    assert_eq!(
        fixture
            .call(&local(), ShowAccount { jid: bot.to_owned() })
            .await
            .unwrap()
            .lock,
        None
    );
    let origin = fixture
        .call(&local(), ShowAccount { jid: bot.to_owned() })
        .await
        .unwrap()
        .origin
        .unwrap();
    assert!(origin.new_account_limits_until.is_some());
}
