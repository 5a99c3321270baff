//! Clustering is enabled through one node and disabled through another while users are online.

use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use testkit::databases::Kind;
use tests::support::process::Server;
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    from_env,
    user::{self, TestUser, all_see_available, body, is_available, is_unavailable},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_and_disabling_apply_to_all_nodes_on_postgresql() -> Result<()> {
    enable_and_disable(Kind::Postgres).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_and_disabling_apply_to_all_nodes_on_mariadb() -> Result<()> {
    enable_and_disable(Kind::Mysql).await
}

async fn enable_and_disable(kind: Kind) -> Result<()> {
    let fleet = Fleet::start(kind, 3, &["romeo", "juliet"]).await?;
    user::make_contacts(fleet.address(1)?, &["romeo", "juliet"]).await?;
    fleet.wait_standalone(TIMEOUT).await?;
    let mut romeo = fleet.go_online(1, "romeo").await?;
    let mut juliet = fleet.go_online(2, "juliet").await?;
    let romeo_jid = romeo.jid.clone();
    let juliet_jid = juliet.jid.clone();
    let mark = romeo.mark();
    romeo.expect_connected().await?;
    let is_seen = romeo.since(mark).any(|it| is_available(&juliet_jid)(it));
    ensure!(!is_seen, "standalone nodes must not see each other's users");

    let switched = Instant::now();
    fleet.enable(3)?;
    fleet.wait_members(3, TIMEOUT).await?;
    let joined = switched.elapsed();
    let seen = romeo
        .expect("juliet's presence", TIMEOUT, is_available(&juliet_jid))
        .await?;
    juliet
        .expect("romeo's presence", TIMEOUT, is_available(&romeo_jid))
        .await?;
    let latency = romeo
        .send_message_to(&mut juliet)
        .await?
        .max(juliet.send_message_to(&mut romeo).await?);
    println!(
        "{kind}: clustering enabled: cluster formed after {joined:.1?}, presence exchanged after {:.1?}, message \
         latency {latency:.1?}",
        seen.at - switched
    );

    let romeo_mark = romeo.mark();
    let juliet_mark = juliet.mark();
    let switched = Instant::now();
    fleet.disable(2)?;
    fleet.wait_standalone(TIMEOUT).await?;
    let separated = switched.elapsed();
    let unavailable = romeo
        .expect("juliet's unavailable presence", TIMEOUT, is_unavailable(&juliet_jid))
        .await?;
    juliet
        .expect("romeo's unavailable presence", TIMEOUT, is_unavailable(&romeo_jid))
        .await?;
    println!(
        "{kind}: clustering disabled: standalone after {separated:.1?}, users saw each other go unavailable after \
         {:.1?}",
        unavailable.at - switched
    );
    romeo.expect_connected().await?;
    juliet.expect_connected().await?;
    ensure!(
        romeo.count_unavailable(romeo_mark, &juliet_jid) == 1 && juliet.count_unavailable(juliet_mark, &romeo_jid) == 1,
        "expected exactly one unavailable presence each"
    );
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_survive_repeated_enabling_and_disabling() -> Result<()> {
    let toggles: usize = from_env("HEARTH_CLUSTER_TOGGLES", 10)?;
    let names = ["romeo", "juliet", "tybalt", "nurse"];
    let fleet = Fleet::start(Kind::Postgres, 3, &names).await?;
    user::make_contacts(fleet.address(1)?, &names).await?;
    // Romeo and Juliet share a node, so the toggles must not interrupt their chat.
    let mut romeo = fleet.go_online(1, "romeo").await?;
    let juliet = fleet.go_online(1, "juliet").await?;
    romeo.wait_until_available(&juliet.jid).await?;
    let mut others = vec![fleet.go_online(2, "tybalt").await?, fleet.go_online(3, "nurse").await?];

    let (stop_tx, stop_rx) = tokio::sync::watch::channel(false);
    let send_numbers = tokio::spawn(send_numbers(romeo, juliet, stop_rx));
    let start_time = Instant::now();
    for toggle in 1..=toggles {
        let at = toggle % 3 + 1;
        let is_on = toggle % 2 == 1;
        let switched = Instant::now();
        match (toggle % 3, is_on) {
            // Make three changes in quick succession without waiting for them to take effect.
            (0, _) => {
                fleet.set_enabled(at, is_on)?;
                fleet.set_enabled(at % 3 + 1, !is_on)?;
                fleet.set_enabled(at, is_on)?;
            }
            (_, true) => {
                fleet.enable(at)?;
                fleet.wait_members(3, TIMEOUT).await?;
            }
            (_, false) => {
                fleet.disable(at)?;
                fleet.wait_standalone(TIMEOUT).await?;
            }
        }
        let word = if is_on { "on" } else { "off" };
        println!("toggle {toggle}: {word} after {:.1?}", switched.elapsed());
    }
    fleet.enable(1)?;
    fleet.wait_members(3, TIMEOUT).await?;
    stop_tx.send_replace(true);
    let (romeo, juliet, sent) = send_numbers.await??;
    println!(
        "{toggles} toggles in {:.1?}; {sent} messages were delivered in order meanwhile",
        start_time.elapsed()
    );

    let mut all = vec![romeo, juliet];
    all.append(&mut others);
    for user in &mut all {
        user.expect_connected().await.context("a session was lost")?;
    }
    let jids: Vec<_> = all.iter().map(|it| it.jid.clone()).collect();
    all_see_available(&mut all, &jids).await?;
    let max_latency = user::all_exchange_messages(&mut all).await?;
    println!("all users can chat; max message latency {max_latency:.1?}");
    fleet.finish()
}

/// Sends numbered messages from Romeo to Juliet until `stop` is set, and checks that they arrive in order.
async fn send_numbers(
    mut romeo: TestUser,
    mut juliet: TestUser,
    stop: tokio::sync::watch::Receiver<bool>,
) -> Result<(TestUser, TestUser, usize)> {
    let mut sent = 0;
    while !*stop.borrow() {
        for _ in 0..10 {
            romeo.send(user::chat(&juliet.jid, &format!("number {sent}"))).await;
            sent += 1;
        }
        let last = format!("number {}", sent - 1);
        juliet
            .expect("the last number", TIMEOUT, |it| body(it).as_deref() == Some(&last))
            .await?;
    }
    let received: Vec<_> = juliet.since(user::Mark::START).filter_map(body).collect();
    let expected: Vec<_> = (0..sent).map(|number| format!("number {number}")).collect();
    ensure!(received == expected, "wrong messages: {received:?}");
    Ok((romeo, juliet, sent))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_clustering_on_sqlite_fails_with_reason() -> Result<()> {
    let server = block_in_place(Server::start)?;
    let rejected = block_in_place(|| server.home().hearth(&["cluster", "enable"], ""));
    let Err(rejection) = rejected else {
        bail!("clustering was enabled on SQLite")
    };
    let rejection = format!("{rejection:#}");
    println!("{rejection}");
    ensure!(
        rejection.contains("exit status: 1"),
        "unexpected exit status: {rejection}"
    );
    ensure!(
        rejection.contains("SQLite"),
        "error does not mention SQLite: {rejection}"
    );
    Ok(())
}
