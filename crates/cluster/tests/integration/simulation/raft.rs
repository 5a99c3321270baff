//! A simplified Raft model with terms, votes, heartbeats and a versioned configuration that changes by joint consensus.
//!
//! The model reports the latest member list, committed or not, whereas production reports the applied one.

use std::collections::{BTreeMap, BTreeSet};

use cluster::lease::{DepartedNodes, Micros, NEVER, RaftView, SECOND, ServerId};
use cluster::voters::next_voters;
use cluster::{Group, NodeId};

use crate::simulation::random::Random;

/// The (term, index) of a configuration.
pub(crate) type Version = (u64, u64);

#[derive(Clone)]
pub(crate) struct Config {
    version: Version,
    voters: BTreeSet<NodeId>,
    /// The outgoing voters during joint consensus. Empty otherwise.
    old_voters: BTreeSet<NodeId>,
    pub(crate) members: BTreeMap<NodeId, ServerId>,
    departed: DepartedNodes,
}

#[derive(Clone)]
pub(crate) enum Call {
    Heartbeat {
        group: Group,
        term: u64,
        leader: NodeId,
        round: u64,
        config: Config,
    },
    HeartbeatAck {
        from: NodeId,
        term: u64,
        round: u64,
        version: Version,
    },
    Vote {
        group: Group,
        term: u64,
        candidate: NodeId,
        version: Version,
    },
    VoteGranted {
        from: NodeId,
        term: u64,
    },
}

pub(crate) struct Raft {
    me: NodeId,
    pub(crate) group: Group,
    term: u64,
    voted_term: u64,
    leader: Option<NodeId>,
    last_heard: Micros,
    election_timeout: Micros,
    config: Config,
    is_leading: bool,
    votes: BTreeSet<NodeId>,
    /// Send time of the latest round that each node has acknowledged.
    acked: BTreeMap<NodeId, Micros>,
    /// Send time of each heartbeat round in this term.
    sent: Vec<Micros>,
    /// Nodes that have acknowledged the latest configuration, or `None` once it is committed.
    pending: Option<BTreeSet<NodeId>>,
    committed: BTreeSet<NodeId>,
    dead: Vec<NodeId>,
    departed: DepartedNodes,
    last_heartbeat: Micros,
}

impl Raft {
    pub(crate) fn bootstrap(me: NodeId, server: ServerId, group: Group) -> Self {
        let members: BTreeMap<_, _> = [(me, server)].into();
        let config = Config {
            version: (0, 0),
            voters: [me].into(),
            old_voters: BTreeSet::new(),
            members,
            departed: DepartedNodes::default(),
        };
        let mut raft = Self::learner(me, group, config, NEVER);
        raft.term = 1;
        raft.become_leader();
        raft
    }

    pub(crate) fn learner(me: NodeId, group: Group, config: Config, now: Micros) -> Self {
        Self {
            me,
            group,
            term: 0,
            voted_term: 0,
            leader: None,
            last_heard: now,
            election_timeout: 3 * SECOND / 2,
            config,
            is_leading: false,
            votes: BTreeSet::new(),
            acked: BTreeMap::new(),
            sent: Vec::new(),
            pending: None,
            committed: BTreeSet::new(),
            dead: Vec::new(),
            departed: DepartedNodes::default(),
            last_heartbeat: NEVER,
        }
    }

    pub(crate) fn view(&self, now: Micros) -> RaftView {
        RaftView {
            group: self.group,
            term: self.term,
            leader: self.leader,
            members: self.config.members.clone(),
            voters: self.config.voters.union(&self.config.old_voters).copied().collect(),
            quorum_acked_at: if self.is_leading {
                self.quorum_acked_at(now)
            } else {
                NEVER
            },
            departed: self.departed.clone(),
        }
    }

