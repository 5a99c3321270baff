//! Cluster startup: concurrent bootstrap on an empty database, and fetching the encryption key on join.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use testkit::databases::Kind;

use crate::{fleet::Fleet, from_env, user::all_exchange_messages};

const NODES: usize = 5;
/// Timeout for five nodes to migrate and join on a busy machine.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn five_nodes_started_concurrently_form_one_cluster() -> Result<()> {
    let names = ["romeo", "juliet", "mercutio", "nurse", "tybalt"];
    for round in 1..=from_env("HEARTH_CLUSTER_STARTS", 3)? {
        let mut fleet = Fleet::prepare(Kind::Postgres, NODES).await?;
        for number in 1..=NODES {
            fleet.set(number, "HEARTH_PROPERTIES__CLUSTER__ENABLED", "true")?;
        }
        let start_time = Instant::now();
        fleet.start_all()?;
        let started = start_time.elapsed();
        let converged = fleet.wait_members(NODES, JOIN_TIMEOUT).await;
        converged.with_context(|| format!("round {round}"))?;
        println!(
            "round {round}: all nodes serving after {started:.1?}, cluster formed after {:.1?}",
            start_time.elapsed()
        );
        fleet.add_accounts(&names)?;
        let mut users = fleet.log_in_all(&names).await?;
        all_exchange_messages(&mut users).await?;
        fleet.finish()?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_fetches_encryption_key_without_prompting_operator() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 2, &["romeo"]).await?;
    let home = fleet.server(2)?.home();
    let key = home.data().join("secret.key");
    let log = home.log_file();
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
