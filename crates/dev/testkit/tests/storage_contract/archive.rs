//! Message archives (MAM): pagination, full-text search, retention and user preferences.

use std::sync::atomic::{AtomicUsize, Ordering};

use sqlx::{Connection, Executor, MySqlConnection, PgConnection, Row, SqliteConnection};
use storage::{
    AccountId, ArchiveFilter, ArchiveLimits, ArchivePreferences, ArchiveRule, Conversation, LogDirection, LogId,
    LogOwner, OwnArchiveLimits, PageEnd, SearchedWords, StoredMessage,
};
use testkit::databases::Kind;

use crate::Fixture;
use crate::fixture::{SECOND, START};
use crate::log::{append, archived, delivered, plan};

on_every_database!(
    an_archive_is_read_from_both_ends,
    an_archive_is_read_by_the_other_party,
    an_archive_has_only_messages_of_its_owner,
    a_page_is_found_without_reading_the_archive,
    messages_are_counted_up_to_a_limit,
    the_last_delivered_message_is_known,
    messages_are_found_by_their_words,
    new_messages_are_found_after_the_next_batch,
    deleted_messages_are_not_found,
    words_are_deleted_without_reading_those_of_others,
    a_retracted_message_is_replaced,
    a_message_is_retracted_while_the_archive_is_deleted,
    old_messages_leave_the_archive,
    the_old_messages_of_many_accounts_are_deleted_together,
    an_archive_keeps_the_newest_messages,
    limits_of_an_account_count_before_those_of_its_host,
    a_deleted_archive_leaves_the_messages_that_wait,
    preferences_are_replaced_as_a_whole,
    strangers_with_the_most_bytes_lose_their_oldest_messages,
    strangers_push_no_other_messages_out,
    a_name_is_found_with_one_reading_of_each_message,
);

const DAY: i64 = 86_400 * SECOND;

/// Builds a delivered, archived message from the JID `from`.
fn old(g: &Fixture, account: AccountId, from: &str, text: &str) -> StoredMessage {
    let (peer, resource) = from.split_once('/').unwrap_or((from, ""));
    delivered(archived(StoredMessage {
        peer: peer.to_owned(),
        peer_resource: resource.to_owned(),
        ..g.message(account, text)
    }))
}

/// Returns the IDs in one page of matching messages, oldest first.
async fn page(g: &Fixture, owner: impl Into<LogOwner>, filter: &ArchiveFilter, end: PageEnd, limit: u32) -> Vec<LogId> {
    let log = g.storage.log();
    let rows = log.archived(owner.into(), filter, end, limit).await.unwrap();
    ids(&rows)
}

async fn all(g: &Fixture, owner: impl Into<LogOwner>) -> Vec<LogId> {
    page(g, owner, &ArchiveFilter::default(), PageEnd::Oldest, 10_000).await
}

fn ids(rows: &[StoredMessage]) -> Vec<LogId> {
    rows.iter().map(|row| row.id).collect()
}

async fn an_archive_is_read_from_both_ends(g: Fixture) {
    let juliet = g.account("juliet").await;
    let rows: Vec<_> = (0..7)
        .map(|index| old(&g, juliet, "romeo@montague.example", &index.to_string()))
        .collect();
    append(&g, &rows).await;
    let known = ids(&rows);
    let log = g.storage.log();
    let first = log
        .archived(juliet.into(), &ArchiveFilter::default(), PageEnd::Oldest, 3)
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
        let found = page(&g, juliet, &filter, end, limit).await;
        assert_eq!(found, known[expected], "{filter:?} {end:?}");
    }
}

