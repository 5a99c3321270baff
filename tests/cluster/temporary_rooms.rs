//! An occupied temporary room keeps its owner, history and webhook when the server disconnects all its occupants.

use anyhow::{Context as _, Result, ensure};
use protocol::Element;
use testkit::{
    databases::{self, Kind},
    test_rooms::{accept_defaults, join},
    web_client::http,
};
use tests::support::{
    monitoring::until,
    process::{Home, Server},
};

use crate::{
    TIMEOUT,
    fleet::Fleet,
    user::{PASSWORD, TestUser, groupchat},
};

const ROOM: &str = "standup@conference.localhost";
const USERS: [&str; 2] = ["alice", "bob"];
const HISTORY: &str = "said before the outage";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_survives_graceful_restart() -> Result<()> {
    let server = standalone()?;
    let mut room = OccupiedRoom::create(&server).await?;
    let (home, _) = server.stop()?;
    room.rejoin(&home.start()?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_survives_crash() -> Result<()> {
    let server = standalone()?;
    let mut room = OccupiedRoom::create(&server).await?;
    room.rejoin(&server.kill().start()?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_survives_migration_from_sqlite_to_postgres() -> Result<()> {
    let server = standalone()?;
    let mut room = OccupiedRoom::create(&server).await?;
    let (home, _) = server.stop()?;

    let backup = home.data().join("move.tar.gz").display().to_string();
    home.hearth(&["backup", &backup], "")?;
    let database = databases::fresh(Kind::Postgres).await?;
    let home = home.with("HEARTH_DATABASE__URL", database.url());
    home.hearth(&["restore", &backup], "")?;
    room.rejoin(&home.start()?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn room_survives_rolling_restart_and_full_cluster_stop() -> Result<()> {
    let mut fleet = Fleet::start_cluster(Kind::Postgres, 3, &USERS).await?;
    let mut room = OccupiedRoom::create(fleet.server(1)?).await?;
    // The room runs on node 1, but its only occupant is on node 2.
    let (occupant, _) = log_in_and_join(fleet.server(2)?, "alice", "second").await?;
    std::mem::replace(&mut room.occupant, occupant).log_out().await?;

    for (drained, next) in [(2, 1), (1, 3)] {
        fleet.drain(next, drained)?;
        room.rejoin(fleet.server(next)?)
            .await
            .with_context(|| format!("after draining node {drained}"))?;
        fleet.restart(drained)?;
        fleet.wait_members(3, TIMEOUT).await?;
    }

    fleet.stop_all()?;
    fleet.start_all()?;
    fleet.wait_members(3, TIMEOUT).await?;
    room.rejoin(fleet.server(2)?).await?;
    fleet.finish()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_room_is_deleted_and_successor_inherits_nothing() -> Result<()> {
    let server = standalone()?;
    let room = OccupiedRoom::create(&server).await?;
    // The grace period must expire even when it is longer than the idle timeout, as it is by default.
    let server = server
        .kill()
        .with("HEARTH_PROPERTIES__MUC__UNLOAD_SECS", "1")
        .with("HEARTH_PROPERTIES__MUC__REJOIN_SECS", "3")
        .start()?;
    until(|| {
        let rooms = server.home().hearth(&["room", "list"], "")?;
        ensure!(!rooms.contains(ROOM), "{rooms}");
        Ok(())
    })?;

    let (mut bob, welcome) = log_in_and_join(&server, "bob", "desk").await?;
    ensure!(
        welcome.contains("code='201'") && !welcome.contains(HISTORY),
        "{welcome}"
    );
    ensure!(!archive(&mut bob).await?.contains(HISTORY));
    ensure!(room.post(&server).await? == 404);
    Ok(())
}

fn standalone() -> Result<Server> {
    let server = Home::new()?.start()?;
    for name in USERS {
        server.home().add_account(name, PASSWORD)?;
    }
    Ok(server)
}

/// A temporary room with one message and a webhook. Alice owns it and is its only occupant.
struct OccupiedRoom {
    occupant: TestUser,
    webhook_secret: String,
}

impl OccupiedRoom {
    async fn create(server: &Server) -> Result<Self> {
        let (mut occupant, _) = log_in_and_join(server, "alice", "desk").await?;
        occupant.send(accept_defaults(ROOM)).await;
        exchange(&mut occupant, groupchat(&ROOM.parse()?, HISTORY), HISTORY).await?;

        let url = server.home().hearth(&["room", "webhook", "add", ROOM, "Alerts"], "")?;
        let (_, secret) = url.trim().rsplit_once('/').context("invalid webhook URL")?;
        Ok(Self {
            occupant,
            webhook_secret: secret.to_owned(),
        })
    }

    /// Checks that the room is intact, even though Bob gets there before its owner and leaves again.
    async fn rejoin(&mut self, server: &Server) -> Result<()> {
        let status = self.post(server).await?;
        ensure!(status == 200, "the webhook returned {status}");

        let (mut bob, welcome) = log_in_and_join(server, "bob", "desk").await?;
        ensure!(
            welcome.contains(HISTORY) && !welcome.contains("code='201'"),
            "{welcome}"
        );
        let leave = format!("<presence type='unavailable' to='{ROOM}/bob'/>");
        exchange(&mut bob, leave, "role='none'").await?;
        bob.log_out().await?;

        let (mut alice, welcome) = log_in_and_join(server, "alice", "desk").await?;
        ensure!(welcome.contains("affiliation='owner'"), "{welcome}");
        ensure!(archive(&mut alice).await?.contains(HISTORY));
        self.occupant = alice;
        Ok(())
    }

    /// Posts to the webhook and returns the HTTP status.
    async fn post(&self, server: &Server) -> Result<u16> {
        let address = server.addresses().http.context("node is not listening for HTTP")?;
        let head = format!(
            "POST /room-webhooks/{} HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json",
            self.webhook_secret
        );
        Ok(http(address, &head, r#"{"text": "The disk is full."}"#).await?.status)
    }
}

/// Logs in and joins the room. Also returns everything that the room sent, up to its subject.
async fn log_in_and_join(server: &Server, name: &str, resource: &str) -> Result<(TestUser, String)> {
    let mut user = TestUser::go_online(server.addresses().c2s_tls, name, resource).await?;
    let welcome = exchange(&mut user, join(&format!("{ROOM}/{name}")), "<subject").await?;
    Ok((user, welcome))
}

async fn archive(user: &mut TestUser) -> Result<String> {
    let query = format!("<iq type='set' id='mam' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>");
    exchange(user, query, "<fin").await
}

/// Sends a stanza, waits for one that contains `last`, and returns the XML received meanwhile.
async fn exchange(user: &mut TestUser, stanza: String, last: &str) -> Result<String> {
    let mark = user.mark();
    user.send(stanza).await;
    user.expect(last, TIMEOUT, |stanza| stanza.to_xml().contains(last))
        .await?;
    Ok(user.since(mark).map(Element::to_xml).collect())
}
