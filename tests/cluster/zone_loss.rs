//! Zone loss: the database primary and one of three nodes go silent together, and the standby is promoted later.
//!
//! Each repetition (`HEARTH_CLUSTER_ZONE_LOSSES`, default 1) uses a new cluster with default settings. The survivors
//! retain a Raft quorum, so the takeover delay for newly registered nodes (rule 3 in the `cluster` crate's README) must
//! not affect them.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use protocol::Element;
use testkit::sm_client::SmClient;
use tokio::{task::block_in_place, time::sleep};

use crate::{
    TIMEOUT,
    acked_messages::AckClient,
    faults::Role,
    fleet::Fleet,
    from_env, resume,
    user::{all_exchange_messages, body, expect_only_lost, wait_until_all_unavailable},
};

/// One user per node.
const USERS: [&str; 3] = ["romeo", "juliet", "nurse"];
/// Time for new members to become Raft voters.
const WARM_UP: Duration = Duration::from_secs(3);
const PROMOTION_DELAY: Duration = Duration::from_secs(10);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_survive_loss_of_primary_and_leader() -> Result<()> {
    lose_zone_repeatedly(Role::Leader).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_survive_loss_of_primary_and_follower() -> Result<()> {
    lose_zone_repeatedly(Role::Follower).await
}

async fn lose_zone_repeatedly(role: Role) -> Result<()> {
    for repetition in 1..=from_env("HEARTH_CLUSTER_ZONE_LOSSES", 1_u32)? {
        lose_zone(role)
            .await
            .with_context(|| format!("in repetition {repetition}"))?;
    }
    Ok(())
}

async fn lose_zone(role: Role) -> Result<()> {
    let mut fleet = Fleet::prepare_on_network(USERS.len())?;
    let mut database = fleet.use_postgres_pair()?;
    fleet.bootstrap(&USERS).await?;
    sleep(WARM_UP).await;
    let (mut users, mut all_jids) = fleet.log_in_contacts(&USERS).await?;
    all_exchange_messages(&mut users).await?;

    let victim = match role {
        Role::Leader => fleet.leader()?,
        Role::Follower => fleet.follower()?,
    };
    // Keep this connection open, since closing it would itself make the user unavailable.
    let lost_user = users.remove(victim - 1);
    let lost_jids = [lost_user.jid.clone()];
    let mut one = AckClient::enable(users.remove(0)).await?;
    let mut other = AckClient::enable(users.remove(0)).await?;
    let marks = [one.user.mark(), other.user.mark()];

    // Romeo's phone disconnects from one survivor before the loss, and resumes on the other afterwards.
    let surviving_nodes: Vec<_> = fleet.active().filter(|node| *node != victim).collect();
    let mut writer = AckClient::go_online(fleet.address(surviving_nodes[1])?, "juliet", "balcony").await?;
    let phone = resume::go_online(fleet.address(surviving_nodes[0])?)
        .await?
        .drop_connection();
    fleet.wait_disconnected(surviving_nodes[0], &phone.jid).await?;
    writer.send_tracked(&phone.jid).await;
    writer.expect_acknowledged(TIMEOUT).await?;

    block_in_place(|| database.primary().freeze())?;
    fleet.power_off(victim)?;
    // Send once before the survivors are fenced, and once while they are.
    for _ in 0..2 {
        send_both_ways(&mut one, &mut other).await;
        writer.send_tracked(&phone.jid).await;
        sleep(PROMOTION_DELAY / 2).await;
    }
    block_in_place(|| database.promote())?;
    let promoted_at = Instant::now();

    send_both_ways(&mut one, &mut other).await;
    expect_all_delivered(&mut one, &mut other).await?;
    expect_all_delivered(&mut other, &mut one).await?;
    println!(
        "{role:?} lost: chat was delivered and acknowledged {:.1?} after the promotion",
        promoted_at.elapsed()
    );

    let mut survivors = [one.user, other.user];
    fleet.wait_members(survivors.len(), TIMEOUT).await?;
    wait_until_all_unavailable(&mut survivors, &lost_jids, promoted_at).await?;
    all_exchange_messages(&mut survivors).await?;

    let mut phone = resume::resume(phone, fleet.address(surviving_nodes[1])?).await?;
    writer.send_tracked(&phone.jid).await;
    expect_backlog(&mut writer, &mut phone).await?;
    all_jids.push(phone.jid.clone());
    expect_only_lost(&mut survivors, &marks, &lost_jids, &all_jids).await?;
    fleet.finish()
}

async fn send_both_ways(one: &mut AckClient, other: &mut AckClient) {
    one.send_tracked(&other.user.jid).await;
    other.send_tracked(&one.user.jid).await;
}

/// Asserts that the resumed stream delivers all of the writer's messages in order.
async fn expect_backlog(writer: &mut AckClient, phone: &mut SmClient) -> Result<()> {
    writer.expect_acknowledged(TIMEOUT).await?;
    let sent: Vec<_> = writer.acknowledged_bodies().map(str::to_owned).collect();

    let mut received = Vec::new();
    while received.last() != sent.last() {
        // G3 allows redelivery after a fault, so only the first copy counts.
        if let Some(text) = body(&phone.stanza().await)
            && sent.contains(&text)
            && !received.contains(&text)
        {
            received.push(text);
        }
    }
    ensure!(
        received == sent,
        "{} received {received:?} instead of {sent:?}",
        phone.jid
    );
    Ok(())
}

async fn expect_all_delivered(sender: &mut AckClient, recipient: &mut AckClient) -> Result<()> {
    sender.expect_acknowledged(TIMEOUT).await?;
    for text in sender.acknowledged_bodies() {
        let has_text = |it: &Element| body(it).as_deref() == Some(text);
        recipient.user.expect(text, TIMEOUT, has_text).await?;
    }
    Ok(())
}
