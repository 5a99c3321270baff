//! Each test corrupts a valid history in one way and expects exactly the matching anomalies.

use super::{Anomaly::*, *};
use crate::{
    Room::{Board, Lobby},
    User::{self, Alice, Bob, Carol, Dave, Erin},
    cast::{Device, Revocation},
    history::{Delivery, View},
};

const TO_BOB: Entity = Entity::User(Bob);
const TO_BOARD: Entity = Entity::Room(Board);
/// Time at which the archives and the event feed are read, in seconds.
const END: u64 = 1_000;

#[derive(Clone, Default)]
struct Script(Vec<(u64, Event)>);

impl Script {
    /// Creates a script in which Alice's message `a` is handled correctly at second 10.
    fn one_message(to: Entity) -> Self {
        Self::default().message(10, "a", Alice, to)
    }

    /// Adds a correctly handled message, whose stanza ID and event ID equal its own ID.
    fn message(mut self, second: u64, id: &str, from: User, to: Entity) -> Self {
        self = self
            .at(second, sent(id, from, to))
            .at(second, Event::Acknowledged(id.into()));
        let archives = match to {
            Entity::User(_) => vec![Entity::User(from), to],
            Entity::Room(_) => vec![to],
        };
        for archive in archives {
            self = self.at(END, archived(id, archive, id));
            for device in archive.readers().into_iter().flat_map(User::devices) {
                if device != desktop(from) || archive == to {
                    self = self.at(second, Event::Received(delivery(id, device, archive)));
                }
            }
        }
        self.at(END, emitted(id, id))
    }

    fn revocation(self, revocation: Revocation, from: u64, until: u64) -> Self {
        self.at(from, Event::Revoking(revocation))
            .at(from, Event::Revoked(revocation))
            .at(until, Event::Restoring(revocation))
            .at(until, Event::Restored(revocation))
    }

    fn fault(self, fault: Fault, from: u64, until: u64) -> Self {
        self.at(from, Event::Injected(fault)).at(until, Event::Healed(fault))
    }

    fn at(mut self, second: u64, event: Event) -> Self {
        self.0.push((second, event));
        self
    }

    fn without(mut self, event: &Event) -> Self {
        let position = self.0.iter().position(|(_, other)| other == event);
        self.0.remove(position.expect("event not found in script"));
        self
    }

    #[track_caller]
    fn expect(self, expected: &[Anomaly]) -> Self {
        let mut events: Vec<_> = self
            .0
            .iter()
            .map(|(at, event)| (Duration::from_secs(*at), event.clone()))
            .collect();
        events.sort_by_key(|(at, _)| *at);
        events.insert(0, (Duration::ZERO, Event::Started { nodes: 3 }));
        let violations = check(&History { events });
        let actual: BTreeSet<_> = violations.iter().map(|violation| violation.anomaly).collect();
        assert_eq!(Vec::from_iter(actual), expected, "{violations:#?}");
        self
    }
}

fn desktop(user: User) -> Device {
    user.devices()[0]
}

fn phone(user: User) -> Device {
    user.devices()[1]
}

fn sent(id: &str, from: User, to: Entity) -> Event {
    Event::Sent {
        message: id.into(),
        from: desktop(from),
        to,
    }
}

fn delivery(id: &str, device: Device, archive: Entity) -> Delivery {
    Delivery {
        message: id.into(),
        device,
        archive,
        stanza_id: Some(id.into()),
        path: DeliveryPath::Live,
    }
}

fn archived(id: &str, archive: Entity, stanza_id: &str) -> Event {
    Event::Archived {
        archive,
        stanza_id: stanza_id.into(),
        message: id.into(),
    }
}

fn emitted(id: &str, event_id: &str) -> Event {
    Event::Emitted {
        event_id: event_id.into(),
        message: id.into(),
    }
}

#[test]
fn acknowledged_message_must_be_in_every_archive_despite_faults() {
    for (to, archive, anomaly) in [
        (TO_BOB, TO_BOB, LostMessage),
        (TO_BOB, Entity::User(Alice), LostMessage),
        (TO_BOARD, TO_BOARD, LostRoomMessage),
    ] {
        Script::one_message(to)
            .fault(Fault::DatabaseFailover, 5, 15)
            .revocation(Revocation::Deletion(Erin), 5, 15)
            .expect(&[])
            .without(&archived("a", archive, "a"))
            .expect(&[anomaly]);
    }
}

