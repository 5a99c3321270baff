//! Message archives (MAM): pagination, full-text search, retention and user preferences.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use sqlx::{Connection, Executor, MySqlConnection, PgConnection, Row, SqliteConnection};
use storage::{
    AccountId, ArchiveFilter, ArchiveLimitOverrides, ArchiveLimits, ArchivePreferences, ArchiveRule, Conversation,
    LogDirection, LogId, LogOwner, PageEnd, SearchTerms, StoredMessage,
};
use testkit::databases::Kind;

use crate::Fixture;
use crate::fixture::{SECOND, START};
use crate::log::{append, archived, delivered, plan};

on_every_database!(
    archive_is_paged_from_either_end,
    catch_up_equals_anchor_check_and_page,
    archive_is_filtered_by_peer,
    archive_contains_only_owners_messages,
    page_query_uses_index_without_sorting,
    message_count_is_capped,
    last_delivered_message_is_tracked,
    search_matches_words_and_prefixes,
    index_finds_cjk_substrings_and_emoji,
    new_messages_become_searchable_after_indexing,
    backdated_message_is_searchable_after_failed_attempt,
    deleted_messages_are_not_found,
    index_deletion_does_not_scan_other_archives,
    retraction_replaces_message_with_tombstone,
    concurrent_retraction_and_deletion_do_not_deadlock,
    retention_removes_old_messages,
    retention_batches_deletes_across_accounts,
    message_limit_keeps_newest_messages,
    account_limits_override_host_limits,
    deleting_archive_keeps_undelivered_messages,
    setting_preferences_replaces_all_rules,
    trimming_evicts_oldest_messages_of_heaviest_strangers,
    stranger_messages_do_not_evict_other_history,
    lookup_by_name_scans_each_message_once,
);

const DAY: i64 = 86_400 * SECOND;

/// Builds a delivered, archived message from the JID `from`.
fn archived_message(fx: &Fixture, account: AccountId, from: &str, text: &str) -> StoredMessage {
    let (peer, resource) = from.split_once('/').unwrap_or((from, ""));
    delivered(archived(StoredMessage {
        peer: peer.to_owned(),
        peer_resource: resource.to_owned(),
        ..fx.message(account, text)
    }))
}

/// Returns the IDs in one page of matching messages, oldest first.
async fn page(
    fx: &Fixture,
    owner: impl Into<LogOwner>,
    filter: &ArchiveFilter,
    end: PageEnd,
    limit: u32,
) -> Vec<LogId> {
    let log = fx.storage.log();
    let rows = log.archived_messages(owner.into(), filter, end, limit).await.unwrap();
    ids(&rows)
}

async fn archived_ids(fx: &Fixture, owner: impl Into<LogOwner>) -> Vec<LogId> {
    page(fx, owner, &ArchiveFilter::default(), PageEnd::Oldest, 10_000).await
}

fn ids(rows: &[StoredMessage]) -> Vec<LogId> {
    rows.iter().map(|row| row.id).collect()
}

async fn archive_is_paged_from_either_end(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let rows: Vec<_> = (0..7)
        .map(|index| archived_message(&fx, juliet, "romeo@montague.example", &index.to_string()))
        .collect();
    append(&fx, &rows).await;
    let known = ids(&rows);
    let log = fx.storage.log();
    let first = log
        .archived_messages(juliet.into(), &ArchiveFilter::default(), PageEnd::Oldest, 3)
        .await
        .unwrap();
    assert_eq!(first, rows[..3]);
    let between = |after: Option<usize>, before: Option<usize>| ArchiveFilter {
        after: after.map(|index| known[index]),
        before: before.map(|index| known[index]),
        ..ArchiveFilter::default()
    };
    for (filter, end, limit, expected) in [
        (between(None, None), PageEnd::Newest, 3, 4..7),
        (between(Some(2), None), PageEnd::Oldest, 2, 3..5),
        (between(Some(2), None), PageEnd::Newest, 2, 5..7),
        (between(None, Some(4)), PageEnd::Newest, 2, 2..4),
        (between(Some(1), Some(4)), PageEnd::Oldest, 100, 2..4),
        (between(Some(3), Some(4)), PageEnd::Oldest, 100, 0..0),
        (between(Some(6), None), PageEnd::Newest, 100, 0..0),
    ] {
        let found = page(&fx, juliet, &filter, end, limit).await;
        assert_eq!(found, known[expected], "{filter:?} {end:?}");
    }
}

