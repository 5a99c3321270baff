#![allow(clippy::unwrap_used)]

use std::{ops::RangeInclusive, sync::Arc};

use protocol::{IqType, MessageType};

use super::*;

fn delivery(id: &str) -> Delivery {
    Delivery::new(Stanza::message(MessageType::Chat).id(id))
}

/// Builds a delivery for a message that is stored in the message log. `number` is both its row ID and its stanza ID.
fn row(number: i64) -> Delivery {
    Delivery {
        log_id: Some(LogId::from_raw(number)),
        ..delivery(&number.to_string())
    }
}

fn message_of_size(id: &str, bytes: usize) -> Stanza {
    let body = protocol::Element::new("body", protocol::ns::CLIENT).text("x".repeat(bytes));
    Stanza::message(MessageType::Chat).id(id).child(&body)
}

/// Builds a delivery just over a quarter of the byte limit. It has a row if `number` is positive.
fn large_delivery(number: i64) -> Delivery {
    let stanza = message_of_size(&number.to_string(), MAX_INBOX_BYTES / 4);
    match number {
        1.. => Delivery::stored(stanza, LogId::from_raw(number)),
        _ => Delivery::new(stanza),
    }
}

/// Returns the stanza IDs. Row references are rendered as a dot followed by the row ID.
fn ids(waiting: VecDeque<InboxEntry>) -> Vec<String> {
    let id = |entry| match entry {
        InboxEntry::Stanza(delivery) => delivery.stanza.id.unwrap().to_string(),
        InboxEntry::Spilled(row) => format!(".{}", row.raw()),
    };
    waiting.into_iter().map(id).collect()
}

/// Polls the inbox until it is drained. Returns the stanza IDs and whether rows must be read from the log.
fn drain(inbox: &Inbox) -> (Vec<String>, bool) {
    let mut cx = Context::from_waker(Waker::noop());
    let mut buffer = VecDeque::new();
    let mut taken = VecDeque::new();
    loop {
        match inbox.poll(&mut cx, &mut buffer) {
            Poll::Ready(InboxEvent::Stanzas) => taken.extend(buffer.drain(..).map(InboxEntry::Stanza)),
            Poll::Ready(InboxEvent::NeedsRefill) => return (ids(taken), true),
            Poll::Ready(InboxEvent::Close(_)) | Poll::Pending => return (ids(taken), false),
        }
    }
}

/// Simulates reading these rows from the message log.
fn read_rows(rows: &[i64]) -> HashMap<LogId, Stanza> {
    let stanza = |number: &i64| Stanza::message(MessageType::Chat).id(&number.to_string());
    rows.iter()
        .map(|number| (LogId::from_raw(*number), stanza(number)))
        .collect()
}

fn read_large_rows(rows: RangeInclusive<i64>) -> HashMap<LogId, Stanza> {
    rows.map(|number| (LogId::from_raw(number), *large_delivery(number).stanza))
        .collect()
}

/// Returns an empty inbox, and two full ones that share its account's budget.
fn inbox_with_full_siblings() -> (Inbox, Vec<Inbox>) {
    let account = Arc::default();
    let others: Vec<_> = (0..2).map(|_| Inbox::new(100).with_shared_budget(&account)).collect();
    for inbox in &others {
        for _ in 0..4 {
            inbox.push(large_delivery(0)).unwrap();
        }
        assert!(inbox.queued_bytes() >= MAX_INBOX_BYTES);
    }
    (Inbox::new(100).with_shared_budget(&account), others)
}