#[test]
fn every_device_must_receive_message_before_checkpoint() {
    for (to, device, archive, anomaly) in [
        (TO_BOB, phone(Bob), TO_BOB, MissedMessage),
        (TO_BOB, phone(Alice), Entity::User(Alice), MissedMessage),
        (TO_BOARD, desktop(Alice), TO_BOARD, MissedRoomMessage),
    ] {
        let live = delivery("a", device, archive);
        let catch_up = Delivery {
            path: DeliveryPath::CatchUp,
            ..live.clone()
        };
        Script::one_message(to)
            .without(&Event::Received(live))
            .expect(&[anomaly])
            .at(50, Event::Received(catch_up))
            .expect(&[])
            .at(40, Event::Checkpoint)
            .expect(&[anomaly]);
    }
}

#[test]
fn session_must_receive_new_messages_in_archive_order() {
    for (to, second_sender, anomaly) in [
        (TO_BOB, Alice, ReorderedMessages),
        (TO_BOB, Carol, ReorderedSenders),
        (TO_BOARD, Bob, ReorderedRoomMessages),
    ] {
        let first = Event::Received(delivery("a", phone(Bob), to));
        Script::one_message(to)
            .message(11, "b", second_sender, to)
            .at(20, first.clone())
            .expect(&[DuplicatedDelivery])
            .without(&first)
            .at(15, Event::Resumed(phone(Bob), 1))
            .expect(&[anomaly])
            .at(16, Event::LoggedIn(phone(Bob), 1))
            .expect(&[]);
    }
}

#[test]
fn archive_must_keep_send_order_unless_outage_meets_node_failure() {
    let cut_off = Fault::DatabasePartition(1);
    for (to, faults, expected) in [
        (TO_BOB, &[][..], &[ReorderedArchive][..]),
        (TO_BOB, &[Fault::Crash(1)], &[ReorderedArchive]),
        (TO_BOB, &[cut_off], &[ReorderedArchive]),
        (TO_BOB, &[cut_off, Fault::Crash(2)], &[ReorderedArchive]),
        (TO_BOB, &[Fault::DatabaseOutage], &[ReorderedArchive]),
        (TO_BOB, &[Fault::DatabaseOutage, Fault::Crash(1)], &[]),
        (TO_BOB, &[cut_off, Fault::DatabasePartition(2)], &[]),
        (TO_BOARD, &[Fault::DatabaseOutage, Fault::Crash(1)], &[ReorderedArchive]),
    ] {
        // Message `b` is sent before `a`, but delivered and archived after it.
        let script = Script::one_message(to)
            .message(11, "b", Alice, to)
            .without(&sent("b", Alice, to))
            .at(9, sent("b", Alice, to));
        faults
            .iter()
            .fold(script, |script, fault| script.fault(*fault, 5, 15))
            .expect(expected);
    }
}

#[test]
fn resend_may_be_archived_late_only_if_a_node_rejected_it() {
    // Message `b` is first sent before `a`, but delivered and archived after it.
    let script = Script::one_message(TO_BOB)
        .message(11, "b", Alice, TO_BOB)
        .at(9, sent("b", Alice, TO_BOB))
        .expect(&[ReorderedArchive]);
    script
        .clone()
        .at(10, Event::Rejected("b".into(), Bob))
        .expect(&[ReorderedArchive]);
    script
        .at(10, Event::Rejected("b".into(), Alice))
        .expect(&[])
        .without(&sent("b", Alice, TO_BOB))
        .expect(&[ReorderedArchive])
        .at(9, sent("b", Alice, TO_BOB))
        .expect(&[ReorderedArchive]);
}

#[test]
fn offline_message_may_be_overtaken_if_link_fault_delays_login_into_outage() {
    let live = delivery("a", phone(Bob), TO_BOB);
    let delayed = Delivery {
        path: DeliveryPath::Delayed,
        ..live.clone()
    };
    let late = Script::one_message(TO_BOB)
        .message(13, "b", Alice, TO_BOB)
        .without(&Event::Received(live))
        .at(11, Event::LoggedIn(phone(Bob), 1))
        .at(20, Event::Recovered)
        .at(30, Event::Received(delayed));
    let full_links = |script: Script| script.fault(Fault::FullLinks(2), 10, 14);
    let outage = |script: Script, start| script.fault(Fault::DatabaseOutage, start, 19);

    outage(full_links(late.clone()), 12).expect(&[]);
    outage(full_links(late.clone()), 15).expect(&[ReorderedMessages]);
    outage(late.clone(), 12).expect(&[ReorderedMessages]);
    full_links(late).expect(&[ReorderedMessages]);
}