async fn catch_up_equals_anchor_check_and_page(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let log = fx.storage.log();
    let mut rows = Vec::new();
    let mut anchors = vec![LogId::MIN, LogId::from_raw(i64::MAX)];
    for peer in ["romeo@localhost", "paris@localhost", "romeo@localhost"] {
        rows.push(archived_message(&fx, juliet, peer, "hers"));
        rows.push(archived_message(&fx, nurse, peer, "another account's"));
        // Delivered, but never committed.
        anchors.push(log.next_id());
    }
    append(&fx, &rows).await;
    anchors.extend(ids(&rows));

    let mut rejected = BTreeSet::new();
    for anchor in anchors {
        for (peer, limit) in [None, Some("romeo@localhost")]
            .into_iter()
            .flat_map(|peer| [(peer, 1), (peer, 2), (peer, 9)])
        {
            let filter = ArchiveFilter {
                after: Some(anchor),
                peer: peer.map(str::to_owned),
                ..ArchiveFilter::default()
            };
            let page = log.archived_page(juliet.into(), &filter, PageEnd::Oldest, limit).await;
            let is_anchor = log.is_catch_up_anchor(juliet.into(), anchor).await.unwrap();
            let found = log.catch_up_page(juliet.into(), &filter, limit).await.unwrap();
            assert_eq!(found, is_anchor.then_some(page.unwrap()), "{filter:?} {limit}");
            if !is_anchor {
                rejected.insert(anchor);
            }
        }
    }
    assert_eq!(rejected.len(), 5, "the other account's IDs and both extremes");
}

async fn archive_is_filtered_by_peer(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let from = [
        "romeo@localhost/a",
        "romeo@localhost/b",
        "nurse@localhost",
        "romeo@localhost/a",
    ];
    let mut rows: Vec<_> = from.map(|from| archived_message(&fx, juliet, from, "hi")).into();
    rows.push(StoredMessage {
        direction: LogDirection::Sent,
        ..archived_message(&fx, juliet, "romeo@localhost", "my answer")
    });
    append(&fx, &rows).await;
    let known = ids(&rows);
    let by_peer = |peer: &str, resource: Option<&str>| ArchiveFilter {
        peer: Some(peer.to_owned()),
        peer_resource: resource.map(str::to_owned),
        ..ArchiveFilter::default()
    };
    for (filter, expected) in [
        (by_peer("romeo@localhost", None), &[0, 1, 3, 4][..]),
        (by_peer("romeo@localhost", Some("a")), &[0, 3]),
        (by_peer("romeo@localhost", Some("A")), &[]),
        (by_peer("Romeo@localhost", None), &[]),
        (by_peer("nurse@localhost", None), &[2]),
        (by_peer("nurse", None), &[]),
    ] {
        let expected: Vec<_> = expected.iter().map(|index| known[*index]).collect();
        for end in [PageEnd::Oldest, PageEnd::Newest] {
            assert_eq!(page(&fx, juliet, &filter, end, 100).await, expected, "{filter:?}");
        }
    }
    let newest = page(&fx, juliet, &by_peer("romeo@localhost", None), PageEnd::Newest, 2).await;
    assert_eq!(newest, known[3..]);
}

async fn archive_contains_only_owners_messages(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let room = LogOwner::Room(juliet.get());
    let to_room = StoredMessage {
        owner: room,
        ..archived_message(&fx, juliet, "romeo@localhost", "to all")
    };
    let expired = StoredMessage {
        expires_at: Some(storage::time(START)),
        ..archived_message(&fx, juliet, "romeo@localhost", "too late")
    };
    let rows = [
        archived_message(&fx, juliet, "romeo@localhost", "to juliet"),
        archived_message(&fx, nurse, "romeo@localhost", "to the nurse"),
        to_room,
        archived(fx.message(juliet, "not read yet")),
        fx.message(juliet, "not for the archive"),
        expired,
    ];
    append(&fx, &rows).await;
    let known = ids(&rows);
    assert_eq!(archived_ids(&fx, juliet).await, [known[0], known[3]]);
    assert_eq!(archived_ids(&fx, nurse).await, [known[1]]);
    assert_eq!(archived_ids(&fx, room).await, [known[2]]);
}

