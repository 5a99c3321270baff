//! Liveness: every node becomes active again once all faults have healed.

use cluster::lease::{Micros, SECOND};

use crate::simulation::world::Violation;
use crate::simulation::worlds::{never, outcomes};

/// Maximum fault-free time until every node is active. A fenced member leaves after 15 s, and a takeover may have to
/// wait 6 s twice.
const RECOVERY: Micros = 30 * SECOND;

pub(crate) fn all_servers_may_act_after_all_faults_have_ended() {
    never(|violation| matches!(violation, Violation::NoService { .. }));
}

pub(crate) fn no_server_stays_fenced_for_long_without_faults() {
    let slow: Vec<_> = outcomes()
        .iter()
        .filter(|outcome| outcome.longest_recovery > RECOVERY)
        .collect();
    let seeds: Vec<u64> = slow.iter().map(|outcome| outcome.seed).collect();
    assert!(slow.is_empty(), "recovery was too slow for seeds {seeds:?}");
}