#[test]
fn offline_message_may_be_overtaken_only_after_login_without_database() {
    let live = delivery("a", phone(Bob), TO_BOB);
    let delayed = Delivery {
        path: DeliveryPath::Delayed,
        ..live.clone()
    };
    let late = Script::one_message(TO_BOB)
        .message(12, "b", Alice, TO_BOB)
        .without(&Event::Received(live))
        .at(20, Event::Received(delayed));
    late.clone()
        .fault(Fault::DatabaseFull, 11, 19)
        .expect(&[ReorderedMessages]);
    late.at(11, Event::LoggedIn(phone(Bob), 1))
        .expect(&[ReorderedMessages])
        .fault(Fault::DatabaseFull, 11, 19)
        .expect(&[]);
}

#[test]
fn message_from_before_login_may_be_overtaken_if_inherited_from_another_device() {
    for (login, other, connects, leaves, expected) in [
        (12, desktop(Bob), 1, 19, &[][..]),
        (9, desktop(Bob), 1, 19, &[ReorderedSenders]),
        (12, desktop(Bob), 1, 11, &[ReorderedSenders]),
        (12, desktop(Bob), 1, 21, &[ReorderedSenders]),
        (12, desktop(Bob), 13, 19, &[ReorderedSenders]),
        (12, phone(Bob), 1, 19, &[ReorderedSenders]),
        (12, desktop(Dave), 1, 19, &[ReorderedSenders]),
    ] {
        let live = delivery("a", phone(Bob), TO_BOB);
        let delayed = Delivery {
            path: DeliveryPath::Delayed,
            ..live.clone()
        };
        Script::one_message(TO_BOB)
            .without(&Event::Received(live))
            .at(connects, Event::LoggedIn(other, 1))
            .at(login, Event::LoggedIn(phone(Bob), 1))
            .message(14, "b", Carol, TO_BOB)
            .at(leaves, Event::WentOffline(other))
            .at(20, Event::Received(delayed))
            .expect(expected);
    }
}

#[test]
fn second_archive_entry_or_event_is_duplicate() {
    for duplicate in [archived("a", TO_BOB, "other"), emitted("a", "other")] {
        Script::one_message(TO_BOB)
            .at(END, duplicate)
            .expect(&[DuplicatedMessage])
            .at(11, sent("a", Alice, TO_BOB))
            .expect(&[DuplicatedResend]);
    }
}

#[test]
fn standalone_node_may_duplicate_resend_only_if_resumption_failed_elsewhere() {
    for (fault, recovery, node, expected) in [
        (Fault::ClusteringDisabled, 20, 3, &[][..]),
        (Fault::ClusteringDisabled, 20, 2, &[DuplicatedResend]),
        (Fault::ClusteringDisabled, 12, 3, &[DuplicatedResend]),
        (Fault::DatabaseSlow, 20, 3, &[DuplicatedResend]),
    ] {
        Script::one_message(TO_BOB)
            .fault(fault, 5, recovery)
            .at(recovery, Event::Recovered)
            .at(1, Event::LoggedIn(desktop(Alice), 1))
            .at(11, Event::LoggedIn(desktop(Alice), 2))
            .at(13, Event::LoggedIn(desktop(Alice), node))
            .at(13, sent("a", Alice, TO_BOB))
            .at(END, archived("a", TO_BOB, "second"))
            .at(END, emitted("a", "second"))
            .expect(expected)
            .at(END, archived("a", TO_BOB, "third"))
            .expect(&[DuplicatedResend]);
    }
}

#[test]
fn event_may_be_redelivered_but_not_omitted() {
    Script::one_message(TO_BOB).at(END, emitted("a", "a")).expect(&[]);
    Script::one_message(TO_BOB)
        .without(&emitted("a", "a"))
        .expect(&[MissingEvent]);
}

#[test]
fn only_uncommitted_live_copy_may_change_stanza_id() {
    for (path, stanza_id, after_resend) in [
        (DeliveryPath::Live, Some("other"), &[][..]),
        (DeliveryPath::Live, None, &[WrongStanzaId]),
        (DeliveryPath::CatchUp, Some("other"), &[WrongStanzaId]),
    ] {
        let copy = Delivery {
            path,
            stanza_id: stanza_id.map(Into::into),
            ..delivery("a", phone(Bob), TO_BOB)
        };
        Script::one_message(TO_BOB)
            .at(10, Event::Received(copy))
            .expect(&[WrongStanzaId])
            .at(11, sent("a", Alice, TO_BOB))
            .expect(&[WrongStanzaId])
            .fault(Fault::Crash(1), 10, 15)
            .expect(after_resend);
    }
}