#[test]
fn overflow_rows_are_read_from_log_in_order() {
    let inbox = Inbox::new(2);
    for number in 1..=4 {
        inbox.push(row(number)).unwrap();
    }
    assert_eq!(drain(&inbox), (vec!["1".to_owned(), "2".to_owned()], true));
    // Later stanzas do not overtake rows 3 and 4.
    inbox.push(delivery("5")).unwrap();
    inbox.push(row(6)).unwrap();
    assert_eq!(inbox.queued_count(), 4);
    assert_eq!(drain(&inbox), (vec![], false), "rows are already being read");
    assert_eq!(inbox.next_spilled_ids(3), [3, 4].map(LogId::from_raw));
    inbox.push(row(7)).unwrap();
    inbox.refill(read_rows(&[3, 4]));
    assert_eq!(drain(&inbox), (["3", "4", "5"].map(str::to_owned).to_vec(), true));
    inbox.refill(read_rows(&[6, 7]));
    assert_eq!(drain(&inbox), (["6", "7"].map(str::to_owned).to_vec(), false));
    inbox.push(row(8)).unwrap();
    assert_eq!(drain(&inbox), (vec!["8".to_owned()], false));
}

#[test]
fn unread_rows_are_returned_when_session_ends_or_moves() {
    let inbox = Inbox::new(1);
    for number in 1..=3 {
        inbox.push(row(number)).unwrap();
    }
    assert_eq!(drain(&inbox), (vec!["1".to_owned()], true));
    inbox.push(delivery("4")).unwrap();
    assert_eq!(ids(inbox.take_queued_and_held().0), [".2", ".3", "4"]);
    inbox.refill(read_rows(&[2, 3]));
    inbox.push(row(5)).unwrap();
    inbox.push(row(6)).unwrap();
    assert_eq!(ids(inbox.close_and_take()), ["5", ".6"]);
}

#[test]
fn session_with_missing_row_is_closed() {
    let inbox = Inbox::new(1);
    for number in 1..=3 {
        inbox.push(row(number)).unwrap();
    }
    assert!(drain(&inbox).1);
    inbox.refill(read_rows(&[3]));
    inbox.close_after_gap();
    assert!(inbox.is_closed());
    assert_eq!(
        ids(inbox.close_and_take()),
        [".2", ".3"],
        "unread rows should be given back"
    );
}

#[test]
fn session_too_far_behind_is_closed() {
    let inbox = Inbox::new(1);
    inbox.push(row(1)).unwrap();
    inbox.push(row(2)).unwrap();
    assert!(matches!(inbox.push(delivery("3")), Err(EnqueueError::Full(_))));
    assert!(inbox.is_closed());

    let inbox = Inbox::new(1);
    let max_rows = i64::try_from(deferred::MAX_SPILLED_MESSAGES).unwrap();
    for number in 0..=max_rows {
        inbox.push(row(number)).unwrap();
    }
    assert!(matches!(inbox.push(row(max_rows + 1)), Err(EnqueueError::Full(_))));
    assert!(inbox.is_closed());
}

#[test]
fn deferred_stanzas_follow_replayed_ones() {
    let inbox = Inbox::new(2);
    inbox.push(delivery("1")).unwrap();
    inbox.defer_remote();
    inbox.push_remote(delivery("3")).unwrap();
    inbox.push(delivery("2")).unwrap();
    inbox.push_remote(delivery("4")).unwrap();
    assert_eq!(inbox.queued_count(), 4);
    inbox.release_deferred_remote();
    assert_eq!(ids(inbox.take_queued_and_held().0), ["1", "2", "3", "4"]);
    inbox.push_remote(delivery("5")).unwrap();
    assert_eq!(ids(inbox.close_and_take()), ["5"]);
}

#[test]
fn deferred_rows_are_merged_in_order_with_replayed_ones() {
    let inbox = Inbox::new(16);
    inbox.defer_remote();
    // The rows come from two nodes, one of them slower.
    for number in [2, 7, 3] {
        inbox.push_remote(row(number)).unwrap();
    }
    inbox.push_remote(delivery("after 3")).unwrap();
    for number in [4, 6] {
        inbox.push_remote(row(number)).unwrap();
    }
    for number in [1, 5] {
        inbox.replayed_up_to(LogId::from_raw(number));
        inbox.push(row(number)).unwrap();
    }
    assert_eq!(drain(&inbox).0, ["1", "2", "3", "after 3", "4", "5"]);
    inbox.replayed_up_to(LogId::from_raw(5));
    assert!(drain(&inbox).0.is_empty());
    inbox.release_deferred_remote();
    assert_eq!(drain(&inbox).0, ["7", "6"]);
}