/// Checks the query plans for the statements behind `Log::archived_messages`.
async fn page_query_uses_index_without_sorting(fx: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..20 {
        accounts.push(fx.account(&format!("guest-{number:02}")).await);
    }
    let rows: Vec<_> = (0..4_000)
        .map(|number| {
            let peer = format!("friend-{}@localhost", number / 20 % 5);
            archived_message(&fx, accounts[number % 20], &peer, "long ago")
        })
        .collect();
    append(&fx, &rows).await;
    for (peer, index) in [
        ("", "message_log_archive"),
        ("AND peer = 'friend-3@localhost'", "message_log_by_peer"),
    ] {
        let hint = match fx.kind {
            Kind::Mysql => format!("FORCE INDEX ({index})"),
            Kind::Sqlite | Kind::Postgres => String::new(),
        };
        let select = format!(
            "SELECT id, stanza FROM message_log {hint} WHERE owner_kind = 0 AND owner_id = {} AND archived = 1 {peer} \
             AND id > -1 AND id < {} AND (expires_at IS NULL OR expires_at > {START}) ORDER BY id DESC LIMIT 10",
            accounts[7].get(),
            i64::MAX
        );
        let plan = plan(&fx, &select).await;
        assert!(plan.contains(index), "{plan}");
        for sort_marker in ["TEMP B-TREE", "filesort", "Sort"] {
            assert!(!plan.contains(sort_marker), "{plan}");
        }
    }
}

async fn message_count_is_capped(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let rows: Vec<_> = (0..5)
        .map(|number| {
            archived_message(
                &fx,
                juliet,
                if number < 3 {
                    "romeo@localhost"
                } else {
                    "nurse@localhost"
                },
                "hi",
            )
        })
        .collect();
    append(&fx, &rows).await;
    let romeo = ArchiveFilter {
        peer: Some("romeo@localhost".to_owned()),
        ..ArchiveFilter::default()
    };
    for (filter, max, expected) in [
        (ArchiveFilter::default(), 100, 5),
        (ArchiveFilter::default(), 4, 4),
        (romeo.clone(), 100, 3),
        (romeo, 2, 2),
    ] {
        let count = fx.storage.log().count_archived(juliet.into(), &filter, max).await;
        assert_eq!(count.unwrap(), expected, "{filter:?} {max}");
    }
}

async fn last_delivered_message_is_tracked(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let last_delivered = async || log.archive_ends(juliet.into()).await.unwrap()?.last_delivered;
    assert_eq!(last_delivered().await, None);
    let rows = ["one", "two", "three"].map(|text| archived(fx.message(juliet, text)));
    append(&fx, &rows).await;
    assert_eq!(last_delivered().await, None);
    log.acknowledge(juliet, [rows[1].id]);
    assert_eq!(last_delivered().await, Some(rows[1].id));
}

fn body_text(stanza: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(stanza).unwrap();
    let (_, body) = text.split_once("<body>")?;
    Some(body.split_once("</body>")?.0.to_owned())
}

/// Searches the archive for `text` and returns the positions of the matches in `rows`.
async fn search_hits(fx: &Fixture, owner: AccountId, rows: &[StoredMessage], text: &str) -> Vec<usize> {
    let log = fx.storage.log();
    let found = log
        .search(
            owner.into(),
            &ArchiveFilter::default(),
            &SearchTerms::parse(text),
            PageEnd::Newest,
            100,
        )
        .await
        .unwrap()
        .rows;
    let index = |found: &StoredMessage| rows.iter().position(|row| row == found).unwrap();
    found.iter().map(index).collect()
}

async fn search_matches_words_and_prefixes(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let texts = [
        "Wherefore art thou Romeo?",
        "the party is at 7pm, in the Straße",
        "AN IT OR A THE",
        "今天晚上",
        "Привет, Ромео",
    ];
    let mut rows: Vec<_> = texts
        .map(|text| archived_message(&fx, juliet, "romeo@localhost", text))
        .into();
    rows.push(archived_message(&fx, nurse, "romeo@localhost", "Romeo and the nurse"));
    rows.push(StoredMessage {
        stanza: "<message/>".into(),
        ..archived_message(&fx, juliet, "romeo@localhost", "")
    });
    append(&fx, &rows).await;
    assert!(fx.storage.log().update_search_index(body_text, 1_000).await.unwrap());
    for (text, expected) in [
        ("romeo", &[0][..]),
        ("ROMEO thou", &[0]),
        ("thou party", &[]),
        ("where", &[0]),
        ("herefore", &[]),
        ("ar", &[]),
        ("the", &[1, 2]),
        ("it", &[2]),
        ("7pm", &[1]),
        ("straße", &[1]),
        ("strasse", &[]),
        ("晚", &[3]),
        ("ромео", &[4]),
        ("Ром", &[4]),
        ("nurse", &[]),
        ("", &[]),
        ("?!", &[]),
        ("o_0", &[]),
        ("\" OR * ' ) + -the ~ <", &[2]),
    ] {
        assert_eq!(search_hits(&fx, juliet, &rows, text).await, expected, "{text}");
    }
    assert_eq!(search_hits(&fx, nurse, &rows, "romeo").await, [5]);
    let filter = |after: usize, peer: &str| ArchiveFilter {
        after: Some(rows[after].id),
        peer: Some(peer.to_owned()),
        ..ArchiveFilter::default()
    };
    for (filter, expected) in [
        (filter(0, "romeo@localhost"), &rows[1..3]),
        (filter(1, "romeo@localhost"), &rows[2..3]),
        (filter(0, "nurse@localhost"), &[]),
    ] {
        let log = fx.storage.log();
        let the = SearchTerms::parse("the");
        let found = log.search(juliet.into(), &filter, &the, PageEnd::Oldest, 100).await;
        assert_eq!(found.unwrap().rows, expected, "{filter:?}");
    }
}