#[test]
fn resend_to_recreated_account_has_its_own_stanza_id() {
    let erin = Entity::User(Erin);
    let original = Event::Received(Delivery {
        path: DeliveryPath::CatchUp,
        stanza_id: Some("other".into()),
        ..delivery("a", phone(Erin), erin)
    });
    Script::default()
        .at(10, sent("a", Alice, erin))
        .at(11, original.clone())
        .message(40, "a", Alice, erin)
        .expect(&[WrongStanzaId])
        .revocation(Revocation::Deletion(Erin), 20, 30)
        .expect(&[])
        .at(41, original)
        .expect(&[WrongStanzaId]);
}

#[test]
fn second_event_requires_second_attempt_and_purged_archive() {
    let erin = Entity::User(Erin);
    let script = Script::one_message(erin)
        .revocation(Revocation::Deletion(Erin), 9, 30)
        .without(&archived("a", erin, "a"))
        .at(END, emitted("a", "other"))
        .expect(&[DuplicatedMessage]);
    script.clone().fault(Fault::Partition(1), 5, 15).expect(&[]);
    script
        .at(8, sent("a", Alice, erin))
        .expect(&[])
        .at(20, Event::Checkpoint)
        .expect(&[DuplicatedResend]);
}

#[test]
fn resend_may_emit_second_event_only_if_failover_lost_its_room() {
    let annex = Entity::Room(crate::Room::Annex);
    for (room, is_lagging, expected) in [
        (annex, true, &[][..]),
        (annex, false, &[DuplicatedResend]),
        (TO_BOARD, true, &[DuplicatedResend]),
    ] {
        let script = Script::one_message(room)
            .fault(Fault::DatabaseFailover, 11, 12)
            .at(13, sent("a", Alice, room))
            .at(END, emitted("a", "other"));
        match is_lagging {
            true => script.fault(Fault::ReplicationLag, 5, 12).expect(expected),
            false => script.expect(expected),
        };
    }
}

#[test]
fn revocation_stops_messages_in_both_directions_after_five_seconds() {
    for revocation in Revocation::ALL {
        let directions = match revocation {
            Revocation::Lock(user) | Revocation::Deletion(user) => [(user, TO_BOB), (Bob, Entity::User(user))],
            Revocation::Block { user, by } => [(user, Entity::User(by)), (by, Entity::User(user))],
            Revocation::Ban { user, room } => [(user, Entity::Room(room)), (Bob, Entity::Room(room))],
        };
        for (from, to) in directions {
            Script::default()
                .revocation(revocation, 10, END + 1)
                .message(14, "in time", from, to)
                .message(20, "unrelated", Alice, TO_BOB)
                .expect(&[])
                .message(21, "too late", from, to)
                .expect(&[AccessAfterRevocation])
                .without(&Event::Revoked(revocation))
                .expect(&[]);
        }
    }
}

#[test]
fn only_early_database_loss_postpones_revocation() {
    for access in [Event::LoggedIn(phone(Dave), 1), Event::Resumed(phone(Dave), 1)] {
        let script = Script::default()
            .revocation(Revocation::Lock(Dave), 10, 60)
            .at(30, access);
        script.clone().fault(Fault::Isolation(1), 8, 28).expect(&[]);
        script
            .clone()
            .fault(Fault::Isolation(1), 8, 24)
            .expect(&[AccessAfterRevocation]);
        script
            .clone()
            .fault(Fault::Isolation(1), 16, 28)
            .expect(&[AccessAfterRevocation]);
        script
            .clone()
            .fault(Fault::DatabasePartition(1), 8, 28)
            .expect(&[AccessAfterRevocation]);
        script.fault(Fault::Pause(1), 8, 28).expect(&[AccessAfterRevocation]);
    }
}

#[test]
fn message_must_not_reach_another_account_or_room() {
    for (to, leak) in [
        (
            TO_BOB,
            Event::Received(delivery("a", phone(Carol), Entity::User(Carol))),
        ),
        (TO_BOB, archived("a", Entity::User(Carol), "a")),
        (TO_BOARD, Event::Received(delivery("a", phone(Carol), TO_BOARD))),
        (TO_BOARD, archived("a", Entity::Room(Lobby), "a")),
    ] {
        Script::one_message(to).at(END, leak.clone()).expect(&[Leak]);
        Script::default().at(END, leak).expect(&[PhantomMessage]);
    }
}

#[test]
fn recreated_account_inherits_nothing() {
    let erin = Entity::User(Erin);
    Script::one_message(erin)
        .revocation(Revocation::Deletion(Erin), 20, 30)
        .message(40, "b", Alice, erin)
        .expect(&[Leak])
        .without(&archived("a", erin, "a"))
        .expect(&[])
        .at(45, Event::LoggedIn(phone(Erin), 1))
        .at(50, Event::Received(delivery("a", phone(Erin), erin)))
        .expect(&[Leak]);
}

