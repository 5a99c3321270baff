//! Tests of the guarantees of the Raft log and the state, over a simulated network and clock, while nodes die and join.
//! A seed defines each world. `HEARTH_SIM_SEED=17 HEARTH_SIM_WORLDS=1` runs one world. openraft draws its election
//! timeouts itself, so a world is similar each time, not identical.
//!
//! - At the same log index the applied state is equal on all nodes.
//! - An acknowledged command stays in the state as long as its node is a member.
//! - A key has one owner: nodes that compete for it each have it alone, until they release it or die.
//! - Nothing remains of a node that was declared dead, and nothing of it comes back.
//! - When the network works again, all nodes agree.

#![allow(clippy::unwrap_used)]

mod dead_leader;
mod history;
mod network;
#[path = "../../../tests/integration/simulation/random.rs"]
#[allow(
    dead_code,
    clippy::cast_possible_truncation,
    reason = "shared with the simulation of the leases, which uses more of it"
)]
mod random;
mod world;

/// Number of worlds in a test run: about half a minute without optimisation. `cargo xtask soak` runs more.
const WORLDS: u64 = 4;

#[test]
fn the_log_keeps_its_guarantees_over_a_bad_network() {
    let number = |name, otherwise| std::env::var(name).map_or(otherwise, |text: String| text.parse().unwrap());
    let first: u64 = number("HEARTH_SIM_SEED", 0);
    let mut acknowledged = 0;
    for seed in first..first + number("HEARTH_SIM_WORLDS", WORLDS) {
        acknowledged += world::run(seed);
    }
    assert!(acknowledged > 0, "nothing was acknowledged in any world");
}