    pub(crate) fn call(&mut self, call: Call, now: Micros) -> Vec<(NodeId, Call)> {
        match call {
            Call::Heartbeat {
                term,
                leader,
                round,
                config,
                ..
            } => self.on_heartbeat(term, leader, round, config, now),
            Call::HeartbeatAck {
                from,
                term,
                round,
                version,
            } => {
                self.on_heartbeat_ack(from, term, round, version);
                Vec::new()
            }
            Call::Vote {
                group,
                term,
                candidate,
                version,
            } => self.on_vote(group, term, candidate, version, now),
            Call::VoteGranted { from, term } => {
                if term == self.term && !self.is_leading && self.voted_term == term && self.leader.is_none() {
                    self.votes.insert(from);
                    self.tally();
                }
                Vec::new()
            }
        }
    }

    pub(crate) fn tick(&mut self, random: &mut Random, now: Micros) -> Vec<(NodeId, Call)> {
        if self.is_leading {
            return self.send_heartbeats(now);
        }
        let electorate: BTreeSet<NodeId> = self.config.voters.union(&self.config.old_voters).copied().collect();
        if !electorate.contains(&self.me) || now - self.last_heard <= self.election_timeout {
            return Vec::new();
        }
        self.election_timeout = SECOND + random.below(SECOND as u64) as Micros;
        self.last_heard = now;
        self.term += 1;
        (self.voted_term, self.votes, self.leader) = (self.term, [self.me].into(), None);
        let group = self.group;
        let term = self.term;
        let candidate = self.me;
        let version = self.config.version;
        self.tally();
        let others = electorate.into_iter().filter(|node| *node != candidate);
        others
            .map(|node| {
                (
                    node,
                    Call::Vote {
                        group,
                        term,
                        candidate,
                        version,
                    },
                )
            })
            .collect()
    }

    pub(crate) fn add(&mut self, node: NodeId, server: ServerId) {
        if self.is_leading && self.pending.is_none() && !self.config.members.contains_key(&node) {
            let mut members = self.config.members.clone();
            members.insert(node, server);
            self.change(self.config.voters.clone(), members, self.config.departed.clone());
        }
    }

    /// Removes dead members and keeps the number of voters odd.
    pub(crate) fn reconcile(&mut self, marked_dead: &BTreeSet<NodeId>, now: Micros) {
        if !self.is_leading || self.pending.is_some() || now >= self.quorum_acked_at(now) + 7 * SECOND / 2 {
            return;
        }
        let mut members = self.config.members.clone();
        let mut departed = self.config.departed.clone();
        for node in marked_dead.iter().filter(|node| **node != self.me) {
            if members.remove(node).is_some() {
                departed.insert(*node);
            }
        }
        let is_changed = members.len() != self.config.members.len();
        let remaining: BTreeSet<NodeId> = members.keys().copied().collect();
        let is_ready = |node: &&NodeId| self.acked.get(*node).is_some_and(|at| now - at < SECOND);
        let mut ready: BTreeSet<NodeId> = remaining.iter().filter(is_ready).copied().collect();
        ready.insert(self.me);
        match next_voters(self.me, &remaining, &ready, &self.config.voters) {
            Some(voters) => self.change(voters, members, departed),
            None if is_changed => self.change(self.config.voters.clone(), members, departed),
            None => {}
        }
    }

    /// Returns the members removed by commits since the last call.
    pub(crate) fn newly_dead(&mut self) -> Vec<NodeId> {
        std::mem::take(&mut self.dead)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.is_leading
    }

    fn quorum_acked_at(&self, now: Micros) -> Micros {
        let round = |voters: &BTreeSet<NodeId>| {
            let at = |node: &NodeId| {
                if *node == self.me {
                    now
                } else {
                    *self.acked.get(node).unwrap_or(&NEVER)
                }
            };
            let mut acked: Vec<Micros> = voters.iter().map(at).collect();
            acked.sort_by(|a, b| b.cmp(a));
            acked[acked.len() / 2]
        };
        [&self.config.voters, &self.config.old_voters]
            .into_iter()
            .filter(|set| !set.is_empty())
            .map(round)
            .min()
            .unwrap()
    }

    fn is_majority(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let holds = |voters: &BTreeSet<NodeId>| voters.intersection(nodes).count() * 2 > voters.len();
        [&self.config.voters, &self.config.old_voters]
            .into_iter()
            .filter(|set| !set.is_empty())
            .all(holds)
    }

