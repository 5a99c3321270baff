//! Tests for the cache on a standalone node. See `tests/integration/engine` for the clustered case.

#![allow(clippy::unwrap_used)]

use std::time::Duration;

use i18n::StaticText;

use super::lock::Lock;
use super::{
    CacheDescription, CacheQuery, ClearError, ClusteredCache, Definition, Entries, Table, TableKind, Ttl, WriteResult,
    tables,
};
use crate::state::{CacheId, SizeLimits};

fn cache(caches: &ClusteredCache, kind: TableKind, max_entries: Option<u64>) -> Entries<String, u32> {
    caches.entries(Definition {
        table: Table::new(9, "words", kind),
        limits: SizeLimits {
            entries: max_entries,
            bytes: None,
        },
        description: CacheDescription {
            lifetime: StaticText("for ever"),
            protected_reason: None,
            describe: |key, value| {
                CacheDescription::describe_decoded(key, value, |word: String, number: u32| {
                    (word, format!("number {number}"))
                })
            },
        },
    })
}

async fn take_lock(caches: &ClusteredCache, lease: Duration) -> Option<Lock> {
    let locks = Definition::lock_table_id(CacheId(9));
    Lock::try_acquire(caches, locks, "a".into(), lease).await.unwrap()
}

fn key(text: &str) -> String {
    text.to_owned()
}

#[tokio::test]
async fn put_update_and_remove() {
    for kind in [TableKind::Directory, TableKind::Shared] {
        let words = cache(&ClusteredCache::new(), kind, None);
        let a = key("a");
        assert_eq!(words.get(&a), None);
        for value in [1, 2, 3] {
            assert_eq!(words.put(&a, &value, Ttl::Forever).await, Ok(WriteResult::Done));
            assert_eq!(words.get(&a), Some(value));
        }
        assert_eq!(words.entries()[0].1.is_mine, kind == TableKind::Directory);
        let set = words.update(&a, |_| Some((5, Ttl::Forever))).await;
        assert_eq!(set, Ok(WriteResult::Done));
        // `update` assigned a new stamp, which must not stop `put` from overwriting the entry.
        assert_eq!(words.put(&a, &7, Ttl::Forever).await, Ok(WriteResult::Done));
        let add = |cached: Option<&super::CachedValue<u32>>| {
            Some((cached.map_or(0, |cached| cached.value) + 1, Ttl::Forever))
        };
        words.update(&a, add).await.unwrap();
        words.update(&key("b"), add).await.unwrap();
        assert_eq!((words.get(&a), words.get(&key("b"))), (Some(8), Some(1)));
        assert_eq!(words.remove(&a).await, Ok(WriteResult::Done));
        assert_eq!(words.remove(&a).await, Ok(WriteResult::Stale));
        assert_eq!(words.update(&key("b"), |_| None).await, Ok(WriteResult::Done));
        assert!(words.entries().is_empty());
    }
}

#[tokio::test]
async fn entries_and_locks_expire() {
    let caches = ClusteredCache::new();
    let words = cache(&caches, TableKind::Shared, None);
    let a = key("a");
    let short = Duration::from_millis(30);
    words.put(&a, &1, Ttl::For(short)).await.unwrap();
    let lock = take_lock(&caches, short).await.unwrap();
    assert!(lock.is_held() && words.get(&a) == Some(1));
    assert!(take_lock(&caches, short).await.is_none());
    tokio::time::sleep(short).await;
    assert!(!lock.is_held());
    assert_eq!(
        words.get(&a),
        None,
        "expired entry should be hidden before it is removed"
    );
    assert_eq!(
        words
            .update(&a, |cached| cached.is_none().then_some((2, Ttl::For(short))))
            .await,
        Ok(WriteResult::Done)
    );
    tokio::time::sleep(short).await;
    caches.expire_local();
    assert_eq!(caches.info()[0].size.entries, 0);
    let next = take_lock(&caches, short).await.unwrap();
    assert!(next.token() > lock.token());
    next.release().await.unwrap();
    drop(lock);
    assert!(take_lock(&caches, short).await.is_some());
}

