//! Asymmetric partition: packets between two nodes are dropped in one direction only.

use anyhow::Result;

use crate::{
    faults::{Fault, Role},
    network_fleet::NetworkFleet,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_another_cannot_hear_is_expelled_until_it_can() -> Result<()> {
    let mut network_fleet = NetworkFleet::start(3).await?;
    network_fleet.run_fault(Fault::OneWay(Role::Junior)).await?;
    network_fleet.run_fault(Fault::OneWay(Role::Senior)).await?;
    network_fleet.fleet.finish()
}
