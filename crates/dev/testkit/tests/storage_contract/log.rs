//! The message log: ordering, acks, pagination, write queue limits and expiry.

use std::{sync::mpsc, time::Duration};

use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, PgConnection, Row, SqliteConnection};
use storage::{
    ArchiveFilter, LOG_PAGE_BYTES, LogDirection, LogId, LogOwner, LogPage, LogUsage, PageEnd, Storage, StorageError,
    StoredMessage,
};
use testkit::databases::Kind;

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    messages_are_returned_in_order_until_they_are_acknowledged,
    archived_messages_are_marked_as_delivered,
    a_room_and_an_account_with_the_same_number_have_separate_logs,
    sent_messages_are_never_undelivered,
    undelivered_messages_are_found_without_reading_the_archive,
    an_immediate_acknowledgement_leaves_no_message,
    messages_are_read_in_pages,
    messages_are_read_by_their_ids,
    a_page_is_limited_in_bytes,
    accounts_with_messages_are_found_among_many,
    a_message_is_stored_byte_for_byte,
    a_message_expires,
    usage_counts_messages_and_bytes,
    usage_tells_the_part_of_each_sender,
    thousands_of_concurrent_messages_are_all_written,
    writing_the_same_message_twice_writes_it_once,
    two_messages_with_one_id_are_not_both_accepted,
    a_full_queue_refuses_messages_until_it_has_room,
    the_queue_is_limited_in_bytes_too,
    a_callback_gets_the_result_of_a_write,
    closing_writes_queued_messages,
    servers_closing_at_the_same_time_write_their_queued_messages,
    deleting_an_account_deletes_its_messages,
    expired_messages_and_those_of_deleted_accounts_are_deleted,
    deletion_of_many_messages_keeps_those_of_existing_accounts,
    a_new_message_sorts_after_those_already_read,
    messages_stay_in_order_if_the_clock_is_set_back_before_a_restart,
);

pub(crate) async fn append(g: &Fixture, rows: &[StoredMessage]) {
    let appends: Vec<_> = rows
        .iter()
        .map(|row| g.storage.log().append(row.clone()).unwrap())
        .collect();
    for appended in appends {
        appended.await.unwrap();
    }
}

async fn messages_are_returned_in_order_until_they_are_acknowledged(g: Fixture) {
    let juliet = g.account("juliet").await;
    let other = g.account("rosaline").await;
    let rows: Vec<_> = ["one", "two", "three"].map(|text| g.message(juliet, text)).into();
    let others = [g.message(other, "four")];
    append(&g, &[&rows[..], &others].concat()).await;
    assert_eq!(g.undelivered(juliet).await, rows);
    g.storage.log().acknowledge(juliet, [rows[1].id, LogId::from_raw(77)]);
    // Another account cannot acknowledge the message.
    g.storage.log().acknowledge(juliet, [others[0].id]);
    assert_eq!(g.undelivered(juliet).await, [rows[0].clone(), rows[2].clone()]);
    assert_eq!(g.undelivered(other).await, others);
    let [first, second, third] = [0, 1, 2].map(|index| rows[index].id);
    for (range, expected) in [(first..=third, vec![first, third]), (first..=second, vec![first])] {
        let mut undelivered = g.storage.log().undelivered_ids(juliet.into(), range).await.unwrap();
        undelivered.sort_unstable();
        assert_eq!(undelivered, expected);
    }
}

pub(crate) fn archived(row: StoredMessage) -> StoredMessage {
    StoredMessage {
        is_archived: true,
        ..row
    }
}

pub(crate) fn delivered(row: StoredMessage) -> StoredMessage {
    StoredMessage {
        is_delivered: true,
        ..row
    }
}

