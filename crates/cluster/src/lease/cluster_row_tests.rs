//! Tests for takeovers, in which a node starts a new Raft group by writing it to the cluster row in the database.
//!
//! A node may skip the usual waiting periods if all other servers are *idle* (not running, or in no group). It must
//! also allow for a *lost group*: one that is still running although a database failover discarded its takeover. See
//! `cluster_row.rs`.

use std::collections::{BTreeMap, BTreeSet};

use crate::lease::{
    DepartedNodes, Effect, Lease, LeaseRequest, Message, Micros, NEVER, ProbeResult, RaftView, Row, SECOND, ServerId,
    Settings, TakeoverReason,
};
use crate::{Group, NodeId};

const GROUP: Group = Group { epoch: 1, id: 1 };

/// Asserts whether node 2 (on server 1) takes over immediately from node 1 (on server 0). Both are listed, and node 2
/// has no valid grant. It reads the row at the times in `reads`, and probes server 0 at `probed_at`. Times are in
/// seconds.
#[track_caller]
fn check_immediate_takeover(reads: &[Micros], probed_at: Micros, probe_result: ProbeResult, expected: bool) {
    let members: BTreeMap<_, _> = [(NodeId(1), ServerId(0)), (NodeId(2), ServerId(1))].into();
    // `1 << 50` µs means that the server registered long ago.
    let mut lease = Lease::new(NodeId(2), ServerId(1), 1 << 50, Settings::default(), 0);
    lease.on_servers([ServerId(0), ServerId(1)]);
    let view = RaftView {
        group: GROUP,
        term: 1,
        leader: Some(NodeId(1)),
        members: members.clone(),
        voters: [NodeId(1)].into(),
        quorum_acked_at: NEVER,
        departed: DepartedNodes::default(),
    };
    lease.on_raft(view, 0);
    let row = Row {
        group: Some(GROUP),
        lease_seq: 1,
        is_expired: false,
        is_released: false,
        members,
    };
    let mut takes_over = false;
    let last = reads.iter().copied().max().unwrap_or_default().max(probed_at);
    for second in 1..=last {
        let now = second * SECOND;
        if second == probed_at {
            lease.on_probe_result(ServerId(0), probe_result, now - 10_000, now);
        }
        if reads.contains(&second) {
            lease.on_row(&row, now - 10_000, now);
        }
        let is_takeover = |effect: &Effect| {
            matches!(
                effect,
                Effect::TakeOver {
                    reason: TakeoverReason::AllDead,
                    ..
                }
            )
        };
        takes_over |= lease.take_effects().iter().any(is_takeover);
    }
    assert_eq!(takes_over, expected, "reads at {reads:?}, probe at {probed_at}");
}

#[test]
fn survivor_takes_over_immediately_only_if_no_lost_group_can_act() {
    let without_gap: Vec<Micros> = (1..=9).collect();
    let next_node = ProbeResult::Alive(NodeId(3));
    check_immediate_takeover(&without_gap, 8, next_node, true);
    // Reads start failing at 9 s and recover at 12 s, with the row unchanged.
    let with_gap: Vec<Micros> = (1..=8).chain([12]).collect();
    check_immediate_takeover(&with_gap, 11, next_node, false);
    let long_after_gap: Vec<Micros> = (1..=8).chain(12..=18).collect();
    check_immediate_takeover(&long_after_gap, 11, next_node, true);
    // No process is running on server 0, so it cannot be active in another group.
    check_immediate_takeover(&[1, 2], 2, ProbeResult::Refused, true);
    check_immediate_takeover(&[1, 2], 2, next_node, false);
}

/// Asserts whether a node takes over after reading the row at the times in `reads` (in seconds). Only the last read
/// shows the lease as released.
#[track_caller]
fn check_released(reads: &[Micros], expected: bool) {
    let mut lease = Lease::new(NodeId(2), ServerId(1), 0, Settings::default(), 0);
    lease.on_servers([ServerId(0), ServerId(1)]);
    let mut takes_over = false;
    for second in reads {
        // The group released the lease between the last two reads.
        let row = Row {
            group: Some(GROUP),
            lease_seq: 1,
            is_expired: true,
            is_released: second == reads.last().expect("reads is not empty"),
            members: BTreeMap::new(),
        };
        lease.on_row(&row, second * SECOND - 10_000, second * SECOND);
        let is_takeover = |effect: &Effect| {
            matches!(
                effect,
                Effect::TakeOver {
                    reason: TakeoverReason::Released,
                    ..
                }
            )
        };
        takes_over = lease.take_effects().iter().any(is_takeover);
    }
    assert_eq!(takes_over, expected, "reads at {reads:?}");
}