#[test]
fn gap_fill_keeps_newer_messages_deferred() {
    for (missed, released) in [
        (vec![], vec![]),
        (vec![1], vec!["1"]),
        (vec![1, 3], vec!["1", "2", "3"]),
    ] {
        let inbox = Inbox::new(16);
        inbox.hold_messages();
        inbox.defer_remote();
        for number in [2, 5] {
            inbox.push_remote(row(number)).unwrap();
        }

        let entry = |number| (LogId::from_raw(number), InboxEntry::Stanza(row(number)));
        assert!(inbox.merge_held(missed.into_iter().map(entry).collect()));
        inbox.release_messages();
        assert_eq!(drain(&inbox).0, released);

        inbox.release_deferred_remote();
        assert_eq!(drain(&inbox).0.last().unwrap(), "5");
    }
}

#[test]
fn deferred_stanzas_are_limited_by_capacity() {
    let inbox = Inbox::new(2);
    inbox.defer_remote();
    for id in ["1", "2"] {
        inbox.push_remote(delivery(id)).unwrap();
    }
    inbox.push_remote(row(3)).unwrap();
    assert!(matches!(inbox.push_remote(delivery("4")), Err(EnqueueError::Full(_))));
    assert!(inbox.is_closed());
    assert_eq!(ids(inbox.close_and_take()), ["1", "2", ".3"]);
}

#[test]
fn stanzas_from_old_node_precede_direct_ones() {
    for is_released in [true, false] {
        let inbox = Inbox::for_transfer(2, RemainingMessages::Nothing);
        inbox.push(delivery("3")).unwrap();
        inbox
            .push_transferred(InboxEntry::Stanza(delivery("1")), false)
            .unwrap();
        inbox
            .push_transferred(InboxEntry::Spilled(LogId::from_raw(2)), false)
            .unwrap();
        if is_released {
            inbox.release_direct();
        }
        assert_eq!(ids(inbox.close_and_take()), ["1", ".2", "3"]);
        assert!(
            inbox
                .push_transferred(InboxEntry::Stanza(delivery("4")), false)
                .is_err()
        );
    }
}

#[test]
fn stored_messages_spill_near_byte_limit() {
    let inbox = Inbox::new(100);
    for number in 1..=6 {
        inbox.push(large_delivery(number)).unwrap();
    }
    // There is still space for a stanza that cannot spill to the log.
    inbox.push(delivery("x")).unwrap();
    assert_eq!(
        ids(inbox.take_queued_and_held().0),
        ["1", "2", "3", ".4", ".5", ".6", "x"]
    );
    assert_eq!(inbox.queued_bytes(), 0);
    inbox.push(large_delivery(7)).unwrap();
    assert_eq!(ids(inbox.close_and_take()), ["7"]);
}

#[test]
fn session_over_byte_limit_is_closed() {
    for is_remote in [false, true] {
        let inbox = Inbox::new(100);
        let push = |number| match is_remote {
            true => inbox.push_remote(large_delivery(number)),
            false => inbox.push(large_delivery(number)),
        };
        if is_remote {
            // The queue and the deferred stanzas share the limit.
            inbox.push(large_delivery(0)).unwrap();
            inbox.push(large_delivery(0)).unwrap();
            inbox.defer_remote();
        }
        let mut accepted = 0;
        while push(0).is_ok() {
            accepted += 1;
        }
        assert_eq!(accepted, if is_remote { 2 } else { 4 });
        assert!(inbox.is_closed());
    }
}

#[test]
fn large_rows_are_refilled_in_batches() {
    let inbox = Inbox::new(1);
    for number in 1..=7 {
        inbox.push(large_delivery(number)).unwrap();
    }
    assert_eq!(drain(&inbox), (vec!["1".to_owned()], true));
    inbox.refill(read_large_rows(2..=7));
    assert!(inbox.queued_bytes() < MAX_INBOX_BYTES * 3 / 2);
    assert_eq!(drain(&inbox), (["2", "3", "4", "5"].map(str::to_owned).to_vec(), true));
    inbox.refill(read_large_rows(6..=7));
    assert_eq!(drain(&inbox), (["6", "7"].map(str::to_owned).to_vec(), false));
    assert_eq!(inbox.queued_bytes(), 0);
}