    fn become_leader(&mut self) {
        self.is_leading = true;
        self.leader = Some(self.me);
        self.acked.clear();
        self.sent.clear();
        self.last_heartbeat = NEVER;
        self.committed = self.config.members.keys().copied().collect();
        self.propose(self.config.clone());
    }

    fn change(&mut self, voters: BTreeSet<NodeId>, members: BTreeMap<NodeId, ServerId>, departed: DepartedNodes) {
        let is_joint = voters != self.config.voters;
        let old_voters = if is_joint {
            self.config.voters.clone()
        } else {
            BTreeSet::new()
        };
        self.propose(Config {
            version: self.config.version,
            voters,
            old_voters,
            members,
            departed,
        });
    }

    fn propose(&mut self, config: Config) {
        let version = (self.term, self.config.version.1 + 1);
        self.config = Config { version, ..config };
        self.pending = Some([self.me].into());
        self.commit();
    }

    fn commit(&mut self) {
        let Some(pending) = &self.pending else { return };
        if !self.is_majority(pending) {
            return;
        }
        self.pending = None;
        self.departed = self.config.departed.clone();
        let members: BTreeSet<NodeId> = self.config.members.keys().copied().collect();
        self.dead.extend(self.committed.difference(&members));
        self.committed = members;
        if !self.config.old_voters.is_empty() {
            let config = Config {
                old_voters: BTreeSet::new(),
                ..self.config.clone()
            };
            self.propose(config);
        }
    }

    fn send_heartbeats(&mut self, now: Micros) -> Vec<(NodeId, Call)> {
        if now - self.last_heartbeat < SECOND / 4 {
            return Vec::new();
        }
        self.last_heartbeat = now;
        self.sent.push(now);
        let group = self.group;
        let term = self.term;
        let leader = self.me;
        let round = self.sent.len() as u64 - 1;
        let others = self.config.members.keys().filter(|node| **node != leader);
        others
            .map(|node| {
                (
                    *node,
                    Call::Heartbeat {
                        group,
                        term,
                        leader,
                        round,
                        config: self.config.clone(),
                    },
                )
            })
            .collect()
    }

    fn on_heartbeat(
        &mut self,
        term: u64,
        leader: NodeId,
        round: u64,
        config: Config,
        now: Micros,
    ) -> Vec<(NodeId, Call)> {
        if term < self.term {
            return Vec::new();
        }
        (self.term, self.leader, self.is_leading, self.last_heard) = (term, Some(leader), false, now);
        if config.version >= self.config.version {
            self.config = config;
        }
        let version = self.config.version;
        vec![(
            leader,
            Call::HeartbeatAck {
                from: self.me,
                term,
                round,
                version,
            },
        )]
    }

    fn on_heartbeat_ack(&mut self, from: NodeId, term: u64, round: u64, version: Version) {
        if !self.is_leading || term != self.term {
            return;
        }
        let at = self.sent[round as usize];
        let acked = self.acked.entry(from).or_insert(NEVER);
        *acked = (*acked).max(at);
        if version == self.config.version
            && let Some(pending) = &mut self.pending
        {
            pending.insert(from);
            self.commit();
        }
    }

    fn on_vote(
        &mut self,
        group: Group,
        term: u64,
        candidate: NodeId,
        version: Version,
        now: Micros,
    ) -> Vec<(NodeId, Call)> {
        if group != self.group || term <= self.term {
            return Vec::new();
        }
        // Leader stickiness: ignore candidates while the current leader is healthy.
        let has_healthy_leader = if self.is_leading {
            now < self.quorum_acked_at(now) + SECOND
        } else {
            self.leader.is_some() && now - self.last_heard < SECOND
        };
        if has_healthy_leader {
            return Vec::new();
        }
        (self.term, self.is_leading, self.leader, self.last_heard) = (term, false, None, now);
        if version < self.config.version || self.voted_term >= term {
            return Vec::new();
        }
        self.voted_term = term;
        vec![(candidate, Call::VoteGranted { from: self.me, term })]
    }

    fn tally(&mut self) {
        if self.is_majority(&self.votes.clone()) {
            self.become_leader();
        }
    }
}
