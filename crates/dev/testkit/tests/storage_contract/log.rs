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
    messages_are_returned_in_order_until_acknowledged,
    archived_messages_are_marked_as_delivered,
    room_and_account_with_same_id_have_separate_logs,
    sent_messages_are_never_undelivered,
    undelivered_query_does_not_scan_archive,
    immediate_ack_leaves_no_message,
    messages_are_read_in_pages,
    messages_are_fetched_by_id,
    page_size_is_limited_in_bytes,
    batch_lookup_finds_accounts_with_undelivered_messages,
    message_is_stored_byte_for_byte,
    expired_message_is_not_delivered,
    usage_counts_messages_and_bytes,
    usage_is_broken_down_by_sender,
    thousands_of_concurrent_messages_are_all_written,
    appending_same_message_is_idempotent,
    different_message_with_duplicate_id_is_rejected,
    full_queue_rejects_messages_until_drained,
    queue_is_limited_in_bytes,
    callback_receives_write_result,
    close_flushes_queued_messages,
    concurrently_closing_nodes_flush_queued_messages,
    deleting_account_deletes_its_messages,
    cleanup_deletes_expired_and_orphaned_messages,
    bulk_cleanup_keeps_live_messages,
    new_message_sorts_after_those_already_read,
    ordering_survives_restart_with_clock_set_back,
);

pub(crate) async fn append(fx: &Fixture, rows: &[StoredMessage]) {
    let appends: Vec<_> = rows
        .iter()
        .map(|row| fx.storage.log().append(row.clone()).unwrap())
        .collect();
    for appended in appends {
        appended.await.unwrap();
    }
}