async fn archived_messages_are_marked_as_delivered(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let [plain, in_archive] = ["until delivered", "for the archive"].map(|text| g.message(juliet, text));
    let in_archive = archived(in_archive);
    append(&g, &[plain.clone(), in_archive.clone()]).await;
    assert_eq!(g.undelivered(juliet).await, [plain.clone(), in_archive.clone()]);
    assert_eq!(log.usage(juliet.into()).await.unwrap().rows, 2);

    // Two nodes may acknowledge the same message.
    for _ in 0..2 {
        log.acknowledge(juliet, [plain.id, in_archive.id]);
        assert_eq!(g.undelivered(juliet).await, []);
        assert_eq!(log.usage(juliet.into()).await.unwrap(), LogUsage::default());
        assert_eq!(log.with_undelivered(&[juliet]).await.unwrap(), []);
        assert_eq!(log.get(juliet.into(), plain.id).await.unwrap(), None);
        let found = log.get(juliet.into(), in_archive.id).await.unwrap();
        assert_eq!(found, Some(delivered(in_archive.clone())));
    }

    // This message is acknowledged before it is written.
    let quick = archived(g.message(juliet, "quick"));
    let appended = log.append(quick.clone()).unwrap();
    log.acknowledge(juliet, [quick.id]);
    appended.await.unwrap();
    assert_eq!(g.undelivered(juliet).await, []);
    assert_eq!(log.get(juliet.into(), quick.id).await.unwrap(), Some(delivered(quick)));
}

async fn a_room_and_an_account_with_the_same_number_have_separate_logs(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let room = LogOwner::Room(juliet.get());
    let to_account = g.message(juliet, "to her");
    let to_room = StoredMessage {
        owner: room,
        ..g.message(juliet, "to all")
    };
    append(&g, &[to_account.clone(), to_room.clone()]).await;
    assert_eq!(g.undelivered(juliet).await, std::slice::from_ref(&to_account));
    assert_eq!(g.undelivered_of(room).await, std::slice::from_ref(&to_room));
    log.acknowledge(room, [to_account.id]);
    log.acknowledge(juliet, [to_room.id]);
    assert_eq!(g.undelivered(juliet).await, std::slice::from_ref(&to_account));
    g.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(g.undelivered(juliet).await, []);
    assert_eq!(g.undelivered_of(room).await, std::slice::from_ref(&to_room));
    log.acknowledge(room, [to_room.id]);
    assert_eq!(g.undelivered_of(room).await, []);
}

async fn sent_messages_are_never_undelivered(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let sent = delivered(StoredMessage {
        direction: LogDirection::Sent,
        ..g.message(juliet, "from her")
    });
    let in_archive = archived(StoredMessage {
        id: log.next_id(),
        ..sent.clone()
    });
    append(&g, &[sent.clone(), in_archive.clone()]).await;
    assert_eq!(g.undelivered(juliet).await, []);
    assert_eq!(
        log.get(juliet.into(), sent.id).await.unwrap(),
        None,
        "an unarchived sent message should not be kept"
    );
    assert_eq!(log.get(juliet.into(), in_archive.id).await.unwrap(), Some(in_archive));
}

/// Checks the query plan for the statement behind `Log::undelivered`.
async fn undelivered_messages_are_found_without_reading_the_archive(g: Fixture) {
    let (juliet, other) = (g.account("juliet").await, g.account("rosaline").await);
    let mut rows: Vec<_> = (0..3_000)
        .map(|number| g.message(if number % 2 == 0 { juliet } else { other }, "long ago"))
        .map(|row| delivered(archived(row)))
        .collect();
    rows.extend((0..3).map(|_| g.message(juliet, "new")));
    append(&g, &rows).await;
    let select = format!(
        "SELECT id, stanza FROM message_log WHERE owner_kind = 0 AND owner_id = {} AND delivered = 0 AND id > 0 \
         AND (expires_at IS NULL OR expires_at > {START}) ORDER BY id LIMIT 200",
        juliet.get()
    );
    let plan = plan(&g, &select).await;
    assert!(plan.contains("message_log_undelivered"), "{plan}");
}

/// PostgreSQL caches query plans, so a plan chosen while there was no backlog must stay efficient once there is one.
#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_reads_only_the_acknowledged_messages_among_many_that_wait() {
    const WAITING: usize = 3_000;
    let g = Fixture::new(Kind::Postgres).await;
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let acknowledge = async |row: &StoredMessage| {
        log.acknowledge(juliet, [row.id]);
        log.flush().await.unwrap();
    };
    for _ in 0..10 {
        let row = [archived(g.message(juliet, "early"))];
        append(&g, &row).await;
        acknowledge(&row[0]).await;
    }
    let rows: Vec<_> = (0..WAITING).map(|_| archived(g.message(juliet, "waits"))).collect();
    append(&g, &rows).await;
    acknowledge(&rows[0]).await;
    assert_eq!(log.undelivered(juliet.into(), None, 1).await.unwrap(), rows[1..2]);

    g.storage.close().await.unwrap();
    let read = rows_read_by_postgres(g.database.url()).await;
    assert!((11..WAITING).contains(&read), "{read} rows were read");
}

