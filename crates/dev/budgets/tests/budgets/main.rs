//! Checks the cost of common operations against `budgets.txt`. The README of `crates/dev` defines the figures.
//!
//! Three `nodes` run in one thread with virtual time (`world`), and reach a real PostgreSQL server through a proxy
//! (`postgres`). The `client`s perform the operations of the `workload`, and `cost` derives the figures.

#![cfg(target_os = "linux")]

mod client;
mod cost;
#[path = "../../../simulator/src/interpose.rs"]
mod interpose;
mod network;
mod nodes;
mod postgres;
mod workload;
mod world;

use std::{fs, thread};

use anyhow::Result;

use cost::{Cost, PeriodicWork};
use workload::{OPERATIONS, Workload};
use world::World;

/// Unoptimized builds need a large stack to start a server.
const STACK_BYTES: usize = 64 << 20;
/// A hard limit, which regenerating the snapshot does not lift. Recovery from an outage is bound by reconnects.
const MAX_RECONNECT_STATEMENTS: usize = 15;

#[test]
#[ignore = "needs a database server"]
fn costs_match_snapshot() -> Result<()> {
    // A new thread has not drawn its hash seeds yet.
    let measuring = thread::Builder::new().stack_size(STACK_BYTES).spawn(measure)?;
    let (mut costs, periodic_work) = measuring.join().expect("the measurement panicked")?;

    let reconnect = costs.iter().find(|cost| cost.operation == "reconnect");
    let statements = &reconnect.expect("the workload has a reconnect").statements;
    assert!(statements.len() <= MAX_RECONNECT_STATEMENTS, "{statements:#?}");

    let committed = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/budgets.txt")).unwrap_or_default();
    for cost in &mut costs {
        cost.tolerate_jitter(&committed);
    }
    testkit::snapshot::check("crates/dev/budgets/budgets.txt", &cost::render(&costs, &periodic_work));
    Ok(())
}

fn measure() -> Result<(Vec<Cost>, PeriodicWork)> {
    let mut workload = Workload::set_up(World::new()?)?;
    let periodic_work = PeriodicWork::observe(&mut workload.world)?;
    let costs = OPERATIONS
        .iter()
        .map(|operation| Cost::measure(&mut workload, operation, &periodic_work))
        .collect::<Result<_>>()?;
    Ok((costs, periodic_work))
}