async fn messages_are_returned_in_order_until_acknowledged(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let other = fx.account("rosaline").await;
    let rows: Vec<_> = ["one", "two", "three"].map(|text| fx.message(juliet, text)).into();
    let others = [fx.message(other, "four")];
    append(&fx, &[&rows[..], &others].concat()).await;
    assert_eq!(fx.undelivered(juliet).await, rows);
    fx.storage.log().acknowledge(juliet, [rows[1].id, LogId::from_raw(77)]);
    // Another account cannot acknowledge the message.
    fx.storage.log().acknowledge(juliet, [others[0].id]);
    assert_eq!(fx.undelivered(juliet).await, [rows[0].clone(), rows[2].clone()]);
    assert_eq!(fx.undelivered(other).await, others);
    let [first, second, third] = [0, 1, 2].map(|index| rows[index].id);
    for (range, expected) in [(first..=third, vec![first, third]), (first..=second, vec![first])] {
        let mut undelivered = fx.storage.log().undelivered_ids(juliet.into(), range).await.unwrap();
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

async fn archived_messages_are_marked_as_delivered(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let [plain, in_archive] = ["until delivered", "for the archive"].map(|text| fx.message(juliet, text));
    let in_archive = archived(in_archive);
    append(&fx, &[plain.clone(), in_archive.clone()]).await;
    assert_eq!(fx.undelivered(juliet).await, [plain.clone(), in_archive.clone()]);
    assert_eq!(log.usage(juliet.into()).await.unwrap().rows, 2);

    // Two nodes may acknowledge the same message.
    for _ in 0..2 {
        log.acknowledge(juliet, [plain.id, in_archive.id]);
        assert_eq!(fx.undelivered(juliet).await, []);
        assert_eq!(log.usage(juliet.into()).await.unwrap(), LogUsage::default());
        assert_eq!(log.accounts_with_undelivered(&[juliet]).await.unwrap(), []);
        assert_eq!(log.get(juliet.into(), plain.id).await.unwrap(), None);
        let found = log.get(juliet.into(), in_archive.id).await.unwrap();
        assert_eq!(found, Some(delivered(in_archive.clone())));
    }

    // This message is acknowledged before it is written.
    let quick = archived(fx.message(juliet, "quick"));
    let appended = log.append(quick.clone()).unwrap();
    log.acknowledge(juliet, [quick.id]);
    appended.await.unwrap();
    assert_eq!(fx.undelivered(juliet).await, []);
    assert_eq!(log.get(juliet.into(), quick.id).await.unwrap(), Some(delivered(quick)));
}

async fn room_and_account_with_same_id_have_separate_logs(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let room = LogOwner::Room(juliet.get());
    let to_account = fx.message(juliet, "to her");
    let to_room = StoredMessage {
        owner: room,
        ..fx.message(juliet, "to all")
    };
    append(&fx, &[to_account.clone(), to_room.clone()]).await;
    assert_eq!(fx.undelivered(juliet).await, std::slice::from_ref(&to_account));
    assert_eq!(fx.undelivered_for(room).await, std::slice::from_ref(&to_room));
    log.acknowledge(room, [to_account.id]);
    log.acknowledge(juliet, [to_room.id]);
    assert_eq!(fx.undelivered(juliet).await, std::slice::from_ref(&to_account));
    fx.storage.accounts().delete(juliet).await.unwrap();
    assert_eq!(fx.undelivered(juliet).await, []);
    assert_eq!(fx.undelivered_for(room).await, std::slice::from_ref(&to_room));
    log.acknowledge(room, [to_room.id]);
    assert_eq!(fx.undelivered_for(room).await, []);
}

async fn sent_messages_are_never_undelivered(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let sent = delivered(StoredMessage {
        direction: LogDirection::Sent,
        ..fx.message(juliet, "from her")
    });
    let in_archive = archived(StoredMessage {
        id: log.next_id(),
        ..sent.clone()
    });
    append(&fx, &[sent.clone(), in_archive.clone()]).await;
    assert_eq!(fx.undelivered(juliet).await, []);
    assert_eq!(
        log.get(juliet.into(), sent.id).await.unwrap(),
        None,
        "an unarchived sent message should not be kept"
    );
    assert_eq!(log.get(juliet.into(), in_archive.id).await.unwrap(), Some(in_archive));
}

/// Checks the query plan for the statement behind `Log::undelivered_messages`.
async fn undelivered_query_does_not_scan_archive(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let other = fx.account("rosaline").await;
    let mut rows: Vec<_> = (0..3_000)
        .map(|number| fx.message(if number % 2 == 0 { juliet } else { other }, "long ago"))
        .map(|row| delivered(archived(row)))
        .collect();
    rows.extend((0..3).map(|_| fx.message(juliet, "new")));
    append(&fx, &rows).await;
    let select = format!(
        "SELECT id, stanza FROM message_log WHERE owner_kind = 0 AND owner_id = {} AND delivered = 0 AND id > 0 \
         AND (expires_at IS NULL OR expires_at > {START}) ORDER BY id LIMIT 200",
        juliet.get()
    );
    let plan = plan(&fx, &select).await;
    assert!(plan.contains("message_log_undelivered"), "{plan}");
}

/// PostgreSQL caches query plans, so a plan chosen while there was no backlog must stay efficient once there is one.
#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_ack_does_not_scan_backlog() {
    const BACKLOG: usize = 3_000;
    let fx = Fixture::new(Kind::Postgres).await;
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let acknowledge = async |row: &StoredMessage| {
        log.acknowledge(juliet, [row.id]);
        log.flush().await.unwrap();
    };
    for _ in 0..10 {
        let row = [archived(fx.message(juliet, "early"))];
        append(&fx, &row).await;
        acknowledge(&row[0]).await;
    }
    let rows: Vec<_> = (0..BACKLOG).map(|_| archived(fx.message(juliet, "waits"))).collect();
    append(&fx, &rows).await;
    acknowledge(&rows[0]).await;
    assert_eq!(
        log.undelivered_messages(juliet.into(), None, 1).await.unwrap(),
        rows[1..2]
    );

    fx.storage.close().await.unwrap();
    let read = rows_read_by_postgres(fx.database.url()).await;
    assert!((11..BACKLOG).contains(&read), "{read} rows were read");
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
pub(crate) async fn plan(fx: &Fixture, select: &str) -> String {
    let url = fx.database.url();
    let explain = |keyword: &str| AssertSqlSafe(format!("{keyword} {select}"));
    match fx.kind {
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

async fn immediate_ack_leaves_no_message(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    for _ in 0..20 {
        let row = fx.message(juliet, "caught in flight");
        let appended = fx.storage.log().append(row.clone()).unwrap();
        tokio::task::yield_now().await;
        fx.storage.log().acknowledge(juliet, [row.id]);
        appended.await.unwrap();
    }
    assert_eq!(fx.undelivered(juliet).await, []);
}

async fn batch_lookup_finds_accounts_with_undelivered_messages(fx: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..35 {
        accounts.push(fx.account(&format!("guest-{number:02}")).await);
    }
    assert_eq!(fx.storage.log().accounts_with_undelivered(&accounts).await.unwrap(), []);
    let rows: Vec<_> = [0, 15, 16, 34].map(|index| fx.message(accounts[index], "hi")).into();
    append(&fx, &[&rows[..], &[fx.message(accounts[0], "again")]].concat()).await;
    let mut found = fx.storage.log().accounts_with_undelivered(&accounts).await.unwrap();
    found.sort_unstable();
    assert_eq!(found, [0, 15, 16, 34].map(|index| accounts[index]));
    assert_eq!(
        fx.storage
            .log()
            .accounts_with_undelivered(&accounts[..15])
            .await
            .unwrap(),
        [accounts[0]]
    );
    assert_eq!(fx.storage.log().accounts_with_undelivered(&[]).await.unwrap(), []);
    fx.storage.log().acknowledge(accounts[15], [rows[1].id]);
    assert_eq!(
        fx.storage
            .log()
            .accounts_with_undelivered(&accounts[15..17])
            .await
            .unwrap(),
        [accounts[16]]
    );
}

async fn messages_are_read_in_pages(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let rows: Vec<_> = (0..7).map(|index| fx.message(juliet, &index.to_string())).collect();
    append(&fx, &rows).await;
    let mut read = Vec::new();
    let mut after = None;
    loop {
        let page = fx
            .storage
            .log()
            .undelivered_messages(juliet.into(), after, 3)
            .await
            .unwrap();
        assert!(page.len() <= 3);
        let Some(last) = page.last() else { break };
        after = Some(last.id);
        read.extend(page);
    }
    assert_eq!(read, rows);
}

async fn messages_are_fetched_by_id(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let rows: Vec<_> = (0..35).map(|index| fx.message(juliet, &index.to_string())).collect();
    let foreign = fx.message(fx.account("rosaline").await, "secret");
    append(&fx, &[&rows[..], std::slice::from_ref(&foreign)].concat()).await;
    let log = fx.storage.log();
    // Mix in one ID that belongs to another account and one that does not exist.
    let mut ids: Vec<LogId> = rows.iter().rev().map(|row| row.id).collect();
    ids.splice(3..3, [foreign.id, LogId::from_raw(77)]);
    let reversed: Vec<StoredMessage> = rows.into_iter().rev().collect();
    for (ids, expected) in [(&ids[..], &reversed[..]), (&ids[..1], &reversed[..1]), (&[], &[])] {
        let (found, rest) = log.get_page(juliet.into(), ids).await.unwrap();
        assert_eq!((&found[..], rest.len()), (expected, 0));
    }
}

async fn page_size_is_limited_in_bytes(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let large = "x".repeat(LOG_PAGE_BYTES / 3);
    let texts = ["a", &large, &large, "b", &large, "c", &large];
    let rows = texts.map(|text| archived(fx.message(juliet, text)));
    append(&fx, &rows).await;
    let log = fx.storage.log();
    let owner = juliet.into();
    let all = ArchiveFilter::default();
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
    assert!(log.undelivered_messages(owner, None, 100).await.unwrap() == rows);
}

async fn message_is_stored_byte_for_byte(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let every_byte: Vec<u8> = (0..=255).collect();
    let large: Vec<u8> = every_byte.iter().copied().cycle().take(5_000_000).collect();
    let peer = format!("{}🌹@{}", "ö".repeat(500), "x".repeat(1_000));
    let rows = [
        StoredMessage {
            stanza: every_byte.into(),
            peer,
            ..fx.message(juliet, "")
        },
        StoredMessage {
            stanza: large.into(),
            expires_at: Some(storage::time(i64::MAX)),
            ..fx.message(juliet, "")
        },
        StoredMessage {
            stanza: Vec::new().into(),
            peer: String::new(),
            ..fx.message(juliet, "")
        },
    ];
    append(&fx, &rows).await;
    assert_eq!(fx.undelivered(juliet).await, rows);
    let nul = StoredMessage {
        peer: "a\0b".to_owned(),
        ..fx.message(juliet, "")
    };
    assert!(matches!(fx.storage.log().append(nul), Err(StorageError::Nul)));
}

async fn expired_message_is_not_delivered(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let row = StoredMessage {
        expires_at: Some(storage::time(START + SECOND)),
        ..fx.message(juliet, "quick")
    };
    append(&fx, std::slice::from_ref(&row)).await;
    fx.time.advance(SECOND - 1);
    assert_eq!(fx.undelivered(juliet).await, [row]);
    fx.time.advance(1);
    assert_eq!(fx.undelivered(juliet).await, []);
}

async fn usage_counts_messages_and_bytes(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    assert_eq!(
        fx.storage.log().usage(juliet.into()).await.unwrap(),
        LogUsage::default()
    );
    let rows: Vec<_> = [1, 20, 300]
        .map(|size| StoredMessage {
            stanza: vec![b'x'; size].into(),
            ..fx.message(juliet, "")
        })
        .into();
    // The writes are deliberately not awaited, because queued messages must also count.
    for row in &rows {
        drop(fx.storage.log().append(row.clone()).unwrap());
    }
    assert_eq!(
        fx.storage.log().usage(juliet.into()).await.unwrap(),
        LogUsage { rows: 3, bytes: 321 }
    );
    fx.storage.log().acknowledge(juliet, [rows[1].id]);
    assert_eq!(
        fx.storage.log().usage(juliet.into()).await.unwrap(),
        LogUsage { rows: 2, bytes: 301 }
    );
}

async fn usage_is_broken_down_by_sender(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let from = |peer: &str, size: usize| StoredMessage {
        peer: peer.to_owned(),
        stanza: vec![b'x'; size].into(),
        ..fx.message(juliet, "")
    };
    let rows = [
        from("romeo@localhost", 10),
        from("paris@localhost", 200),
        from("romeo@localhost", 3000),
        delivered(archived(from("romeo@localhost", 7))),
    ];
    append(&fx, &rows).await;
    let mut usage = log.usage_by_peer(juliet.into()).await.unwrap();
    usage.sort_by(|one, other| one.0.cmp(&other.0));
    let entry = |peer: &str, rows, bytes| (peer.to_owned(), LogUsage { rows, bytes });
    assert_eq!(
        usage,
        [entry("paris@localhost", 1, 200), entry("romeo@localhost", 2, 3010)]
    );
    for (peer, expected) in [("romeo@localhost", true), ("tybalt@localhost", false)] {
        assert_eq!(log.has_received_from(juliet.into(), peer).await.unwrap(), expected);
    }
}

async fn thousands_of_concurrent_messages_are_all_written(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let other = fx.account("rosaline").await;
    let rows: Vec<_> = (0..5_003)
        .map(|index| fx.message(if index % 2 == 0 { juliet } else { other }, "many"))
        .collect();
    append(&fx, &rows).await;
    let rows_for = |account| {
        rows.iter()
            .filter(|row| row.owner == LogOwner::Account(account))
            .cloned()
            .collect::<Vec<_>>()
    };
    assert_eq!(fx.undelivered(juliet).await, rows_for(juliet));
    assert_eq!(fx.undelivered(other).await, rows_for(other));
    fx.storage
        .log()
        .acknowledge(juliet, rows_for(juliet).iter().map(|row| row.id).take(1_777));
    assert_eq!(fx.undelivered(juliet).await, rows_for(juliet)[1_777..]);
    assert_eq!(fx.undelivered(other).await, rows_for(other));
}

async fn appending_same_message_is_idempotent(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let rows = [fx.message(juliet, "one"), fx.message(juliet, "two")];
    append(&fx, &rows[..1]).await;
    append(&fx, &rows).await;
    assert_eq!(fx.undelivered(juliet).await, rows);
}

async fn different_message_with_duplicate_id_is_rejected(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let first = fx.message(juliet, "first");
    append(&fx, std::slice::from_ref(&first)).await;
    let before = fx.message(juliet, "before");
    let after = fx.message(juliet, "behind");
    let clash = StoredMessage {
        id: first.id,
        ..fx.message(juliet, "other")
    };
    let appends = [before.clone(), clash, after.clone()].map(|row| fx.storage.log().append(row).unwrap());
    let mut rejected = Vec::new();
    for appended in appends {
        rejected.push(matches!(appended.await, Err(StorageError::Conflict(_))));
    }
    assert_eq!(rejected, [false, true, false]);
    assert_eq!(fx.undelivered(juliet).await, [first, before, after]);
}

async fn full_queue_rejects_messages_until_drained(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let small: Storage = fx.open_again(|options| options.log_queue_rows = 3).await;
    // Nothing is awaited in between, so the writer has no chance to run.
    let pending: Vec<_> = (0..3)
        .map(|_| small.log().append(fx.message(juliet, "fits")).unwrap())
        .collect();
    assert!(matches!(
        small.log().append(fx.message(juliet, "too many")),
        Err(StorageError::Full)
    ));
    for appended in pending {
        appended.await.unwrap();
    }
    small
        .log()
        .append(fx.message(juliet, "fits again"))
        .unwrap()
        .await
        .unwrap();
    assert_eq!(fx.undelivered(juliet).await.len(), 4);
}

async fn queue_is_limited_in_bytes(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let small: Storage = fx.open_again(|options| options.log_queue_bytes = 1_000).await;
    let sized = |size: usize| StoredMessage {
        stanza: vec![b'x'; size].into(),
        peer: String::new(),
        peer_resource: String::new(),
        ..fx.message(juliet, "")
    };
    assert!(matches!(small.log().append(sized(1_001)), Err(StorageError::Full)));
    let first = small.log().append(sized(600)).unwrap();
    assert!(matches!(small.log().append(sized(401)), Err(StorageError::Full)));
    let last = small.log().append(sized(400)).unwrap();
    first.await.unwrap();
    last.await.unwrap();
    small.log().append(sized(1_000)).unwrap().await.unwrap();
    assert_eq!(
        fx.storage.log().usage(juliet.into()).await.unwrap(),
        LogUsage { rows: 3, bytes: 2_000 }
    );
}

async fn callback_receives_write_result(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let (sender, results) = mpsc::channel();
    for index in 0..3 {
        let sender = sender.clone();
        fx.storage
            .log()
            .append_with_callback(fx.message(juliet, "x"), Vec::new(), move |result| {
                sender.send((index, result)).unwrap();
            })
            .unwrap();
    }
    fx.storage.log().flush().await.unwrap();
    let results: Vec<_> = results
        .try_iter()
        .map(|(index, result)| (index, result.is_ok()))
        .collect();
    assert_eq!(results, [(0, true), (1, true), (2, true)]);
}

async fn close_flushes_queued_messages(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let other = fx.open_again(|_| {}).await;
    let row = fx.message(juliet, "last words");
    let appended = other.log().append(row.clone()).unwrap();
    other.close().await.unwrap();
    appended.await.unwrap();
    assert_eq!(fx.undelivered(juliet).await, [row]);
    assert!(matches!(
        other.log().append(fx.message(juliet, "too late")),
        Err(StorageError::Closed)
    ));
    assert!(matches!(other.check().await, Err(StorageError::Closed)));
}

/// When users move between nodes, several nodes flush login times and messages for the same accounts concurrently.
async fn concurrently_closing_nodes_flush_queued_messages(fx: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..40 {
        accounts.push(fx.account(&format!("guest-{number:02}")).await);
    }
    for round in 0..10 {
        let nodes = [
            fx.open_again(|_| {}).await,
            fx.open_again(|_| {}).await,
            fx.open_again(|_| {}).await,
        ];
        let closed = nodes.map(|node| {
            for account in &accounts {
                node.accounts().record_login(*account);
                node.accounts().record_logout(*account, "on my way");
            }
            let last = node.log().append(fx.message(accounts[round], "last words")).unwrap();
            tokio::spawn(async move {
                node.close().await.unwrap();
                last.await.unwrap();
            })
        });
        for closed in closed {
            closed.await.unwrap();
        }
        assert_eq!(fx.undelivered(accounts[round]).await.len(), 3);
    }
}

async fn deleting_account_deletes_its_messages(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let log = fx.storage.log();
    let rows = [
        fx.message(juliet, "undelivered"),
        archived(fx.message(juliet, "undelivered and archived")),
        delivered(archived(fx.message(juliet, "archived"))),
    ];
    append(&fx, &rows).await;
    // Still queued when the account is deleted.
    let late = log.append(archived(fx.message(juliet, "late"))).unwrap();
    fx.storage.accounts().delete(juliet).await.unwrap();
    late.await.unwrap();
    log.flush().await.unwrap();
    for row in &rows {
        assert_eq!(log.get(juliet.into(), row.id).await.unwrap(), None);
    }
    assert_eq!(log.delete_expired().await.unwrap(), 0);
}

async fn cleanup_deletes_expired_and_orphaned_messages(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let deleted = fx.account("rosaline").await;
    let expired = StoredMessage {
        expires_at: Some(storage::time(START)),
        ..fx.message(juliet, "expired")
    };
    let kept = [
        StoredMessage {
            expires_at: Some(storage::time(START + 1)),
            ..fx.message(juliet, "not yet")
        },
        fx.message(juliet, "never"),
    ];
    append(&fx, &[expired, kept[0].clone(), kept[1].clone()]).await;
    fx.storage.accounts().delete(deleted).await.unwrap();
    fx.storage.log().flush().await.unwrap();
    // Another node may write these before it learns of the deletion.
    append(
        &fx,
        &[
            fx.message(deleted, "orphan"),
            delivered(archived(fx.message(deleted, "old"))),
        ],
    )
    .await;
    assert_eq!(fx.storage.log().delete_expired().await.unwrap(), 3);
    assert_eq!(fx.storage.log().delete_expired().await.unwrap(), 0);
    assert_eq!(fx.undelivered(juliet).await, kept);
}

async fn bulk_cleanup_keeps_live_messages(fx: Fixture) {
    let mut accounts = Vec::new();
    for number in 0..6 {
        accounts.push(fx.account(&format!("guest-{number}")).await);
    }
    // Delete the first account, two adjacent ones and the last.
    let deleted = [0, 2, 3, 5].map(|index| accounts[index]);
    for account in deleted {
        fx.storage.accounts().delete(account).await.unwrap();
    }
    fx.storage.log().flush().await.unwrap();
    let kept = [1, 4].map(|index| fx.message(accounts[index], "kept"));
    let mut rows: Vec<_> = (0..1_200)
        .map(|_| StoredMessage {
            expires_at: Some(storage::time(START)),
            ..fx.message(accounts[1], "expired")
        })
        .collect();
    rows.extend(deleted.map(|account| fx.message(account, "late")));
    rows.extend(kept.clone());
    append(&fx, &rows).await;
    assert_eq!(fx.storage.log().delete_expired().await.unwrap(), 1_204);
    for (index, row) in [1, 4].into_iter().zip(kept) {
        assert_eq!(fx.undelivered(accounts[index]).await, [row]);
    }
}

async fn new_message_sorts_after_those_already_read(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let from_skewed_node = StoredMessage {
        id: LogId::first_at(storage::time(START + 60 * SECOND)),
        ..fx.message(juliet, "early")
    };
    append(&fx, std::slice::from_ref(&from_skewed_node)).await;
    assert!(fx.storage.log().next_id() < from_skewed_node.id);
    assert_eq!(fx.undelivered(juliet).await, std::slice::from_ref(&from_skewed_node));
    assert!(fx.storage.log().next_id() > from_skewed_node.id);
}

async fn ordering_survives_restart_with_clock_set_back(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let last = fx.message(juliet, "last");
    let year_ahead = StoredMessage {
        id: LogId::first_at(storage::time(START + 365 * 86_400 * SECOND)),
        ..fx.message(juliet, "written with a wrong clock")
    };
    append(&fx, &[last.clone(), year_ahead.clone()]).await;
    fx.time.advance(-3_600 * SECOND);
    let restarted = fx.open_again(|_| {}).await;
    let next = restarted.log().next_id();
    assert!(last.id < next && year_ahead.id < next, "{next}");
}
