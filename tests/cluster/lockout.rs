//! Brute-force protection: failed logins are counted and cleared cluster-wide.

use std::net::SocketAddr;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use testkit::{client::Connect, databases::Kind};
use tests::support::{monitoring::until_warning, process::DOMAIN};

use crate::{TIMEOUT, fleet::Fleet, user::TestUser};

/// Number of accounts with failed logins after which an IP address is blocked.
const LOCKOUT_THRESHOLD: usize = 6;

/// Logs in with a wrong password and returns the SASL failure as XML.
async fn guess(address: SocketAddr, name: &str) -> Result<String> {
    let account = format!("{name}@{DOMAIN}").parse()?;
    let login = tokio::spawn(async move {
        let guessed = Connect::DirectTls(address).log_in(&account, "open sesame").await;
        guessed.err().map(|failure| failure.to_xml())
    });
    login.await?.context("a wrong password was accepted")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_logins_are_counted_and_cleared_cluster_wide() -> Result<()> {
    let mut fleet = Fleet::prepare(Kind::Postgres, 2).await?;
    for number in [1, 2] {
        fleet.set(
            number,
            "HEARTH_PROPERTIES__LOCKOUT__FAILURES_PER_IP",
            &LOCKOUT_THRESHOLD.to_string(),
        )?;
    }
    fleet.start_all()?;
    fleet.add_accounts(&["juliet", "romeo"])?;
    fleet.enable(1)?;
    fleet.wait_members(2, TIMEOUT).await?;
    TestUser::log_in(fleet.address(1)?, "juliet", "home")
        .await?
        .log_out()
        .await?;

    for attempt in 0..LOCKOUT_THRESHOLD {
        let at = attempt % 2 + 1;
        let failure = guess(fleet.address(at)?, &format!("mallory{attempt}")).await?;
        ensure!(
            failure.contains("not-authorized"),
            "unexpected response to guess {attempt} on n{at}: {failure}"
        );
    }
    let guessed = Instant::now();
    for at in [1, 2] {
        while !guess(fleet.address(at)?, "mallory0")
            .await?
            .contains("temporary-auth-failure")
        {
            ensure!(guessed.elapsed() < TIMEOUT, "n{at} counts only its own failed logins");
        }
        println!(
            "n{at} blocked the IP address {:.1?} after the last guess",
            guessed.elapsed()
        );
        let first_login = TestUser::log_in(fleet.address(at)?, "romeo", "home").await;
        ensure!(
            first_login.is_err(),
            "n{at} accepted a first-time login from a blocked IP address"
        );
    }
    // Juliet is exempt because she has logged in to this node from the same IP address before.
    TestUser::log_in(fleet.address(1)?, "juliet", "home")
        .await?
        .log_out()
        .await?;
    until_warning(fleet.server(1)?, "logins on n1, n2", "addresses are blocked")?;
    let caches = fleet.run(2, &["cluster", "caches"])?;
    ensure!(caches.contains("failed logins by address"), "not listed: {caches}");
    println!("{caches}");

    let blocked: serde_json::Value = serde_json::from_str(&fleet.run(2, &["lockout", "list", "--json"])?)?;
    let address = blocked[0]["address"].as_str().context("no IP address is listed")?;
    fleet.run(1, &["lockout", "clear", address])?;
    let cleared = Instant::now();
    for at in [2, 1] {
        while TestUser::log_in(fleet.address(at)?, "romeo", "home").await.is_err() {
            ensure!(cleared.elapsed() < TIMEOUT, "n{at} still blocks {address}");
        }
    }
    fleet.finish()
}
