//! Readiness and recovery of nodes that lack the database's encryption key.

use std::{
    fs,
    net::{SocketAddr, TcpStream},
    path::PathBuf,
    thread,
};

use anyhow::{Result, ensure};
use testkit::{
    databases::{self, Kind},
    tokens,
};
use tests::support::{
    monitoring::until,
    ports,
    process::{Home, Server},
};

use super::Fleet;
use crate::{
    browser::Browser,
    fixture::{PASSWORD, TIMEOUT},
};

const SET_SECRET: &str = "property set mail.password sesame";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_wrong_key_reports_reason_and_writes_nothing_until_key_is_copied() -> Result<()> {
    // On an empty database, the first node's key wins.
    let fleet = Fleet::with(2, with_key_file).await?;
    let right = fleet.nodes[0].home();
    let wrong = &fleet.nodes[1];
    console(wrong).get("/readyz").says(503, "copy secret.key");
    fleet
        .logged_in(1)
        .get("/")
        .says(200, "This node is not ready")
        .says(200, "copy secret.key");
    for command in [
        "health",
        "status",
        SET_SECRET,
        "backup now",
        "backup copy.tar.gz",
        "backup -",
    ] {
        assert_fails(wrong.home(), command, "copy secret.key");
    }

    fs::copy(key_file(right), key_file(wrong.home()))?;
    until_ready(wrong)?;
    run(wrong.home(), SET_SECRET)?;
    run(wrong.home(), "backup now")?;
    ensure_secret_is_readable(right)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_wrong_key_fetches_correct_one_when_its_holder_joins() -> Result<()> {
    let mut fleet = Fleet::with(3, with_key_file).await?;
    run(fleet.nodes[0].home(), SET_SECRET)?;
    let (holder, _) = fleet.nodes.remove(0).stop()?;
    fs::write(key_file(fleet.nodes[1].home()), "damaged")?;
    run(fleet.nodes[0].home(), "cluster enable")?;
    for server in &fleet.nodes {
        until_members(server, 2)?;
        assert_fails(server.home(), "health", "encryption key");
    }

    let _holder = holder.start()?;
    for (server, old) in fleet.nodes.iter().zip([key(2), "damaged".to_owned()]) {
        until_ready(server)?;
        ensure_secret_is_readable(server.home())?;
        assert_eq!(retired_keys(server.home())?, [old]);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_cannot_store_key_keeps_working_but_is_not_ready() -> Result<()> {
    let fleet = Fleet::with(3, |number, home| match number {
        2 => home.with("HEARTH_SECRET_KEY", &key(2)),
        _ => with_key_file(number, home),
    })
    .await?;
    let [first, configured, read_only] = &fleet.nodes[..] else {
        unreachable!()
    };
    // Unlike permissions, this also stops root from writing the key.
    let obstacle = read_only.home().data().join("secret.key.new");
    fs::create_dir(&obstacle)?;
    run(first.home(), SET_SECRET)?;
    run(first.home(), "cluster enable")?;

    let mut owner = fleet.logged_in(0);
    for (server, reason) in [
        (configured, "the configuration specifies a different key"),
        (read_only, "failed to write"),
    ] {
        super::until(&mut owner, "/", reason, TIMEOUT * 2)?;
        console(server).get("/readyz").says(503, reason);
        ensure_secret_is_readable(server.home())?;
        run(server.home(), "backup now")?;
    }
    owner.get("/").says(200, "2 are not ready");
    assert_fails(first.home(), "status", "encryption key on n2");
    ensure!(!key_file(configured.home()).exists());

    fs::remove_dir(obstacle)?;
    until_ready(read_only)?;
    assert_eq!(fs::read_to_string(key_file(read_only.home()))?, key(1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_recovers_from_lost_key_by_following_check_advice() -> Result<()> {
    let mut fleet = Fleet::with(3, with_key_file).await?;
    let holder = fleet.nodes.remove(0);
    run(holder.home(), SET_SECRET)?;
    tokens::request_token(holder.addresses().c2s_tls, "owner", PASSWORD).await?;
    holder.stop()?;
    let home = fleet.nodes[0].home();
    run(home, "cluster enable")?;
    until_members(&fleet.nodes[0], 2)?;

    assert_fails(home, "check", "check again: property mail.password");
    run(home, "property unset mail.password")?;
    let advice = run(home, "check").unwrap_or_else(|error| format!("{error:#}"));
    ensure!(advice.contains("move any other key file aside"), "{advice}");
    for server in &fleet.nodes {
        assert_fails(server.home(), SET_SECRET, "copy secret.key");
    }
    for server in &fleet.nodes {
        fs::remove_file(key_file(server.home()))?;
    }

    fleet.nodes.iter().try_for_each(until_ready)?;
    run(home, SET_SECRET)?;
    ensure_secret_is_readable(fleet.nodes[1].home())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retired_key_returns_with_its_database() -> Result<()> {
    let other = with_key_file(1, Home::new()?).with_database()?;
    run(&other, SET_SECRET)?;
    run(&other, "backup data/other.tar.gz")?;
    let own_url = "sqlite:data/hearth.db";
    let home = with_key_file(2, Home::in_cluster(2, own_url)?).with_database()?;
    run(&home, SET_SECRET)?;

    let database = databases::fresh(Kind::Postgres).await?;
    let home = home.with("HEARTH_DATABASE__URL", database.url());
    home.hearth(&["restore", &other.data().join("other.tar.gz").to_string_lossy()], "")?;
    assert_eq!(retired_keys(&home)?, [key(2)]);

    let server = home.with("HEARTH_DATABASE__URL", own_url).start()?;
    run(server.home(), "health")?;
    ensure_secret_is_readable(server.home())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starting_node_is_never_ready_before_it_has_joined() -> Result<()> {
    let fleet = Fleet::with(1, |_, home| {
        home.with("HEARTH_CLUSTER__SECRET", "a phrase that only n1 knows")
    })
    .await?;
    run(fleet.nodes[0].home(), "cluster enable")?;
    until_members(&fleet.nodes[0], 1)?;
    let address = SocketAddr::from(([127, 0, 0, 1], ports::reserve()?));
    let home = Home::in_cluster(2, fleet.database_url())?.with("HEARTH_ADMIN__LISTEN", &address.to_string());

    let starting = thread::spawn(move || home.start());
    // The request waits in the listen backlog, so it is served at the earliest possible moment.
    crate::fixture::eventually(|| TcpStream::connect(address).is_ok())?;
    let first_response = Browser::new(address).get("/readyz");

    // Without the secret, n2 cannot join, so its startup finishes only once clustering is disabled.
    run(fleet.nodes[0].home(), "cluster disable")?;
    until_ready(&starting.join().unwrap()?)?;
    first_response.says(503, "has not joined");
    Ok(())
}

/// Gives a node the key file that it would have created while standalone.
fn with_key_file(number: usize, home: Home) -> Home {
    fs::create_dir_all(home.data()).unwrap();
    fs::write(key_file(&home), key(number)).unwrap();
    home
}

fn key(number: usize) -> String {
    format!("{number:064}\n")
}

pub(super) fn key_file(home: &Home) -> PathBuf {
    home.data().join("secret.key")
}

pub(super) fn retired_keys(home: &Home) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    for entry in fs::read_dir(home.data())? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "old") {
            keys.push(fs::read_to_string(path)?);
        }
    }
    Ok(keys)
}

fn ensure_secret_is_readable(home: &Home) -> Result<()> {
    let property: serde_json::Value = serde_json::from_str(&run(home, "property get mail.password --json")?)?;
    ensure!(
        property["problem"].is_null() && property["source"] != "default",
        "{property}"
    );
    Ok(())
}

pub(super) fn until_ready(server: &Server) -> Result<()> {
    until(|| run(server.home(), "health").map(drop))
}

pub(super) fn until_members(server: &Server, count: usize) -> Result<()> {
    until(|| {
        let nodes = run(server.home(), "cluster nodes")?;
        ensure!(nodes.matches(" member ").count() == count, "{nodes}");
        Ok(())
    })
}

pub(super) fn console(server: &Server) -> Browser {
    Browser::new(server.addresses().admin.unwrap())
}

pub(super) fn run(home: &Home, command: &str) -> Result<String> {
    home.hearth(&command.split(' ').collect::<Vec<_>>(), "")
}

#[track_caller]
fn assert_fails(home: &Home, command: &str, reason: &str) {
    let error = format!("{:#}", run(home, command).expect_err(command));
    assert!(error.contains(reason), "{error}");
}
