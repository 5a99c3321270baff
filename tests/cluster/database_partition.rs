//! Nodes are partitioned from the database while they can still reach each other.

use std::time::Duration;

use anyhow::{Result, bail};
use protocol::{Element, ns};
use tests::support::monitoring::until_readiness;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    net::Peer::{Database, Server},
    network_fleet::NAMES,
    user::{TestUser, all_exchange_messages, all_see_available, unique},
};

/// Length of a general outage. It exceeds the 8 s after which an excluded node disconnects its clients.
const OUTAGE: Duration = Duration::from_secs(12);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_partitioned_from_database_leaves_and_rejoins() -> Result<()> {
    let mut fleet = Fleet::start_cluster_on_network(3, &NAMES[..3]).await?;
    // With this grace period, a node disconnects its clients only because it leaves.
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "600"])?;
    let (mut users, all_jids) = fleet.log_in_contacts(&NAMES[..3]).await?;
    for number in [fleet.follower()?, fleet.leader()?] {
        fleet.net()?.cut(Server(number), Database)?;
        fleet.exclude(number);
        users.remove(number - 1).expect_end(2 * TIMEOUT).await?;
        fleet.wait_members(2, TIMEOUT).await?;
        all_exchange_messages(&mut users).await?;
        for user in &mut users {
            query_archive(user).await?;
        }
        // The readiness probe must steer load balancers to the other nodes.
        tokio::task::block_in_place(|| until_readiness(fleet.server(number)?, 503, "not ready"))?;

        fleet.net()?.heal(Server(number), Database)?;
        fleet.include(number);
        fleet.wait_members(3, TIMEOUT).await?;
        let (user, _) = fleet.go_online_with_retries(number, NAMES[number - 1]).await?;
        users.insert(number - 1, user);
        all_see_available(&mut users, &all_jids).await?;
        all_exchange_messages(&mut users).await?;
    }
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expelled_node_holds_its_streams_during_general_outage() -> Result<()> {
    let mut fleet = Fleet::start_cluster_on_network(3, &NAMES[..3]).await?;
    fleet.run(1, &["property", "set", "cluster.fence_grace_secs", "600"])?;
    let (mut users, _) = fleet.log_in_contacts(&NAMES[..3]).await?;
    let expelled = fleet.follower()?;
    fleet.pause(expelled)?;
    fleet.wait_members(2, TIMEOUT).await?;

    // The node learns that it was declared dead, but cannot allocate a new ID. Its silence fences its peers too.
    for number in 1..=fleet.size() {
        fleet.net()?.cut(Server(number), Database)?;
    }
    fleet.resume(expelled)?;
    if let Ok(reason) = users[expelled - 1].expect_end(OUTAGE).await {
        bail!("n{expelled} disconnected its client although no group was serving: {reason}");
    }

    for number in 1..=fleet.size() {
        fleet.net()?.heal(Server(number), Database)?;
    }
    fleet.wait_members(3, 2 * TIMEOUT).await?;
    for user in &mut users {
        user.expect_connected().await?;
    }
    fleet.finish()
}

async fn query_archive(user: &mut TestUser) -> Result<()> {
    let id = unique();
    user.send(format!("<iq type='set' id='{id}'><query xmlns='{}'/></iq>", ns::MAM))
        .await;
    let is_result = |it: &Element| it.get("id") == Some(&id) && it.get("type") == Some("result");
    user.expect("an archive page", TIMEOUT, is_result).await.map(drop)
}