async fn an_archive_is_read_by_the_other_party(g: Fixture) {
    let juliet = g.account("juliet").await;
    let from = [
        "romeo@localhost/a",
        "romeo@localhost/b",
        "nurse@localhost",
        "romeo@localhost/a",
    ];
    let mut rows: Vec<_> = from.map(|from| old(&g, juliet, from, "hi")).into();
    rows.push(StoredMessage {
        direction: LogDirection::Sent,
        ..old(&g, juliet, "romeo@localhost", "my answer")
    });
    append(&g, &rows).await;
    let known = ids(&rows);
    let of = |peer: &str, resource: Option<&str>| ArchiveFilter {
        peer: Some(peer.to_owned()),
        peer_resource: resource.map(str::to_owned),
        ..ArchiveFilter::default()
    };
    for (filter, expected) in [
        (of("romeo@localhost", None), &[0, 1, 3, 4][..]),
        (of("romeo@localhost", Some("a")), &[0, 3]),
        (of("romeo@localhost", Some("A")), &[]),
        (of("Romeo@localhost", None), &[]),
        (of("nurse@localhost", None), &[2]),
        (of("nurse", None), &[]),
    ] {
        let expected: Vec<_> = expected.iter().map(|index| known[*index]).collect();
        for end in [PageEnd::Oldest, PageEnd::Newest] {
            assert_eq!(page(&g, juliet, &filter, end, 100).await, expected, "{filter:?}");
        }
    }
    let newest = page(&g, juliet, &of("romeo@localhost", None), PageEnd::Newest, 2).await;
    assert_eq!(newest, known[3..]);
}

async fn an_archive_has_only_messages_of_its_owner(g: Fixture) {
    let (juliet, nurse) = (g.account("juliet").await, g.account("nurse").await);
    let room = LogOwner::Room(juliet.get());
    let to_room = StoredMessage {
        owner: room,
        ..old(&g, juliet, "romeo@localhost", "to all")
    };
    let expired = StoredMessage {
        expires_at: Some(storage::time(START)),
        ..old(&g, juliet, "romeo@localhost", "too late")
    };
    let rows = [
        old(&g, juliet, "romeo@localhost", "to juliet"),
        old(&g, nurse, "romeo@localhost", "to the nurse"),
        to_room,
        archived(g.message(juliet, "not read yet")),
        g.message(juliet, "not for the archive"),
        expired,
    ];
    append(&g, &rows).await;
    let known = ids(&rows);
    assert_eq!(all(&g, juliet).await, [known[0], known[3]]);
    assert_eq!(all(&g, nurse).await, [known[1]]);
    assert_eq!(all(&g, room).await, [known[2]]);
}

/// Checks the query plans for the statements behind `Log::archived`.
async fn a_page_is_found_without_reading_the_archive(g: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..20 {
        accounts.push(g.account(&format!("guest-{number:02}")).await);
    }
    let rows: Vec<_> = (0..4_000)
        .map(|number| {
            let peer = format!("friend-{}@localhost", number / 20 % 5);
            old(&g, accounts[number % 20], &peer, "long ago")
        })
        .collect();
    append(&g, &rows).await;
    for (peer, index) in [
        ("", "message_log_archive"),
        ("AND peer = 'friend-3@localhost'", "message_log_by_peer"),
    ] {
        let hint = match g.kind {
            Kind::Mysql => format!("FORCE INDEX ({index})"),
            Kind::Sqlite | Kind::Postgres => String::new(),
        };
        let select = format!(
            "SELECT id, stanza FROM message_log {hint} WHERE owner_kind = 0 AND owner_id = {} AND archived = 1 {peer} \
             AND id > -1 AND id < {} AND (expires_at IS NULL OR expires_at > {START}) ORDER BY id DESC LIMIT 10",
            accounts[7].get(),
            i64::MAX
        );
        let plan = plan(&g, &select).await;
        assert!(plan.contains(index), "{plan}");
        for sorts in ["TEMP B-TREE", "filesort", "Sort"] {
            assert!(!plan.contains(sorts), "{plan}");
        }
    }
}