async fn index_finds_cjk_substrings_and_emoji(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    // Together, these exceed the size of one indexing batch.
    let long: String = ('\u{5000}'..'\u{5f00}').chain("结尾".chars()).collect();
    let texts = ["去上海出差", "海上的风", "주간회의실에서", "ok👍🏽", "新iPhone手机"];
    let rows: Vec<_> = std::iter::repeat_n(long.as_str(), 20)
        .chain(texts)
        .map(|text| archived_message(&fx, juliet, "romeo@localhost", text))
        .collect();
    append(&fx, &rows).await;
    assert!(fx.storage.log().update_search_index(body_text, 1_000).await.unwrap());
    for (text, expected) in [
        ("上海", &[20][..]),
        ("海", &[20, 21]),
        ("风", &[21]),
        ("海 上海", &[20]),
        ("회의", &[22]),
        ("👍", &[23]),
        ("iphone手机", &[24]),
        ("手机 iph", &[24]),
    ] {
        assert_eq!(search_hits(&fx, juliet, &rows, text).await, expected, "{text}");
    }
    assert!(search_hits(&fx, juliet, &rows, "结尾").await.contains(&0));
}

async fn new_messages_become_searchable_after_indexing(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let mut rows: Vec<_> = (0..120)
        .map(|number| archived_message(&fx, juliet, "romeo@localhost", &format!("number{number}")))
        .collect();
    append(&fx, &rows).await;
    assert!(
        !log.update_search_index(body_text, 60).await.unwrap(),
        "some messages should remain unindexed"
    );
    assert_eq!(search_hits(&fx, juliet, &rows, "number0").await, [0]);
    assert!(search_hits(&fx, juliet, &rows, "number119").await.is_empty());
    assert!(log.update_search_index(body_text, 1_000).await.unwrap());
    assert_eq!(search_hits(&fx, juliet, &rows, "number119").await, [119]);

    // Another node commits a message shortly after others with higher IDs.
    let late = StoredMessage {
        id: LogId::from_raw(rows[50].id.raw() + 1),
        ..archived_message(&fx, juliet, "romeo@localhost", "late")
    };
    rows.push(late);
    append(&fx, &rows[120..]).await;
    assert!(log.update_search_index(body_text, 1_000).await.unwrap());
    assert_eq!(search_hits(&fx, juliet, &rows, "late").await, [120]);

    // Imported messages can be arbitrarily old.
    let imported = StoredMessage {
        id: LogId::first_at(storage::time(START - DAY)),
        ..archived_message(&fx, juliet, "romeo@localhost", "imported")
    };
    log.add_backdated(vec![imported.clone()]).await.unwrap();
    assert!(log.update_search_index(body_text, 1_000).await.unwrap());
    rows.push(imported);
    assert_eq!(search_hits(&fx, juliet, &rows, "imported").await, [121]);

    // One node's clock was briefly a year ahead.
    let present = archived_message(&fx, juliet, "romeo@localhost", "present");
    let ahead = StoredMessage {
        id: LogId::first_at(storage::time(START + 365 * DAY)),
        ..archived_message(&fx, juliet, "romeo@localhost", "ahead")
    };
    for row in [ahead, present] {
        append(&fx, std::slice::from_ref(&row)).await;
        rows.push(row);
        assert!(log.update_search_index(body_text, 1_000).await.unwrap());
    }
    assert_eq!(search_hits(&fx, juliet, &rows, "present").await, [123]);
}

