//! A node started on a copy of the database must not join the cluster or receive the encryption key or messages.

use anyhow::{Result, ensure};
use protocol::Element;
use testkit::databases::{self, Kind};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    user::{Mark, body},
};

const MESSAGE: &str = "for juliet only";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn database_copy_is_not_enough_to_join() -> Result<()> {
    let database = databases::fresh(Kind::Postgres).await?;
    let mut fleet = Fleet::prepare_on(database.url(), 2)?;
    fleet.start_all()?;
    fleet.add_accounts(&["romeo", "juliet"])?;
    // Store an encrypted value so that every node needs the key.
    fleet.run(1, &["property", "set", "console.hosts", "chat.example"])?;
    fleet.run(1, &["property", "encrypt", "console.hosts"])?;
    fleet.enable(1)?;
    fleet.wait_members(2, TIMEOUT).await?;

    let copy = databases::fresh(Kind::Postgres).await?;
    block_in_place(|| databases::copy_postgres(database.url(), copy.url()))?;
    let mut thief = Fleet::prepare_on(copy.url(), 1)?;
    // Once the copied lease expires, the thief forms a single-node cluster and serves clients. By default it would
    // first wait 11 minutes, in case the other nodes are riding out a database outage.
    thief.set(1, "HEARTH_PROPERTIES__CLUSTER__DATABASE_OUTAGE_GRACE_SECS", "0")?;
    thief.start_all()?;
    thief.wait_members(1, TIMEOUT).await?;
    fleet.wait_members(2, TIMEOUT).await?;
    let lists = [
        fleet.run(1, &["cluster", "nodes"])?,
        fleet.run(2, &["cluster", "nodes"])?,
    ];
    ensure!(
        lists.iter().any(|list| list.contains("rejected: a node at 127.0.0.1")),
        "{lists:?}"
    );

    let mut romeo = fleet.go_online(1, "romeo").await?;
    let mut juliet = fleet.go_online(2, "juliet").await?;
    let mut intruder = thief.go_online(1, "juliet").await?;
    romeo
        .send(format!(
            "<message to='juliet@{DOMAIN}' type='chat'><body>{MESSAGE}</body></message>"
        ))
        .await;
    let is_message = |it: &Element| body(it).as_deref() == Some(MESSAGE);
    juliet.expect("the message", TIMEOUT, is_message).await?;
    let mut accomplice = thief.go_online(1, "romeo").await?;
    accomplice.send_message_to(&mut intruder).await?;
    ensure!(
        !intruder.since(Mark::START).any(is_message),
        "the message leaked to the copy"
    );

    let key = thief.server(1)?.home().data().join("secret.key");
    ensure!(!key.exists(), "the encryption key leaked to the copy");
    thief.finish()?;
    fleet.finish()
}
