//! Tests the container image and both Compose files by running the commands in `containers.md`.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use protocol::Jid;
use serde_json::json;
use testkit::client::Client;
use testkit::sm_client::{SmClient, body, chat};
use tests::support::child;
use tests::support::markdown::repository;

use crate::container_clients::{add_accounts, expect_delivery, go_online, list, resume_at, wait_for_three_nodes};
use crate::podman::{DOMAIN, Guide, IMAGE, Machine, PUBLIC, eventually};
use crate::support::{artifact, block_on, debian_root};

/// Container names for the cluster's nodes.
const NODES: [&str; 3] = [
    "hearth-cluster-hearth1-1",
    "hearth-cluster-hearth2-1",
    "hearth-cluster-hearth3-1",
];
/// A curl command that acts as the operator's browser, keeping cookies and accepting the console's certificate.
const BROWSER: &str = "curl --silent --show-error --fail --insecure --location --cookie cookies --cookie-jar cookies";

#[test]
fn guide_produces_fault_tolerant_cluster() -> Result<()> {
    Machine::run(|machine| {
        let mut guide = Guide::load("containers.md")?;
        machine.sh(&guide.next("docker load")?)?;
        smoke_test_image(machine, &mut guide)?;
        start_ca(machine)?;
        run_standalone(machine, &mut guide)?;
        start_cluster(machine, &mut guide)?;
        block_on(chat_through_failures(machine))?;
        upgrade_cluster(machine, &mut guide)?;
        guide.finish()
    })
}

/// Uses the machine's real network, because the build downloads tools. Opens no ports.
#[test]
fn dockerfile_builds_release_image_from_source() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let debian = debian_root(&["build-essential", "ca-certificates"])?;
    let mut build = Command::new("unshare");
    build.args(["--mount", "sh"]).current_dir(directory.path());
    build.arg(repository("tests/package/stand_ins/build_from_source.sh"));
    child::run(build.args([repository(""), debian, artifact(".image.tar")?]), "").map(drop)
}