async fn backdated_message_is_searchable_after_failed_attempt(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    append(&fx, &[archived_message(&fx, juliet, "romeo@localhost", "recent")]).await;
    assert!(log.update_search_index(body_text, 1_000).await.unwrap());
    let rows = [StoredMessage {
        id: LogId::first_at(storage::time(START - DAY)),
        ..archived_message(&fx, juliet, "romeo@localhost", "imported")
    }];

    // Without this table, messages can be inserted but the indexes cannot be rewound.
    let hide = "ALTER TABLE message_names RENAME TO hidden_names";
    fx.database.execute(hide).await.unwrap();
    assert!(log.add_backdated(rows.to_vec()).await.is_err());
    let restore = "ALTER TABLE hidden_names RENAME TO message_names";
    fx.database.execute(restore).await.unwrap();

    let is_new = log.add_backdated(rows.to_vec()).await.unwrap();
    assert!(log.update_search_index(body_text, 1_000).await.unwrap());
    assert_eq!(search_hits(&fx, juliet, &rows, "imported").await, [0]);
    assert_eq!(is_new, [true], "the failed attempt should add nothing");
}

/// Returns the number of messages in the search index.
async fn indexed_count(fx: &Fixture) -> i64 {
    const COUNT: &str = "SELECT COUNT(*) FROM message_words";
    let url = fx.database.url();
    match fx.kind {
        Kind::Sqlite => {
            let mut connection = SqliteConnection::connect(url).await.unwrap();
            connection.fetch_one(COUNT).await.unwrap().get(0)
        }
        Kind::Postgres => {
            let mut connection = PgConnection::connect(url).await.unwrap();
            connection.fetch_one(COUNT).await.unwrap().get(0)
        }
        Kind::Mysql => {
            let mut connection = MySqlConnection::connect(url).await.unwrap();
            connection.fetch_one(COUNT).await.unwrap().get(0)
        }
    }
}

async fn deleted_messages_are_not_found(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let rows = [
        archived_message(&fx, juliet, "romeo@localhost", "early"),
        archived(fx.message(juliet, "early, and not read yet")),
        archived_message(&fx, juliet, "romeo@localhost", "late"),
    ];
    append(&fx, &rows).await;
    log.update_search_index(body_text, 1_000).await.unwrap();
    assert_eq!(log.delete_archived(juliet.into(), Some(rows[2].id)).await.unwrap(), 1);
    assert!(search_hits(&fx, juliet, &rows, "early").await.is_empty());
    assert_eq!(search_hits(&fx, juliet, &rows, "late").await, [2]);
    assert_eq!(indexed_count(&fx).await, 1);
    fx.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(indexed_count(&fx).await, 0);

    let nurse = fx.account("nurse").await;
    let expiring = StoredMessage {
        expires_at: Some(storage::time(START + DAY)),
        ..archived_message(&fx, nurse, "romeo@localhost", "for a day")
    };
    append(
        &fx,
        &[expiring, archived_message(&fx, nurse, "romeo@localhost", "for ever")],
    )
    .await;
    log.update_search_index(body_text, 1_000).await.unwrap();
    fx.time.advance(2 * DAY);
    assert_eq!(log.delete_expired().await.unwrap(), 1);
    assert_eq!(indexed_count(&fx).await, 1);
}

/// Checks the query plan of the MySQL-specific statement that deletes search index entries. The other databases need no
/// special handling.
async fn index_deletion_does_not_scan_other_archives(fx: Fixture) {
    if fx.kind != Kind::Mysql {
        return;
    }
    let mut accounts = Vec::new();
    for number in 0..20 {
        accounts.push(fx.account(&format!("guest-{number:02}")).await);
    }
    let rows: Vec<_> = (0..1_000)
        .map(|number| archived_message(&fx, accounts[number % 20], "romeo@localhost", "hi"))
        .collect();
    append(&fx, &rows).await;
    assert!(fx.storage.log().update_search_index(body_text, 10_000).await.unwrap());
    let delete = format!(
        "DELETE w FROM message_words w JOIN message_log m ON m.id = w.id WHERE m.owner_kind = 0 AND m.owner_id = {} \
         AND m.archived = 1 AND m.id <= {}",
        accounts[7].get(),
        i64::MAX
    );
    let plan = plan(&fx, &delete).await;
    assert!(plan.starts_with("message_log_"), "{plan}");
}

async fn retraction_replaces_message_with_tombstone(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let log = fx.storage.log();
    let rows = ["a secret", "no secret"].map(|text| archived_message(&fx, juliet, "romeo@localhost", text));
    append(&fx, &rows).await;
    log.update_search_index(body_text, 1_000).await.unwrap();
    let id = rows[0].id;
    let tombstone = b"<message><retracted/></message>";
    assert!(
        !log.replace_archived(nurse.into(), id, tombstone).await.unwrap(),
        "the message belongs to another account"
    );
    assert_eq!(search_hits(&fx, juliet, &rows, "secret").await, [0, 1]);
    assert!(log.replace_archived(juliet.into(), id, tombstone).await.unwrap());
    assert_eq!(search_hits(&fx, juliet, &rows, "secret").await, [1]);
    let replaced = StoredMessage {
        stanza: tombstone.to_vec().into(),
        ..rows[0].clone()
    };
    assert_eq!(log.get(juliet.into(), id).await.unwrap(), Some(replaced));
}

