//! Deterministic simulation of the lease protocol under fault injection. Each seed generates one *world*, which runs
//! the real lease code against a simulated network, database, clock and Raft.
//!
//! `HEARTH_SIM_SEED=17 HEARTH_SIM_WORLDS=1 HEARTH_SIM_TRACE=1` traces one world.

#![allow(clippy::cast_possible_truncation, clippy::unwrap_used)]

mod database;
mod dead_nodes;
mod faults;
mod liveness;
mod network;
mod one_group;
#[cfg(feature = "planted-bugs")]
mod planted;
mod process;
mod raft;
mod random;
mod world;
mod worlds;

/// Checks all invariants in one test. Separate tests would run in separate processes and each repeat the simulation.
#[test]
#[ignore = "slow"]
fn invariants_hold_in_every_world() {
    one_group::at_most_one_group_may_act();
    dead_nodes::dead_node_never_acts();
    liveness::all_nodes_recover_after_faults_heal();
    liveness::recovery_time_is_bounded();
}
