//! Power loss: a machine abruptly stops responding without closing or resetting its connections.

use anyhow::{Result, ensure};
use tests::support::monitoring::until;
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    faults::{Fault, Role},
    fleet::{Fleet, name},
    network_fleet::NetworkFleet,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_survive_power_loss_of_any() -> Result<()> {
    let mut network_fleet = NetworkFleet::start(3).await?;
    network_fleet.run_fault(Fault::PowerLoss(Role::Follower)).await?;
    network_fleet.run_fault(Fault::PowerLoss(Role::Leader)).await?;
    network_fleet.fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_waiting_to_form_cluster_says_why_and_what_to_do() -> Result<()> {
    let mut fleet = Fleet::start_cluster_on_network(2, &["romeo"]).await?;
    let status = fleet.run(1, &["cluster", "status"])?;
    ensure!(status.contains("new nodes: until 2"), "{status}");

    // The survivor returns to find itself expelled, and the only remaining member silent.
    let lost = fleet.follower()?;
    let survivor = fleet.leader()?;
    fleet.pause(survivor)?;
    // A member count of one is not enough, because a fenced follower may list just its paused leader.
    let has_taken_over = || {
        ensure!(fleet.leader()? == lost, "the paused node is still the leader");
        Ok(())
    };
    block_in_place(|| until(has_taken_over))?;
    fleet.wait_members(1, TIMEOUT).await?;
    fleet.power_off(lost)?;
    fleet.resume(survivor)?;
    let home = fleet.server(survivor)?.home();
    let explains_wait = || {
        let status = home.hearth(&["cluster", "status"], "")?;
        let log = std::fs::read_to_string(home.log_file())?;
        for words in ["this node registered recently", "hearth cluster remove NODE"] {
            ensure!(status.contains(words), "{status}");
            ensure!(log.contains(words), "{log}");
        }
        Ok(())
    };
    block_in_place(|| until(explains_wait))?;

    // Removal is rejected while the last heartbeat is recent.
    block_in_place(|| until(|| home.hearth(&["cluster", "remove", &name(lost)], "")))?;
    fleet.wait_members(1, TIMEOUT).await?;
    fleet.go_online_with_retries(survivor, "romeo").await?;
    fleet.finish()
}