/// Returns how many message log rows PostgreSQL has read. Waits for all other connections to close first, because that
/// is when they report their statistics.
async fn rows_read_by_postgres(url: &str) -> usize {
    const OTHERS: &str =
        "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()";
    const READ: &str = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'message_log'";
    let mut connection = PgConnection::connect(url).await.unwrap();
    while connection.fetch_optional(OTHERS).await.unwrap().is_some() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let read: i64 = connection.fetch_one(READ).await.unwrap().get(0);
    read.try_into().unwrap()
}

/// Returns a statement's query plan, after refreshing the table statistics.
pub(crate) async fn plan(g: &Fixture, select: &str) -> String {
    let url = g.database.url();
    let explain = |keyword: &str| AssertSqlSafe(format!("{keyword} {select}"));
    match g.kind {
        Kind::Sqlite => {
            let mut connection = SqliteConnection::connect(url).await.unwrap();
            let steps = connection.fetch_all(explain("EXPLAIN QUERY PLAN")).await.unwrap();
            steps.iter().map(|step| step.get::<String, _>("detail")).collect()
        }
        Kind::Postgres => {
            let mut connection = PgConnection::connect(url).await.unwrap();
            connection.execute("ANALYZE message_log").await.unwrap();
            let steps = connection.fetch_all(explain("EXPLAIN")).await.unwrap();
            steps.iter().map(|step| step.get::<String, _>(0)).collect()
        }
        Kind::Mysql => {
            let mut connection = MySqlConnection::connect(url).await.unwrap();
            connection.execute("ANALYZE TABLE message_log").await.unwrap();
            let step = connection.fetch_one(explain("EXPLAIN")).await.unwrap();
            let column = |name| step.get::<Option<String>, _>(name).unwrap_or_default();
            format!("{}: {}", column("key"), column("Extra"))
        }
    }
}

async fn an_immediate_acknowledgement_leaves_no_message(g: Fixture) {
    let juliet = g.account("juliet").await;
    for _ in 0..20 {
        let row = g.message(juliet, "caught in flight");
        let appended = g.storage.log().append(row.clone()).unwrap();
        tokio::task::yield_now().await;
        g.storage.log().acknowledge(juliet, [row.id]);
        appended.await.unwrap();
    }
    assert_eq!(g.undelivered(juliet).await, []);
}

async fn accounts_with_messages_are_found_among_many(g: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..35 {
        accounts.push(g.account(&format!("guest-{number:02}")).await);
    }
    assert_eq!(g.storage.log().with_undelivered(&accounts).await.unwrap(), []);
    let rows: Vec<_> = [0, 15, 16, 34].map(|index| g.message(accounts[index], "hi")).into();
    append(&g, &[&rows[..], &[g.message(accounts[0], "again")]].concat()).await;
    let mut found = g.storage.log().with_undelivered(&accounts).await.unwrap();
    found.sort_unstable();
    assert_eq!(found, [0, 15, 16, 34].map(|index| accounts[index]));
    assert_eq!(
        g.storage.log().with_undelivered(&accounts[..15]).await.unwrap(),
        [accounts[0]]
    );
    assert_eq!(g.storage.log().with_undelivered(&[]).await.unwrap(), []);
    g.storage.log().acknowledge(accounts[15], [rows[1].id]);
    assert_eq!(
        g.storage.log().with_undelivered(&accounts[15..17]).await.unwrap(),
        [accounts[16]]
    );
}

