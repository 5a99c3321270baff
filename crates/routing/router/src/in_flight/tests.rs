#![allow(clippy::unwrap_used)]

use super::*;

/// The generations (node-local IDs) of two sessions. In the tests, the literals 1 to 3 passed as nodes are node IDs,
/// and origins are `(node, generation)` pairs. See the parent module for these terms.
const PHONE: u64 = 11;
const LAPTOP: u64 = 12;

fn juliet() -> Jid {
    "juliet@localhost/balcony".parse().unwrap()
}

fn row() -> LogId {
    LogId::from_raw(7)
}

#[test]
fn row_is_in_flight_before_it_is_stored() {
    let in_flight = InFlight::default();
    let row = row();
    let store = |is_accepted: bool| {
        in_flight.start_and_store(row, &[PHONE], SmallVec::new(), 100, || {
            assert!(!in_flight.lock_message(row), "a replay must not send the row twice");
            if is_accepted { Ok(()) } else { Err("the queue is full") }
        })
    };
    assert!(store(false).is_err());
    assert_eq!(in_flight.usage(), LogUsage::default());
    assert!(in_flight.lock_message(row), "no session should hold the row");
    in_flight.cancel_lock(row);
    assert!(store(true).is_ok());
    assert!(!in_flight.lock_message(row));
    assert_eq!(in_flight.usage(), LogUsage { rows: 1, bytes: 100 });
    in_flight.acknowledge(row, PHONE);
    assert_eq!(in_flight.usage(), LogUsage::default());
}

#[test]
fn rows_of_disconnected_session_can_be_locked() {
    let in_flight = InFlight::default();
    let before = row();
    let after = LogId::from_raw(8);
    in_flight.start(before, &[PHONE, LAPTOP], SmallVec::new(), 1);
    assert!(
        in_flight.disconnect(PHONE).is_empty(),
        "the laptop should still hold the row"
    );
    in_flight.start(after, &[PHONE], SmallVec::new(), 1);
    assert!(!in_flight.lock_message(before));
    assert!(in_flight.lock_message(after) && in_flight.confirm_lock(after, LAPTOP, 1));
    in_flight.give_back(before, LAPTOP);
    assert!(in_flight.lock_message(before) && in_flight.confirm_lock(before, LAPTOP, 1));

    in_flight.reconnect(PHONE);
    assert!(!in_flight.has_copies());
    for row in [before, after] {
        in_flight.acknowledge(row, LAPTOP);
        assert!(!in_flight.lock_message(row), "the phone must not receive the row twice");
        in_flight.acknowledge(row, PHONE);
        assert!(in_flight.lock_message(row));
    }
}

#[test]
fn session_disconnected_during_replay_does_not_receive_duplicates() {
    let in_flight = InFlight::default();
    let row = row();
    in_flight.start(row, &[PHONE], SmallVec::new(), 1);
    in_flight.disconnect(PHONE);
    assert!(in_flight.lock_message(row));
    assert!(!in_flight.confirm_lock(row, PHONE, 1));
    assert!(in_flight.lock_message(row) && in_flight.confirm_lock(row, LAPTOP, 1));
}

#[test]
fn lock_succeeds_when_holder_disconnects_concurrently() {
    let in_flight = InFlight::default();
    let row = row();
    assert!(in_flight.lock_message(row));
    in_flight.receive_forwarded(row, PHONE, 3);
    in_flight.disconnect(PHONE);
    assert!(in_flight.confirm_lock(row, LAPTOP, 1));
}

#[test]
fn tentative_lock_does_not_hide_release_from_origin() {
    for release in [InFlight::disconnect, InFlight::drop_copies, InFlight::end_session] {
        let in_flight = InFlight::default();
        let row = row();
        assert!(in_flight.lock_message(row));
        in_flight.receive_forwarded(row, PHONE, 3);

        assert_eq!(release(&in_flight, PHONE), [(row, Origins::from([(3, 0)]))]);
        assert!(!in_flight.lock_message(row), "the replay should keep its lock");
        in_flight.cancel_lock(row);
        assert!(!in_flight.contains(row));
    }
}

#[test]
fn row_is_not_held_for_origin_that_only_reached_disconnected_session() {
    let in_flight = InFlight::default();
    let row = row();
    in_flight.add_holders(row, &[LAPTOP], &[]);
    in_flight.disconnect(PHONE);
    in_flight.receive_forwarded(row, PHONE, 3);
    assert!(!in_flight.is_held_for(row, 3));

    in_flight.receive_forwarded(row, LAPTOP, 3);
    assert!(in_flight.is_held_for(row, 3));
}