async fn messages_are_counted_up_to_a_limit(g: Fixture) {
    let juliet = g.account("juliet").await;
    let rows: Vec<_> = (0..5)
        .map(|number| {
            old(
                &g,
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
    append(&g, &rows).await;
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
        let count = g.storage.log().count_archived(juliet.into(), &filter, max).await;
        assert_eq!(count.unwrap(), expected, "{filter:?} {max}");
    }
}

async fn the_last_delivered_message_is_known(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let last_delivered = async || log.archive_ends(juliet.into()).await.unwrap()?.last_delivered;
    assert_eq!(last_delivered().await, None);
    let rows = ["one", "two", "three"].map(|text| archived(g.message(juliet, text)));
    append(&g, &rows).await;
    assert_eq!(last_delivered().await, None);
    log.acknowledge(juliet, [rows[1].id]);
    assert_eq!(last_delivered().await, Some(rows[1].id));
}

fn text_of(stanza: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(stanza).unwrap();
    let (_, body) = text.split_once("<body>")?;
    Some(body.split_once("</body>")?.0.to_owned())
}

/// Searches the archive for `text` and returns the positions of the matches in `rows`.
async fn found(g: &Fixture, owner: AccountId, rows: &[StoredMessage], text: &str) -> Vec<usize> {
    let log = g.storage.log();
    let found = log
        .search(
            owner.into(),
            &ArchiveFilter::default(),
            &SearchedWords::of(text),
            PageEnd::Newest,
            100,
        )
        .await
        .unwrap()
        .rows;
    let index = |found: &StoredMessage| rows.iter().position(|row| row == found).unwrap();
    found.iter().map(index).collect()
}

async fn messages_are_found_by_their_words(g: Fixture) {
    let (juliet, nurse) = (g.account("juliet").await, g.account("nurse").await);
    let texts = [
        "Wherefore art thou Romeo?",
        "the party is at 7pm, in the Straße",
        "AN IT OR A THE",
        "今天晚上",
        "Привет, Ромео",
    ];
    let mut rows: Vec<_> = texts.map(|text| old(&g, juliet, "romeo@localhost", text)).into();
    rows.push(old(&g, nurse, "romeo@localhost", "Romeo and the nurse"));
    rows.push(StoredMessage {
        stanza: "<message/>".into(),
        ..old(&g, juliet, "romeo@localhost", "")
    });
    append(&g, &rows).await;
    assert!(g.storage.log().index_words(text_of, 1_000).await.unwrap());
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
        assert_eq!(found(&g, juliet, &rows, text).await, expected, "{text}");
    }
    assert_eq!(found(&g, nurse, &rows, "romeo").await, [5]);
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
        let log = g.storage.log();
        let the = SearchedWords::of("the");
        let found = log.search(juliet.into(), &filter, &the, PageEnd::Oldest, 100).await;
        assert_eq!(found.unwrap().rows, expected, "{filter:?}");
    }
}

async fn new_messages_are_found_after_the_next_batch(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let mut rows: Vec<_> = (0..120)
        .map(|number| old(&g, juliet, "romeo@localhost", &format!("number{number}")))
        .collect();
    append(&g, &rows).await;
    assert!(!log.index_words(text_of, 60).await.unwrap(), "some messages should remain unindexed");
    assert_eq!(found(&g, juliet, &rows, "number0").await, [0]);
    assert!(found(&g, juliet, &rows, "number119").await.is_empty());
    assert!(log.index_words(text_of, 1_000).await.unwrap());
    assert_eq!(found(&g, juliet, &rows, "number119").await, [119]);

    // Another node commits a message shortly after others with higher IDs.
    let late = StoredMessage {
        id: LogId::from_raw(rows[50].id.raw() + 1),
        ..old(&g, juliet, "romeo@localhost", "late")
    };
    rows.push(late);
    append(&g, &rows[120..]).await;
    assert!(log.index_words(text_of, 1_000).await.unwrap());
    assert_eq!(found(&g, juliet, &rows, "late").await, [120]);

    // Imported messages can be arbitrarily old.
    let imported = StoredMessage {
        id: LogId::first_at(storage::time(START - DAY)),
        ..old(&g, juliet, "romeo@localhost", "imported")
    };
    append(&g, std::slice::from_ref(&imported)).await;
    log.index_again_from(imported.id).await.unwrap();
    assert!(log.index_words(text_of, 1_000).await.unwrap());
    rows.push(imported);
    assert_eq!(found(&g, juliet, &rows, "imported").await, [121]);

    // One node's clock was briefly a year ahead.
    let present = old(&g, juliet, "romeo@localhost", "present");
    let ahead = StoredMessage {
        id: LogId::first_at(storage::time(START + 365 * DAY)),
        ..old(&g, juliet, "romeo@localhost", "ahead")
    };
    for row in [ahead, present] {
        append(&g, std::slice::from_ref(&row)).await;
        rows.push(row);
        assert!(log.index_words(text_of, 1_000).await.unwrap());
    }
    assert_eq!(found(&g, juliet, &rows, "present").await, [123]);
}

