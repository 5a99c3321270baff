//! Detects when this node has been evicted from the cluster and cannot rejoin, so that its clients can fail over.
//!
//! This affects only the timing of client disconnects, never leases. A node does not count as excluded if
//! its process was merely paused, or if the whole cluster has lost its lease. In both cases the node is likely to
//! recover shortly, so it keeps its clients.
//!
//! Only a recent read of the cluster row shows that a group is serving. Having been declared dead does not: without the
//! database, this node cannot start a new incarnation, and in a general outage its silence fences the group (rule 4).

use std::collections::BTreeMap;

use super::driver::Driver;
use crate::lease::{Micros, NEVER, SECOND, ServerId};

/// A member that is silent for this long counts as unreachable. A healthy link carries a message every second.
const SILENCE_THRESHOLD: Micros = 3 * SECOND;
/// Time for which the evidence must persist. It lets this node connect to a group that a peer has only just formed.
const JOIN_ALLOWANCE: Micros = 5 * SECOND;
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
    /// Since when this node has appeared to be excluded, without interruption.
    suspected_since: Option<Micros>,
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
            suspected_since: None,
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
            state.suspected_since = None;
            state.is_reported = false;
            return;
        }
        if !self.has_joined || state.is_reported {
            return;
        }
        if !self.appears_excluded(now) {
            self.exclusion.suspected_since = None;
            return;
        }

        let since = *self.exclusion.suspected_since.get_or_insert(now);
        if now - since >= JOIN_ALLOWANCE {
            tracing::warn!(target: "cluster", "this node cannot reach some members; the cluster is continuing without it");
            self.report_exclusion();
        }
    }

    /// Returns `true` if a group is serving without this node, and one of its live members is unreachable.
    fn appears_excluded(&self, now: Micros) -> bool {
        let Some(row) = &self.row else {
            return false;
        };
        let state = &self.exclusion;
        let is_listed = |server: ServerId| row.members.iter().any(|member| member.server == server.0);
        let is_group_serving = self.database.has_recent_read(now) && row.lease_remaining_millis > 0;
        let has_moved_on = is_group_serving && (state.is_declared_dead || !is_listed(self.server));

        // A failed member stays listed for a while, but does not keep this node from joining.
        let registry = &self.registry_view;
        let mut live_members = registry.members().filter_map(|node| registry.server(node));
        has_moved_on
            && live_members
                .any(|server| server != self.server && is_listed(server) && state.is_unreachable(server, now))
    }

    pub(super) fn report_exclusion(&mut self) {
        self.exclusion.is_reported = true;
        self.services.handler.on_excluded();
    }
}