#[test]
fn long_histories_of_many_rooms_fit() {
    let inbox = Inbox::new(100);
    for _room in 0..12 {
        for _message in 0..5 {
            inbox.push(Delivery::new(message_of_size("history", 50_000))).unwrap();
        }
    }
}

#[test]
fn full_siblings_reduce_capacity_without_loss() {
    let (inbox, others) = inbox_with_full_siblings();
    for number in 1..=6 {
        inbox.push(large_delivery(number)).unwrap();
    }
    assert_eq!(drain(&inbox), (vec!["1".to_owned()], true));
    inbox.refill(read_large_rows(2..=6));
    assert_eq!(drain(&inbox), (vec!["2".to_owned()], true));
    drop(others);
    inbox.refill(read_large_rows(3..=6));
    assert_eq!(drain(&inbox), (["3", "4", "5", "6"].map(str::to_owned).to_vec(), false));
}

#[test]
fn poll_batches_are_limited_in_size() {
    let inbox = Inbox::new(1000);
    for number in 0..1000 {
        inbox.push(delivery(&number.to_string())).unwrap();
    }
    let mut cx = Context::from_waker(Waker::noop());
    let mut batch = VecDeque::new();
    assert!(matches!(
        inbox.poll(&mut cx, &mut batch),
        Poll::Ready(InboxEvent::Stanzas)
    ));
    let bytes: usize = batch.iter().map(|delivery| delivery.stanza.size()).sum();
    assert!((BATCH_BYTES..2 * BATCH_BYTES).contains(&bytes), "{bytes}");
    let mut all: Vec<String> = ids(batch.into_iter().map(InboxEntry::Stanza).collect());
    all.extend(drain(&inbox).0);
    assert!(
        all.into_iter().eq((0..1000).map(|number| number.to_string())),
        "all stanzas should arrive in order"
    );
}

#[test]
fn new_messages_are_held_until_replay_completes() {
    let inbox = Inbox::new(16);
    inbox.hold_messages();
    assert!(!inbox.is_replay_complete(), "a replay may find more");
    inbox.push(row(7)).unwrap();
    inbox.push(delivery("headline")).unwrap();
    inbox.push(Delivery::new(Stanza::iq(IqType::Result).id("iq"))).unwrap();
    inbox.push_replayed(row(1)).unwrap();
    assert_eq!(drain(&inbox), (["iq", "1"].map(str::to_owned).to_vec(), false));
    inbox.set_remaining(RemainingMessages::After(Some(LogId::from_raw(1))));
    inbox.release_messages();
    assert!(inbox.is_overflowing() && inbox.needs_next_page());
    assert_eq!(
        drain(&inbox),
        (vec![], true),
        "the session should request the next page"
    );
    assert_eq!(drain(&inbox), (vec![], false), "the page should be requested only once");
    for number in [2, 8] {
        inbox.replayed_up_to(LogId::from_raw(number));
        inbox.push_replayed(row(number)).unwrap();
    }
    inbox.push(row(9)).unwrap();
    assert_eq!(drain(&inbox).0, ["2", "7", "8"]);
    inbox.set_remaining(RemainingMessages::Nothing);
    assert_eq!(drain(&inbox).0, ["headline", "9"]);
}

