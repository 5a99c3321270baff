//! Events, their subscribers, and idempotency keys.

use jiff::Timestamp;
use storage::{
    Cutoff, Events, IntegrationKind, LogDirection, NewEvent, NewIntegration, SendAttempt, StoredMessage,
    events::{AccountData, EventData, EventTypes, Filter},
};

use crate::Fixture;

on_every_database!(
    events_are_numbered_in_the_order_of_their_ids_and_expire,
    an_event_is_written_with_its_cause_and_only_for_a_subscriber,
    a_change_ends_the_progress_of_the_former_version,
    a_key_has_one_attempt_whose_message_is_found_in_the_log,
);

fn everything() -> Filter {
    Filter {
        types: EventTypes::matching("*"),
        ..Filter::default()
    }
}

fn event(events: &Events, jid: &str) -> NewEvent {
    events
        .create("", &EventData::AccountLocked(AccountData { jid: jid.to_owned() }))
        .unwrap()
}

async fn number_all(g: &Fixture, now: i64) {
    g.storage.log().flush().await.unwrap();
    let newest = g.storage.events().newest_unnumbered().await.unwrap().unwrap();
    assert!(g.storage.events().number(newest, storage::time(now)).await.unwrap());
}

/// Returns the position and JSON of each event after the cursor.
async fn read(events: &Events, after: i64) -> Vec<(i64, String)> {
    let blocks = events.read(after).await.unwrap();
    let clock = storage::ServerClock::new(std::sync::Arc::new(storage::SystemClock));
    let all = blocks.iter().flat_map(storage::EventBlock::events);
    all.map(|(position, record)| (position, record.to_json(position, &everything(), &clock).unwrap()))
        .collect()
}

async fn events_are_numbered_in_the_order_of_their_ids_and_expire(g: Fixture) {
    let (events, log) = (g.storage.events(), g.storage.log());
    events.set_filters(vec![everything()]);
    let [first, second, third] = ["first", "second", "third"].map(|jid| event(events, jid));
    for event in [second, first] {
        log.publish(Some(event));
        log.flush().await.unwrap();
    }
    number_all(&g, 1000).await;
    log.publish(Some(third));
    // Positions keep increasing even though the clock has stepped back.
    number_all(&g, 500).await;
    let all = read(events, 0).await;
    for ((position, json), expected) in all.iter().zip([(1000, "first"), (1001, "second"), (1002, "third")]) {
        assert!(*position == expected.0 && json.contains(expected.1), "{all:?}");
    }
    assert_eq!((all.len(), events.newest_unnumbered().await.unwrap()), (3, None));

    let last_block = events.backlog(1001).await.unwrap();
    assert_eq!(
        (last_block.since, last_block.expired),
        (Some(storage::time(1002)), None)
    );
    assert_eq!(
        events
            .expire(Cutoff::for_test(Timestamp::UNIX_EPOCH), last_block.bytes)
            .await
            .unwrap(),
        1
    );
    assert_eq!(events.backlog(1000).await.unwrap().expired, Some(1001));
    assert_eq!(
        events
            .expire(Cutoff::for_test(storage::time(2000)), u64::MAX)
            .await
            .unwrap(),
        1
    );
    assert_eq!(events.backlog(1001).await.unwrap().expired, Some(1002));
    assert_eq!(events.backlog(1002).await.unwrap(), storage::Backlog::default());
}

async fn an_event_is_written_with_its_cause_and_only_for_a_subscriber(g: Fixture) {
    let events = g.storage.events();
    g.account("unseen").await;
    assert_eq!(events.newest_unnumbered().await.unwrap(), None);
    events.set_filters(vec![everything()]);
    let (account, log) = (g.account("seen").await, g.storage.log());
    let row = StoredMessage::received(account, log.next_id(), "peer", b"<message/>".to_vec());
    log.append_with(row, vec![event(events, "with its row")])
        .unwrap()
        .await
        .unwrap();
    g.storage.accounts().delete(account).await.unwrap();
    number_all(&g, 1000).await;
    let all = read(events, 0).await;
    let expected = [
        r#"account.created","data":{"jid":"seen@"#,
        "with its row",
        r#"account.deleted","data":{"jid":"seen@"#,
    ];
    assert!(
        all.len() == 3 && all.iter().zip(expected).all(|((_, json), part)| json.contains(part)),
        "{all:?}"
    );
}

async fn a_change_ends_the_progress_of_the_former_version(g: Fixture) {
    let (it, kind) = (g.storage.integrations(), IntegrationKind::Webhook);
    let get = async || it.get(kind, "audit").await.unwrap().unwrap();
    let new = NewIntegration {
        parent: None,
        kind,
        name: "audit",
        host: None,
        is_of_owner: true,
        settings: "{}",
        secret: Some(b"\0key"),
    };
    assert!(it.put(&new, None).await.unwrap());
    assert!(!it.put(&new, None).await.unwrap());
    let first = get().await;
    it.count((kind, "audit"), (2, 1), Some(&(storage::time(7), "away".to_owned())))
        .await
        .unwrap();
    it.count((kind, "audit"), (1, 0), None).await.unwrap();
    let counted = get().await;
    assert_eq!(
        (counted.hits, counted.failures, counted.last_failure.unwrap().1.as_str()),
        (3, 1, "away")
    );
    it.advance(&first, 50).await.unwrap();
    it.advance(&first, 40).await.unwrap();
    assert_eq!((get().await.position, get().await.failures), (50, 0));

    assert!(it.restart(&first, 10).await.unwrap());
    it.advance(&first, 60).await.unwrap();
    assert!(!it.put(&new, Some(first.version)).await.unwrap() && !it.remove(&first).await.unwrap());
    assert!(it.put(&new, Some(get().await.version)).await.unwrap());
    assert_eq!(
        (get().await.position, get().await.secret),
        (10, Some(b"\0key".to_vec()))
    );
    assert!(it.remove(&get().await).await.unwrap());
    assert_eq!(it.list().await.unwrap(), []);
}

async fn a_key_has_one_attempt_whose_message_is_found_in_the_log(g: Fixture) {
    let (keys, log, account) = (g.storage.idempotency_keys(), g.storage.log(), g.account("a").await);
    let attempt = |id: &str| SendAttempt {
        key_hash: vec![1; 32],
        request_hash: vec![2; 32],
        message_id: id.to_owned(),
        claimed_at: log.clock().time_of(log.next_id()),
        is_sent: false,
    };
    let first = attempt("first");
    assert_eq!(keys.claim(&first).await.unwrap().as_ref(), Some(&first));
    assert_eq!(keys.claim(&attempt("second")).await.unwrap().as_ref(), Some(&first));
    assert!(!keys.is_logged(&first, LogDirection::Received).await.unwrap());
    let row = StoredMessage::received(account, log.next_id(), "peer", b"<message id='first'/>".to_vec());
    log.append(row).unwrap().await.unwrap();
    assert!(keys.is_logged(&first, LogDirection::Received).await.unwrap());
    assert!(!keys.is_logged(&first, LogDirection::Sent).await.unwrap());

    let later = storage::later(first.claimed_at, storage::days(1));
    assert!(keys.take_over(&first, later).await.unwrap() && !keys.take_over(&first, later).await.unwrap());
    keys.release(&first).await.unwrap();
    keys.mark_sent(&first).await.unwrap();
    assert!(keys.claim(&attempt("third")).await.unwrap().unwrap().is_sent);
    assert_eq!(
        keys.forget_before(Cutoff::for_test(storage::later(later, storage::days(1))))
            .await
            .unwrap(),
        1
    );
}