fn smoke_test_image(machine: &Machine, guide: &mut Guide) -> Result<()> {
    machine.sh(&guide.next("docker run")?)?;
    machine.wait_for("podman healthcheck run hearth")?;
    let log = machine.sh(&guide.next("docker logs")?)?;
    let mut words = log.split_whitespace();
    let link = words.find(|word| word.starts_with("https://localhost:9091/setup"));
    machine.sh(&format!("{BROWSER} '{}'", link.context(log.clone())?))?;
    machine.sh(&format!("{BROWSER} https://localhost:7443/chat"))?;
    machine.sh(&format!("{BROWSER} https://localhost:9091/manual/containers.html"))?;
    machine.sh(&guide.next("docker exec")?)?;

    let process = machine.sh("podman top hearth user,pid,comm")?;
    let process: Vec<_> = process.split_whitespace().skip(3).take(3).collect();
    ensure!(
        process == ["hearth", "1", "hearth"],
        "unexpected user, PID or command: {process:?}"
    );
    let files = machine.sh("podman export hearth | tar --list")?;
    let binaries: Vec<_> = files.lines().filter(|path| path.contains("bin/")).collect();
    ensure!(binaries == ["usr/bin/", "usr/bin/hearth"], "{binaries:?}");
    machine.sh("podman cp hearth:/etc/ssl/certs/ca-certificates.crt roots.pem
                openssl storeutl -noout -text -certs roots.pem | grep 'ISRG Root X1'")?;

    machine.sh("podman stop hearth; test $(podman inspect --format '{{.State.ExitCode}}' hearth) = 0")?;
    machine.sh(&guide.next("docker volume rm")?).map(drop)
}

/// Starts Pebble as a stand-in for Let's Encrypt in all containers, and writes its root certificate to `authority.pem`.
fn start_ca(machine: &mut Machine) -> Result<()> {
    machine.sh(&format!(
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=pebble -addext subjectAltName=IP:{PUBLIC} \
             -addext basicConstraints=CA:FALSE -keyout pebble.key -out pebble.pem"
    ))?;
    let settings = json!({ "pebble": {
        "listenAddress": format!("{PUBLIC}:14000"),
        "managementListenAddress": format!("{PUBLIC}:15000"),
        "certificate": "pebble.pem",
        "privateKey": "pebble.key",
        "httpPort": 80,
        "tlsPort": 443,
    }});
    fs::write(machine.path("pebble.json"), settings.to_string())?;
    machine.spawn("pebble", "PEBBLE_VA_NOSLEEP=1 exec pebble -config pebble.json")?;
    machine.wait_for(&format!("{BROWSER} https://{PUBLIC}:15000/roots/0 > authority.pem"))?;
    // Rebuild under the same tag so that the Compose files can be used unmodified.
    let containerfile = format!(
        "FROM {IMAGE}\nCOPY pebble.pem /\n\
         ENV HEARTH_TLS__TRUST=/pebble.pem HEARTH_PROPERTIES__ACME__DIRECTORY_URL=https://{PUBLIC}:14000/dir"
    );
    let docker = repository("docker");
    machine.sh(&format!(
        "mkdir context; cp pebble.pem context; echo '{containerfile}' > context/Containerfile
         podman build --format docker --tag {IMAGE} context
         cp {docker:?}/{{compose.yaml,compose.cluster.yaml,haproxy.cfg,postgres-init.sql}} ."
    ))?;
    Ok(())
}

fn run_standalone(machine: &Machine, guide: &mut Guide) -> Result<()> {
    const SERVER: &str = "hearth-hearth-1";
    expect_required_variable(machine, "compose.yaml", "HEARTH_ACME__AGREE_TO_TERMS")?;
    machine.sh(&guide.next("docker compose up")?)?;
    expect_public_ports(machine)?;
    machine.sh(&guide.next("acme status")?)?;
    log_in_to_console(machine)?;
    expect_no_relay(machine)?;
    machine.sh(&guide.next("calls setup")?)?;
    expect_relay(machine, SERVER, "61")?;
    machine.sh("docker compose exec hearth hearth calls setup --relay-ports 62000-62009")?;
    expect_relay(machine, SERVER, "62")?;

    machine.sh(&guide.next("hearth backup")?)?;
    add_accounts(machine, SERVER)?;
    machine.sh(&guide.next("restore")?)?;
    let accounts = list(machine, SERVER, "account list")?;
    ensure!(
        accounts.len() == 1,
        "expected only the administrator after the restore: {accounts:?}"
    );
    expect_public_ports(machine)?;
    machine.sh("docker compose down --volumes").map(drop)
}

fn start_cluster(machine: &Machine, guide: &mut Guide) -> Result<()> {
    expect_required_variable(machine, "compose.cluster.yaml", "POSTGRES_PASSWORD")?;
    expect_required_variable(machine, "compose.cluster.yaml", "HEARTH_SECRET_KEY")?;
    machine.sh(&guide.next("compose.cluster.yaml")?)?;
    let restarts = machine.sh("podman inspect --format '{{.RestartCount}}' $(podman ps --all --quiet) | sort -u")?;
    ensure!(
        restarts.trim() == "0",
        "nodes must wait for the database without restarting: {restarts}"
    );
    wait_for_three_nodes(machine, NODES[0], "alone")?;
    let administrators = list(machine, NODES[1], "admin list")?;
    ensure!(administrators.len() == 1, "{administrators:?}");
    let is_superuser = machine.sh(
        ". ./.env
         docker compose exec -T postgres psql postgres://hearth:$POSTGRES_PASSWORD@127.0.0.1/hearth -Atc 'SHOW is_superuser'",
    )?;
    ensure!(
        is_superuser.trim() == "off",
        "Hearth's database role is a superuser: {is_superuser}"
    );

    log_in_to_console(machine)?;
    submit(machine, "/cluster", "/cluster/switch", "--data to=on")?;
    wait_for_three_nodes(machine, NODES[0], "member")?;
    expect_no_relay(machine)?;
    machine.sh(&guide.next("cluster nodes")?)?;
    expect_relay(machine, NODES[2], "61")?;
    expect_public_ports(machine)
}

/// Checks that clients behind HAProxy recover when their node is killed, and when it is stopped gracefully.
async fn chat_through_failures(machine: &Machine) -> Result<()> {
    let balancer: SocketAddr = format!("{PUBLIC}:5223").parse()?;
    add_accounts(machine, NODES[0])?;
    let mut romeo = SmClient::enable(go_online(balancer, "romeo", "orchard").await?).await;
    let killed = node_of(machine, &romeo.jid)?;
    let mut juliet = go_online_elsewhere(machine, balancer, killed).await?;
    expect_delivery(&mut juliet, &mut romeo, 1).await?;

    machine.sh(&format!("podman kill {killed}"))?;
    romeo.wait_for_close().await;
    juliet.send(chat(&romeo.jid.to_bare(), 2)).await;
    let mut romeo = go_online(balancer, "romeo", "street").await?;
    romeo.receive(|stanza| body(stanza) == Some(2)).await;
    let mut romeo = SmClient::enable(romeo).await;
    expect_delivery(&mut juliet, &mut romeo, 3).await?;
    machine.sh("docker compose start")?;
    wait_for_three_nodes(machine, killed, "member")?;

    let stopped = node_of(machine, &romeo.jid)?;
    let mut juliet = go_online_elsewhere(machine, balancer, stopped).await?;
    machine.sh(&format!("podman stop {stopped} > stop.log 2>&1 &"))?;
    let mut romeo = resume_at(romeo, balancer).await?;
    let status = machine.sh(&format!("podman wait {stopped}"))?;
    ensure!(status.trim() == "0", "{stopped} exited with status {status}");
    expect_delivery(&mut juliet, &mut romeo, 4).await?;
    machine.sh("docker compose start")?;
    wait_for_three_nodes(machine, stopped, "member")
}

/// Logs Juliet in through HAProxy, retrying until she lands on a node other than `server`.
async fn go_online_elsewhere(machine: &Machine, balancer: SocketAddr, server: &str) -> Result<Client> {
    // Keep earlier attempts connected, because HAProxy prefers the node with the fewest connections.
    let mut others = Vec::new();
    while others.len() < 50 {
        let client = go_online(balancer, "juliet", &format!("apart-from-{server}-{}", others.len())).await?;
        if node_of(machine, &client.jid)? != server {
            return Ok(client);
        }
        others.push(client);
    }
    bail!("HAProxy routed every client to {server}")
}

/// Returns the container hosting this session, after checking that it sees the client's IP address rather than
/// HAProxy's.
fn node_of(machine: &Machine, client: &Jid) -> Result<&'static str> {
    for server in NODES {
        let sessions = list(machine, server, "session list").unwrap_or_default();
        if let Some(session) = sessions.iter().find(|session| session["jid"] == client.as_str()) {
            let address = session["address"].as_str().unwrap_or_default();
            ensure!(address.starts_with(PUBLIC), "{session}");
            return Ok(server);
        }
    }
    bail!("no node has a session for {client}")
}