/// Both operations modify the message and the search index, and must not deadlock.
async fn concurrent_retraction_and_deletion_do_not_deadlock(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    for _ in 0..30 {
        let row = archived_message(&fx, juliet, "romeo@localhost", "oops");
        append(&fx, std::slice::from_ref(&row)).await;
        let (replaced, deleted) = tokio::join!(
            log.replace_archived(juliet.into(), row.id, b"<message/>"),
            log.delete_archived(juliet.into(), None)
        );
        replaced.unwrap();
        assert_eq!(deleted.unwrap(), 1);
    }
}

async fn retention_removes_old_messages(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let early = [
        archived_message(&fx, juliet, "romeo@localhost", "early"),
        archived(fx.message(juliet, "early, and not read yet")),
        fx.message(juliet, "not for the archive"),
    ];
    fx.time.advance(2 * DAY);
    let late = archived_message(&fx, juliet, "romeo@localhost", "late");
    append(&fx, &early).await;
    append(&fx, std::slice::from_ref(&late)).await;
    let limits = |max_days| ArchiveLimits {
        max_days,
        max_messages: 0,
    };
    for keeps_all in [0, 3, u32::MAX] {
        assert_eq!(log.apply_archive_limits(limits(keeps_all)).await.unwrap(), 0);
        assert_eq!(archived_ids(&fx, juliet).await, [early[0].id, early[1].id, late.id]);
    }
    assert_eq!(log.apply_archive_limits(limits(1)).await.unwrap(), 1);
    assert_eq!(archived_ids(&fx, juliet).await, [late.id]);
    let pending = ids(&fx.undelivered(juliet).await);
    assert_eq!(
        pending,
        [early[1].id, early[2].id],
        "undelivered messages should stay queued"
    );
    log.acknowledge(juliet, pending);
    assert_eq!(log.get(juliet.into(), early[1].id).await.unwrap(), None);
}

async fn retention_batches_deletes_across_accounts(fx: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..100 {
        accounts.push(fx.account(&format!("user{number}")).await);
    }
    let keep_forever = ArchiveLimitOverrides {
        max_days: Some(0),
        max_messages: None,
    };
    fx.storage
        .archives()
        .set_account_limits(accounts[0], keep_forever)
        .await
        .unwrap();
    let one_each = || {
        accounts
            .iter()
            .map(|account| archived_message(&fx, *account, "romeo@localhost", "hi"))
    };
    append(&fx, &(0..45).flat_map(|_| one_each()).collect::<Vec<_>>()).await;
    fx.time.advance(2 * DAY);
    let late: Vec<_> = one_each().collect();
    append(&fx, &late).await;

    // A zero threshold makes the slow query log count every statement.
    fx.storage.diagnostics().set_slow_millis(0);
    let limits = ArchiveLimits {
        max_days: 1,
        max_messages: 0,
    };
    assert_eq!(fx.storage.log().apply_archive_limits(limits).await.unwrap(), 99 * 45);
    let counted = fx.storage.diagnostics().run().await.slow_statements;
    let log_statements = counted.iter().filter(|it| it.statement.contains("message_log"));
    let statements: u64 = log_statements.map(|it| it.count).sum();
    assert!((3..50).contains(&statements), "{statements} statements");
    assert_eq!(archived_ids(&fx, accounts[0]).await.len(), 46);
    assert_eq!(archived_ids(&fx, accounts[1]).await, [late[1].id]);
}

async fn message_limit_keeps_newest_messages(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let log = fx.storage.log();
    let rows: Vec<_> = (0..1_300)
        .map(|_| archived_message(&fx, juliet, "romeo@localhost", "hi"))
        .collect();
    append(&fx, &rows).await;
    append(&fx, &[archived_message(&fx, nurse, "romeo@localhost", "hi")]).await;
    let limits = |max_messages| ArchiveLimits {
        max_days: 0,
        max_messages,
    };
    assert_eq!(log.apply_archive_limits(limits(1_300)).await.unwrap(), 0);
    assert_eq!(log.apply_archive_limits(limits(2)).await.unwrap(), 1_298);
    assert_eq!(archived_ids(&fx, juliet).await, ids(&rows[1_298..]));
    assert_eq!(archived_ids(&fx, nurse).await.len(), 1);
}