#[test]
fn closing_session_is_not_sent_messages_that_waited_for_older_ones() {
    type Step = fn(&Inbox);
    let waits: [(&str, Step, Step); 5] = [
        ("gap", Inbox::hold_messages, Inbox::release_messages),
        (
            "replay",
            |inbox| inbox.set_remaining(RemainingMessages::After(None)),
            |inbox| inbox.set_remaining(RemainingMessages::Nothing),
        ),
        ("replayed row", Inbox::hold_messages, |inbox| {
            inbox.replayed_up_to(LogId::from_raw(3));
        }),
        ("peer's backlog", Inbox::defer_remote, Inbox::release_deferred_remote),
        (
            "transfer",
            |inbox| inbox.state.lock().deferred_direct = Some(DeferredQueue::default()),
            Inbox::release_direct,
        ),
    ];
    for (name, start_waiting, stop_waiting) in waits {
        let inbox = Inbox::new(16);
        inbox.push(row(1)).unwrap();
        start_waiting(&inbox);
        inbox.push_remote(row(3)).unwrap();

        inbox.close(slow_reader_error());
        assert!(inbox.push_replayed(row(2)).is_err());
        stop_waiting(&inbox);
        inbox.refill(HashMap::new());

        assert_eq!(drain(&inbox).0, ["1"], "{name}");
        assert_eq!(ids(inbox.close_and_take()), ["3"], "{name}");
    }
}

#[test]
fn unresponsive_peer_delays_new_messages_only_once() {
    let inbox = Inbox::new(16);
    let push_and_drain = |number: i64| {
        inbox.push(row(number)).unwrap();
        drain(&inbox).0
    };
    inbox.set_remaining(RemainingMessages::Unknown);
    assert_eq!(push_and_drain(1), [""; 0]);
    inbox.stop_waiting_for_peer();
    assert_eq!(push_and_drain(2), ["1", "2"]);
    inbox.set_remaining(RemainingMessages::Unknown);
    assert_eq!(push_and_drain(3), ["3"], "the peer is still unresponsive");
    inbox.set_remaining(RemainingMessages::Nothing);
    inbox.set_remaining(RemainingMessages::Unknown);
    assert_eq!(
        push_and_drain(4),
        [""; 0],
        "holding should resume after the peer responds"
    );
}

#[test]
fn hibernation_backlog_waits_for_older_stored_messages() {
    let inbox = Inbox::new(16);
    inbox.set_remaining(RemainingMessages::After(None));
    inbox.hibernate();
    inbox.push(row(4)).unwrap();

    assert!(inbox.end_hibernation([row(1), row(3)].into()).is_empty());
    inbox.replayed_up_to(LogId::from_raw(2));
    inbox.push_replayed(row(2)).unwrap();
    inbox.set_remaining(RemainingMessages::Nothing);
    assert_eq!(drain(&inbox).0, ["1", "2", "3", "4"]);
}

#[test]
fn held_queue_reserves_slots_for_unstored_messages() {
    let inbox = Inbox::new(4);
    inbox.hold_messages();
    for number in 1..=4 {
        inbox.push(row(number)).unwrap();
    }
    for id in ["5", "6"] {
        inbox.push(delivery(id)).unwrap();
    }
    assert!(matches!(inbox.push(delivery("7")), Err(EnqueueError::Full(_))));
    assert_eq!(ids(inbox.close_and_take()), ["1", "2", ".3", ".4", "5", "6"]);
}

#[test]
fn held_queue_reserves_bytes_for_unstored_messages() {
    let inbox = Inbox::new(100);
    inbox.hold_messages();
    for number in 1..=4 {
        inbox.push(large_delivery(number)).unwrap();
    }
    for _ in 0..2 {
        inbox.push(large_delivery(0)).unwrap();
    }
    assert_eq!(inbox.queued_bytes(), 0, "held messages should not be counted");
    assert!(matches!(inbox.push(large_delivery(0)), Err(EnqueueError::Full(_))));
    assert_eq!(ids(inbox.close_and_take()), ["1", "2", ".3", ".4", "0", "0"]);
}

#[test]
fn replayed_messages_over_byte_limit_stay_in_log() {
    let inbox = Inbox::new(100);
    for number in 1..=6 {
        inbox.push_replayed(large_delivery(number)).unwrap();
        assert_eq!(inbox.is_behind(), number >= 4, "{number}");
    }
    assert_eq!(ids(inbox.take_queued_and_held().0), ["1", "2", "3", "4", ".5", ".6"]);
    assert!(!inbox.is_behind());
}

