//! Power loss: a machine abruptly stops responding without closing or resetting its connections.

use anyhow::Result;

use crate::{
    faults::{Fault, Role},
    network_fleet::NetworkFleet,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_survive_power_loss_of_any() -> Result<()> {
    let mut network_fleet = NetworkFleet::start(3).await?;
    network_fleet.run_fault(Fault::PowerLoss(Role::Follower)).await?;
    network_fleet.run_fault(Fault::PowerLoss(Role::Leader)).await?;
    network_fleet.fleet.finish()
}