fn upgrade_cluster(machine: &Machine, guide: &mut Guide) -> Result<()> {
    machine.sh(&format!(
        "podman tag {IMAGE} localhost/hearth:next
         cp .env first.env
         sed -i 's/^HEARTH_FIRST_ADMIN__PASSWORD=/&another/' .env
         echo IMAGE=localhost/hearth:next >> .env"
    ))?;
    machine.sh(&guide.next("--no-deps")?)?;
    let images = machine.sh("podman inspect --format '{{.ImageName}}' $(podman ps --quiet)")?;
    ensure!(images.matches("hearth:next").count() == 3, "{images}");
    wait_for_three_nodes(machine, NODES[0], "member")?;
    // Changing the variable must not have changed the original password.
    machine.sh("mv first.env .env")?;
    log_in_to_console(machine)
}

/// Checks that a Compose file has no default for `variable`.
fn expect_required_variable(machine: &Machine, file: &str, variable: &str) -> Result<()> {
    let checked = machine.sh(&format!(
        "printf '%s=x\\n' HEARTH_DOMAIN HEARTH_ACME__AGREE_TO_TERMS HEARTH_SECRET_KEY POSTGRES_PASSWORD > .env
         docker compose --file {file} config --quiet
         sed -i /{variable}/d .env
         if docker compose --file {file} config --quiet 2>&1; then exit 1; fi"
    ))?;
    ensure!(checked.contains(variable), "{checked}");
    Ok(())
}

