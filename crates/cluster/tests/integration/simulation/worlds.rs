//! Runs a range of seeds once and shares the outcomes among the invariant checks.

use std::sync::OnceLock;

use cluster::lease::{Bug, Micros};

use crate::simulation::world::{Outcome, Violation, run};

/// Default number of worlds, which takes about half a minute on two cores in a debug build. `cargo xtask soak` runs
/// thousands.
const WORLDS: u64 = 100;

pub(crate) fn env_or(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |text| {
        text.parse().expect("environment variable must be a number")
    })
}

/// Returns the outcomes of `HEARTH_SIM_WORLDS` worlds, starting at seed `HEARTH_SIM_SEED` (default 0).
pub(crate) fn outcomes() -> &'static [Outcome] {
    static OUTCOMES: OnceLock<Vec<Outcome>> = OnceLock::new();
    OUTCOMES.get_or_init(|| {
        let outcomes = run_worlds(env_or("HEARTH_SIM_SEED", 0), env_or("HEARTH_SIM_WORLDS", WORLDS), &[]);
        print_summary(&outcomes);
        outcomes
    })
}

pub(crate) fn run_worlds(first: u64, count: u64, bugs: &[Bug]) -> Vec<Outcome> {
    let half = |odd: u64| {
        move || {
            (first..first + count)
                .filter(|seed| seed % 2 == odd)
                .map(|seed| run(seed, bugs))
                .collect::<Vec<_>>()
        }
    };
    std::thread::scope(|scope| {
        let other = scope.spawn(half(1));
        let mut outcomes = half(0)();
        outcomes.extend(other.join().expect("simulation thread panicked"));
        outcomes
    })
}

/// Asserts that no world had a matching violation, and prints the failing seeds otherwise.
#[track_caller]
pub(crate) fn assert_no_violation(is_wrong: impl Fn(&Violation) -> bool) {
    let wrong = |outcome: &&Outcome| {
        outcome
            .violation
            .as_ref()
            .is_some_and(|(_, violation)| is_wrong(violation))
    };
    let found: Vec<String> = outcomes()
        .iter()
        .filter(wrong)
        .map(|outcome| {
            format!(
                "HEARTH_SIM_SEED={} HEARTH_SIM_WORLDS=1: {:?}",
                outcome.seed, outcome.violation
            )
        })
        .collect();
    assert!(found.is_empty(), "{} worlds:\n{}", found.len(), found.join("\n"));
}

fn print_summary(outcomes: &[Outcome]) {
    let spread = |metric: fn(&Outcome) -> Micros| {
        let mut all: Vec<(Micros, u64)> = outcomes.iter().map(|outcome| (metric(outcome), outcome.seed)).collect();
        all.sort_unstable();
        let (worst, seed) = all[all.len() - 1];
        format!(
            "{:.1} and {:.1} (seed {seed})",
            all[all.len() / 2].0 as f64 / 1e6,
            worst as f64 / 1e6
        )
    };
    println!(
        "{} worlds, {} takeovers; median and worst in seconds: recovery {}; downtime with a reachable database {}",
        outcomes.len(),
        outcomes.iter().map(|outcome| outcome.takeovers).sum::<u128>(),
        spread(|outcome| outcome.longest_recovery),
        spread(|outcome| outcome.longest_downtime),
    );
}
