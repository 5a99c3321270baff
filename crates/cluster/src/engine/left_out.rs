//! Detection that the cluster goes on without this node, which cannot join it again now. Its clients are then better off
//! at another node.
//!
//! This decides nothing about leases. A node that was only paused, or whose whole group has lost its lease, is not left
//! out: it will probably be back in a moment, with its clients.

use std::collections::BTreeMap;

use super::driver::Driver;
use crate::lease::{Micros, NEVER, SECOND, ServerId};

/// Silence after which a member counts as unreachable. A working link carries a message every second.
const SILENCE_MIN: Micros = 3 * SECOND;
/// Time between two ticks from which this process counts as having been paused.
const PAUSE_MIN: Micros = SECOND;

/// Observations that outlast an incarnation.
#[derive(Debug)]
pub(super) struct LeftOut {
    heard_at: BTreeMap<ServerId, Micros>,
    ticked_at: Micros,
    /// Start of the time in which this process has listened without a pause.
    awake_since: Micros,
    /// Whether another node has said that this one was declared dead.
    pub(super) is_declared_dead: bool,
    is_reported: bool,
}

impl Default for LeftOut {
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

impl LeftOut {
    pub(super) fn record_heard(&mut self, server: ServerId, at: Micros) {
        let heard_at = self.heard_at.entry(server).or_insert(at);
        *heard_at = at.max(*heard_at);
    }

    fn is_unreachable(&self, server: ServerId, now: Micros) -> bool {
        let heard_at = self.heard_at.get(&server).copied().unwrap_or(NEVER);
        now - heard_at.max(self.awake_since) >= SILENCE_MIN
    }
}

impl Driver {
    /// Tells the rest of the server once if this node is left out. Call it in every tick.
    pub(super) fn check_left_out(&mut self, now: Micros) {
        let state = &mut self.left_out;
        if now - std::mem::replace(&mut state.ticked_at, now) >= PAUSE_MIN {
            state.awake_since = now;
        }
        if self.fence.is_open() {
            (state.is_declared_dead, state.is_reported) = (false, false);
            return;
        }
        let Some(row) = self.row.as_ref().filter(|_| self.is_entered && !state.is_reported) else {
            return;
        };
        let mut members = row.members.iter().map(|member| ServerId(member.server));
        let is_unlisted = row.lease_left_millis > 0 && members.clone().all(|server| server != self.server);
        let is_apart = members.any(|server| server != self.server && state.is_unreachable(server, now));
        if (state.is_declared_dead || is_unlisted) && is_apart {
            state.is_reported = true;
            tracing::warn!(target: "cluster", "the cluster goes on without this node, which does not reach all members");
            self.services.handler.on_left_out();
        }
    }
}
