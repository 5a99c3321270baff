//! Database failover to a standby that is missing the most recent commits.

use std::{
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use protocol::{Element, ns};
use testkit::databases::{PostgresPair, start_pgbouncer};
use tests::support::{monitoring::until_readiness, ports};
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    acked_messages::AckClient,
    failover::{Database as _, LOSS_WARNING, NODES, VirtualIp, WRITERS, free_ports, has_logged, jid, node_ids},
    fleet::Fleet,
    user::{TestUser, all_exchange_messages, make_contacts},
};

/// Long enough for a node to write more than one heartbeat.
const LAG: Duration = Duration::from_secs(5);

async fn wait_until_all_have_logged(fleet: &Fleet, text: &str) -> Result<()> {
    let start_time = Instant::now();
    while !fleet.active().all(|number| has_logged(fleet, number, text)) {
        ensure!(start_time.elapsed() < TIMEOUT, "not every node has logged {text:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lossy_failover_is_reported_and_keeps_cluster_intact() -> Result<()> {
    let mut pair = block_in_place(|| PostgresPair::start(free_ports()?))?;
    let mut fleet = Fleet::prepare_on(&pair.url(), NODES)?;
    fleet.start_all()?;
    fleet.add_accounts(&WRITERS[..NODES])?;
    fleet.form_cluster(&WRITERS[..NODES]).await?;
    let (mut users, _) = fleet.log_in_contacts(&WRITERS[..NODES]).await?;

    // The standby misses both this account and n3's new node ID.
    block_in_place(|| pair.stop_replication())?;
    fleet.add_accounts(&["ghost"])?;
    let mut ghost = fleet.go_online(2, "ghost").await?;
    add_contact(&mut users[0], "lost").await?;
    users.pop();
    fleet.kill(3);
    fleet.restart(3)?;
    fleet.wait_members(NODES, TIMEOUT).await?;
    let nodes = node_ids(&fleet)?;
    block_in_place(|| pair.primary().kill().and_then(|()| pair.promote()))?;

    wait_until_all_have_logged(&fleet, LOSS_WARNING).await?;
    ghost.expect_end(TIMEOUT).await?;
    fleet.wait_members(NODES, TIMEOUT).await?;
    ensure!(node_ids(&fleet)? == nodes, "node IDs changed from {nodes:?}");
    all_exchange_messages(&mut users).await?;
    add_contact(&mut users[0], "kept").await?;

    // The former primary returns and accepts writes, but a node that starts now must not use it.
    block_in_place(|| pair.standby().restart())?;
    fleet.kill(2);
    fleet.restart(2)?;
    fleet.wait_members(NODES, TIMEOUT).await?;
    ensure!(!nodes.contains(&fleet.view(1)?.id("n2")), "a node ID was reused");
    ensure!(fleet.go_online(2, "ghost").await.is_err(), "n2 uses the former primary");
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promoted_standby_is_preferred_over_running_former_primary() -> Result<()> {
    let mut pair = block_in_place(|| PostgresPair::start(free_ports()?))?;
    let mut fleet = Fleet::prepare_on(&pair.url(), 1)?;
    fleet.start_all()?;
    block_in_place(|| pair.stop_replication().and_then(|()| pair.promote()))?;
    wait_until_all_have_logged(&fleet, "database primary changed").await?;
    fleet.add_accounts(&["romeo"])?;
    let accounts = block_in_place(|| pair.primary().query("SELECT localpart FROM accounts"))?;
    ensure!(accounts.contains("romeo"), "{accounts}");
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_account_lock_is_reported() -> Result<()> {
    let mut pair = block_in_place(|| PostgresPair::start(free_ports()?))?;
    let mut fleet = Fleet::prepare_on(&pair.url(), 1)?;
    fleet.start_all()?;
    fleet.add_accounts(&["tybalt"])?;
    block_in_place(|| pair.stop_replication())?;
    fleet.run(1, &["account", "lock", "tybalt@localhost"])?;
    block_in_place(|| pair.primary().kill().and_then(|()| pair.promote()))?;
    wait_until_all_have_logged(&fleet, LOSS_WARNING).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_lost_message_is_reported() -> Result<()> {
    let mut pair = block_in_place(|| PostgresPair::start(free_ports()?))?;
    let mut fleet = Fleet::prepare_on(&pair.url(), 1)?;
    fleet.start_all()?;
    fleet.add_accounts(&WRITERS[..2])?;
    make_contacts(fleet.address(1)?, &WRITERS[..2]).await?;
    let mut romeo = AckClient::go_online(fleet.address(1)?, "romeo", "phone").await?;
    block_in_place(|| pair.stop_replication())?;
    romeo.send_tracked(&jid("juliet")?).await;
    romeo.expect_acknowledged(TIMEOUT).await?;
    block_in_place(|| pair.primary().kill().and_then(|()| pair.promote()))?;
    wait_until_all_have_logged(&fleet, LOSS_WARNING).await?;

    let (mut juliet, _) = fleet.go_online_with_retries(1, "juliet").await?;
    romeo.user.send_message_to(&mut juliet).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loss_is_reported_when_virtual_ip_moves_before_promotion() -> Result<()> {
    let ports = free_ports()?;
    let mut vip = VirtualIp::start(block_in_place(|| PostgresPair::start(ports))?).await?;
    let mut fleet = Fleet::prepare_on(&vip.url(), 1)?;
    fleet.start_all()?;
    block_in_place(|| vip.pair.stop_replication())?;
    tokio::time::sleep(LAG).await;
    vip.target.store(ports[0], Ordering::Relaxed);
    block_in_place(|| vip.pair.primary().kill())?;
    block_in_place(|| until_readiness(fleet.server(1)?, 200, "degraded"))?;
    tokio::time::sleep(LAG).await;
    block_in_place(|| vip.pair.promote())?;
    wait_until_all_have_logged(&fleet, LOSS_WARNING).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn loss_is_reported_when_pgbouncer_keeps_connections_open() -> Result<()> {
    let ports = free_ports()?;
    let mut vip = VirtualIp::start(block_in_place(|| PostgresPair::start(ports))?).await?;
    let pooler = block_in_place(|| start_pgbouncer(ports::reserve()?, vip.port, "transaction"))?;
    let mut fleet = Fleet::prepare_on(&pooler.url(), 1)?;
    fleet.start_all()?;
    block_in_place(|| vip.pair.stop_replication().and_then(|()| vip.pair.promote()))?;
    tokio::time::sleep(LAG).await;
    vip.target.store(ports[0], Ordering::Relaxed);
    block_in_place(|| vip.pair.standby().kill())?;
    wait_until_all_have_logged(&fleet, LOSS_WARNING).await?;
    fleet.finish()
}

/// The route by which the node reaches the promoted standby.
#[derive(Debug, Clone, Copy)]
enum Route {
    HostList,
    /// Through PgBouncer, so the node's connections survive the failover.
    Pooler,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_accounts_do_not_inherit_messages_of_lost_ones() -> Result<()> {
    lose_accounts(Route::HostList).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_accounts_do_not_inherit_messages_of_lost_ones_behind_pgbouncer() -> Result<()> {
    lose_accounts(Route::Pooler).await
}

async fn lose_accounts(route: Route) -> Result<()> {
    /// PostgreSQL itself skips up to 32 values of a sequence after a failover.
    const ACCOUNTS: usize = 40;
    const LEAKED: &str = "SELECT COUNT(*) FROM message_log m JOIN accounts a ON a.id = m.owner_id \
                          WHERE m.owner_kind = 0 AND a.localpart LIKE 'new%'";
    let ports = free_ports()?;
    let mut vip = VirtualIp::start(block_in_place(|| PostgresPair::start(ports))?).await?;
    let pooler;
    let url = match route {
        Route::HostList => vip.pair.url(),
        Route::Pooler => {
            pooler = block_in_place(|| start_pgbouncer(ports::reserve()?, vip.port, "transaction"))?;
            pooler.url()
        }
    };
    let mut fleet = Fleet::prepare_on(&url, 1)?;
    fleet.start_all()?;
    fleet.add_accounts(&["romeo"])?;
    let add_accounts = |prefix: &str| {
        let names: Vec<_> = (1..=ACCOUNTS).map(|number| format!("{prefix}{number}")).collect();
        fleet.add_accounts(&names.iter().map(String::as_str).collect::<Vec<_>>())
    };

    block_in_place(|| vip.pair.stop_replication())?;
    add_accounts("lost")?;
    let mut romeo = fleet.go_online(1, "romeo").await?;
    let mut lost = fleet.go_online(1, &format!("lost{ACCOUNTS}")).await?;
    romeo.send_message_to(&mut lost).await?;
    let highest_lost = vip.pair.primary().query("SELECT MAX(id) FROM accounts")?;

    // This message is delivered live. Its archive row waits for the new primary.
    block_in_place(|| vip.pair.primary().kill())?;
    romeo.send_message_to(&mut lost).await?;
    block_in_place(|| vip.pair.promote())?;
    vip.target.store(ports[0], Ordering::Relaxed);
    lost.expect_end(TIMEOUT).await?;
    add_accounts("new")?;
    fleet.terminate(1)?;

    let primary = vip.pair.primary();
    let leaked = primary.query(LEAKED)?;
    ensure!(
        leaked == "0",
        "new accounts inherited {leaked} messages from lost accounts"
    );
    let reused = primary.query(&format!(
        "SELECT localpart FROM accounts WHERE localpart LIKE 'new%' AND id <= {highest_lost}"
    ))?;
    ensure!(
        reused.is_empty(),
        "new accounts reused the IDs of lost accounts: {reused}"
    );
    fleet.finish()
}

/// Adds a contact and waits for the roster push.
async fn add_contact(user: &mut TestUser, name: &str) -> Result<()> {
    let contact = jid(name)?;
    let query = format!("<query xmlns='{}'><item jid='{contact}'/></query>", ns::ROSTER);
    user.send(format!("<iq type='set' id='{name}'>{query}</iq>")).await;
    let is_push = |it: &Element| it.get("type") == Some("set") && it.to_xml().contains(contact.as_str());
    user.expect("a roster push", TIMEOUT, is_push).await.map(drop)
}
