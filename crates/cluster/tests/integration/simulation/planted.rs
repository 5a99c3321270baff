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
fn check(bug: Bug, within: u64) {
    for first in (0..within).step_by(BATCH as usize) {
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
    panic!("{bug:?} was not detected in {within} worlds");
}

#[test]
fn a_lease_counted_from_the_arrival_of_the_grant_is_noticed() {
    check(Bug::Sending, 100);
}

#[test]
fn a_death_counted_from_the_last_confirmed_grant_is_noticed() {
    check(Bug::Given, 100);
}

#[test]
fn ignoring_registered_servers_outside_the_group_is_noticed() {
    check(Bug::Registered, 300);
}

#[test]
fn a_grant_longer_than_the_leaders_lease_is_noticed() {
    check(Bug::Cut, 100);
}

#[test]
fn a_takeover_without_watching_the_row_is_noticed() {
    check(Bug::Still, 200);
}

#[test]
fn a_proof_that_began_too_early_is_noticed() {
    check(Bug::Early, 2_000);
}

#[test]
fn a_dead_node_that_joins_again_is_noticed() {
    check(Bug::Rejoin, 200);
}

#[test]
fn a_proof_that_lasts_for_ever_is_noticed() {
    check(Bug::Fresh, 200);
}

#[test]
fn counting_unconfirmed_grants_without_the_database_is_noticed() {
    check(Bug::Confirmed, 600);
}
