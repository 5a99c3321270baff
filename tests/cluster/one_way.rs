//! Asymmetric partition: packets between two nodes are dropped in one direction only.

use anyhow::Result;

use crate::{
    faults::{Fault, Role},
    network_fleet::NetworkFleet,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_way_packet_loss_expels_node_until_healed() -> Result<()> {
    let mut network_fleet = NetworkFleet::start(3).await?;
    network_fleet.run_fault(Fault::OneWay(Role::Follower)).await?;
    network_fleet.run_fault(Fault::OneWay(Role::Leader)).await?;
    network_fleet.fleet.finish()
}