/// Returns the number of messages in the search index.
async fn indexed(g: &Fixture) -> i64 {
    const COUNT: &str = "SELECT COUNT(*) FROM message_words";
    let url = g.database.url();
    match g.kind {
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

async fn deleted_messages_are_not_found(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let rows = [
        old(&g, juliet, "romeo@localhost", "early"),
        archived(g.message(juliet, "early, and not read yet")),
        old(&g, juliet, "romeo@localhost", "late"),
    ];
    append(&g, &rows).await;
    log.index_words(text_of, 1_000).await.unwrap();
    assert_eq!(log.delete_archived(juliet.into(), Some(rows[2].id)).await.unwrap(), 1);
    assert!(found(&g, juliet, &rows, "early").await.is_empty());
    assert_eq!(found(&g, juliet, &rows, "late").await, [2]);
    assert_eq!(indexed(&g).await, 1);
    g.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(indexed(&g).await, 0);

    let nurse = g.account("nurse").await;
    let expiring = StoredMessage {
        expires_at: Some(storage::time(START + DAY)),
        ..old(&g, nurse, "romeo@localhost", "for a day")
    };
    append(&g, &[expiring, old(&g, nurse, "romeo@localhost", "for ever")]).await;
    log.index_words(text_of, 1_000).await.unwrap();
    g.time.advance(2 * DAY);
    assert_eq!(log.delete_expired().await.unwrap(), 1);
    assert_eq!(indexed(&g).await, 1);
}

/// Checks the query plan of the MySQL-specific statement that deletes search index entries. The other databases need no
/// special handling.
async fn words_are_deleted_without_reading_those_of_others(g: Fixture) {
    if g.kind != Kind::Mysql {
        return;
    }
    let mut accounts = Vec::new();
    for number in 0..20 {
        accounts.push(g.account(&format!("guest-{number:02}")).await);
    }
    let rows: Vec<_> = (0..1_000)
        .map(|number| old(&g, accounts[number % 20], "romeo@localhost", "hi"))
        .collect();
    append(&g, &rows).await;
    assert!(g.storage.log().index_words(text_of, 10_000).await.unwrap());
    let delete = format!(
        "DELETE w FROM message_words w JOIN message_log m ON m.id = w.id WHERE m.owner_kind = 0 AND m.owner_id = {} \
         AND m.archived = 1 AND m.id <= {}",
        accounts[7].get(),
        i64::MAX
    );
    let plan = plan(&g, &delete).await;
    assert!(plan.starts_with("message_log_"), "{plan}");
}

async fn a_retracted_message_is_replaced(g: Fixture) {
    let (juliet, nurse, log) = (g.account("juliet").await, g.account("nurse").await, g.storage.log());
    let rows = ["a secret", "no secret"].map(|text| old(&g, juliet, "romeo@localhost", text));
    append(&g, &rows).await;
    log.index_words(text_of, 1_000).await.unwrap();
    let (id, tombstone) = (rows[0].id, b"<message><retracted/></message>");
    assert!(
        !log.replace_archived(nurse.into(), id, tombstone).await.unwrap(),
        "the message belongs to another account"
    );
    assert_eq!(found(&g, juliet, &rows, "secret").await, [0, 1]);
    assert!(log.replace_archived(juliet.into(), id, tombstone).await.unwrap());
    assert_eq!(found(&g, juliet, &rows, "secret").await, [1]);
    let replaced = StoredMessage {
        stanza: tombstone.to_vec().into(),
        ..rows[0].clone()
    };
    assert_eq!(log.get(juliet.into(), id).await.unwrap(), Some(replaced));
}

/// Both operations modify the message and the search index, and must not deadlock.
async fn a_message_is_retracted_while_the_archive_is_deleted(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    for _ in 0..30 {
        let row = old(&g, juliet, "romeo@localhost", "oops");
        append(&g, std::slice::from_ref(&row)).await;
        let (replaced, deleted) = tokio::join!(
            log.replace_archived(juliet.into(), row.id, b"<message/>"),
            log.delete_archived(juliet.into(), None)
        );
        replaced.unwrap();
        assert_eq!(deleted.unwrap(), 1);
    }
}

async fn old_messages_leave_the_archive(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let early = [
        old(&g, juliet, "romeo@localhost", "early"),
        archived(g.message(juliet, "early, and not read yet")),
        g.message(juliet, "not for the archive"),
    ];
    g.time.advance(2 * DAY);
    let late = old(&g, juliet, "romeo@localhost", "late");
    append(&g, &early).await;
    append(&g, std::slice::from_ref(&late)).await;
    let limits = |max_days| ArchiveLimits {
        max_days,
        max_messages: 0,
    };
    for keeps_all in [0, 3, u32::MAX] {
        assert_eq!(log.apply_archive_limits(limits(keeps_all)).await.unwrap(), 0);
        assert_eq!(all(&g, juliet).await, [early[0].id, early[1].id, late.id]);
    }
    assert_eq!(log.apply_archive_limits(limits(1)).await.unwrap(), 1);
    assert_eq!(all(&g, juliet).await, [late.id]);
    let waiting = ids(&g.undelivered(juliet).await);
    assert_eq!(waiting, [early[1].id, early[2].id], "undelivered messages should stay queued");
    log.acknowledge(juliet, waiting);
    assert_eq!(log.get(juliet.into(), early[1].id).await.unwrap(), None);
}

async fn the_old_messages_of_many_accounts_are_deleted_together(g: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..100 {
        accounts.push(g.account(&format!("user{number}")).await);
    }
    let for_ever = OwnArchiveLimits {
        max_days: Some(0),
        max_messages: None,
    };
    g.storage
        .archives()
        .set_account_limits(accounts[0], for_ever)
        .await
        .unwrap();
    let one_each = || {
        accounts
            .iter()
            .map(|account| old(&g, *account, "romeo@localhost", "hi"))
    };
    append(&g, &(0..45).flat_map(|_| one_each()).collect::<Vec<_>>()).await;
    g.time.advance(2 * DAY);
    let late: Vec<_> = one_each().collect();
    append(&g, &late).await;

    // A zero threshold makes the slow query log count every statement.
    g.storage.diagnostics().set_slow_millis(0);
    let limits = ArchiveLimits {
        max_days: 1,
        max_messages: 0,
    };
    assert_eq!(g.storage.log().apply_archive_limits(limits).await.unwrap(), 99 * 45);
    let counted = g.storage.diagnostics().run().await.slow;
    let of_log = counted.iter().filter(|it| it.statement.contains("message_log"));
    let statements: u64 = of_log.map(|it| it.count).sum();
    assert!((3..50).contains(&statements), "{statements} statements");
    assert_eq!(all(&g, accounts[0]).await.len(), 46);
    assert_eq!(all(&g, accounts[1]).await, [late[1].id]);
}

async fn an_archive_keeps_the_newest_messages(g: Fixture) {
    let (juliet, nurse, log) = (g.account("juliet").await, g.account("nurse").await, g.storage.log());
    let rows: Vec<_> = (0..1_300).map(|_| old(&g, juliet, "romeo@localhost", "hi")).collect();
    append(&g, &rows).await;
    append(&g, &[old(&g, nurse, "romeo@localhost", "hi")]).await;
    let limits = |max_messages| ArchiveLimits {
        max_days: 0,
        max_messages,
    };
    assert_eq!(log.apply_archive_limits(limits(1_300)).await.unwrap(), 0);
    assert_eq!(log.apply_archive_limits(limits(2)).await.unwrap(), 1_298);
    assert_eq!(all(&g, juliet).await, ids(&rows[1_298..]));
    assert_eq!(all(&g, nurse).await.len(), 1);
}

async fn limits_of_an_account_count_before_those_of_its_host(g: Fixture) {
    let (juliet, nurse, archives) = (
        g.account("juliet").await,
        g.account("nurse").await,
        g.storage.archives(),
    );
    let none = OwnArchiveLimits::default();
    assert_eq!(archives.account_limits(juliet).await.unwrap(), none);
    assert_eq!(archives.host_limits(g.host).await.unwrap(), none);
    let of_host = OwnArchiveLimits {
        max_days: None,
        max_messages: Some(2),
    };
    let of_juliet = OwnArchiveLimits {
        max_days: Some(0),
        max_messages: Some(1),
    };
    for _ in 0..2 {
        archives.set_host_limits(g.host, of_host).await.unwrap();
        archives.set_account_limits(juliet, of_juliet).await.unwrap();
    }
    assert_eq!(archives.account_limits(juliet).await.unwrap(), of_juliet);
    assert_eq!(archives.host_limits(g.host).await.unwrap(), of_host);

    let rows: Vec<_> = (0..8)
        .map(|number| {
            old(
                &g,
                if number % 2 == 0 { juliet } else { nurse },
                "romeo@localhost",
                "hi",
            )
        })
        .collect();
    append(&g, &rows).await;
    let defaults = ArchiveLimits {
        max_days: 1,
        max_messages: 3,
    };
    assert_eq!(g.storage.log().apply_archive_limits(defaults).await.unwrap(), 5);
    assert_eq!(all(&g, juliet).await, [rows[6].id]);
    assert_eq!(all(&g, nurse).await, [rows[5].id, rows[7].id]);
    // The default age limit applies to the nurse, but Juliet's override disables it.
    g.time.advance(2 * DAY);
    assert_eq!(g.storage.log().apply_archive_limits(defaults).await.unwrap(), 2);
    assert_eq!(all(&g, juliet).await, [rows[6].id]);
    assert_eq!(all(&g, nurse).await, []);
}

async fn a_deleted_archive_leaves_the_messages_that_wait(g: Fixture) {
    let (juliet, nurse, log) = (g.account("juliet").await, g.account("nurse").await, g.storage.log());
    let rows = [
        old(&g, juliet, "romeo@localhost", "read"),
        archived(g.message(juliet, "not read yet")),
        old(&g, nurse, "romeo@localhost", "of another"),
    ];
    append(&g, &rows).await;
    assert_eq!(log.delete_archived(juliet.into(), None).await.unwrap(), 1);
    assert_eq!(all(&g, juliet).await, []);
    assert_eq!(ids(&g.undelivered(juliet).await), [rows[1].id]);
    assert_eq!(all(&g, nurse).await, [rows[2].id]);
}

async fn preferences_are_replaced_as_a_whole(g: Fixture) {
    let (juliet, nurse, archives) = (
        g.account("juliet").await,
        g.account("nurse").await,
        g.storage.archives(),
    );
    let stored = async |account| g.storage.accounts().profile(account).await.unwrap().archive;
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
fn many(g: &Fixture, account: AccountId, from: &str, origin: Option<&str>, count: usize) -> Vec<StoredMessage> {
    let row = |_| StoredMessage {
        stanza: vec![b'x'; 488].into(),
        stranger: origin.map(str::to_owned),
        ..old(g, account, from, "")
    };
    (0..count).map(row).collect()
}

async fn strangers_with_the_most_bytes_lose_their_oldest_messages(g: Fixture) {
    let (juliet, nurse, log) = (g.account("juliet").await, g.account("nurse").await, g.storage.log());
    let colleague = many(&g, juliet, "new@partner.example", Some("partner.example"), 2);
    let friend = many(&g, juliet, "friend@spam.example", Some("spam.example"), 1);
    let mut spam = many(&g, juliet, "x@a.spam.example", Some("spam.example"), 300);
    spam[0].is_delivered = false;
    let junk = many(&g, juliet, "x@junk.example", Some("junk.example"), 30);
    let hers = many(&g, nurse, "x@spam.example", Some("spam.example"), 30);
    append(&g, &[&colleague[..], &friend, &spam, &junk, &hers].concat()).await;
    let is_known = |peer: &str| peer == "friend@spam.example";
    for (bounds, kept) in [((100_000, 20_000), 20), ((12_000, 20_000), 5)] {
        let mut trimmed = log.trim_strangers(juliet.into(), bounds, &is_known).await.unwrap();
        trimmed.sort();
        assert_eq!(trimmed, ["junk.example", "spam.example"]);
        let expected = [&colleague[..], &friend, &spam[300 - kept..], &junk[30 - kept..]].concat();
        assert_eq!(all(&g, juliet).await, ids(&expected));
    }
    assert_eq!(ids(&g.undelivered(juliet).await), [spam[0].id], "undelivered message should stay queued");
    assert_eq!(log.get(juliet.into(), spam[1].id).await.unwrap(), None);
    assert_eq!(all(&g, nurse).await, ids(&hers));
}

async fn strangers_push_no_other_messages_out(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let history = many(&g, juliet, "romeo@montague.example", None, 600);
    let spam = many(&g, juliet, "x@spam.example", Some("spam.example"), 50);
    append(&g, &[&history[..], &spam].concat()).await;
    let limits = ArchiveLimits {
        max_days: 0,
        max_messages: 590,
    };
    assert_eq!(log.apply_archive_limits(limits).await.unwrap(), 10);
    assert_eq!(log.trim_archive(juliet.into(), 590_000).await.unwrap(), 0);
    assert_eq!(log.trim_archive(juliet.into(), 550_500).await.unwrap(), 40);
    assert_eq!(all(&g, juliet).await, ids(&[&history[50..], &spam].concat()));
    log.delete_archived(juliet.into(), None).await.unwrap();
    let trimmed = log.trim_strangers(juliet.into(), (0, 0), &|_| false).await.unwrap();
    assert!(trimmed.is_empty(), "deleted messages should no longer count");
}

async fn a_name_is_found_with_one_reading_of_each_message(g: Fixture) {
    const ROMEO: &str = "romeo@montague.example";
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let named = |from: &str, name: usize| StoredMessage {
        stanza: name.to_string().into(),
        ..old(&g, juliet, from, "")
    };
    let rows: Vec<_> = (0..300).map(|name| named(ROMEO, name)).collect();
    append(&g, &[&rows[..], &[named("tybalt@capulet.example", 1000)]].concat()).await;
    let read = AtomicUsize::new(0);
    let name_of = |row: &StoredMessage| {
        read.fetch_add(1, Ordering::Relaxed);
        String::from_utf8_lossy(&row.stanza).into_owned()
    };
    // Returns the matching message's ID and the number of messages that the lookup scanned.
    let find = async |name: &str| {
        let conversation = Conversation {
            owner: juliet.into(),
            peer: ROMEO,
            end: log.next_id(),
            name_of: &name_of,
        };
        let found = log.find_named(&conversation, name, conversation.end).await.unwrap();
        (found.map(|row| row.id), read.swap(0, Ordering::Relaxed))
    };
    assert_eq!(find("299").await, (Some(rows[299].id), 50));
    assert_eq!(find("1000").await, (None, 250));
    assert_eq!(find("1000").await, (None, 0));
    assert_eq!(find("0").await, (Some(rows[0].id), 0));
    let later: Vec<_> = (0..60).map(|name| named(ROMEO, name)).collect();
    append(&g, &later).await;
    assert_eq!(find("0").await, (Some(later[0].id), 60));
    log.index_again_from(later[50].id).await.unwrap();
    assert_eq!(find("59").await, (Some(later[59].id), 10));
    log.delete_archived(juliet.into(), None).await.unwrap();
    assert_eq!(find("0").await, (None, 0));
}
