//! Checks that admin console queries never scan all accounts. Cost is measured in SQLite virtual machine steps.
#![allow(clippy::unwrap_used)]

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use super::*;
use crate::db::Connection;
use crate::{GroupConfig, Options, RegistrationFilter, Storage};

/// Virtual machine steps per call of the progress handler.
const STEPS: i32 = 100;

/// Inserts accounts with IDs `from..=to`. Every other account has never logged in, and the first few are locked or
/// linked to an authentication backend.
async fn fill(storage: &Storage, host: HostId, [from, to]: [i64; 2]) {
    const ACCOUNTS: &str = "WITH RECURSIVE n(i) AS (SELECT ? UNION ALL SELECT i + 1 FROM n WHERE i < ?) \
        INSERT INTO accounts (id, host_id, localpart, created_at, last_login, locked, in_directory) \
        SELECT i, ?, printf('u%06d', i), i, NULLIF(i % 2 * i, 0), i < 70, i < 90 FROM n";
    const CARDS: &str = "INSERT INTO vcards (account_id, xml) SELECT id, '' FROM accounts WHERE id >= ?";
    const NAMES: &str = "INSERT INTO vcard_names SELECT id, '', '', '', '', 'ann', printf('l%06d', id), '', localpart, \
        '', printf('ann l%06d', id) FROM accounts WHERE id >= ?";
    let accounts = storage.accounts();
    accounts
        .db
        .execute(ACCOUNTS, args![from, to, host.get()])
        .await
        .unwrap();
    for sql in [CARDS, NAMES] {
        accounts.db.execute(sql, args![from]).await.unwrap();
    }
    accounts.store_count(host).await.unwrap();
}

fn filters(group: AccountGroupId) -> Vec<AccountFilter> {
    let changes: [&dyn Fn(&mut AccountFilter); 13] = [
        &|_| {},
        &|f| f.is_locked = true,
        &|f| f.login = Some(LoginFilter::Never),
        &|f| f.login = Some(LoginFilter::NotSince(crate::time(15_000))),
        &|f| f.group = Some(group),
        &|f| f.backend = Some("ldap".to_owned()),
        &|f| f.backend = Some(String::new()),
        &|f| f.only_localparts = Some(vec!["u000007".to_owned()]),
        &|f| f.prefix = "u00001".to_owned(),
        &|f| (f.text, f.is_prefix_search) = ("l00007".to_owned(), true),
        &|f| (f.text, f.is_prefix_search) = ("ann".to_owned(), true),
        &|f| (f.text, f.is_prefix_search) = ("nobody".to_owned(), true),
        &|f| (f.login, f.is_locked) = (Some(LoginFilter::Never), true),
    ];
    let filters = changes.map(|change| {
        let mut filter = AccountFilter::default();
        change(&mut filter);
        filter
    });
    filters.into()
}

/// Runs the admin console's queries and returns the cost of each.
async fn measure(storage: &Storage, host: HostId, group: AccountGroupId, steps: &AtomicU64) -> Vec<(String, u64)> {
    let accounts = storage.accounts();
    let mut costs = Vec::new();
    let mut record = |name: String| costs.push((name, steps.swap(0, Ordering::Relaxed)));
    steps.store(0, Ordering::Relaxed);
    for filter in filters(group) {
        accounts.count_matching(host, &filter).await.unwrap();
        record(format!("count of {filter:?}"));
        for order in [AccountOrder::Name, AccountOrder::Created, AccountOrder::LastLogin] {
            let mut filter = AccountFilter {
                order,
                ..filter.clone()
            };
            for is_descending in [false, true] {
                // The newest accounts never match this filter, so a descending list has to scan past them.
                if is_descending && matches!(filter.login, Some(LoginFilter::NotSince(_))) {
                    continue;
                }
                (filter.is_descending, filter.after) = (is_descending, None);
                let page = accounts.list(host, &filter, 51).await.unwrap();
                filter.after = page.last().map(|last| filter.cursor(last));
                accounts.list(host, &filter, 51).await.unwrap();
                record(format!("two pages of {filter:?}"));
            }
        }
    }
    accounts.recent_count(host).await.unwrap();
    record("number of accounts".to_owned());
    accounts.count_locked(host).await.unwrap();
    record("number of locked accounts".to_owned());
    storage.groups().members(group, "", "", 51).await.unwrap();
    record("members".to_owned());
    storage
        .failed_logins()
        .count_last_hour(Some(host), storage.now())
        .await
        .unwrap();
    record("failed logins".to_owned());
    storage.administrators().list().await.unwrap();
    record("administrators".to_owned());
    for only in [None, Some(host)] {
        let filter = RegistrationFilter {
            host: only,
            ..RegistrationFilter::default()
        };
        accounts.registrations(&filter, 51).await.unwrap();
        record(format!("{filter:?}"));
    }
    storage.files().usage(host).await.unwrap();
    record("file usage".to_owned());
    storage
        .files()
        .list(host, &crate::FileFilter::default(), 51)
        .await
        .unwrap();
    record("files".to_owned());
    costs
}

#[tokio::test]
async fn page_cost_does_not_grow_with_account_count() {
    let storage = Storage::open(&Options::new("sqlite::memory:")).await.unwrap();
    let host = storage.hosts().add("example.org").await.unwrap();
    fill(&storage, host, [1, 25_000]).await;
    let groups = storage.groups();
    groups.create(host, "staff", &GroupConfig::default()).await.unwrap();
    let group = groups.get(host, "staff").await.unwrap().unwrap().id;
    groups
        .add_members(group, &[7, 8, 24_000].map(AccountId::new))
        .await
        .unwrap();

    let steps = Arc::new(AtomicU64::new(0));
    let mut pooled = storage.accounts().db.pool.acquire().await.unwrap();
    let Connection::Sqlite(connection) = pooled.connection() else {
        unreachable!("the database is SQLite")
    };
    let counter = Arc::clone(&steps);
    connection
        .lock_handle()
        .await
        .unwrap()
        .set_progress_handler(STEPS, move || {
            counter.fetch_add(1, Ordering::Relaxed);
            true
        });
    drop(pooled);

    let before = measure(&storage, host, group, &steps).await;
    fill(&storage, host, [25_001, 100_000]).await;
    let after = measure(&storage, host, group, &steps).await;
    assert!(before[0].1 > 100, "progress handler should count steps");
    // Costs are in units of `STEPS`, so scanning the 75,000 new accounts would add at least 750.
    let grown: Vec<_> = before
        .iter()
        .zip(&after)
        .filter(|(before, after)| after.1 > before.1 + 100)
        .collect();
    assert!(grown.is_empty(), "{grown:#?}");
    assert_eq!(storage.accounts().recent_count(host).await.unwrap(), 100_000);
}
