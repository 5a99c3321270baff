//! Mutation tests for the simulation: each injected bug must cause a safety violation within a bounded number of
//! worlds.
//!
//! `ConfirmOnElection`, `ExtendExpired`, `ConfirmOnJoin`, `SkipGrantWait`, `IgnoreLostTakeover` and `IgnoreLearners`
//! are not tested. Other rules usually mask them, so the worlds that expose them are too rare.

use cluster::lease::Bug;

use crate::simulation::world::Violation;
use crate::simulation::worlds::run_worlds;

/// Number of worlds in one batch.
const BATCH: u64 = 20;

#[track_caller]
fn check(bug: Bug, max_worlds: u64) {
    for first in (0..max_worlds).step_by(BATCH as usize) {
        let outcomes = run_worlds(first, BATCH, &[bug]);
        let is_unsafe = |violation: &Violation| !matches!(violation, Violation::NoService { .. });
        let mut found = outcomes
            .iter()
            .filter(|outcome| outcome.violation.as_ref().is_some_and(|(_, v)| is_unsafe(v)));
        if let Some(outcome) = found.next() {
            println!("{bug:?}: seed {}, {:?}", outcome.seed, outcome.violation);
            return;
        }
    }
    panic!("{bug:?} was not detected in {max_worlds} worlds");
}

#[test]
fn detects_lease_measured_from_grant_receipt() {
    check(Bug::LeaseFromReceipt, 100);
}

#[test]
fn detects_death_timed_from_last_confirmed_grant() {
    check(Bug::DeadAfterConfirmation, 100);
}

#[test]
fn detects_ignoring_registered_non_members() {
    check(Bug::IgnoreNonMembers, 300);
}

#[test]
fn detects_grant_outlasting_leader_lease() {
    check(Bug::UncappedGrant, 100);
}

#[test]
fn detects_takeover_without_watching_row() {
    check(Bug::SkipRowWatch, 200);
}

#[test]
fn detects_proof_from_early_probe() {
    check(Bug::TrustEarlyProbe, 2_000);
}

#[test]
fn detects_dead_node_rejoining() {
    check(Bug::Rejoin, 200);
}

#[test]
fn detects_proof_that_never_expires() {
    check(Bug::TrustStaleProof, 200);
}

#[test]
fn detects_unconfirmed_grants_counted_during_outage() {
    check(Bug::CountUnconfirmed, 600);
}
