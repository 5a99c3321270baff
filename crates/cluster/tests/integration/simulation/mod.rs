//! Deterministic simulation of the lease protocol under fault injection. Each seed generates one *world*, which runs
//! the real lease code against a simulated network, database, clock and Raft.
//!
//! `HEARTH_SIM_SEED=17 HEARTH_SIM_WORLDS=1 HEARTH_SIM_TRACE=1` traces one world.

#![allow(clippy::cast_possible_truncation, clippy::unwrap_used)]

mod database;
mod faults;
mod network;
mod one_group;
#[cfg(feature = "planted-bugs")]
mod planted;
mod process;
mod raft;
mod random;
mod service_returns;
mod the_dead;
mod world;
mod worlds;

/// Checks all invariants in one test. Separate tests would run in separate processes and each repeat the simulation.
#[test]
#[ignore = "slow"]
fn the_invariants_hold_in_every_world() {
    one_group::at_most_one_group_may_act();
    the_dead::a_node_that_was_declared_dead_never_acts();
    service_returns::all_servers_may_act_after_all_faults_have_ended();
    service_returns::no_server_stays_fenced_for_long_without_faults();
}
