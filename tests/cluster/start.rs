//! Cluster startup: concurrent bootstrap on an empty database, and fetching the encryption key on join.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use testkit::databases::Kind;

use crate::{fleet::Fleet, from_env, person::all_exchange_messages};

const SERVERS: usize = 5;
/// Timeout for five nodes to migrate and join on a busy machine.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_servers_started_at_once_form_one_cluster() -> Result<()> {
    let names = ["romeo", "juliet", "mercutio", "nurse", "tybalt"];
    for round in 1..=from_env("HEARTH_CLUSTER_STARTS", 3)? {
        let mut fleet = Fleet::prepare(Kind::Postgres, SERVERS).await?;
        for number in 1..=SERVERS {
            fleet.set(number, "HEARTH_PROPERTIES__CLUSTER__ENABLED", "true")?;
        }
        let began = Instant::now();
        fleet.start_all()?;
        let started = began.elapsed();
        let agreed = fleet.wait_members(SERVERS, JOIN_TIMEOUT).await;
        agreed.with_context(|| format!("round {round}"))?;
        println!(
            "round {round}: all nodes serving after {started:.1?}, cluster formed after {:.1?}",
            began.elapsed()
        );
        fleet.add_accounts(&names)?;
        let mut people = fleet.log_in_all(&names).await?;
        all_exchange_messages(&mut people).await?;
        fleet.finish()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joining_server_does_not_ask_the_operator_for_a_key_that_it_gets_by_itself() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 2, &["romeo"]).await?;
    let home = fleet.server(2)?.home();
    let (key, log) = (home.data().join("secret.key"), home.log_file());
    fleet.run(2, &["property", "set", "mail.password", "a secret"])?;
    fleet.drain(1, 2)?;
    std::fs::remove_file(&key)?;
    let before = std::fs::read_to_string(&log)?.len();
    fleet.restart(2)?;
    fleet.wait_members(2, JOIN_TIMEOUT).await?;
    fleet.run(2, &["property", "get", "mail.password"])?;
    ensure!(key.exists(), "the node did not fetch the encryption key");
    fleet.drain(1, 2)?;
    let log = std::fs::read_to_string(&log)?;
    ensure!(!log[before..].contains("copy secret.key"), "{log}");
    fleet.finish()
}