#[test]
fn views_must_agree_within_round() {
    for (subject, anomaly) in [
        (Subject::Presence(Bob), DivergedPresence),
        (Subject::Roster(Bob), DivergedRoster),
        (Subject::BlockList(Bob), DivergedBlockList),
        (Subject::Pep(Bob), DivergedPep),
        (Subject::Occupants(Lobby), DivergedOccupants),
    ] {
        let observed = |value: &str| Event::Observed {
            subject,
            observer: Observer::Device(phone(Bob)),
            view: View::from([("key".into(), value.into())]),
        };
        Script::default()
            .at(10, observed("old"))
            .at(10, observed("old"))
            .expect(&[])
            .at(20, observed("new"))
            .expect(&[anomaly])
            .at(15, Event::Checkpoint)
            .expect(&[]);
    }
}

#[test]
fn stalls_and_unexplained_bounces_are_violations() {
    let bounced = Script::default()
        .at(10, sent("a", Alice, TO_BOB))
        .expect(&[Stall])
        .at(11, Event::Bounced("a".into(), "service-unavailable".into()))
        .expect(&[UnexplainedBounce]);
    bounced
        .clone()
        .fault(Fault::DatabaseOutage, 1, 2)
        .expect(&[])
        .at(3, Event::Recovered)
        .expect(&[UnexplainedBounce]);
    bounced
        .revocation(Revocation::Block { user: Alice, by: Bob }, 5, 15)
        .expect(&[]);
}

#[test]
fn bounce_from_fault_may_wait_for_resumption() {
    let bounce = Event::Bounced("a".into(), "internal-server-error".into());
    let resumption = Event::Resumed(desktop(Alice), 1);
    for fault_start in [9, 12] {
        let script = Script::default()
            .fault(Fault::DatabaseFailover, fault_start, 19)
            .at(10, sent("a", Alice, TO_BOB))
            .at(11, Event::WentOffline(desktop(Alice)))
            .at(22, Event::Recovered)
            .at(30, resumption.clone())
            .at(30, bounce.clone())
            .expect(&[]);

        for unexplained in [
            script.clone().without(&resumption),
            script.clone().without(&Event::Injected(Fault::DatabaseFailover)),
            script.clone().without(&bounce).at(32, bounce.clone()),
            script.clone().at(10, Event::Acknowledged("a".into())),
            script.at(30, bounce.clone()),
        ] {
            unexplained.expect(&[UnexplainedBounce]);
        }
    }
}

#[test]
fn room_may_bounce_late_if_it_lost_sender_in_shutdown_during_outage() {
    let alice = desktop(Alice);
    let message = sent("a", Alice, TO_BOARD);
    let bounce = bounced("not-acceptable: you are not in this room");
    let disconnect = Event::Disconnected(alice, 2, "connection closed".into());
    let script = Script::default()
        .fault(Fault::Shutdown(2), 5, 7)
        .at(6, disconnect.clone())
        .fault(Fault::DatabaseOutage, 8, 20)
        .at(9, Event::Resumed(alice, 1))
        .at(10, message.clone())
        .at(22, Event::Recovered)
        .at(29, Event::CatchingUp(alice, Entity::Room(Lobby), None))
        .at(30, bounce.clone())
        .expect(&[]);

    for unexplained in [
        script.clone().without(&disconnect),
        script.clone().without(&Event::Injected(Fault::DatabaseOutage)),
        script
            .clone()
            .without(&Event::Injected(Fault::Shutdown(2)))
            .fault(Fault::Crash(2), 5, 7),
        script.clone().without(&message).at(28, message.clone()),
        script.clone().without(&message).at(10, sent("a", Alice, TO_BOB)),
        script.clone().without(&bounce).at(30, bounced("internal-server-error")),
        script.clone().at(29, Event::CatchingUp(alice, TO_BOARD, None)),
        script.clone().at(29, Event::LoggedIn(alice, 1)),
        script.at(29, Event::Checkpoint),
    ] {
        unexplained.expect(&[UnexplainedBounce]);
    }
}

