//! Detects that the cluster has continued without this node and that it cannot currently rejoin, in which case its
//! clients should move to another node.
//!
//! This only affects when clients are disconnected, and has no effect on leases. A node does not count as excluded if
//! its process was merely paused, or if the whole cluster has lost its lease. It is then likely to recover shortly, and
//! keeps its clients.

use std::collections::BTreeMap;

use super::driver::Driver;
use crate::lease::{Micros, NEVER, SECOND, ServerId};

/// A member that is silent for this long counts as unreachable. A healthy link carries a message every second.
const SILENCE_THRESHOLD: Micros = 3 * SECOND;
/// A gap this long between ticks means that the process was paused.
const PAUSE_THRESHOLD: Micros = SECOND;

/// Collects evidence that this node is excluded. It is kept when the node takes a new node ID in order to rejoin.
#[derive(Debug)]
pub(super) struct ExclusionDetector {
    heard_at: BTreeMap<ServerId, Micros>,
    ticked_at: Micros,
    /// Time at which the process last resumed from a pause. Earlier silence does not count.
    awake_since: Micros,
    /// Whether a peer has reported that this node was declared dead.
    pub(super) is_declared_dead: bool,
    /// Whether the handler has already been notified of the current exclusion.
    is_reported: bool,
}

impl Default for ExclusionDetector {
    fn default() -> Self {
        Self {
            heard_at: BTreeMap::new(),
            ticked_at: NEVER,
            awake_since: NEVER,
            is_declared_dead: false,
            is_reported: false,
        }
    }
}

impl ExclusionDetector {
    pub(super) fn record_heard(&mut self, server: ServerId, at: Micros) {
        let heard_at = self.heard_at.entry(server).or_insert(at);
        *heard_at = at.max(*heard_at);
    }

    fn is_unreachable(&self, server: ServerId, now: Micros) -> bool {
        let heard_at = self.heard_at.get(&server).copied().unwrap_or(NEVER);
        now - heard_at.max(self.awake_since) >= SILENCE_THRESHOLD
    }
}

impl Driver {
    /// Notifies the handler, once, if this node has been excluded. Must be called on every tick.
    pub(super) fn check_exclusion(&mut self, now: Micros) {
        let state = &mut self.exclusion;
        if now - std::mem::replace(&mut state.ticked_at, now) >= PAUSE_THRESHOLD {
            state.awake_since = now;
        }
        if self.fence.is_open() {
            (state.is_declared_dead, state.is_reported) = (false, false);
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
        let is_unlisted = row.lease_left_millis > 0 && members.clone().all(|server| server != self.server);
        let is_partitioned = members.any(|server| server != self.server && state.is_unreachable(server, now));
        if (state.is_declared_dead || is_unlisted) && is_partitioned {
            state.is_reported = true;
            tracing::warn!(target: "cluster", "this node cannot reach all members; the cluster is continuing without it");
            self.services.handler.on_excluded();
        }
    }
}