async fn messages_are_read_in_pages(g: Fixture) {
    let juliet = g.account("juliet").await;
    let rows: Vec<_> = (0..7).map(|index| g.message(juliet, &index.to_string())).collect();
    append(&g, &rows).await;
    let (mut read, mut after) = (Vec::new(), None);
    loop {
        let page = g.storage.log().undelivered(juliet.into(), after, 3).await.unwrap();
        assert!(page.len() <= 3);
        let Some(last) = page.last() else { break };
        after = Some(last.id);
        read.extend(page);
    }
    assert_eq!(read, rows);
}

async fn messages_are_read_by_their_ids(g: Fixture) {
    let juliet = g.account("juliet").await;
    let rows: Vec<_> = (0..35).map(|index| g.message(juliet, &index.to_string())).collect();
    let of_rosaline = g.message(g.account("rosaline").await, "secret");
    append(&g, &[&rows[..], std::slice::from_ref(&of_rosaline)].concat()).await;
    let log = g.storage.log();
    // Mix in one ID that belongs to another account and one that does not exist.
    let mut ids: Vec<LogId> = rows.iter().rev().map(|row| row.id).collect();
    ids.splice(3..3, [of_rosaline.id, LogId::from_raw(77)]);
    let reversed: Vec<StoredMessage> = rows.into_iter().rev().collect();
    for (ids, expected) in [(&ids[..], &reversed[..]), (&ids[..1], &reversed[..1]), (&[], &[])] {
        let (found, rest) = log.get_page(juliet.into(), ids).await.unwrap();
        assert_eq!((&found[..], rest.len()), (expected, 0));
    }
}

async fn a_page_is_limited_in_bytes(g: Fixture) {
    let juliet = g.account("juliet").await;
    let large = "x".repeat(LOG_PAGE_BYTES / 3);
    let texts = ["a", &large, &large, "b", &large, "c", &large];
    let rows = texts.map(|text| archived(g.message(juliet, text)));
    append(&g, &rows).await;
    let (log, owner, all) = (g.storage.log(), juliet.into(), ArchiveFilter::default());
    let page = |range: std::ops::Range<usize>, next: Option<usize>| LogPage {
        rows: rows[range].to_vec(),
        next: next.map(|index| rows[index].id),
    };
    let first = log.undelivered_page(owner, None, 100).await.unwrap();
    assert!(first == page(0..5, Some(4)));
    assert!(log.undelivered_page(owner, first.next, 100).await.unwrap() == page(5..7, None));
    assert!(log.undelivered_page(owner, None, 2).await.unwrap() == page(0..2, Some(1)));
    assert!(log.archived_page(owner, &all, PageEnd::Oldest, 100).await.unwrap() == first);
    assert!(log.archived_page(owner, &all, PageEnd::Newest, 100).await.unwrap() == page(2..7, Some(2)));
    let ids = rows.each_ref().map(|row| row.id);
    assert!(log.get_page(owner, &ids).await.unwrap() == (first.rows, ids[5..].to_vec()));
    assert!(log.undelivered(owner, None, 100).await.unwrap() == rows);
}

async fn a_message_is_stored_byte_for_byte(g: Fixture) {
    let juliet = g.account("juliet").await;
    let every_byte: Vec<u8> = (0..=255).collect();
    let large: Vec<u8> = every_byte.iter().copied().cycle().take(5_000_000).collect();
    let peer = format!("{}🌹@{}", "ö".repeat(500), "x".repeat(1_000));
    let rows = [
        StoredMessage {
            stanza: every_byte.into(),
            peer,
            ..g.message(juliet, "")
        },
        StoredMessage {
            stanza: large.into(),
            expires_at: Some(storage::time(i64::MAX)),
            ..g.message(juliet, "")
        },
        StoredMessage {
            stanza: Vec::new().into(),
            peer: String::new(),
            ..g.message(juliet, "")
        },
    ];
    append(&g, &rows).await;
    assert_eq!(g.undelivered(juliet).await, rows);
    let nul = StoredMessage {
        peer: "a\0b".to_owned(),
        ..g.message(juliet, "")
    };
    assert!(matches!(g.storage.log().append(nul), Err(StorageError::Nul)));
}