#[test]
fn released_lease_is_taken_after_unbroken_reads() {
    check_released(&[1, 2, 3, 4, 5, 6], true);
    check_released(&[1, 2, 3, 4, 5], false);
    check_released(&[1, 2, 3, 6, 7, 8, 9], false);
}

#[test]
fn released_lease_is_taken_immediately_when_others_are_idle() {
    // Each server in `idle_servers` reports idle at 1 s and at `second_report`. The row is read at `first_read` and at
    // `at`.
    let check = |first_read: Micros, idle_servers: &[u64], second_report: Micros, at: Micros, expected: bool| {
        let mut lease = Lease::new(NodeId(2), ServerId(1), 0, Settings::default(), 0);
        lease.on_servers([ServerId(0), ServerId(1), ServerId(2)]);
        let row = Row {
            group: None,
            lease_seq: 0,
            is_expired: true,
            is_released: true,
            members: BTreeMap::new(),
        };
        lease.on_row(&row, first_read, first_read);
        for server in idle_servers {
            let server = ServerId(*server);
            lease.on_message(NodeId(9), idle(server, SECOND), SECOND);
        }
        assert!(lease.take_effects().is_empty());
        for server in idle_servers {
            let server = ServerId(*server);
            lease.on_message(NodeId(9), idle(server, second_report), second_report);
        }
        lease.on_row(&row, at, at);
        let is_takeover = |effect: &Effect| matches!(effect, Effect::TakeOver { .. });
        assert_eq!(
            lease.take_effects().iter().any(is_takeover),
            expected,
            "{idle_servers:?} at {at}"
        );
    };
    let half = SECOND / 2;
    let again = SECOND + SECOND / 2;
    check(half, &[0, 2], again, again, true);
    check(half, &[0], again, again, false);
    check(half, &[0, 3], again, again, false);
    check(half, &[0, 2], again, 3 * SECOND, false);
    // Reports that predate the first read do not count, as the server may have taken over since.
    check(again + 1, &[0, 2], again, again + 2, false);
}

#[test]
fn expired_lease_is_taken_immediately_when_no_other_process_runs() {
    let check = |refusing_servers: &[u64], is_expired: bool, expected: bool| {
        let mut lease = Lease::new(NodeId(2), ServerId(1), 0, Settings::default(), 0);
        lease.on_servers([ServerId(0), ServerId(1), ServerId(2)]);
        let row = Row {
            group: Some(GROUP),
            lease_seq: 1,
            is_expired,
            is_released: false,
            members: [(NodeId(1), ServerId(0))].into(),
        };
        lease.on_row(&row, SECOND / 2, SECOND / 2);
        for server in refusing_servers {
            lease.on_probe_result(ServerId(*server), ProbeResult::Refused, SECOND, SECOND);
        }
        lease.on_row(&row, SECOND, SECOND);
        let is_takeover = |effect: &Effect| matches!(effect, Effect::TakeOver { .. });
        assert_eq!(
            lease.take_effects().iter().any(is_takeover),
            expected,
            "{refusing_servers:?}"
        );
    };
    check(&[0, 2], true, true);
    check(&[0, 2], false, false);
    check(&[0], true, false);
}

#[test]
fn leaderless_founder_does_not_take_over_from_itself() {
    let before = Lease::new(NodeId(1), ServerId(1), 0, Settings::default(), 0);
    let mut lease = before
        .after_takeover(NodeId(2), GROUP, SECOND, SECOND)
        .expect("inactive node should accept the takeover");
    lease.on_servers([ServerId(0), ServerId(1)]);
    let row = Row {
        group: Some(GROUP),
        lease_seq: 1,
        is_expired: false,
        is_released: false,
        members: [(NodeId(2), ServerId(1))].into(),
    };
    for second in 2..=20 {
        lease.on_row(&row, second * SECOND, second * SECOND);
        lease.on_probe_result(ServerId(0), ProbeResult::Refused, second * SECOND, second * SECOND);
    }
    let is_takeover = |effect: &Effect| matches!(effect, Effect::TakeOver { .. });
    assert!(!lease.take_effects().iter().any(is_takeover));
}

