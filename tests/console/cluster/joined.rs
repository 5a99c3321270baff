//! Three formerly standalone nodes are joined into a cluster as the manual describes. Everything that depends on the
//! encryption key must then work through every node.

use std::fs;

use anyhow::{Context as _, Result, anyhow, ensure};
use protocol::ns;
use serde_json::{Value, json};
use testkit::{
    client::{Client, Connect},
    databases::{self, Kind},
    tokens,
};
use tests::support::{
    monitoring::until,
    oidc::{CLIENT_ID, CLIENT_SECRET, Provider},
    ports,
    process::{DOMAIN, Home, Server},
    receiver::Receiver,
};

use super::key::{console, key_file, retired_keys, run, until_members, until_ready};
use crate::{browser::Browser, fixture::PASSWORD, sign_on::authorize};

const UPLOAD: &str = "urn:xmpp:http:upload:0";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn formerly_standalone_nodes_serve_all_features_after_joining() -> Result<()> {
    let database = databases::fresh(Kind::Postgres).await?;
    let remote_ports = [ports::reserve()?, ports::reserve()?, ports::reserve()?];
    let mut standalone = Vec::new();
    for number in 1..=3 {
        let home = federating(
            Home::in_cluster(number, "sqlite:data/hearth.db")?,
            &routes(&remote_ports),
        );
        standalone.push(home.with("HEARTH_PROPERTIES__BACKUP__INTERVAL_DAYS", "1").start()?);
    }
    standalone[0].home().add_account("alice", PASSWORD)?;
    let token = tokens::request_token(standalone[0].addresses().c2s_tls, "alice", PASSWORD).await?;
    let old_file = upload(&standalone[0], &standalone[0]).await?;
    let mut old_keys = Vec::new();
    for server in &standalone {
        run_all_jobs(server)?;
        old_keys.push(fs::read_to_string(key_file(server.home()))?);
    }

    let mut nodes = join(standalone, database.url())?;

    let receiver = Receiver::start(|_| Some((204, String::new())))?;
    let hook = Receiver::start(|_| Some((204, String::new())))?;
    run(
        nodes[1].home(),
        &format!(
            "webhook set messages --types message.sent --include-bodies --url {}",
            receiver.url
        ),
    )?;
    run(
        nodes[2].home(),
        &format!(
            "hook set uploads --actions upload --on-failure refuse --url {}",
            hook.url
        ),
    )?;
    let provider = configure_sso(&nodes)?;
    for (index, node) in nodes.iter().enumerate() {
        println!("checking n{}", index + 1);
        let next = &nodes[(index + 1) % nodes.len()];
        tokens::log_in(node.addresses().c2s_tls, "alice", &token).await?;
        sso_login(node, &provider)?;
        send_event(node, &receiver, &format!("event {index}")).await?;
        federate(node, next, index, remote_ports[index]).await?;
        let new_file = upload(node, next).await?;
        ensure!(hook.requests().len() == index + 1, "the node did not call the hook");
        let restored = back_up_and_restore(node)?;
        tokens::log_in(restored.addresses().c2s_tls, "alice", &token).await?;
        for file in [&old_file, &new_file] {
            web(node).get(file).says(200, "MEOW!");
            web(&restored).get(file).says(200, "MEOW!");
        }
        ensure!(fs::read_to_string(key_file(node.home()))? == old_keys[0]);
        ensure!(index == 0 || retired_keys(node.home())? == [old_keys[index].as_str()]);
    }

    // One node sends all webhooks. Make sure that it is one that had to fetch the key.
    nodes.remove(0).stop()?;
    send_event(&nodes[0], &receiver, "without n1").await
}

/// Without trusted certificates, servers authenticate by dialback (XEP-0220), whose secret is derived from the key.
fn federating(home: Home, routes: &str) -> Home {
    home.with("HEARTH_PROPERTIES__S2S__ROUTES", routes)
        .with("HEARTH_PROPERTIES__S2S__CERTIFICATES_REQUIRED", "false")
}

fn routes(remote_ports: &[u16]) -> String {
    let route = |(index, port)| format!("remote{index}.test=127.0.0.1:{port}");
    remote_ports.iter().enumerate().map(route).collect::<Vec<_>>().join(",")
}

/// Jobs first run at startup or 30 seconds later. The exception is the self-test, which would wait for five minutes.
fn run_all_jobs(server: &Server) -> Result<()> {
    run(server.home(), "property set archive.full_text true")?;
    run(server.home(), "self-test")?;
    until(|| run(server.home(), "backup status"))?;
    until(|| {
        let list: Value = serde_json::from_str(&run(server.home(), "job list --json")?)?;
        let jobs = list.as_array().context("no jobs")?;
        // A job with nothing to do may not record its run, so wait for a delayed one that does.
        let has_run = |job: &Value| job["name"] == "Add messages to the full-text index" && !job["last"].is_null();
        ensure!(jobs.iter().any(has_run), "{list}");
        Ok(())
    })
}