#[test]
fn bounce_after_ack_requires_resend_fault_and_deleted_recipient() {
    let erin = Entity::User(Erin);
    let script = Script::one_message(erin)
        .at(6, sent("a", Alice, erin))
        .fault(Fault::Partition(1), 5, 25)
        .revocation(Revocation::Deletion(Erin), 20, END + 1)
        .at(26, Event::Recovered)
        .at(40, Event::Bounced("a".into(), "service-unavailable".into()))
        .expect(&[]);
    for cause in [
        sent("a", Alice, erin),
        Event::Injected(Fault::Partition(1)),
        Event::Revoking(Revocation::Deletion(Erin)),
    ] {
        script.clone().without(&cause).expect(&[UnexplainedBounce]);
    }
}

#[test]
fn resend_after_bounce_must_be_stored_and_delivered_unless_it_bounces_too() {
    let script = lost_resend(12)
        .at(11, bounced("internal-server-error"))
        .expect(&[LostMessage, MissedMessage]);
    script
        .clone()
        .without(&Event::Acknowledged("a".into()))
        .expect(&[Stall]);
    script.at(12, bounced("internal-server-error")).expect(&[]);

    Script::one_message(TO_BOB)
        .fault(Fault::DatabaseFailover, 5, 19)
        .at(8, sent("a", Alice, TO_BOB))
        .at(9, bounced("internal-server-error"))
        .expect(&[]);
}

#[test]
fn queued_bounce_excuses_resend_only_if_it_could_be_its_own() {
    for (resumption, error, expected) in [
        (30, "internal-server-error", &[LostMessage, MissedMessage][..]),
        (30, "resource-constraint: queue is full", &[LostMessage, MissedMessage]),
        (30, "not-acceptable", &[]),
        (24, "internal-server-error", &[]),
    ] {
        lost_resend(resumption).at(resumption, bounced(error)).expect(expected);
    }
}

#[test]
fn bounce_after_ack_excuses_resend_only_if_resumption_acknowledged_it() {
    let late = lost_resend(12).at(16, bounced("not-acceptable"));
    late.clone().expect(&[LostMessage, MissedMessage]);
    late.clone()
        .at(14, Event::WentOffline(desktop(Alice)))
        .at(15, Event::Resumed(desktop(Alice), 1))
        .expect(&[LostMessage, MissedMessage]);
    late.at(12, Event::WentOffline(desktop(Alice)))
        .at(13, Event::Resumed(desktop(Alice), 1))
        .expect(&[]);
}

#[test]
fn bounce_stands_if_round_ends_before_resend() {
    lost_resend(30)
        .at(11, bounced("internal-server-error"))
        .at(25, Event::Checkpoint)
        .expect(&[]);
}

/// Creates a script in which Alice sends `a` during a fault and resends it when she resumes. The server acknowledges
/// it a second later, but neither stores nor delivers it.
fn lost_resend(resumption: u64) -> Script {
    Script::default()
        .fault(Fault::DatabaseFailover, 9, 19)
        .at(22, Event::Recovered)
        .at(10, sent("a", Alice, TO_BOB))
        .at(resumption, sent("a", Alice, TO_BOB))
        .at(resumption, Event::Resumed(desktop(Alice), 1))
        .at(resumption + 1, Event::Acknowledged("a".into()))
}

fn bounced(error: &str) -> Event {
    Event::Bounced("a".into(), error.into())
}

#[test]
fn disconnect_requires_revocation_or_earlier_fault_on_its_node() {
    let script = Script::default().at(20, Event::Disconnected(phone(Dave), 1, "reset".into()));
    script.clone().revocation(Revocation::Lock(Dave), 19, 30).expect(&[]);
    script
        .clone()
        .fault(Fault::Crash(2), 10, 15)
        .expect(&[UnexplainedDisconnect]);
    script
        .clone()
        .fault(Fault::DatabaseFailover, 10, 15)
        .expect(&[UnexplainedDisconnect]);
    script
        .clone()
        .fault(Fault::Crash(1), 21, 25)
        .expect(&[UnexplainedDisconnect]);
    script
        .fault(Fault::Pause(1), 10, 12)
        .expect(&[])
        .at(14, Event::Recovered)
        .expect(&[UnexplainedDisconnect]);
}

#[test]
fn blocked_message_must_not_be_stored_for_later() {
    Script::one_message(TO_BOB)
        .revocation(Revocation::Block { user: Alice, by: Bob }, 1, 20)
        .without(&Event::Received(delivery("a", desktop(Bob), TO_BOB)))
        .without(&Event::Received(delivery("a", phone(Bob), TO_BOB)))
        .expect(&[AccessAfterRevocation])
        .without(&archived("a", TO_BOB, "a"))
        .expect(&[]);
}

