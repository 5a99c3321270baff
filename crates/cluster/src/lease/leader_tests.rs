//! Tests for the conditions under which the leader stops issuing grants to a member that it still hears from.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::lease::{DepartedNodes, Effect, Lease, LeaseRequest, Message, Micros, RaftView, SECOND, ServerId, Settings};
use crate::{Group, NodeId};

const GROUP: Group = Group { epoch: 1, id: 1 };
const LEADER: NodeId = NodeId(1);
const MEMBER: NodeId = NodeId(2);
const FAULT_START: Micros = 20 * SECOND;
const END: Micros = 60 * SECOND;

#[test]
fn member_survives_interruptions_shorter_than_its_lease() {
    for duration in [SECOND, 2 * SECOND, 5 * SECOND / 2] {
        let interruptions = [FAULT_START, 2 * FAULT_START].map(|start| start..start + duration);
        assert_eq!(expulsion_time(&interruptions, 0), None, "{duration} µs");
    }
}

#[test]
fn member_whose_grants_are_late_or_lost_is_expelled() {
    for (grant_delay, deadline) in [(5 * SECOND / 2, 10 * SECOND), (END, 6 * SECOND)] {
        let expelled_at = expulsion_time(&[], grant_delay);
        assert!(
            expelled_at.is_some_and(|at| (FAULT_START..=FAULT_START + deadline).contains(&at)),
            "delay {grant_delay} µs, expelled at {expelled_at:?}"
        );
    }
}

/// Returns when the leader declares a member dead whose requests are lost during `interruptions`, and whose grants
/// arrive `grant_delay` late from [`FAULT_START`] on.
fn expulsion_time(interruptions: &[Range<Micros>], grant_delay: Micros) -> Option<Micros> {
    let members = BTreeMap::from([(LEADER, ServerId(1)), (MEMBER, ServerId(2))]);
    let mut lease = Lease::new(LEADER, ServerId(1), 0, Settings::default(), 0);
    lease.on_servers(members.values().copied());

    // The arrival time and number of each grant.
    let mut grants: Vec<(Micros, u64)> = Vec::new();
    let mut now = 0;
    for number in 1.. {
        now += SECOND / 2;
        if now > END {
            break;
        }
        let view = RaftView {
            group: GROUP,
            term: 1,
            leader: Some(LEADER),
            members: members.clone(),
            voters: [LEADER].into(),
            quorum_acked_at: now,
            departed: DepartedNodes::default(),
        };
        lease.on_raft(view, now);
        lease.on_renewed(GROUP, true, now, now);

        if !interruptions.iter().any(|interruption| interruption.contains(&now)) {
            let newest = grants.iter().rfind(|(arrives_at, _)| *arrives_at <= now);
            let request = LeaseRequest {
                number,
                newest_grant: newest.map_or(0, |(_, number)| *number),
                grant_before_renewal: 0,
                unreachable_peers: BTreeSet::new(),
            };
            lease.on_message(MEMBER, Message::Request(request), now);
        }
        lease.tick(now);

        let delay = if now >= FAULT_START { grant_delay } else { 0 };
        for effect in lease.take_effects() {
            match effect {
                Effect::Send(_, Message::Grant(grant)) => grants.push((now + delay, grant.number)),
                Effect::DeclareDead(_) => return Some(now),
                _ => {}
            }
        }
    }
    None
}
