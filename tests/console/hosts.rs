//! Disabling, enabling and deleting virtual hosts while clients are connected.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Instant, UNIX_EPOCH};

use anyhow::{Result, ensure};
use protocol::{Jid, ns};
use serde_json::json;
use testkit::client::{Client, Connect};
use testkit::databases::{self, Kind};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    api::client::ApiClient,
    browser::Browser,
    cluster::{Fleet, until},
    fixture::{Fixture, OTHER, PASSWORD, POLL_INTERVAL, TIMEOUT, home},
};

async fn client(address: SocketAddr, jid: &str) -> Client {
    let jid: Jid = jid.parse().unwrap();
    let unbound = Connect::DirectTls(address).log_in(&jid, PASSWORD).await.unwrap();
    unbound.bind("x").await.unwrap()
}

/// Opens and immediately closes a stream to `host`, and returns everything the server sends.
pub(crate) fn stream_response(address: SocketAddr, host: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    let header = format!(
        "<stream:stream to='{host}' version='1.0' xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>\
         </stream:stream>"
    );
    stream.write_all(header.as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

fn eventually(condition: impl Fn() -> Result<bool>) -> Result<()> {
    let start_time = Instant::now();
    while !condition()? {
        ensure!(start_time.elapsed() < TIMEOUT, "the condition was not met in time");
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn disable(owner: &mut Browser) {
    let page = format!("/hosts/{OTHER}");
    owner
        .post("/", &format!("{page}/disable"), &[("confirm", "yes")])
        .confirms(
            "/hosts",
            "The host was disabled. Its sessions will be closed on all nodes within seconds.",
        );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_can_be_disabled_and_deleted_on_sqlite() -> Result<()> {
    expect_host_removal(Kind::Sqlite).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_can_be_disabled_and_deleted_on_postgresql() -> Result<()> {
    expect_host_removal(Kind::Postgres).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_can_be_disabled_and_deleted_on_mariadb() -> Result<()> {
    expect_host_removal(Kind::Mysql).await
}

async fn expect_host_removal(kind: Kind) -> Result<()> {
    let fixture = Fixture::start_on(kind).await?;
    let addresses = fixture.server.addresses();
    let mut carol = client(addresses.c2s_tls, &format!("carol@{OTHER}")).await;
    let mut alice = client(addresses.c2s_tls, &format!("alice@{DOMAIN}")).await;
    let page = format!("/hosts/{OTHER}");
    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        owner
            .post("/", &format!("{page}/disable"), &[])
            .says(422, "Check the box to confirm that this host should be disabled");
        disable(&mut owner);
        owner.get("/hosts").says(200, "disabled since");
    });
    // RFC 6120 §4.9.3.5 for connected clients, §4.9.3.6 for new ones.
    let error = carol.wait_for_close().await.expect("expected a stream error");
    ensure!(error.find("host-gone", ns::STREAM_ERRORS).is_some(), "{error:?}");
    let response = block_in_place(|| stream_response(addresses.c2s, OTHER))?;
    ensure!(response.contains("host-unknown"), "{response}");
    // Messages to the disabled host bounce.
    let to = format!("carol@{OTHER}");
    alice
        .send(format!(
            "<message to='{to}' id='m' type='chat'><body>x</body></message>"
        ))
        .await;
    let bounced = alice.message().await;
    ensure!(bounced.get("type") == Some("error"), "{bounced:?}");
    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        owner.get(&format!("/accounts?host={OTHER}")).says(200, "carol@");
        ensure!(
            fixture.hearth(&["host", "list"])?.contains("disabled"),
            "the CLI must list the host as disabled"
        );
        owner
            .post("/", &format!("/hosts/{DOMAIN}/disable"), &[("confirm", "yes")])
            .says(422, "is the only enabled host");
        owner.post("/", &format!("{page}/enable"), &[]).confirms(
            "/hosts",
            "The host was enabled. It will be available on all nodes within seconds.",
        );
        eventually(|| Ok(!stream_response(addresses.c2s, OTHER)?.contains("host-unknown")))
    })?;
    // Once re-enabled, the host works as before.
    let mut carol = client(addresses.c2s_tls, &to).await;
    carol.send_initial_presence().await;
    alice
        .send(format!(
            "<message to='{to}' id='n' type='chat'><body>again</body></message>"
        ))
        .await;
    let message = carol.message().await;
    ensure!(message.get("id") == Some("n"), "{message:?}");

    block_in_place(|| {
        let mut owner = fixture.logged_in("owner");
        for typed in ["", DOMAIN, "other"] {
            owner
                .post("/", &format!("{page}/delete"), &[("domain", typed)])
                .says(422, &format!("Type {OTHER} to confirm."));
        }
        owner
            .post("/", &format!("{page}/delete"), &[("domain", OTHER)])
            .confirms("/hosts", "The host was deleted, along with its accounts and groups.");
        owner.get(&page).says(404, "This server has no host other.test");
        let record = owner.get("/audit?act=host.delete");
        record.says(200, "done: 2 accounts and 0 groups deleted");
        ensure!(
            record.body.matches("<code>host.delete</code>").count() == 1,
            "{}",
            record.body
        );
        owner
            .post("/", &format!("/hosts/{DOMAIN}/delete"), &[("domain", DOMAIN)])
            .says(422, "is the only enabled host");
        Ok(())
    })?;
    let error = carol.wait_for_close().await.expect("expected a stream error");
    ensure!(error.find("host-gone", ns::STREAM_ERRORS).is_some(), "{error:?}");
    // The domain can be added again, without the old accounts.
    block_in_place(|| {
        fixture.hearth(&["host", "add", OTHER])?;
        let list = fixture.hearth(&["account", "list", "--host", OTHER])?;
        ensure!(!list.contains("carol"), "{list}");
        let new = [("name", "carol"), ("host", OTHER), ("password", PASSWORD)];
        fixture.logged_in("owner").post("/", "/accounts/new", &new);
        eventually(|| Ok(!stream_response(addresses.c2s, OTHER)?.contains("host-unknown")))
    })?;
    // This is a new account that reuses the JID.
    let _carol = client(addresses.c2s_tls, &to).await;
    block_in_place(|| {
        let rejected = fixture.hearth(&["host", "delete", OTHER, "--confirm", DOMAIN]);
        ensure!(rejected.is_err(), "{rejected:?}");
        fixture.hearth(&["host", "disable", OTHER])?;
        fixture.hearth(&["host", "enable", OTHER])?;
        let output = fixture.hearth(&["host", "delete", OTHER, "--confirm", OTHER])?;
        ensure!(output.contains("deleted, with 1 account and 0 groups"), "{output}");
        Ok(())
    })
}

#[test]
fn host_holding_all_owners_cannot_be_deleted() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    owner
        .post("/", &format!("/hosts/{DOMAIN}/delete"), &[("domain", DOMAIN)])
        .says(422, "All owners have their accounts on localhost");
    owner.get("/hosts").says(200, DOMAIN);
    // An administrator on a disabled host can still log in to the console to re-enable it.
    owner
        .post("/", &format!("/hosts/{DOMAIN}/disable"), &[("confirm", "yes")])
        .confirms(
            "/hosts",
            "The host was disabled. Its sessions will be closed on all nodes within seconds.",
        );
    fixture
        .logged_in("owner")
        .post("/", &format!("/hosts/{DOMAIN}/enable"), &[])
        .confirms(
            "/hosts",
            "The host was enabled. It will be available on all nodes within seconds.",
        );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disabling_host_applies_to_all_nodes() -> Result<()> {
    let fleet = Fleet::with_count(2).await?;
    let carol = format!("carol@{OTHER}");
    block_in_place(|| {
        let home = fleet.nodes[0].home();
        home.hearth(&["host", "add", OTHER], "")?;
        let line = json!({ "jid": carol, "password": PASSWORD }).to_string();
        home.hearth(&["account", "import"], &line)?;
        let owner = format!("owner@{DOMAIN}");
        let token = home.hearth(&["token", "add", "fleet", "--owner", &owner, "--role", "owner"], "")?;
        let api_client = ApiClient::new(fleet.nodes[0].addresses().admin.unwrap(), token.trim());
        api_client.put("/cluster", &json!({ "enabled": true }));
        for index in 0..2 {
            until(&mut fleet.logged_in(index), "/cluster", "one of 2 members", TIMEOUT)?;
        }
        let on_peer = fleet.nodes[1].addresses().c2s;
        eventually(|| Ok(!stream_response(on_peer, OTHER)?.contains("host-unknown")))
    })?;
    let mut on_peer = client(fleet.nodes[1].addresses().c2s_tls, &carol).await;
    block_in_place(|| disable(&mut fleet.logged_in(0)));
    let error = on_peer.wait_for_close().await.expect("expected a stream error");
    ensure!(error.find("host-gone", ns::STREAM_ERRORS).is_some(), "{error:?}");
    let response = block_in_place(|| stream_response(fleet.nodes[1].addresses().c2s, OTHER))?;
    ensure!(response.contains("host-unknown"), "{response}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn host_statistics_are_shown_and_exported() -> Result<()> {
    let database = databases::fresh(Kind::Sqlite).await?;
    let fixture = Fixture::from_home(home()?.with("HEARTH_DATABASE__URL", database.url()), None)?;
    let day = UNIX_EPOCH.elapsed()?.as_secs() / 86_400 - 60;
    let two_months_ago = format!("INSERT INTO host_statistics SELECT id, {day}, 431, 7, 912, 55 FROM hosts");
    database.execute(&two_months_ago).await?;
    let mut reader = fixture.logged_in("reader");
    let page = reader.get("/statistics?days=90");
    page.says(200, "Active users").says(200, "\t431");
    ensure!(!reader.get("/statistics?days=30").body.contains("\t431"));
    let file = reader.get("/statistics/export?days=90");
    file.says(200, "day,active_accounts,new_accounts,messages,sessions\r\n")
        .says(200, ",431,7,912,55\r\n");
    assert_eq!(file.header("content-type"), "text/csv; charset=utf-8");
    Ok(())
}