async fn a_message_expires(g: Fixture) {
    let juliet = g.account("juliet").await;
    let row = StoredMessage {
        expires_at: Some(storage::time(START + SECOND)),
        ..g.message(juliet, "quick")
    };
    append(&g, std::slice::from_ref(&row)).await;
    g.time.advance(SECOND - 1);
    assert_eq!(g.undelivered(juliet).await, [row]);
    g.time.advance(1);
    assert_eq!(g.undelivered(juliet).await, []);
}

async fn usage_counts_messages_and_bytes(g: Fixture) {
    let juliet = g.account("juliet").await;
    assert_eq!(g.storage.log().usage(juliet.into()).await.unwrap(), LogUsage::default());
    let rows: Vec<_> = [1, 20, 300]
        .map(|size| StoredMessage {
            stanza: vec![b'x'; size].into(),
            ..g.message(juliet, "")
        })
        .into();
    // The writes are deliberately not awaited, because queued messages must also count.
    for row in &rows {
        drop(g.storage.log().append(row.clone()).unwrap());
    }
    assert_eq!(
        g.storage.log().usage(juliet.into()).await.unwrap(),
        LogUsage { rows: 3, bytes: 321 }
    );
    g.storage.log().acknowledge(juliet, [rows[1].id]);
    assert_eq!(
        g.storage.log().usage(juliet.into()).await.unwrap(),
        LogUsage { rows: 2, bytes: 301 }
    );
}

async fn usage_tells_the_part_of_each_sender(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let from = |peer: &str, size: usize| StoredMessage {
        peer: peer.to_owned(),
        stanza: vec![b'x'; size].into(),
        ..g.message(juliet, "")
    };
    let rows = [
        from("romeo@localhost", 10),
        from("paris@localhost", 200),
        from("romeo@localhost", 3000),
        delivered(archived(from("romeo@localhost", 7))),
    ];
    append(&g, &rows).await;
    let mut usage = log.usage_by_peer(juliet.into()).await.unwrap();
    usage.sort_by(|one, other| one.0.cmp(&other.0));
    let of = |peer: &str, rows, bytes| (peer.to_owned(), LogUsage { rows, bytes });
    assert_eq!(usage, [of("paris@localhost", 1, 200), of("romeo@localhost", 2, 3010)]);
    for (peer, expected) in [("romeo@localhost", true), ("tybalt@localhost", false)] {
        assert_eq!(log.has_received_from(juliet.into(), peer).await.unwrap(), expected);
    }
}