/// Checks that each public port serves the CA-issued certificate and that the admin console is not exposed.
fn expect_public_ports(machine: &Machine) -> Result<()> {
    machine.wait_for(&format!(
        "curl --silent --show-error --fail --cacert authority.pem https://{DOMAIN}/chat"
    ))?;
    for (port, options) in [(5222, "-starttls xmpp"), (5223, ""), (5269, "-starttls xmpp-server")] {
        machine.wait_for(&format!(
            "openssl s_client -connect {DOMAIN}:{port} {options} -CAfile authority.pem -verify_return_error"
        ))?;
    }
    for port in 9090..=9093 {
        let connection = std::net::TcpStream::connect((PUBLIC, port));
        ensure!(connection.is_err(), "port {port} is publicly reachable");
    }
    Ok(())
}

/// Checks that the coturn container is running but not listening.
fn expect_no_relay(machine: &Machine) -> Result<()> {
    machine.sh("docker compose exec coturn test -s /etc/coturn/addresses")?;
    let listening = machine.sh("ss --listening --tcp --udp -nH sport = :3478")?;
    ensure!(listening.is_empty(), "{listening}");
    Ok(())
}

/// Waits until `hearth check` allocates UDP and TCP relays on ports starting with `port_prefix`, then checks that the file
/// transfer proxy is also available.
fn expect_relay(machine: &Machine, server: &str, port_prefix: &str) -> Result<()> {
    let printed = eventually(|| {
        let printed = machine.sh(&format!("podman exec {server} hearth check || true"))?;
        let relay = format!("allocated the relay {PUBLIC}:{port_prefix}");
        ensure!(printed.matches(&relay).count() == 2, "{printed}");
        Ok(printed)
    })?;
    ensure!(
        !printed.contains("XEP-0215") && !printed.contains("XEP-0065"),
        "{printed}"
    );
    std::net::TcpStream::connect((PUBLIC, 7777))?;
    Ok(())
}

/// Logs in as the first administrator, with the password in `.env`.
fn log_in_to_console(machine: &Machine) -> Result<()> {
    machine.sh("rm -f cookies")?;
    let password = "$(sed -n s/^HEARTH_FIRST_ADMIN__PASSWORD=//p .env)";
    let fields = format!("--data address=admin@{DOMAIN} --data password={password}");
    let page = submit(machine, "/login", "/login", &fields)?;
    ensure!(page.contains("/logout"), "not logged in: {page}");
    Ok(())
}

/// Loads a console page, submits its form with `fields` and returns the resulting page.
fn submit(machine: &Machine, page: &str, action: &str, fields: &str) -> Result<String> {
    const CONSOLE: &str = "https://localhost:9091";
    let page = machine.sh(&format!("{BROWSER} {CONSOLE}{page}"))?;
    let form = page.split_once(&format!("method=\"post\" action=\"{action}\""));
    let token = form.and_then(|(_, form)| form.split_once("name=\"csrf\" value=\"")?.1.split('"').next());
    let token = token.with_context(|| format!("no form for {action}: {page}"))?;
    machine.sh(&format!(
        "{BROWSER} --data-urlencode 'csrf={token}' {fields} {CONSOLE}{action}"
    ))
}
