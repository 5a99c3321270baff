//! Proofs of death, which let the cluster remove a crashed node without waiting for its lease to expire.
//!
//! The proof is a connection attempt (a *probe*) to the node's server, the installation on which it ran. The probe must
//! have begun after the node was last heard from. It must also either be refused, which means that no process is
//! running, or reach a node with a higher ID, which means that the old one has been replaced.

use std::collections::{BTreeMap, BTreeSet};

use super::lease::IntervalTimer;
use super::{Bug, Effect, Lease, Micros, NEVER, ProbeResult, ServerId};
use crate::NodeId;

/// Liveness evidence for nodes that are group members or listed in the cluster row.
#[derive(Debug, Default)]
pub(super) struct LivenessEvidence {
    pub(super) probe_timer: IntervalTimer,
    last_heard: BTreeMap<NodeId, Micros>,
    /// Nodes that are proven dead, with the start time of the probe that proved it.
    proven_dead: BTreeMap<NodeId, Micros>,
    /// Those of them whose process has exited. The others may only have started a new incarnation.
    exited: BTreeSet<NodeId>,
}

impl LivenessEvidence {
    pub(super) fn record_alive(&mut self, node: NodeId, now: Micros) {
        self.last_heard.insert(node, now);
    }

    pub(super) fn last_heard(&self, node: NodeId) -> Option<Micros> {
        self.last_heard.get(&node).copied()
    }

    pub(super) fn is_dead(&self, node: NodeId) -> bool {
        self.proven_dead.contains_key(&node)
    }

    pub(super) fn retain(&mut self, is_known: impl Fn(&NodeId) -> bool) {
        self.last_heard.retain(|node, _| is_known(node));
        self.proven_dead.retain(|node, _| is_known(node));
        self.exited.retain(is_known);
    }
}

impl Lease {
    /// Returns `true` if a probe from this node has proven that the process of `node` exited.
    #[must_use]
    pub fn has_exited(&self, node: NodeId) -> bool {
        self.liveness.exited.contains(&node)
    }

    /// Handles the result of an [`Effect::Probe`] that started at `began`.
    pub fn on_probe_result(&mut self, server: ServerId, result: ProbeResult, began: Micros, now: Micros) {
        if !self.settings.trust_refused || self.has_left() {
            return;
        }
        self.refresh_deadline(now);

        let candidates: Vec<_> = self
            .members()
            .iter()
            .chain(&self.row_watch.members)
            .map(|(n, s)| (*n, *s))
            .collect();
        let mut has_new_proof = false;
        for (node, node_server) in candidates {
            let heard_at = *self.liveness.last_heard.entry(node).or_insert(now);
            // A reply from a lower ID proves nothing. That process may have just started a new group under the higher
            // ID, and still be waiting for the database to confirm it.
            let is_gone = match result {
                ProbeResult::Refused => true,
                ProbeResult::Alive(responder) => responder > node,
            };
            if node_server == server && is_gone && (began > heard_at || self.has_bug(Bug::TrustEarlyProbe)) {
                has_new_proof |= self.liveness.proven_dead.insert(node, began).is_none();
                if result == ProbeResult::Refused {
                    self.liveness.exited.insert(node);
                }
            }
        }

        if let ProbeResult::Alive(node) = result
            && self.liveness.last_heard.contains_key(&node)
        {
            self.liveness.record_alive(node, now);
        }
        if has_new_proof && self.leadership.is_none() {
            // This node may now be the only live member, so check whether it can start a new group.
            self.emit(Effect::ReadRow);
        }
        if result == ProbeResult::Refused && self.servers.contains(&server) {
            // A server with no running process cannot be active in any group.
            self.member_state.record_no_process(server, began);
        }
        // During a database outage, the leader must be sure that this server cannot start a competing group. A
        // restarted process could, so only a refused connection counts.
        if let (ProbeResult::Refused, Some(leadership)) = (result, &mut self.leadership) {
            let last_refused = leadership.refused_at.entry(server).or_insert(NEVER);
            *last_refused = (*last_refused).max(began);
        }
    }
}
