//! A node is paused (SIGSTOP) while its log writer is inside a transaction and holds locks.

use anyhow::{Context as _, Result, bail, ensure};
use protocol::{Element, Jid};
use testkit::databases::{Kind, Session, fresh};
use tests::support::process::DOMAIN;

use crate::{
    TIMEOUT,
    acked_messages::AckClient,
    fleet::Fleet,
    room_views::{archive_of, create},
    user::{body, chat},
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_node_loses_its_locks_on_postgres() -> Result<()> {
    pause_inside_transaction(Kind::Postgres).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paused_node_loses_its_locks_on_mysql() -> Result<()> {
    pause_inside_transaction(Kind::Mysql).await
}

async fn pause_inside_transaction(kind: Kind) -> Result<()> {
    // A message from a stranger is written to `message_log` and then to `archived_strangers`. Locking the second table
    // stops the writer between the two.
    let (lock_table, blocked_writer) = match kind {
        Kind::Postgres => (
            "BEGIN; LOCK TABLE archived_strangers IN SHARE MODE",
            "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'relation' \
             AND query LIKE 'INSERT INTO archived_strangers%'",
        ),
        Kind::Mysql => (
            "LOCK TABLES archived_strangers READ",
            "SELECT 1 FROM information_schema.processlist WHERE db = DATABASE() \
             AND info LIKE 'INSERT INTO archived_strangers%'",
        ),
        Kind::Sqlite => bail!("SQLite cannot be shared"),
    };
    let database = fresh(kind).await?;
    let mut fleet = Fleet::prepare_on(database.url(), 3)?;
    fleet.start_all()?;
    fleet.add_accounts(&["romeo", "juliet", "nurse"])?;
    fleet.form_cluster(&[]).await?;
    let healthy = fleet.leader()?;
    let paused = fleet.follower()?;
    let room: Jid = format!("kitchen@conference.{DOMAIN}").parse()?;
    let mut nurse = fleet.go_online(healthy, "nurse").await?;
    create(&mut nurse, &room).await?;
    let mut nurse = AckClient::enable(nurse).await?;
    let mut romeo = fleet.go_online(paused, "romeo").await?;
    // The node with Juliet's first session is her sequencer, and therefore stores her messages.
    let _first_session = fleet.go_online(paused, "juliet").await?;
    let mut juliet = fleet.go_online(healthy, "juliet").await?;

    let mut observer = Session::connect(database.url()).await?;
    let mut barrier = Session::connect(database.url()).await?;
    barrier.run(lock_table).await?;
    romeo.send(chat(&juliet.jid, "interrupted")).await;
    observer.wait_for_row(blocked_writer).await?;
    // Live delivery does not wait for the commit. To record it, the healthy node's writer needs the uncommitted row.
    let is_message = |stanza: &Element| body(stanza).as_deref() == Some("interrupted");
    juliet.expect("the message", TIMEOUT, is_message).await?;
    fleet.pause(paused)?;
    drop(barrier);

    let _romeo = fleet.go_online_with_retries(healthy, "romeo").await?;
    fleet.wait_members(2, TIMEOUT).await?;
    let text = nurse
        .send_and_await_echo(&room)
        .await
        .context("an unrelated room is blocked")?;
    nurse.send_tracked(&juliet.jid).await;
    nurse.expect_acknowledged(TIMEOUT).await?;

    let locked = tokio::time::timeout(TIMEOUT, observer.run(lock_table)).await;
    locked.context("the paused node still holds its locks")??;
    drop(observer);

    // The aborted write is fenced, so the node resubmits its message after rejoining.
    fleet.resume(paused)?;
    fleet.wait_members(3, TIMEOUT).await?;
    let mut observer = Session::connect(database.url()).await?;
    observer
        .wait_for_row("SELECT 1 FROM message_log WHERE stanza LIKE '%interrupted%'")
        .await?;
    ensure!(archive_of(&fleet, &room)? == [text], "the room's archive is wrong");
    fleet.finish()
}