#[test]
fn disconnected_session_requests_no_rows() {
    let inbox = Inbox::new(4);
    assert!(!inbox.postpone_replay());
    inbox.set_disconnected(true);
    assert!(inbox.is_behind() && inbox.postpone_replay());
    inbox.push(row(1)).unwrap();
    assert_eq!(drain(&inbox), (vec![], false));
    inbox.set_disconnected(false);
    assert_eq!(drain(&inbox), (vec![], true));
    inbox.set_remaining(RemainingMessages::Nothing);
    assert_eq!(drain(&inbox), (vec!["1".to_owned()], false));
    assert!(!inbox.is_behind());
}

#[test]
fn held_messages_stay_held_after_transfer() {
    let inbox = Inbox::for_transfer(4, RemainingMessages::After(None));
    let forwarded = [(1, false), (9, true)];
    for (number, is_held) in forwarded {
        inbox
            .push_transferred(InboxEntry::Stanza(row(number)), is_held)
            .unwrap();
    }
    inbox.push(row(10)).unwrap();
    assert_eq!(
        drain(&inbox),
        (vec!["1".to_owned()], false),
        "the transfer is not complete"
    );
    inbox.release_direct();
    assert_eq!(drain(&inbox), (vec![], true));
    inbox.push_replayed(row(5)).unwrap();
    inbox.set_remaining(RemainingMessages::Nothing);
    assert_eq!(drain(&inbox).0, ["5", "9", "10"]);
}

#[test]
fn messages_forwarded_after_held_ones_do_not_overtake_them() {
    let inbox = Inbox::for_transfer(4, RemainingMessages::After(None));
    // The old node forwarded row 8, then replayed the stored messages, and then received row 9.
    for (number, is_held) in [(8, true), (5, false), (9, false)] {
        inbox
            .push_transferred(InboxEntry::Stanza(row(number)), is_held)
            .unwrap();
    }
    inbox.release_direct();
    assert_eq!(drain(&inbox), (vec![], true));
    for number in [5, 8, 9] {
        inbox.replayed_up_to(LogId::from_raw(number));
    }
    inbox.set_remaining(RemainingMessages::Nothing);
    assert_eq!(drain(&inbox).0, ["5", "8", "9"]);
}

#[test]
fn replay_waits_for_transfer_and_merges_with_its_stanzas() {
    let inbox = Inbox::for_transfer(8, RemainingMessages::Nothing);
    inbox.push_remote(row(3)).unwrap();
    inbox.defer_remote();
    inbox.push_remote(row(4)).unwrap();
    assert!(inbox.postpone_replay());
    assert!(!inbox.needs_next_page());

    inbox.push_transferred(InboxEntry::Stanza(row(1)), false).unwrap();
    inbox.release_direct();
    assert_eq!(drain(&inbox), (vec!["1".to_owned()], true));

    inbox.push_replayed(row(2)).unwrap();
    inbox.replayed_up_to(LogId::from_raw(4));
    assert_eq!(drain(&inbox).0, ["2", "3", "4"]);
}

#[test]
fn message_held_after_export_waits_for_replay_on_new_node() {
    let inbox = Inbox::for_transfer(8, RemainingMessages::Nothing);
    inbox.push_transferred(InboxEntry::Stanza(row(2)), true).unwrap();
    inbox.release_direct();
    assert_eq!(drain(&inbox), (vec![], true));
}

#[test]
fn second_transfer_keeps_deferred_messages_behind_the_first() {
    let inbox = Inbox::for_transfer(8, RemainingMessages::Nothing);
    inbox.push_remote(row(1)).unwrap();
    inbox.defer_remote();
    inbox.push_remote(row(2)).unwrap();
    assert!(inbox.take_queued_and_held().1.is_empty());

    inbox.release_direct();
    assert_eq!(ids(inbox.close_and_take()), ["1", "2"]);
}

#[test]
fn direct_messages_stay_held_if_second_transfer_completes_before_their_release() {
    let inbox = Inbox::for_transfer(8, RemainingMessages::Nothing);
    inbox.push_remote(row(2)).unwrap();
    inbox.push_transferred(InboxEntry::Stanza(row(1)), true).unwrap();

    let (queued, held) = inbox.close_and_take_parts();
    assert!(queued.is_empty(), "the next node would deliver these before its replay");
    assert_eq!(ids(held), ["1", "2"]);
}

