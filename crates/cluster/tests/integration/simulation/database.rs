//! A simulated cluster row that mirrors the real SQL statements and can lose its last commit in a failover.

use std::collections::BTreeMap;

use cluster::lease::{Effect, Micros, Row, RowVersion, ServerId, Settings, TakeoverReason};
use cluster::{Group, NodeId};

#[derive(Clone)]
struct Stored {
    group: Option<Group>,
    seq: u64,
    until: Micros,
    members: BTreeMap<NodeId, ServerId>,
}

pub(crate) struct Database {
    current: Stored,
    /// The row before the last commit.
    previous: Stored,
    pub(crate) skew: Micros,
    pub(crate) is_down: bool,
    /// Earliest end of an outage, even if all other faults end sooner.
    pub(crate) down_until: Micros,
    last_node: u64,
    groups: u128,
}

/// Result of a statement.
#[derive(Clone)]
pub(crate) enum StatementResult {
    Row(Row),
    Renewed(Group, bool),
    Listed(Group, NodeId, ServerId, bool),
    TookOver(NodeId, Group),
    Nothing,
}

impl Database {
    pub(crate) fn new() -> Self {
        let empty = Stored {
            group: None,
            seq: 0,
            until: Micros::MIN / 4,
            members: BTreeMap::new(),
        };
        Self {
            current: empty.clone(),
            previous: empty,
            skew: 0,
            is_down: false,
            down_until: 0,
            last_node: 0,
            groups: 0,
        }
    }

    /// Allocates a node ID. IDs are never reused, even after a lost commit.
    pub(crate) fn next_node(&mut self) -> NodeId {
        self.last_node += 1;
        NodeId(self.last_node)
    }

    pub(crate) fn takeovers(&self) -> u128 {
        self.groups
    }

    pub(crate) fn lose_last_commit(&mut self) {
        self.current = self.previous.clone();
    }

    /// Simulates an effect's SQL statement at time `now`.
    pub(crate) fn run(&mut self, effect: &Effect, server: ServerId, now: Micros) -> StatementResult {
        let now = now + self.skew;
        let lease = Settings::default().group_lease;
        match effect {
            Effect::ReadRow => StatementResult::Row(self.read(now)),
            Effect::RenewRow { group, list, unlist } => {
                let is_ours = self.change(*group, |row| {
                    row.seq += 1;
                    row.until = now + lease;
                    row.members.extend(list.iter().map(|(node, server)| (*node, *server)));
                    row.members.retain(|node, _| !unlist.contains(node));
                });
                StatementResult::Renewed(*group, is_ours)
            }
            Effect::ListMember(group, node, server) => {
                let is_ours = self.change(*group, |row| {
                    row.members.insert(*node, *server);
                });
                StatementResult::Listed(*group, *node, *server, is_ours)
            }
            Effect::TakeOver { expected, reason, .. } => self.take_over(*expected, *reason, server, now),
            _ => StatementResult::Nothing,
        }
    }

    fn read(&self, now: Micros) -> Row {
        let row = &self.current;
        Row {
            group: row.group,
            lease_seq: row.seq,
            is_expired: now > row.until,
            is_released: row.group.is_none(),
            members: row.members.clone(),
        }
    }

    fn change(&mut self, group: Group, change: impl FnOnce(&mut Stored)) -> bool {
        if self.current.group != Some(group) {
            return false;
        }
        self.previous = self.current.clone();
        change(&mut self.current);
        true
    }

    fn take_over(
        &mut self,
        expected: RowVersion,
        reason: TakeoverReason,
        server: ServerId,
        now: Micros,
    ) -> StatementResult {
        let key = RowVersion {
            group: self.current.group,
            lease_seq: self.current.seq,
        };
        let holds = match reason {
            TakeoverReason::Expired => now > self.current.until,
            TakeoverReason::AllDead => true,
            TakeoverReason::Released => self.current.group.is_none(),
        };
        if key != expected || !holds {
            return StatementResult::Nothing;
        }
        self.previous = self.current.clone();
        self.groups += 1;
        let group = Group {
            epoch: self.current.group.map_or(0, |group| group.epoch) + 1,
            id: self.groups,
        };
        let me = self.next_node();
        let members = [(me, server)].into();
        self.current = Stored {
            group: Some(group),
            seq: self.current.seq + 1,
            until: now + Settings::default().group_lease,
            members,
        };
        StatementResult::TookOver(me, group)
    }
}