async fn thousands_of_concurrent_messages_are_all_written(g: Fixture) {
    let juliet = g.account("juliet").await;
    let other = g.account("rosaline").await;
    let rows: Vec<_> = (0..5_003)
        .map(|index| g.message(if index % 2 == 0 { juliet } else { other }, "many"))
        .collect();
    append(&g, &rows).await;
    let of = |account| {
        rows.iter()
            .filter(|row| row.owner == LogOwner::Account(account))
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(g.undelivered(juliet).await, of(juliet));
    assert_eq!(g.undelivered(other).await, of(other));
    g.storage
        .log()
        .acknowledge(juliet, of(juliet).iter().map(|row| row.id).take(1_777));
    assert_eq!(g.undelivered(juliet).await, of(juliet)[1_777..]);
    assert_eq!(g.undelivered(other).await, of(other));
}

async fn writing_the_same_message_twice_writes_it_once(g: Fixture) {
    let juliet = g.account("juliet").await;
    let rows = [g.message(juliet, "one"), g.message(juliet, "two")];
    append(&g, &rows[..1]).await;
    append(&g, &rows).await;
    assert_eq!(g.undelivered(juliet).await, rows);
}

async fn two_messages_with_one_id_are_not_both_accepted(g: Fixture) {
    let juliet = g.account("juliet").await;
    let first = g.message(juliet, "first");
    append(&g, std::slice::from_ref(&first)).await;
    let (before, behind) = (g.message(juliet, "before"), g.message(juliet, "behind"));
    let clash = StoredMessage {
        id: first.id,
        ..g.message(juliet, "other")
    };
    let answers = [before.clone(), clash, behind.clone()].map(|row| g.storage.log().append(row).unwrap());
    let mut refused = Vec::new();
    for answer in answers {
        refused.push(matches!(answer.await, Err(StorageError::Conflict(_))));
    }
    assert_eq!(refused, [false, true, false]);
    assert_eq!(g.undelivered(juliet).await, [first, before, behind]);
}

async fn a_full_queue_refuses_messages_until_it_has_room(g: Fixture) {
    let juliet = g.account("juliet").await;
    let small: Storage = g.open_again(|options| options.log_queue_rows = 3).await;
    // Nothing is awaited in between, so the writer has no chance to run.
    let waiting: Vec<_> = (0..3)
        .map(|_| small.log().append(g.message(juliet, "fits")).unwrap())
        .collect();
    assert!(matches!(
        small.log().append(g.message(juliet, "too many")),
        Err(StorageError::Full)
    ));
    for appended in waiting {
        appended.await.unwrap();
    }
    small
        .log()
        .append(g.message(juliet, "fits again"))
        .unwrap()
        .await
        .unwrap();
    assert_eq!(g.undelivered(juliet).await.len(), 4);
}

async fn the_queue_is_limited_in_bytes_too(g: Fixture) {
    let juliet = g.account("juliet").await;
    let small: Storage = g.open_again(|options| options.log_queue_bytes = 1_000).await;
    let sized = |size: usize| StoredMessage {
        stanza: vec![b'x'; size].into(),
        peer: String::new(),
        peer_resource: String::new(),
        ..g.message(juliet, "")
    };
    assert!(matches!(small.log().append(sized(1_001)), Err(StorageError::Full)));
    let waiting = small.log().append(sized(600)).unwrap();
    assert!(matches!(small.log().append(sized(401)), Err(StorageError::Full)));
    let last = small.log().append(sized(400)).unwrap();
    waiting.await.unwrap();
    last.await.unwrap();
    small.log().append(sized(1_000)).unwrap().await.unwrap();
    assert_eq!(
        g.storage.log().usage(juliet.into()).await.unwrap(),
        LogUsage { rows: 3, bytes: 2_000 }
    );
}

async fn a_callback_gets_the_result_of_a_write(g: Fixture) {
    let juliet = g.account("juliet").await;
    let (sender, results) = mpsc::channel();
    for index in 0..3 {
        let sender = sender.clone();
        g.storage
            .log()
            .append_then(g.message(juliet, "x"), Vec::new(), move |result| {
                sender.send((index, result)).unwrap();
            })
            .unwrap();
    }
    g.storage.log().flush().await.unwrap();
    let results: Vec<_> = results
        .try_iter()
        .map(|(index, result)| (index, result.is_ok()))
        .collect();
    assert_eq!(results, [(0, true), (1, true), (2, true)]);
}

async fn closing_writes_queued_messages(g: Fixture) {
    let juliet = g.account("juliet").await;
    let other = g.open_again(|_| {}).await;
    let row = g.message(juliet, "last words");
    let appended = other.log().append(row.clone()).unwrap();
    other.close().await.unwrap();
    appended.await.unwrap();
    assert_eq!(g.undelivered(juliet).await, [row]);
    assert!(matches!(
        other.log().append(g.message(juliet, "too late")),
        Err(StorageError::Closed)
    ));
    assert!(matches!(other.check().await, Err(StorageError::Closed)));
}

/// When users move between nodes, several nodes flush login times and messages for the same accounts concurrently.
async fn servers_closing_at_the_same_time_write_their_queued_messages(g: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..40 {
        accounts.push(g.account(&format!("guest-{number:02}")).await);
    }
    for round in 0..10 {
        let servers = [
            g.open_again(|_| {}).await,
            g.open_again(|_| {}).await,
            g.open_again(|_| {}).await,
        ];
        let closed = servers.map(|server| {
            for account in &accounts {
                server.accounts().record_login(*account);
                server.accounts().record_logout(*account, "on my way");
            }
            let last = server.log().append(g.message(accounts[round], "last words")).unwrap();
            tokio::spawn(async move {
                server.close().await.unwrap();
                last.await.unwrap();
            })
        });
        for closed in closed {
            closed.await.unwrap();
        }
        assert_eq!(g.undelivered(accounts[round]).await.len(), 3);
    }
}

async fn deleting_an_account_deletes_its_messages(g: Fixture) {
    let (juliet, log) = (g.account("juliet").await, g.storage.log());
    let rows = [
        g.message(juliet, "undelivered"),
        archived(g.message(juliet, "undelivered and archived")),
        delivered(archived(g.message(juliet, "archived"))),
    ];
    append(&g, &rows).await;
    // Still queued when the account is deleted.
    let late = log.append(archived(g.message(juliet, "late"))).unwrap();
    g.storage.accounts().delete(juliet).await.unwrap();
    late.await.unwrap();
    log.flush().await.unwrap();
    for row in &rows {
        assert_eq!(log.get(juliet.into(), row.id).await.unwrap(), None);
    }
    assert_eq!(log.delete_expired().await.unwrap(), 0);
}

async fn expired_messages_and_those_of_deleted_accounts_are_deleted(g: Fixture) {
    let juliet = g.account("juliet").await;
    let gone = g.account("rosaline").await;
    let expired = StoredMessage {
        expires_at: Some(storage::time(START)),
        ..g.message(juliet, "expired")
    };
    let kept = [
        StoredMessage {
            expires_at: Some(storage::time(START + 1)),
            ..g.message(juliet, "not yet")
        },
        g.message(juliet, "never"),
    ];
    append(&g, &[expired, kept[0].clone(), kept[1].clone()]).await;
    g.storage.accounts().delete(gone).await.unwrap();
    g.storage.log().flush().await.unwrap();
    // Another node may write these before it learns of the deletion.
    append(
        &g,
        &[g.message(gone, "orphan"), delivered(archived(g.message(gone, "old")))],
    )
    .await;
    assert_eq!(g.storage.log().delete_expired().await.unwrap(), 3);
    assert_eq!(g.storage.log().delete_expired().await.unwrap(), 0);
    assert_eq!(g.undelivered(juliet).await, kept);
}

async fn deletion_of_many_messages_keeps_those_of_existing_accounts(g: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..6 {
        accounts.push(g.account(&format!("guest-{number}")).await);
    }
    // Delete the first account, two adjacent ones and the last.
    let deleted = [0, 2, 3, 5].map(|index| accounts[index]);
    for account in deleted {
        g.storage.accounts().delete(account).await.unwrap();
    }
    g.storage.log().flush().await.unwrap();
    let kept = [1, 4].map(|index| g.message(accounts[index], "kept"));
    let mut rows: Vec<_> = (0..1_200)
        .map(|_| StoredMessage {
            expires_at: Some(storage::time(START)),
            ..g.message(accounts[1], "expired")
        })
        .collect();
    rows.extend(deleted.map(|account| g.message(account, "late")));
    rows.extend(kept.clone());
    append(&g, &rows).await;
    assert_eq!(g.storage.log().delete_expired().await.unwrap(), 1_204);
    for (index, row) in [1, 4].into_iter().zip(kept) {
        assert_eq!(g.undelivered(accounts[index]).await, [row]);
    }
}

async fn a_new_message_sorts_after_those_already_read(g: Fixture) {
    let juliet = g.account("juliet").await;
    let from_a_fast_node = StoredMessage {
        id: LogId::first_at(storage::time(START + 60 * SECOND)),
        ..g.message(juliet, "early")
    };
    append(&g, std::slice::from_ref(&from_a_fast_node)).await;
    assert!(g.storage.log().next_id() < from_a_fast_node.id);
    assert_eq!(g.undelivered(juliet).await, std::slice::from_ref(&from_a_fast_node));
    assert!(g.storage.log().next_id() > from_a_fast_node.id);
}

async fn messages_stay_in_order_if_the_clock_is_set_back_before_a_restart(g: Fixture) {
    let juliet = g.account("juliet").await;
    let last = g.message(juliet, "last");
    let a_year_ahead = StoredMessage {
        id: LogId::first_at(storage::time(START + 365 * 86_400 * SECOND)),
        ..g.message(juliet, "written with a wrong clock")
    };
    append(&g, &[last.clone(), a_year_ahead.clone()]).await;
    g.time.advance(-3_600 * SECOND);
    let restarted = g.open_again(|_| {}).await;
    let next = restarted.log().next_id();
    assert!(last.id < next && a_year_ahead.id < next, "{next}");
}
