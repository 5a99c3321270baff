//! Detects when this node has been evicted from the cluster and cannot rejoin, so that its clients can fail over.
//!
//! This affects only the timing of client disconnects, never leases. A node does not count as excluded if
//! its process was merely paused, or if the whole cluster has lost its lease. In both cases the node is likely to
//! recover shortly, so it keeps its clients.

use std::collections::BTreeMap;

use super::driver::Driver;
use crate::lease::{Micros, NEVER, SECOND, ServerId};

/// A member that is silent for this long counts as unreachable. A healthy link carries a message every second.
const SILENCE_THRESHOLD: Micros = 3 * SECOND;
/// A gap this long between ticks means that the process was paused.
const PAUSE_THRESHOLD: Micros = SECOND;

/// Collects evidence that this node is excluded. This state survives a rejoin under a new node ID.
#[derive(Debug)]
pub(super) struct ExclusionDetector {
    /// When each member was last heard from. Unlike a node ID, a [`ServerId`] is stable across restarts.
    last_heard: BTreeMap<ServerId, Micros>,
    last_tick: Micros,
    /// Time at which the process last resumed from a pause. Earlier silence does not count.
    resumed_at: Micros,
    /// Whether a peer has reported that this node was declared dead.
    pub(super) is_declared_dead: bool,
    /// Whether the handler has already been notified of the current exclusion.
    is_reported: bool,
}

impl Default for ExclusionDetector {
    fn default() -> Self {
        Self {
            last_heard: BTreeMap::new(),
            last_tick: NEVER,
            resumed_at: NEVER,
            is_declared_dead: false,
            is_reported: false,
        }
    }
}

impl ExclusionDetector {
    pub(super) fn record_heard(&mut self, server: ServerId, at: Micros) {
        let last_heard = self.last_heard.entry(server).or_insert(at);
        *last_heard = at.max(*last_heard);
    }

    fn is_unreachable(&self, server: ServerId, now: Micros) -> bool {
        let last_heard = self.last_heard.get(&server).copied().unwrap_or(NEVER);
        now - last_heard.max(self.resumed_at) >= SILENCE_THRESHOLD
    }
}

impl Driver {
    /// Notifies the handler, once, if this node has been excluded. Must be called on every tick.
    pub(super) fn check_exclusion(&mut self, now: Micros) {
        let state = &mut self.exclusion;
        if now - std::mem::replace(&mut state.last_tick, now) >= PAUSE_THRESHOLD {
            state.resumed_at = now;
        }
        if self.fence.is_open() {
            // This node is not fenced, so any earlier exclusion is over.
            state.is_declared_dead = false;
            state.is_reported = false;
            return;
        }
        if !self.has_joined || state.is_reported {
            return;
        }
        let Some(row) = &self.row else {
            return;
        };

        let mut members = row.members.iter().map(|member| ServerId(member.server));
        // According to the database, the cluster holds a valid lease and this node is not one of its members.
        let is_unlisted = row.lease_remaining_millis > 0 && members.clone().all(|server| server != self.server);
        let is_partitioned = members.any(|server| server != self.server && state.is_unreachable(server, now));
        if (state.is_declared_dead || is_unlisted) && is_partitioned {
            state.is_reported = true;
            tracing::warn!(target: "cluster", "this node cannot reach some members; the cluster is continuing without it");
            self.services.handler.on_excluded();
        }
    }
}