#[test]
fn deferred_messages_are_taken_separately_for_transfer() {
    let inbox = Inbox::new(4);
    inbox.defer_remote();
    inbox.push_remote(delivery("2")).unwrap();
    inbox.push(delivery("1")).unwrap();
    assert!(!inbox.is_replay_complete());
    let (waiting, held) = inbox.take_queued_and_held();
    assert_eq!(ids(held), ["2"]);
    assert_eq!(ids(waiting), ["1"]);
    inbox.push_remote(delivery("3")).unwrap();
    let (waiting, held) = inbox.close_and_take_parts();
    assert_eq!((ids(waiting), ids(held)), (vec![], vec!["3".to_owned()]));
}

#[tokio::test]
async fn large_response_waits_for_inbox_to_drain() {
    fn huge(_: &str) -> Delivery {
        large_delivery(0)
    }
    for (capacity, stanza) in [(4, delivery as fn(&str) -> Delivery), (1000, huge)] {
        let inbox = Inbox::new(capacity);
        for id in ["1", "2", "3"] {
            inbox.push(stanza(id)).unwrap();
        }
        let mut half_empty = Box::pin(inbox.until_half_empty());
        let mut cx = Context::from_waker(Waker::noop());
        assert!(half_empty.as_mut().poll(&mut cx).is_pending());
        drain(&inbox);
        half_empty.await;
    }
}

#[tokio::test]
async fn large_response_waits_for_shared_budget() {
    let (inbox, _others) = inbox_with_full_siblings();
    inbox
        .push(Delivery::new(message_of_size("1", GUARANTEED_INBOX_BYTES / 2)))
        .unwrap();
    let mut half_empty = Box::pin(inbox.until_half_empty());
    let mut cx = Context::from_waker(Waker::noop());
    assert!(half_empty.as_mut().poll(&mut cx).is_pending());
    drain(&inbox);
    half_empty.await;
}

#[tokio::test]
async fn large_responses_are_serialized() {
    let inbox = Inbox::new(4);
    let first = inbox.reserve_response(100).await.unwrap();
    let mut second = Box::pin(inbox.reserve_response(100));
    let mut cx = Context::from_waker(Waker::noop());
    assert!(second.as_mut().poll(&mut cx).is_pending());
    for id in ["1", "2", "3"] {
        inbox.push(delivery(id)).unwrap();
    }
    drop(first);
    assert!(
        second.as_mut().poll(&mut cx).is_pending(),
        "the first response is still queued"
    );
    drain(&inbox);
    assert!(second.await.is_some());
}

/// A request can be much larger than its response.
#[tokio::test]
async fn waiting_requests_are_limited_in_number_and_size() {
    let max = permit::MAX_REQUESTS_KIB as usize;
    for (bytes, expected) in [(100, max), (10 * 1024, max / 10), (max * 2048, 1)] {
        let inbox = Inbox::new(4);
        let mut cx = Context::from_waker(Waker::noop());
        let first = inbox.reserve_response(bytes).await.unwrap();
        let mut waiting = Vec::new();
        for _ in 1..expected {
            let mut next = Box::pin(inbox.reserve_response(bytes));
            assert!(next.as_mut().poll(&mut cx).is_pending(), "{bytes}");
            waiting.push(next);
        }
        let mut rejected = Box::pin(inbox.reserve_response(bytes));
        assert!(matches!(rejected.as_mut().poll(&mut cx), Poll::Ready(None)), "{bytes}");
        drop((first, waiting));
        assert!(inbox.reserve_response(bytes).await.is_some(), "{bytes}");
    }
}

#[tokio::test]
async fn ending_session_unblocks_waiters() {
    let inbox = Inbox::new(2);
    inbox.push(delivery("1")).unwrap();
    inbox.push(delivery("2")).unwrap();
    let mut half_empty = Box::pin(inbox.until_half_empty());
    let mut cx = Context::from_waker(Waker::noop());
    assert!(half_empty.as_mut().poll(&mut cx).is_pending());
    inbox.set_ending();
    half_empty.await;
}