#[test]
fn block_may_discard_only_messages_from_its_own_round() {
    Script::one_message(TO_BOB)
        .revocation(Revocation::Block { user: Alice, by: Bob }, 20, 30)
        .without(&archived("a", TO_BOB, "a"))
        .expect(&[])
        .at(15, Event::Checkpoint)
        .expect(&[LostMessage]);
}

#[test]
fn later_block_may_discard_message_whose_delivery_mark_was_lost() {
    let block = Revocation::Block { user: Alice, by: Bob };
    let script = Script::one_message(TO_BOB)
        .fault(Fault::ReplicationLag, 12, 16)
        .fault(Fault::DatabaseFailover, 14, 16)
        .at(20, Event::Checkpoint)
        .revocation(block, 30, 40)
        .without(&archived("a", TO_BOB, "a"))
        .expect(&[]);
    for required in [
        Event::Injected(Fault::ReplicationLag),
        Event::Injected(Fault::DatabaseFailover),
        Event::Revoking(block),
        archived("a", Entity::User(Alice), "a"),
    ] {
        script.clone().without(&required).expect(&[LostMessage]);
    }
    script.clone().at(11, Event::Checkpoint).expect(&[LostMessage]);
    script
        .without(&Event::Received(delivery("a", phone(Bob), TO_BOB)))
        .expect(&[MissedMessage]);
}

#[test]
fn standalone_nodes_need_not_deliver_but_must_archive() {
    Script::one_message(TO_BOB)
        .fault(Fault::ClusteringDisabled, 5, 15)
        .without(&Event::Received(delivery("a", phone(Bob), TO_BOB)))
        .expect(&[])
        .without(&archived("a", TO_BOB, "a"))
        .expect(&[LostMessage]);
}

#[test]
fn healthy_node_may_disconnect_only_without_quorum() {
    use Fault::*;
    for (faults, expected) in [
        ([Shutdown(2), DatabaseOutage], &[UnexplainedDisconnect][..]),
        ([Pause(2), DatabaseSlow], &[UnexplainedDisconnect]),
        ([Pause(2), Delay(1)], &[UnexplainedDisconnect]),
        ([Pause(2), DatabaseOutage], &[UnexplainedDisconnect]),
        ([Pause(2), Crash(3)], &[]),
    ] {
        Script::default()
            .fault(faults[0], 5, 25)
            .fault(faults[1], 5, 25)
            .at(20, Event::Disconnected(phone(Dave), 1, "reset".into()))
            .expect(expected);
    }
}

#[test]
fn chat_continues_during_outage_unless_node_is_silent() {
    for (fault, offline, delivered_at, expected) in [
        (Fault::Shutdown(2), &[][..], 20, &[Interruption][..]),
        (Fault::Shutdown(2), &[phone(Bob)], 20, &[Interruption]),
        (Fault::Shutdown(2), &[phone(Bob), desktop(Bob)], 20, &[]),
        (Fault::Shutdown(2), &[], 15, &[]),
        (Fault::Pause(2), &[], 20, &[]),
    ] {
        let mut script = Script::default()
            .fault(fault, 5, 15)
            .fault(Fault::DatabaseOutage, 5, 15);
        for device in offline {
            script = script
                .at(6, Event::WentOffline(*device))
                .at(19, Event::Resumed(*device, 1));
        }
        for number in 0..MIN_INTERRUPTED_MESSAGES {
            let id = number.to_string();
            let sent = sent(&id, Alice, TO_BOB);
            script = script
                .message(delivered_at, &id, Alice, TO_BOB)
                .without(&sent)
                .at(10, sent);
        }
        script.expect(expected);
    }
}

#[test]
fn client_may_give_up_only_while_a_zone_loss_fences_its_node() {
    for (fault, at, reason, expected) in [
        (Fault::Pause(2), 20, "connection closed", &[UnexplainedDisconnect][..]),
        (Fault::Pause(2), 20, "read timeout", &[]),
        (Fault::Pause(2), 28, "read timeout", &[UnexplainedDisconnect]),
        (Fault::Crash(2), 20, "read timeout", &[UnexplainedDisconnect]),
    ] {
        Script::default()
            .fault(fault, 5, 15)
            .fault(Fault::DatabaseFailover, 5, 15)
            .at(at, Event::Disconnected(phone(Dave), 1, reason.into()))
            .expect(expected);
    }
}

#[test]
fn asynchronous_failover_excuses_only_messages_committed_during_the_lag() {
    for (sent_at, expected) in [(4, &[LostMessage][..]), (7, &[]), (11, &[LostMessage])] {
        Script::default()
            .message(sent_at, "a", Alice, TO_BOB)
            .without(&archived("a", TO_BOB, "a"))
            .fault(Fault::ReplicationLag, 5, 15)
            .expect(&[LostMessage])
            .fault(Fault::DatabaseFailover, 10, 15)
            .expect(expected);
    }
}

