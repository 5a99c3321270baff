//! Liveness: every node becomes active again once all faults have healed.

use cluster::lease::{Micros, SECOND};

use crate::simulation::world::Violation;
use crate::simulation::worlds::{assert_no_violation, outcomes};

/// Maximum fault-free time until every node is active. A fenced member leaves after 15 s, and a takeover may have to
/// wait 6 s twice.
const MAX_RECOVERY: Micros = 30 * SECOND;

pub(crate) fn all_nodes_recover_after_faults_heal() {
    assert_no_violation(|violation| matches!(violation, Violation::NoService { .. }));
}

pub(crate) fn recovery_time_is_bounded() {
    let slow: Vec<_> = outcomes()
        .iter()
        .filter(|outcome| outcome.longest_recovery > MAX_RECOVERY)
        .collect();
    let seeds: Vec<u64> = slow.iter().map(|outcome| outcome.seed).collect();
    assert!(slow.is_empty(), "recovery was too slow for seeds {seeds:?}");
}