/// One report is not enough: after sending it, the node may have been admitted by a leader that died before it was
/// probed.
#[test]
fn single_idle_report_does_not_prove_simultaneous_idleness() {
    let mut lease = Lease::new(NodeId(2), ServerId(1), 0, Settings::default(), 0);
    lease.on_servers([ServerId(0), ServerId(1), ServerId(2)]);
    let row = Row {
        group: Some(GROUP),
        lease_seq: 1,
        is_expired: true,
        is_released: false,
        members: [(NodeId(1), ServerId(0))].into(),
    };
    let takes_over = |lease: &mut Lease, at: Micros| {
        lease.on_row(&row, at, at);
        let is_takeover = |effect: &Effect| matches!(effect, Effect::TakeOver { .. });
        lease.take_effects().iter().any(is_takeover)
    };
    assert!(!takes_over(&mut lease, SECOND));
    let report_idle = |lease: &mut Lease, pinged_at: Micros, at: Micros| {
        lease.on_message(NodeId(9), idle(ServerId(2), pinged_at), at);
    };
    report_idle(&mut lease, SECOND, SECOND + 1);
    lease.on_probe_result(ServerId(0), ProbeResult::Refused, SECOND + 2, SECOND + 3);
    assert!(!takes_over(&mut lease, SECOND + 4));
    // A late reply to the same ping proves nothing new.
    report_idle(&mut lease, SECOND, SECOND + 5);
    assert!(!takes_over(&mut lease, SECOND + 6));
    report_idle(&mut lease, SECOND + 7, SECOND + 8);
    assert!(takes_over(&mut lease, SECOND + 9));
}

fn idle(server: ServerId, pinged_at: Micros) -> Message {
    Message::Idle { server, pinged_at }
}

/// Once the 4 s takeover timeout has passed, this node may have told peers that it is idle, so it must not start the
/// new group.
#[test]
fn late_takeover_result_is_ignored() {
    let check = |completed_at: Micros, expected: bool| {
        let lease = Lease::new(NodeId(1), ServerId(1), 0, Settings::default(), 0);
        assert_eq!(
            lease.after_takeover(NodeId(2), GROUP, SECOND, completed_at).is_some(),
            expected,
            "{completed_at}"
        );
    };
    check(5 * SECOND, true);
    check(5 * SECOND + 1, false);
}

#[test]
fn leader_that_revives_its_lease_expels_only_silent_members() {
    let members: BTreeMap<_, _> = (1..=3).map(|id| (NodeId(id), ServerId(id))).collect();
    let mut lease = Lease::new(NodeId(1), ServerId(1), 0, Settings::default(), 0);
    lease.on_servers(members.values().copied());
    let mut expelled = BTreeSet::new();
    let mut now = 0;
    for number in 1..=60 {
        now += SECOND / 2;
        let view = RaftView {
            group: GROUP,
            term: 1,
            leader: Some(NodeId(1)),
            members: members.clone(),
            voters: members.keys().copied().collect(),
            quorum_acked_at: now,
            departed: DepartedNodes::default(),
        };
        lease.on_raft(view, now);
        let request = LeaseRequest {
            number,
            newest_grant: number - 1,
            grant_before_renewal: 0,
            unreachable_peers: BTreeSet::new(),
        };
        lease.on_message(NodeId(2), Message::Request(request), now);
        // The database is unreachable at first.
        if now > 15 * SECOND {
            lease.on_renewed(GROUP, true, now, now);
        }
        lease.tick(now);
        for effect in lease.take_effects() {
            if let Effect::DeclareDead(node) = effect {
                expelled.insert(node);
            }
        }
    }
    assert!(lease.is_active(now));
    assert_eq!(expelled, BTreeSet::from([NodeId(3)]));
}