#[test]
fn origin_is_notified_on_disconnect_and_again_on_ack() {
    let in_flight = InFlight::default();
    let row = row();
    let late = LogId::from_raw(8);
    in_flight.receive_forwarded(row, PHONE, 3);
    let freed = in_flight.disconnect(PHONE);
    assert_eq!((freed[0].0, freed[0].1.as_slice()), (row, &[(3, 0)][..]));
    in_flight.receive_forwarded(late, PHONE, 3);
    assert!(!in_flight.is_held_locally(late));
    assert_eq!(in_flight.handle_lock_request(late, false), None);
    in_flight.reconnect(PHONE);
    for row in [row, late] {
        assert_eq!(in_flight.acknowledge(row, PHONE).as_slice(), [(3, 0)]);
        assert!(
            !in_flight.lock_message(row),
            "the row must stay blocked while the peer may write it"
        );
    }
}

#[test]
fn release_of_transferred_row_is_reported_to_origin() {
    let in_flight = InFlight::default();
    let row = row();
    in_flight.receive_forwarded(row, PHONE, 3);
    in_flight.transfer(row, PHONE, &juliet(), 2, 5);
    assert_eq!(
        in_flight.handle_lock_request(row, true),
        Some(vec![2]),
        "no other node may deliver the row"
    );
    assert_eq!(
        in_flight.release_remote(row, 2, 4),
        None,
        "a release by another session should be ignored"
    );
    assert_eq!(in_flight.release_remote(row, 2, 5).as_deref(), Some(&[(3, 0)][..]));
    assert_eq!(in_flight.handle_lock_request(row, true), None);

    in_flight.receive_forwarded(row, PHONE, 3);
    in_flight.transfer(row, PHONE, &juliet(), 2, 5);
    let freed = in_flight.remove_nodes(|node| node == 2);
    assert_eq!((freed[0].0, freed[0].1.as_slice()), (row, &[(3, 0)][..]));
}

#[test]
fn row_transferred_back_is_released_on_previous_node() {
    let node1 = InFlight::default();
    let node2 = InFlight::default();
    let row = row();
    node1.receive_forwarded(row, PHONE, 3);
    node1.transfer(row, PHONE, &juliet(), 2, 5);
    assert!(!node2.receive_transferred(row, &juliet(), 1, 5));
    node2.transfer(row, 5, &juliet(), 1, 9);
    assert!(
        node1.receive_transferred(row, &juliet(), 2, 9),
        "the second node should be notified immediately"
    );
    assert_eq!(node2.release_remote(row, 1, 9).as_deref(), Some(&[(1, 5)][..]));
    // The session leaves again before the first release is reported.
    node1.transfer(row, 9, &juliet(), 2, 6);
    assert_eq!(node1.release_remote(row, 2, 5), None);
    assert!(node1.handle_lock_request(row, true).is_some());
    assert_eq!(node1.release_remote(row, 2, 6).as_deref(), Some(&[(3, 0)][..]));
}

#[test]
fn row_arriving_while_locked_belongs_to_its_session() {
    let row = row();
    let lock_then_receive = || {
        let in_flight = InFlight::default();
        assert!(in_flight.lock_message(row));
        in_flight.receive_forwarded(row, PHONE, 3);
        assert_eq!(
            in_flight.handle_lock_request(row, true),
            Some(vec![]),
            "the lock must not be yielded"
        );
        in_flight
    };
    let canceled = lock_then_receive();
    let confirmed = lock_then_receive();
    let released = lock_then_receive();
    canceled.cancel_lock(row);
    assert!(
        !confirmed.confirm_lock(row, LAPTOP, 1),
        "the client must not receive the row twice"
    );
    for in_flight in [&canceled, &confirmed, &released] {
        assert!(!in_flight.lock_message(row));
        assert_eq!(in_flight.give_back(row, PHONE).as_slice(), [(3, 0)]);
    }
    assert!(
        !released.confirm_lock(row, LAPTOP, 1),
        "the client must not receive the row twice"
    );
}

#[test]
fn release_is_reported_to_all_origins() {
    let in_flight = InFlight::default();
    let row = row();
    for (session, origin) in [(PHONE, 3), (LAPTOP, 1), (13, 3)] {
        in_flight.receive_forwarded(row, session, origin);
    }
    assert!(in_flight.give_back(row, PHONE).is_empty() && in_flight.give_back(row, LAPTOP).is_empty());
    assert_eq!(in_flight.give_back(row, 13).as_slice(), [(3, 0), (1, 0)]);
}