/// Moves n1's data to the shared database. n3, which has the wrong key, starts first and enables clustering.
fn join(standalone: Vec<Server>, database: &str) -> Result<Vec<Server>> {
    let mut homes = Vec::new();
    for server in standalone {
        homes.push(server.stop()?.0.without("HEARTH_PROPERTIES__BACKUP__INTERVAL_DAYS"));
    }
    run(&homes[0], "backup move.tar.gz")?;
    let homes: Vec<_> = homes
        .into_iter()
        .map(|home| home.with("HEARTH_DATABASE__URL", database))
        .collect();
    run(&homes[0], "restore move.tar.gz")?;

    let mut nodes = homes.into_iter().rev().map(Home::start).collect::<Result<Vec<_>>>()?;
    nodes.reverse();
    run(nodes[2].home(), "cluster enable")?;
    for node in &nodes {
        until_members(node, 3)?;
        until_ready(node)?;
    }
    Ok(nodes)
}

fn configure_sso(nodes: &[Server]) -> Result<Provider> {
    let callback = |node| format!("http://{}/sign-on/callback", console(node).address);
    let provider = Provider::start(&nodes.iter().map(callback).collect::<Vec<_>>())?;
    provider.set_user("ada", json!({ "groups": ["owners"] }))?;
    let home = nodes[0].home();
    run(home, "admin grant alice@localhost --role owner")?;
    let issuer = provider.issuer();
    let command = format!(
        "auth-backend set {DOMAIN} oidc issuer={issuer} client_id={CLIENT_ID} owners=owners --file client_secret=-"
    );
    home.hearth(&command.split(' ').collect::<Vec<_>>(), CLIENT_SECRET)?;
    Ok(provider)
}

fn sso_login(node: &Server, provider: &Provider) -> Result<()> {
    let mut browser = console(node);
    super::until(&mut browser, "/login", "/sign-on", crate::fixture::TIMEOUT)?;
    let callback = authorize(provider, &mut browser, "ada", "/")?;
    browser.get(&callback).redirects_to("/");
    browser.get("/").says(200, "ada@localhost");
    Ok(())
}

async fn send_event(node: &Server, receiver: &Receiver, text: &str) -> Result<()> {
    let mut alice = online(node, "alice@localhost").await?;
    alice
        .send(format!(
            "<message to='ada@localhost' type='chat'><body>{text}</body></message>"
        ))
        .await;
    until(|| {
        let events = receiver.events();
        ensure!(
            events.iter().any(|event| event.to_string().contains(text)),
            "{events:?}"
        );
        Ok(())
    })
}

/// Exchanges messages with a new remote server, which has `verifier` check the dialback key of `node`.
async fn federate(node: &Server, verifier: &Server, index: usize, port: u16) -> Result<()> {
    let remote = federating(Home::new()?, &format!("{DOMAIN}={}", verifier.addresses().s2s.unwrap()))
        .with("HEARTH_DOMAIN", &format!("remote{index}.test"))
        .with("HEARTH_S2S__LISTEN", &format!("127.0.0.1:{port}"))
        .start()?;
    let account = format!("romeo@remote{index}.test");
    remote
        .home()
        .hearth(&["account", "add", &account, "--password-stdin"], PASSWORD)?;

    let mut sender = online(node, "alice@localhost").await?;
    let mut recipient = online(&remote, &account).await?;
    for _ in 0..2 {
        let to = &recipient.jid;
        sender
            .send(format!("<message to='{to}' type='chat'><body>Hello</body></message>"))
            .await;
        recipient
            .receive(|stanza| stanza.find("body", ns::CLIENT).is_some())
            .await;
        std::mem::swap(&mut sender, &mut recipient);
    }
    Ok(())
}

/// Requests a slot from `signer` and uploads to `target`, as behind a load balancer. Returns the download path.
async fn upload(signer: &Server, target: &Server) -> Result<String> {
    let mut alice = online(signer, "alice@localhost").await?;
    let request = format!("<request xmlns='{UPLOAD}' filename='cat.jpg' size='5' content-type='image/jpeg'/>");
    let response = alice.send_iq("get", Some("upload.localhost"), &request).await;
    let slot = response.find("slot", UPLOAD).with_context(|| response.to_xml())?;
    let path = |name: &str| {
        let url = url::Url::parse(slot.find(name, UPLOAD).unwrap().get("url").unwrap()).unwrap();
        url[url::Position::BeforePath..].to_owned()
    };
    let put = web(target).send("PUT", &path("put"), &[("Content-Type", "image/jpeg")], "MEOW!");
    ensure!(put.status == 201, "{put:?}");
    Ok(path("get"))
}

/// Restores a backup of this node into an empty data directory, and starts a server there.
fn back_up_and_restore(node: &Server) -> Result<Server> {
    run(node.home(), "backup now")?;
    run(node.home(), "backup data/copy.tar.gz")?;
    let home = Home::new()?;
    home.hearth(
        &["restore", &node.home().data().join("copy.tar.gz").to_string_lossy()],
        "",
    )?;
    // The copy must not deliver events on the cluster's behalf.
    run(&home, "webhook remove messages")?;
    let server = home.start()?;
    run(server.home(), "health")?;
    Ok(server)
}

async fn online(server: &Server, account: &str) -> Result<Client> {
    let connect = Connect::DirectTls(server.addresses().c2s_tls);
    let stream = connect.log_in(&account.parse()?, PASSWORD).await;
    let stream = stream.map_err(|error| anyhow!("{error:?}"))?;
    stream.bind("desk").await.map_err(|error| anyhow!("{error:?}"))
}

fn web(server: &Server) -> Browser {
    Browser::new(server.addresses().http.unwrap())
}