#[test]
fn joining_node_fences_group_during_outage_only_if_it_could_take_over() {
    let row = Row {
        group: Some(GROUP),
        lease_seq: 1,
        is_expired: true,
        is_released: false,
        members: [(NodeId(1), ServerId(1))].into(),
    };
    let end = 40 * SECOND;
    let times = [0, 3 * SECOND, 20 * SECOND, end];
    for (partition_at, readable_at) in times.into_iter().flat_map(|first| times.map(|second| (first, second))) {
        let case = format!("partition at {partition_at}, row readable at {readable_at}");
        let mut leader = Lease::new(NodeId(0), ServerId(1), 1 << 50, Settings::default(), 0)
            .after_takeover(NodeId(1), GROUP, 0, 0)
            .expect("the takeover is on time");
        let mut joiner = Lease::new(NodeId(2), ServerId(2), 1 << 50, Settings::default(), 0);
        leader.on_servers([ServerId(1), ServerId(2)]);
        joiner.on_servers([ServerId(1), ServerId(2)]);

        let mut has_taken_over = false;
        for now in (0..end).step_by(50_000) {
            let view = RaftView {
                group: GROUP,
                term: 1,
                leader: Some(NodeId(1)),
                members: row.members.clone(),
                voters: [NodeId(1)].into(),
                quorum_acked_at: now,
                departed: DepartedNodes::default(),
            };
            leader.on_raft(view, now);
            if now >= readable_at {
                joiner.on_row(&row, now, now);
            }
            has_taken_over |= tick_and_send(&mut joiner, &mut leader, now < partition_at, now);
            tick_and_send(&mut leader, &mut joiner, now < partition_at, now);
            assert!(!(has_taken_over && leader.is_active(now)), "split-brain: {case}");
        }
        assert_eq!(has_taken_over, readable_at < end, "{case}");
        assert_eq!(leader.is_active(end), partition_at.min(readable_at) == end, "{case}");
    }
}

#[test]
fn fenced_member_revives_lease_only_for_leader_with_quorum() {
    let row = Row {
        group: Some(GROUP),
        lease_seq: 1,
        is_expired: false,
        is_released: false,
        members: (1..=3).map(|id| (NodeId(id), ServerId(id))).collect(),
    };
    for has_quorum in [true, false] {
        // The leader cannot reach the database, and node 3 is silent.
        let mut leader = Lease::new(NodeId(1), ServerId(1), 0, Settings::default(), 0);
        let mut member = Lease::new(NodeId(2), ServerId(2), 0, Settings::default(), 0);
        leader.on_servers(row.members.values().copied());
        member.on_servers(row.members.values().copied());

        let mut has_renewed = false;
        for now in (0..30 * SECOND).step_by(50_000) {
            let view = RaftView {
                group: GROUP,
                term: 1,
                leader: Some(NodeId(1)),
                members: row.members.clone(),
                voters: row.members.keys().copied().collect(),
                quorum_acked_at: if has_quorum { now } else { NEVER },
                departed: DepartedNodes::default(),
            };
            leader.on_raft(view.clone(), now);
            member.on_raft(view, now);
            member.on_row(&row, now, now);
            // Heartbeats keep the link between the two healthy.
            member.on_heard(NodeId(1), now);
            member.tick(now);
            for effect in member.take_effects() {
                match effect {
                    Effect::Send(_, message) => leader.on_message(NodeId(2), message, now),
                    Effect::RenewRow { .. } => {
                        has_renewed = true;
                        member.on_renewed(GROUP, true, now, now);
                    }
                    _ => {}
                }
            }
            tick_and_send(&mut leader, &mut member, true, now);

            if now < 5 * SECOND {
                assert!(!leader.is_active(now), "a lost group could still be active at {now}");
            } else if now > 7 * SECOND {
                assert_eq!(member.is_active(now), has_quorum, "at {now}");
            }
        }
        assert_eq!(has_renewed, has_quorum);
    }
}

/// Advances `from` and delivers its messages. Returns whether it attempted a takeover.
fn tick_and_send(from: &mut Lease, to: &mut Lease, is_connected: bool, now: Micros) -> bool {
    from.tick(now);
    let mut takes_over = false;
    for effect in from.take_effects() {
        match effect {
            Effect::Send(_, message) if is_connected => to.on_message(from.me(), message, now),
            Effect::TakeOver { .. } => takes_over = true,
            _ => {}
        }
    }
    takes_over
}
