//! Proofs of death. A node is proven dead by a connection attempt that began after it was last heard from, and that was
//! either refused or reached a node with a higher ID.

use std::collections::BTreeMap;

use super::lease::Periodic;
use super::{Bug, Effect, Lease, Micros, NEVER, ProbeResult, ServerId};
use crate::NodeId;

/// Liveness evidence for nodes that are group members or listed in the cluster row.
#[derive(Debug, Default)]
pub(super) struct Proofs {
    pub(super) probe: Periodic,
    last_heard: BTreeMap<NodeId, Micros>,
    dead: BTreeMap<NodeId, Micros>,
}

impl Proofs {
    pub(super) fn record_alive(&mut self, node: NodeId, now: Micros) {
        self.last_heard.insert(node, now);
    }

    pub(super) fn last_heard(&self, node: NodeId) -> Option<Micros> {
        self.last_heard.get(&node).copied()
    }

    pub(super) fn is_dead(&self, node: NodeId) -> bool {
        self.dead.contains_key(&node)
    }

    pub(super) fn retain(&mut self, is_known: impl Fn(&NodeId) -> bool) {
        self.last_heard.retain(|node, _| is_known(node));
        self.dead.retain(|node, _| is_known(node));
    }
}

impl Lease {
    /// Handles the result of an [`Effect::Probe`] that started at `began`.
    pub fn on_probe_result(&mut self, server: ServerId, result: ProbeResult, began: Micros, now: Micros) {
        if !self.settings.trust_refused || self.has_left() {
            return;
        }
        self.refresh_deadline(now);

        let known: Vec<_> = self
            .members()
            .iter()
            .chain(&self.watch.members)
            .map(|(n, s)| (*n, *s))
            .collect();
        let mut is_new = false;
        for (node, node_server) in known {
            let heard_at = *self.proofs.last_heard.entry(node).or_insert(now);
            // A lower ID proves nothing: that process may have taken over under the higher ID without knowing it yet.
            let is_gone = match result {
                ProbeResult::Refused => true,
                ProbeResult::Alive(responder) => responder > node,
            };
            if node_server == server && is_gone && (began > heard_at || self.has_bug(Bug::TrustEarlyProbe)) {
                is_new |= self.proofs.dead.insert(node, began).is_none();
            }
        }

        if let ProbeResult::Alive(node) = result
            && self.proofs.last_heard.contains_key(&node)
        {
            self.proofs.record_alive(node, now);
        }
        if is_new && self.leadership.is_none() {
            // This node may now be the sole survivor, so check whether it can take over.
            self.emit(Effect::ReadRow);
        }
        if result == ProbeResult::Refused && self.servers.contains(&server) {
            // A server with no running process counts as idle.
            self.membership.record_no_process(server, began);
        }
        // A replacement process could take over, so only a refused connection shows that the server is harmless.
        if let (ProbeResult::Refused, Some(leadership)) = (result, &mut self.leadership) {
            let proven = leadership.refused_at.entry(server).or_insert(NEVER);
            *proven = (*proven).max(began);
        }
    }
}