#[tokio::test]
async fn dropping_lock_releases_it() {
    let caches = ClusteredCache::new();
    let lock = take_lock(&caches, Duration::from_secs(60)).await.unwrap();
    assert!(lock.is_held());
    drop(lock);
    tokio::task::yield_now().await;
    assert!(take_lock(&caches, Duration::from_secs(60)).await.is_some());
}

#[tokio::test]
async fn caches_are_listed_with_their_statistics() {
    let caches = ClusteredCache::new();
    let words = cache(&caches, TableKind::Shared, Some(2));
    caches.directory::<()>(tables::SESSIONS, CacheDescription::UNKNOWN, || (1, 0));
    for word in ["one", "two", "three"] {
        words.put(&key(word), &1, Ttl::Forever).await.unwrap();
    }
    assert_eq!((words.get(&key("one")), words.get(&key("two"))), (None, Some(1)));
    let [sessions, words] = caches.info().try_into().unwrap();
    assert_eq!([sessions.name, words.name], ["sessions", "words"]);
    assert_eq!((sessions.hits, sessions.misses, sessions.size.entries), (1, 0, 0));
    assert_eq!((words.hits, words.misses, words.evictions), (1, 1, 1));
    assert_eq!((words.size.entries, words.size.bytes), (2, 4 + 6 + 2));
}

#[tokio::test]
async fn search_filters_and_paginates() {
    let caches = ClusteredCache::new();
    let words = cache(&caches, TableKind::Shared, None);
    for (number, word) in ["one", "two", "three", "four"].into_iter().enumerate() {
        let number = u32::try_from(number).unwrap();
        words.put(&key(word), &number, Ttl::Forever).await.unwrap();
    }
    let expired = Ttl::For(Duration::ZERO);
    words.put(&key("forgotten"), &1, expired).await.unwrap();
    let check = |text: &str, after: &str, limit, total, expected: &[&str]| {
        let search = CacheQuery {
            text: text.into(),
            after: after.into(),
            limit,
        };
        let found = caches.search("words", &search).unwrap();
        let keys: Vec<_> = found.entries.iter().map(|entry| entry.key.as_str()).collect();
        assert_eq!((found.total, keys.as_slice()), (total, expected), "{search:?}");
    };
    check("", "", 9, 4, &["four", "one", "three", "two"]);
    check("", "", 2, 4, &["four", "one"]);
    check("", "one", 2, 4, &["three", "two"]);
    check("number 2", "", 9, 1, &["three"]);
    check("nothing", "", 9, 0, &[]);
    assert_eq!(caches.search("others", &CacheQuery::default()), None);
}

#[tokio::test]
async fn clear_rejects_protected_and_unknown_caches() {
    let caches = ClusteredCache::new();
    let words = cache(&caches, TableKind::Shared, None);
    caches.directory::<()>(tables::SESSIONS, CacheDescription::UNKNOWN, || (0, 0));
    for word in ["one", "two"] {
        words.put(&key(word), &1, Ttl::Forever).await.unwrap();
    }
    assert!(matches!(caches.clear("sessions").await, Err(ClearError::Protected(_))));
    assert_eq!(caches.clear("others").await, Err(ClearError::NotFound));
    assert_eq!(words.entries().len(), 2);
    assert_eq!(caches.clear("words").await, Ok(2));
    assert_eq!(words.entries(), []);
}

#[test]
fn undecodable_bytes_are_never_shown() {
    let words = |key: String, value: u32| (key, value.to_string());
    let (key, value) = CacheDescription::describe_decoded(&[0xff, 0xfe], &[1], words);
    assert_eq!(
        (key.as_str(), value.as_str()),
        ("a key of 2 bytes", "a value of 1 bytes")
    );
}
