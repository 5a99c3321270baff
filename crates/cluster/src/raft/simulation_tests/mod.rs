//! Simulation tests for the Raft log and state machine, with a simulated network and clock and with nodes dying and
//! joining.
//!
//! A *world* is one simulation run, generated from a seed. `HEARTH_SIM_SEED=17 HEARTH_SIM_WORLDS=1` reruns a single
//! one. Reruns are similar but not identical, because openraft randomizes its own election timeouts.
//!
//! The following properties are checked:
//!
//! - All nodes have the same state at the same log index.
//! - An acknowledged write persists for as long as its node is a member.
//! - A contested key has a single owner until that owner releases it or dies.
//! - A dead node's entries are removed and never reappear.
//! - All nodes converge once the network recovers.

#![allow(clippy::unwrap_used)]

mod dead_leader;
mod handover;
mod history;
mod network;
#[path = "../../../tests/integration/simulation/random.rs"]
#[allow(
    dead_code,
    clippy::cast_possible_truncation,
    reason = "shared with the lease simulation, which uses more of it"
)]
mod random;
mod slow_links;
mod world;

/// Default number of worlds, which takes about half a minute in a debug build. `cargo xtask soak` runs more.
const WORLDS: u64 = 4;

#[test]
fn log_guarantees_hold_under_network_faults() {
    let env_or = |name, fallback| std::env::var(name).map_or(fallback, |text: String| text.parse().unwrap());
    let first: u64 = env_or("HEARTH_SIM_SEED", 0);
    let mut acknowledged = 0;
    for seed in first..first + env_or("HEARTH_SIM_WORLDS", WORLDS) {
        acknowledged += world::run(seed);
    }
    assert!(acknowledged > 0, "nothing was acknowledged in any world");
}