async fn account_limits_override_host_limits(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let archives = fx.storage.archives();
    let none = ArchiveLimitOverrides::default();
    assert_eq!(archives.account_limits(juliet).await.unwrap(), none);
    assert_eq!(archives.host_limits(fx.host).await.unwrap(), none);
    let host_limits = ArchiveLimitOverrides {
        max_days: None,
        max_messages: Some(2),
    };
    let juliet_limits = ArchiveLimitOverrides {
        max_days: Some(0),
        max_messages: Some(1),
    };
    for _ in 0..2 {
        archives.set_host_limits(fx.host, host_limits).await.unwrap();
        archives.set_account_limits(juliet, juliet_limits).await.unwrap();
    }
    assert_eq!(archives.account_limits(juliet).await.unwrap(), juliet_limits);
    assert_eq!(archives.host_limits(fx.host).await.unwrap(), host_limits);

    let rows: Vec<_> = (0..8)
        .map(|number| {
            archived_message(
                &fx,
                if number % 2 == 0 { juliet } else { nurse },
                "romeo@localhost",
                "hi",
            )
        })
        .collect();
    append(&fx, &rows).await;
    let defaults = ArchiveLimits {
        max_days: 1,
        max_messages: 3,
    };
    assert_eq!(fx.storage.log().apply_archive_limits(defaults).await.unwrap(), 5);
    assert_eq!(archived_ids(&fx, juliet).await, [rows[6].id]);
    assert_eq!(archived_ids(&fx, nurse).await, [rows[5].id, rows[7].id]);
    // The default age limit applies to the nurse, but Juliet's override disables it.
    fx.time.advance(2 * DAY);
    assert_eq!(fx.storage.log().apply_archive_limits(defaults).await.unwrap(), 2);
    assert_eq!(archived_ids(&fx, juliet).await, [rows[6].id]);
    assert_eq!(archived_ids(&fx, nurse).await, []);
}

async fn deleting_archive_keeps_undelivered_messages(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let log = fx.storage.log();
    let rows = [
        archived_message(&fx, juliet, "romeo@localhost", "read"),
        archived(fx.message(juliet, "not read yet")),
        archived_message(&fx, nurse, "romeo@localhost", "of another"),
    ];
    append(&fx, &rows).await;
    assert_eq!(log.delete_archived(juliet.into(), None).await.unwrap(), 1);
    assert_eq!(archived_ids(&fx, juliet).await, []);
    assert_eq!(ids(&fx.undelivered(juliet).await), [rows[1].id]);
    assert_eq!(archived_ids(&fx, nurse).await, [rows[2].id]);
}

async fn setting_preferences_replaces_all_rules(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let archives = fx.storage.archives();
    let stored = async |account| fx.storage.accounts().profile(account).await.unwrap().archive;
    assert_eq!(stored(juliet).await, None);
    let list = |jids: &[&str]| jids.iter().map(|jid| (*jid).to_owned()).collect();
    let first = ArchivePreferences {
        default: ArchiveRule::Roster,
        always: list(&["romeo@localhost", "nurse@localhost"]),
        never: list(&["paris@localhost", "paris@localhost/Street"]),
    };
    let second = ArchivePreferences {
        default: ArchiveRule::Never,
        ..ArchivePreferences::default()
    };
    for preferences in [first, second] {
        archives.set_preferences(juliet, &preferences).await.unwrap();
        assert_eq!(stored(juliet).await, Some(preferences));
    }
    assert_eq!(stored(nurse).await, None);
}

/// Builds `count` messages from one sender, each counting as 1,000 bytes toward the quota. Passing an `origin` marks
/// the sender as a stranger.
fn kilobyte_messages(
    fx: &Fixture,
    account: AccountId,
    from: &str,
    origin: Option<&str>,
    count: usize,
) -> Vec<StoredMessage> {
    let row = |_| StoredMessage {
        stanza: vec![b'x'; 488].into(),
        stranger_origin: origin.map(str::to_owned),
        ..archived_message(fx, account, from, "")
    };
    (0..count).map(row).collect()
}