#[test]
fn messages_to_lost_recipients_may_vanish_but_not_leak() {
    let heirs = [Entity::User(User::Grace), Entity::Room(crate::Room::Vault)];
    for (lost, heir) in Entity::DOOMED.into_iter().zip(heirs) {
        Script::default()
            .at(10, sent("a", Alice, lost))
            .at(10, Event::Acknowledged("a".into()))
            .expect(&[])
            .at(END, archived("a", heir, "a"))
            .expect(&[Leak]);
    }
}

#[test]
fn gap_in_a_stream_is_distinguished_from_a_gap_in_catch_up() {
    Script::one_message(TO_BOB)
        .without(&Event::Received(delivery("a", phone(Bob), TO_BOB)))
        .at(5, Event::LoggedIn(phone(Bob), 1))
        .at(15, Event::Resumed(phone(Bob), 1))
        .expect(&[MissedMessage])
        .at(20, Event::LoggedIn(phone(Bob), 1))
        .expect(&[SkippedByCatchUp]);
}

#[test]
fn message_cannot_be_acknowledged_while_database_is_down() {
    Script::one_message(TO_BOB)
        .at(5, Event::DatabaseStopped)
        .expect(&[PrematureAck])
        .at(9, Event::DatabaseStarting)
        .expect(&[]);
}

#[test]
fn device_without_catch_up_must_receive_every_message() {
    let heidi = Entity::User(User::Heidi);
    let received = Event::Received(delivery("a", User::Heidi.devices()[0], heidi));
    Script::one_message(heidi)
        .expect(&[])
        .without(&received)
        .expect(&[MissedOfflineMessage]);
}

#[test]
fn redelivery_needs_a_new_session_or_a_node_fault() {
    let repeated = Script::one_message(TO_BOB)
        .at(12, Event::Received(delivery("a", phone(Bob), TO_BOB)))
        .expect(&[DuplicatedDelivery]);
    repeated.clone().at(11, Event::LoggedIn(phone(Bob), 1)).expect(&[]);
    repeated.fault(Fault::Crash(1), 5, 15).expect(&[]);
}

#[test]
fn isolated_node_must_stop_serving() {
    let script = Script::one_message(TO_BOB).at(1, Event::LoggedIn(phone(Bob), 1));
    script.clone().fault(Fault::Isolation(1), 8, 15).expect(&[]);
    script.clone().fault(Fault::Isolation(2), 2, 15).expect(&[]);
    script.fault(Fault::Isolation(1), 2, 15).expect(&[SplitBrain]);
}

#[test]
fn isolated_node_may_keep_serving_only_while_no_other_node_does() {
    Script::one_message(TO_BOB)
        .at(1, Event::LoggedIn(phone(Bob), 1))
        .fault(Fault::Isolation(1), 3, 15)
        .fault(Fault::Shutdown(2), 2, 4)
        .expect(&[SplitBrain])
        .fault(Fault::Shutdown(3), 2, 4)
        .expect(&[])
        .at(14, Event::LoggedIn(phone(Carol), 3))
        .expect(&[SplitBrain]);
}

#[test]
fn isolated_node_must_fence_itself_once_its_peers_have_restarted() {
    for (isolated_at, expected) in [(4, &[][..]), (10, &[SplitBrain])] {
        Script::one_message(TO_BOB)
            .at(1, Event::LoggedIn(phone(Bob), 1))
            .fault(Fault::Shutdown(2), 2, 3)
            .fault(Fault::Shutdown(3), 2, 3)
            .fault(Fault::Isolation(1), isolated_at, 25)
            .at(19, Event::LoggedIn(phone(Bob), 1))
            .at(20, Event::Received(delivery("a", phone(Bob), TO_BOB)))
            .expect(expected);
    }
}

#[test]
fn nodes_must_agree_with_each_other() {
    let observed = |device, value: &str| Event::Observed {
        subject: Subject::Roster(Bob),
        observer: Observer::NodeOf(device),
        view: View::from([("key".into(), value.into())]),
    };
    Script::default()
        .at(10, observed(desktop(Bob), "new"))
        .at(10, observed(phone(Bob), "old"))
        .expect(&[DivergedNodes]);
}

#[test]
fn no_fault_excuses_an_invalid_ack() {
    Script::default()
        .fault(Fault::Crash(1), 5, 15)
        .at(10, Event::LoginFailed(phone(Bob), 1, "invalid ack".into()))
        .expect(&[ProtocolError]);
}
