//! Events, their subscribers, and idempotency keys.

use jiff::Timestamp;
use storage::{
    Cutoff, Events, IntegrationKind, LogDirection, NewEvent, NewIntegration, SendAttempt, StoredMessage,
    events::{AccountData, EventData, EventTypes, Filter},
};

use crate::Fixture;

on_every_database!(
    events_are_numbered_in_id_order_and_expire,
    event_is_written_with_its_cause_only_if_subscribed,
    updates_based_on_stale_version_are_ignored,
    idempotency_key_tracks_one_attempt_and_its_logged_message,
);

fn match_all() -> Filter {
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

async fn assign_positions(fx: &Fixture, now: i64) {
    fx.storage.log().flush().await.unwrap();
    let newest = fx.storage.events().newest_unsequenced().await.unwrap().unwrap();
    assert!(fx.storage.events().sequence(newest, storage::time(now)).await.unwrap());
}

/// Returns the position and JSON of each event after the cursor.
async fn read(events: &Events, after: i64) -> Vec<(i64, String)> {
    let blocks = events.read(after).await.unwrap();
    let clock = storage::ServerClock::new(std::sync::Arc::new(storage::SystemClock));
    let all = blocks.iter().flat_map(storage::EventBlock::events);
    all.map(|(position, record)| (position, record.to_json(position, &match_all(), &clock).unwrap()))
        .collect()
}

async fn events_are_numbered_in_id_order_and_expire(fx: Fixture) {
    let events = fx.storage.events();
    let log = fx.storage.log();
    events.set_filters(vec![match_all()]);
    let [first, second, third] = ["first", "second", "third"].map(|jid| event(events, jid));
    for event in [second, first] {
        log.publish(Some(event));
        log.flush().await.unwrap();
    }
    assign_positions(&fx, 1000).await;
    log.publish(Some(third));
    // Positions keep increasing even though the clock has stepped back.
    assign_positions(&fx, 500).await;
    let all = read(events, 0).await;
    for ((position, json), expected) in all.iter().zip([(1000, "first"), (1001, "second"), (1002, "third")]) {
        assert!(*position == expected.0 && json.contains(expected.1), "{all:?}");
    }
    assert_eq!((all.len(), events.newest_unsequenced().await.unwrap()), (3, None));

    let last_block = events.backlog(1001).await.unwrap();
    assert_eq!(
        (last_block.since, last_block.last_expired),
        (Some(storage::time(1002)), None)
    );
    assert_eq!(
        events
            .expire(Cutoff::for_test(Timestamp::UNIX_EPOCH), last_block.bytes)
            .await
            .unwrap(),
        1
    );
    assert_eq!(events.backlog(1000).await.unwrap().last_expired, Some(1001));
    assert_eq!(
        events
            .expire(Cutoff::for_test(storage::time(2000)), u64::MAX)
            .await
            .unwrap(),
        1
    );
    assert_eq!(events.backlog(1001).await.unwrap().last_expired, Some(1002));
    assert_eq!(events.backlog(1002).await.unwrap(), storage::Backlog::default());
}

async fn event_is_written_with_its_cause_only_if_subscribed(fx: Fixture) {
    let events = fx.storage.events();
    fx.account("unseen").await;
    assert_eq!(events.newest_unsequenced().await.unwrap(), None);
    events.set_filters(vec![match_all()]);
    let account = fx.account("seen").await;
    let log = fx.storage.log();
    let row = StoredMessage::received(account, log.next_id(), "peer", b"<message/>".to_vec());
    log.append_with_events(row, vec![event(events, "with its row")])
        .unwrap()
        .await
        .unwrap();
    fx.storage.accounts().delete(account).await.unwrap();
    assign_positions(&fx, 1000).await;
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

async fn updates_based_on_stale_version_are_ignored(fx: Fixture) {
    let integrations = fx.storage.integrations();
    let kind = IntegrationKind::Webhook;
    let get = async || integrations.get(kind, "audit").await.unwrap().unwrap();
    let new = NewIntegration {
        parent: None,
        kind,
        name: "audit",
        host: None,
        is_set_by_owner: true,
        settings: "{}",
        secret: Some(b"\0key"),
    };
    assert!(integrations.put(&new, None).await.unwrap());
    assert!(!integrations.put(&new, None).await.unwrap());
    let first = get().await;
    integrations
        .add_counts((kind, "audit"), (2, 1), Some(&(storage::time(7), "away".to_owned())))
        .await
        .unwrap();
    integrations.add_counts((kind, "audit"), (1, 0), None).await.unwrap();
    let counted = get().await;
    assert_eq!(
        (counted.hits, counted.failures, counted.last_failure.unwrap().1.as_str()),
        (3, 1, "away")
    );
    integrations.advance(&first, 50).await.unwrap();
    integrations.advance(&first, 40).await.unwrap();
    assert_eq!((get().await.position, get().await.failures), (50, 0));

    assert!(integrations.restart(&first, 10).await.unwrap());
    integrations.advance(&first, 60).await.unwrap();
    assert!(!integrations.put(&new, Some(first.version)).await.unwrap() && !integrations.remove(&first).await.unwrap());
    assert!(integrations.put(&new, Some(get().await.version)).await.unwrap());
    assert_eq!(
        (get().await.position, get().await.secret),
        (10, Some(b"\0key".to_vec()))
    );
    assert!(integrations.remove(&get().await).await.unwrap());
    assert_eq!(integrations.list().await.unwrap(), []);
}

async fn idempotency_key_tracks_one_attempt_and_its_logged_message(fx: Fixture) {
    let keys = fx.storage.idempotency_keys();
    let log = fx.storage.log();
    let account = fx.account("a").await;
    let attempt = |id: &str| SendAttempt {
        key_hash: vec![1; 32],
        request_hash: vec![2; 32],
        message_id: id.to_owned(),
        claimed_at: log.clock().id_to_time(log.next_id()),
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
    assert!(keys.reclaim(&first, later).await.unwrap() && !keys.reclaim(&first, later).await.unwrap());
    keys.release(&first).await.unwrap();
    keys.mark_sent(&first).await.unwrap();
    assert!(keys.claim(&attempt("third")).await.unwrap().unwrap().is_sent);
    assert_eq!(
        keys.delete_before(Cutoff::for_test(storage::later(later, storage::days(1))))
            .await
            .unwrap(),
        1
    );
}