async fn trimming_evicts_oldest_messages_of_heaviest_strangers(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    let log = fx.storage.log();
    let colleague = kilobyte_messages(&fx, juliet, "new@partner.example", Some("partner.example"), 2);
    let friend = kilobyte_messages(&fx, juliet, "friend@spam.example", Some("spam.example"), 1);
    let mut spam = kilobyte_messages(&fx, juliet, "x@a.spam.example", Some("spam.example"), 300);
    spam[0].is_delivered = false;
    let junk = kilobyte_messages(&fx, juliet, "x@junk.example", Some("junk.example"), 30);
    let nurse_spam = kilobyte_messages(&fx, nurse, "x@spam.example", Some("spam.example"), 30);
    append(&fx, &[&colleague[..], &friend, &spam, &junk, &nurse_spam].concat()).await;
    let is_known = |peer: &str| peer == "friend@spam.example";
    for (bounds, kept) in [((100_000, 20_000), 20), ((12_000, 20_000), 5)] {
        let mut trimmed = log
            .trim_stranger_messages(juliet.into(), bounds, &is_known)
            .await
            .unwrap();
        trimmed.sort();
        assert_eq!(trimmed, ["junk.example", "spam.example"]);
        let expected = [&colleague[..], &friend, &spam[300 - kept..], &junk[30 - kept..]].concat();
        assert_eq!(archived_ids(&fx, juliet).await, ids(&expected));
    }
    assert_eq!(
        ids(&fx.undelivered(juliet).await),
        [spam[0].id],
        "undelivered message should stay queued"
    );
    assert_eq!(log.get(juliet.into(), spam[1].id).await.unwrap(), None);
    assert_eq!(archived_ids(&fx, nurse).await, ids(&nurse_spam));
}

async fn stranger_messages_do_not_evict_other_history(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let history = kilobyte_messages(&fx, juliet, "romeo@montague.example", None, 600);
    let spam = kilobyte_messages(&fx, juliet, "x@spam.example", Some("spam.example"), 50);
    append(&fx, &[&history[..], &spam].concat()).await;
    let limits = ArchiveLimits {
        max_days: 0,
        max_messages: 590,
    };
    assert_eq!(log.apply_archive_limits(limits).await.unwrap(), 10);
    assert_eq!(log.trim_archive(juliet.into(), 590_000).await.unwrap(), 0);
    assert_eq!(log.trim_archive(juliet.into(), 550_500).await.unwrap(), 40);
    assert_eq!(archived_ids(&fx, juliet).await, ids(&[&history[50..], &spam].concat()));
    log.delete_archived(juliet.into(), None).await.unwrap();
    let trimmed = log
        .trim_stranger_messages(juliet.into(), (0, 0), &|_| false)
        .await
        .unwrap();
    assert!(trimmed.is_empty(), "deleted messages should no longer count");
}

async fn lookup_by_name_scans_each_message_once(fx: Fixture) {
    const ROMEO: &str = "romeo@montague.example";
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let named = |from: &str, name: usize| StoredMessage {
        stanza: name.to_string().into(),
        ..archived_message(&fx, juliet, from, "")
    };
    let rows: Vec<_> = (0..300).map(|name| named(ROMEO, name)).collect();
    append(&fx, &[&rows[..], &[named("tybalt@capulet.example", 1000)]].concat()).await;
    let scanned = AtomicUsize::new(0);
    let name_of = |row: &StoredMessage| {
        scanned.fetch_add(1, Ordering::Relaxed);
        String::from_utf8_lossy(&row.stanza).into_owned()
    };
    // Returns the matching message's ID and the number of messages that the lookup scanned.
    let find = async |name: &str| {
        let conversation = Conversation {
            owner: juliet.into(),
            peer: ROMEO,
            end: log.next_id(),
            extract_sender_id: &name_of,
        };
        let found = log
            .find_by_sender_id(&conversation, name, conversation.end)
            .await
            .unwrap();
        (found.map(|row| row.id), scanned.swap(0, Ordering::Relaxed))
    };
    assert_eq!(find("299").await, (Some(rows[299].id), 50));
    assert_eq!(find("1000").await, (None, 250));
    assert_eq!(find("1000").await, (None, 0));
    assert_eq!(find("0").await, (Some(rows[0].id), 0));
    let later: Vec<_> = (0..60).map(|name| named(ROMEO, name)).collect();
    append(&fx, &later).await;
    assert_eq!(find("0").await, (Some(later[0].id), 60));
    let id = LogId::from_raw(later[49].id.raw() + 1);
    let imported = StoredMessage {
        id,
        ..named(ROMEO, 2000)
    };
    log.add_backdated(vec![imported]).await.unwrap();
    assert_eq!(find("59").await, (Some(later[59].id), 11));
    assert_eq!(find("2000").await, (Some(id), 0));
    log.delete_archived(juliet.into(), None).await.unwrap();
    assert_eq!(find("0").await, (None, 0));
}
