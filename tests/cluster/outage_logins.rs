//! Accounts that were online lately can log in while the database is away, unless they may have been changed.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use protocol::{Element, ns};
use testkit::databases::{Durability, Kind, Server};
use tests::support::monitoring::until_readiness;
use tokio::task::block_in_place;

use crate::{
    TIMEOUT,
    fleet::Fleet,
    person::{Person, all_exchange_messages},
};

/// Time in which every server has read the last changes.
const POLL_TIME: Duration = Duration::from_millis(2500);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_log_in_while_the_database_is_stopped() -> Result<()> {
    log_in_without(Server::pause, Server::resume).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_log_in_while_the_database_hangs() -> Result<()> {
    log_in_without(Server::freeze, Server::unfreeze).await
}

async fn log_in_without(begin: fn(&mut Server) -> Result<()>, end: fn(&mut Server) -> Result<()>) -> Result<()> {
    let mut database = block_in_place(|| Server::start(Kind::Postgres, Durability::Relaxed))?;
    let mut fleet = Fleet::prepare_on(&database.url(), 4)?;
    (1..=3).try_for_each(|number| fleet.restart(number))?;
    let lately = ["romeo", "juliet", "tybalt", "paris"];
    fleet.add_accounts(&[&lately[..], &["nurse"]].concat())?;
    crate::person::make_contacts(fleet.address(1)?, &lately[..2]).await?;
    fleet.enable(1)?;
    fleet.wait_members(3, TIMEOUT).await?;
    for name in lately {
        fleet.go_online(1, name).await?.leave().await?;
    }
    // The command of a server that does not run changes the database directly, and tells nobody.
    fleet.run(4, &["account", "lock", "paris@localhost"])?;
    tokio::time::sleep(POLL_TIME).await;
    fleet.run(2, &["account", "lock", "tybalt@localhost"])?;
    block_in_place(|| begin(&mut database))?;

    let (romeo, first) = fleet.go_online_with_retries(1, "romeo").await?;
    let (juliet, elsewhere) = fleet
        .go_online_with_retries(2, "juliet")
        .await
        .context("at another server")?;
    println!("the first login took {first:.1?}, one at another server {elsewhere:.1?}");
    let mut people = [romeo, juliet];
    expect_contact(&mut people[0], "juliet@localhost").await?;
    expect_contact(&mut people[1], "romeo@localhost").await?;
    all_exchange_messages(&mut people).await?;
    for (server, name) in [(1, "tybalt"), (3, "tybalt"), (1, "paris"), (1, "nurse")] {
        ensure!(
            fleet.go_online(server, name).await.is_err(),
            "{name} has logged in at n{server}"
        );
    }
    // A load balancer has to let these people through.
    block_in_place(|| until_readiness(fleet.server(1)?, 200, "degraded"))?;

    // A server that dies may take the news of a change with it.
    fleet.kill(3);
    let began = tokio::time::Instant::now();
    while Person::go_online(fleet.address(1)?, "romeo", "tablet").await.is_ok() {
        ensure!(began.elapsed() < TIMEOUT, "logins go on after the loss of a server");
    }
    block_in_place(|| until_readiness(fleet.server(1)?, 503, "not ready"))?;

    block_in_place(|| end(&mut database))?;
    fleet.go_online_with_retries(1, "nurse").await?;
    fleet.finish()
}

async fn expect_contact(person: &mut Person, contact: &str) -> Result<()> {
    person
        .send(format!(
            "<iq type='get' id='contacts'><query xmlns='{}'/></iq>",
            ns::ROSTER
        ))
        .await;
    let has_contact = |it: &Element| {
        let mut items = it.find("query", ns::ROSTER).into_iter().flat_map(Element::elements);
        it.get("id") == Some("contacts") && items.any(|item| item.get("jid") == Some(contact))
    };
    person.expect("the roster", TIMEOUT, has_contact).await.map(drop)
}
