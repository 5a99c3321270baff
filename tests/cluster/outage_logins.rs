//! Recently active accounts can log in from the cache during a database outage, unless the cache may be stale.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, Jid, ns};
use testkit::{
    client::Connect,
    databases::{Durability, Kind, Server},
};
use tests::support::monitoring::until_readiness;
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    acked_messages::AckClient,
    fleet::Fleet,
    net::Peer,
    resume, tokens,
    user::{PASSWORD, TestUser, all_exchange_messages, body, chat},
};

/// Long enough for every node to have polled the latest changes.
const POLL_TIME: Duration = Duration::from_millis(2500);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_log_in_while_database_is_stopped() -> Result<()> {
    log_in_during_outage(Server::stop, Server::restart).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_log_in_while_database_hangs() -> Result<()> {
    log_in_during_outage(Server::freeze, Server::unfreeze).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chat_continues_across_login_logout_and_resumption() -> Result<()> {
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let mut fleet = Fleet::prepare_on(&database.url(), 3)?;
    fleet.bootstrap(&["romeo", "juliet"]).await?;
    tokio::time::sleep(POLL_TIME).await;
    let mut desk = fleet.go_online(1, "romeo").await?;
    let mut phone = resume::go_online(fleet.address(2)?).await?;
    let mut juliet = fleet.go_online(3, "juliet").await?;
    juliet.send_message_to(&mut desk).await?;
    block_in_place(|| database.stop())?;
    for node in 1..=3 {
        block_in_place(|| until_readiness(fleet.server(node)?, 200, "degraded"))?;
    }

    let (mut tablet, _) = fleet.go_online_with_retries(3, "romeo").await?;
    juliet.send_message_to(&mut tablet).await.context("after a login")?;
    tablet.send_message_to(&mut juliet).await.context("after a login")?;

    // The desk logged in first, so its node hands over the account.
    desk.log_out().await?;
    juliet.send_message_to(&mut tablet).await.context("after a logout")?;
    tablet.send_message_to(&mut juliet).await.context("after a logout")?;
    tablet.log_out().await?;

    // Resume on the same node, and then on another.
    for (number, node) in [(1_u32, 2), (2, 1)] {
        let lost = phone.drop_connection();
        juliet.send(chat(&lost.jid, &number.to_string())).await;
        phone = resume::resume(lost, fleet.address(node)?).await?;
        let received = phone.bodies(1).await;
        ensure!(received == [number], "after resuming on n{node}: {received:?}");
    }
    phone.send(&chat(&juliet.jid, "resumed")).await;
    let is_reply = |it: &Element| body(it).as_deref() == Some("resumed");
    juliet.expect("the reply", TIMEOUT, is_reply).await?;

    let mut juliet = AckClient::enable(juliet).await?;
    juliet.send_tracked(&phone.jid).await;
    let early = juliet.expect_acknowledged(POLL_TIME).await;
    ensure!(early.is_err(), "acknowledged without a commit");
    block_in_place(|| database.restart())?;
    juliet.expect_acknowledged(TIMEOUT).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_report_outage_while_database_is_stopped() -> Result<()> {
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let mut fleet = Fleet::prepare_on(&database.url(), 3)?;
    fleet.bootstrap(&["romeo", "juliet"]).await?;
    tokio::time::sleep(POLL_TIME).await;
    fleet.go_online(1, "romeo").await?.log_out().await?;
    block_in_place(|| database.stop())?;
    block_in_place(|| until_readiness(fleet.server(1)?, 200, "degraded"))?;

    let expect_failure = |arguments: &[&str], expected: &str| -> Result<String> {
        let result = block_in_place(|| fleet.run(1, arguments));
        let error = result.err().with_context(|| format!("{arguments:?} succeeded"))?;
        let printed = format!("{error:#}");
        ensure!(printed.contains(expected), "{printed}");
        Ok(printed)
    };
    let check = expect_failure(&["check"], "the server is running, but cannot use the database")?;
    ensure!(check.contains("in use by this node"), "{check}");
    ensure!(!check.contains("kill it"), "{check}");
    expect_failure(&["health"], "degraded: database")?;
    expect_failure(&["health", "--json"], r#""status": "degraded""#)?;
    expect_failure(&["status"], "DEGRADED: database")?;
    expect_failure(&["status", "--json"], r#""is_degraded": true"#)?;
    // An unreadable host list must not be mistaken for an empty one.
    expect_failure(&["account", "lock", "romeo"], "failed to list the hosts")?;
    let warnings = block_in_place(|| fleet.run(1, &["warning", "list"]))?;
    ensure!(warnings.contains("cannot use the database"), "{warnings}");
    ensure!(!warnings.contains("check the database's load"), "{warnings}");

    block_in_place(|| database.restart())?;
    block_in_place(|| until_readiness(fleet.server(1)?, 200, "ready"))?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_lost_database_first_distrusts_its_cache() -> Result<()> {
    let mut fleet = Fleet::prepare_on_network(3)?;
    (1..=2).try_for_each(|number| fleet.restart(number))?;
    fleet.add_accounts(&["romeo", "tybalt"])?;
    fleet.enable(1)?;
    fleet.wait_members(2, TIMEOUT).await?;
    fleet.go_online(1, "tybalt").await?.log_out().await?;
    fleet.go_online(2, "romeo").await?.log_out().await?;
    fleet.net()?.cut(Peer::Server(1), Peer::Database)?;
    block_in_place(|| until_readiness(fleet.server(1)?, 503, "not ready"))?;
    fleet.run(3, &["account", "lock", "tybalt@localhost"])?;
    fleet.net()?.cut(Peer::Server(2), Peer::Database)?;

    block_in_place(|| until_readiness(fleet.server(2)?, 200, "degraded"))?;
    fleet.go_online_with_retries(2, "romeo").await?;
    for server in [1, 2] {
        let login = TestUser::log_in(fleet.address(server)?, "tybalt", "phone").await;
        ensure!(login.is_err(), "a locked account logged in on n{server}");
    }
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_login_with_weak_keys_keeps_account_usable_during_outage() -> Result<()> {
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let mut fleet = Fleet::prepare_on(&database.url(), 1)?;
    fleet.start_all()?;
    fleet.add_accounts(&["romeo"])?;
    // The keys are weak once the server requires more iterations.
    fleet.terminate(1)?;
    fleet.set(1, "HEARTH_PROPERTIES__SASL__SCRAM_ITERATIONS", "4097")?;
    fleet.restart(1)?;
    fleet.enable(1)?;
    fleet.wait_members(1, TIMEOUT).await?;
    tokio::time::sleep(POLL_TIME).await;
    fleet.go_online(1, "romeo").await?.log_out().await?;
    block_in_place(|| database.stop())?;
    let _control = fleet.go_online_with_retries(1, "romeo").await?;

    let romeo: Jid = "romeo@localhost".parse()?;
    // The key upgrade runs in the background, so only a later login would notice it.
    for round in 0..10 {
        let login = Connect::DirectTls(fleet.address(1)?)
            .log_in_plain(&romeo, PASSWORD)
            .await;
        ensure!(login.is_ok(), "PLAIN login {round} failed");
    }
    TestUser::log_in(fleet.address(1)?, "romeo", "laptop")
        .await
        .context("SCRAM after PLAIN")?;

    block_in_place(|| database.restart())?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_token_invalidation_keeps_account_usable_during_outage() -> Result<()> {
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let mut fleet = Fleet::prepare_on(&database.url(), 1)?;
    fleet.start_all()?;
    fleet.add_accounts(&["romeo"])?;
    fleet.enable(1)?;
    fleet.wait_members(1, TIMEOUT).await?;
    let address = fleet.address(1)?;
    let token = tokens::request(address, "romeo").await?;
    tokio::time::sleep(POLL_TIME).await;
    tokens::go_online(address, "romeo", &token).await?.log_out().await?;
    block_in_place(|| database.stop())?;
    let _laptop = fleet.go_online_with_retries(1, "romeo").await?;
    let _control = tokens::go_online(address, "romeo", &token).await?;

    ensure!(testkit::tokens::invalidate(address, "romeo", &token).await.is_err());
    TestUser::log_in(address, "romeo", "tablet")
        .await
        .context("login on another device")?;

    block_in_place(|| database.restart())?;
    fleet.finish()
}

async fn log_in_during_outage(
    inject: fn(&mut Server) -> Result<()>,
    heal: fn(&mut Server) -> Result<()>,
) -> Result<()> {
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let mut fleet = Fleet::prepare_on(&database.url(), 4)?;
    (1..=3).try_for_each(|number| fleet.restart(number))?;
    let recent = ["romeo", "juliet", "tybalt", "paris"];
    fleet.add_accounts(&[&recent[..], &["nurse"]].concat())?;
    crate::user::make_contacts(fleet.address(1)?, &recent[..2]).await?;
    fleet.enable(1)?;
    fleet.wait_members(3, TIMEOUT).await?;
    for name in recent {
        fleet.go_online(1, name).await?.log_out().await?;
    }
    // n1 caches only the older token.
    tokens::request(fleet.address(1)?, "romeo").await?;
    let token = tokens::request(fleet.address(2)?, "romeo").await?;
    // On a stopped node, the command writes directly to the database without notifying any peer.
    fleet.run(4, &["account", "lock", "paris@localhost"])?;
    tokio::time::sleep(POLL_TIME).await;
    fleet.run(2, &["account", "lock", "tybalt@localhost"])?;
    block_in_place(|| inject(&mut database))?;

    let (romeo, first) = fleet.go_online_with_retries(1, "romeo").await?;
    let (juliet, elsewhere) = fleet
        .go_online_with_retries(2, "juliet")
        .await
        .context("login on another node")?;
    println!("first login took {first:.1?}, login on another node took {elsewhere:.1?}");
    let mut users = [romeo, juliet];
    expect_contact(&mut users[0], "juliet@localhost").await?;
    expect_contact(&mut users[1], "romeo@localhost").await?;
    all_exchange_messages(&mut users).await?;
    tokens::go_online(fleet.address(1)?, "romeo", &token).await?;
    for (server, name) in [(1, "tybalt"), (3, "tybalt"), (1, "paris"), (1, "nurse")] {
        ensure!(
            fleet.go_online(server, name).await.is_err(),
            "{name} unexpectedly logged in on n{server}"
        );
    }
    // The node must stay ready so that load balancers keep routing these users to it.
    block_in_place(|| until_readiness(fleet.server(1)?, 200, "degraded"))?;

    // An unresponsive peer might still reach the database and change a password.
    fleet.pause(3)?;
    let login = TestUser::log_in(fleet.address(1)?, "romeo", "laptop").await;
    let rejection = login.err().context("login succeeded while a peer was unresponsive")?;
    ensure!(rejection.to_string().contains("temporary-auth-failure"), "{rejection}");
    // A peer that crashes may have committed a change without announcing it.
    fleet.kill(3);
    let start_time = tokio::time::Instant::now();
    while TestUser::go_online(fleet.address(1)?, "romeo", "tablet").await.is_ok() {
        ensure!(
            start_time.elapsed() < TIMEOUT,
            "logins still succeed after a peer crashed"
        );
    }
    block_in_place(|| until_readiness(fleet.server(1)?, 503, "not ready"))?;

    block_in_place(|| heal(&mut database))?;
    fleet.go_online_with_retries(1, "nurse").await?;
    fleet.finish()
}

async fn expect_contact(user: &mut TestUser, contact: &str) -> Result<()> {
    user.send(format!(
        "<iq type='get' id='contacts'><query xmlns='{}'/></iq>",
        ns::ROSTER
    ))
    .await;
    let has_contact = |it: &Element| {
        let mut items = it.find("query", ns::ROSTER).into_iter().flat_map(Element::elements);
        it.get("id") == Some("contacts") && items.any(|item| item.get("jid") == Some(contact))
    };
    user.expect("the roster", TIMEOUT, has_contact).await.map(drop)
}
