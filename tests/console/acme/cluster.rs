//! ACME in a cluster: the leader orders the certificate, any node can serve the challenge, and all nodes use the
//! result.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tests::support::{
    ports,
    process::{DOMAIN, Server},
};

use super::{PAGE, enable_acme, pebble::Pebble, wait_for_new_certificate};
use crate::{
    browser::Browser,
    cluster::{Fleet, until},
    fixture::{PASSWORD, POLL_INTERVAL, TIMEOUT},
    test_ca::TestCa,
};

const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns whether `server` lists the node called `name` as the leader.
fn is_leader(server: &Server, name: &str) -> Result<bool> {
    let nodes: Value = serde_json::from_str(&server.home().hearth(&["cluster", "nodes", "--json"], "")?)?;
    let mut nodes = nodes.as_array().context("node list is not an array")?.iter();
    Ok(nodes.any(|node| node["name"] == name && node["senior"] == true))
}

/// Waits until a node serves the certificate with the given fingerprint.
fn wait_for_certificate(ca: &TestCa, server: &Server, fingerprint: &str) -> Result<()> {
    let start_time = Instant::now();
    while ca.served_fingerprint(server.addresses().c2s_tls, DOMAIN)? != fingerprint {
        ensure!(start_time.elapsed() < TIMEOUT, "{}", server.home().log());
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_orders_peer_serves_challenge_and_late_joiners_get_certificate() -> Result<()> {
    let ca = TestCa::new()?;
    let ports = [ports::reserve()?, ports::reserve()?];
    let root = ca.root().to_str().unwrap().to_owned();
    let with_trust = root.clone();
    let fleet = Fleet::with(2, move |number, home| {
        home.with("HEARTH_TLS__TRUST", &with_trust)
            .with("HEARTH_ACME__LISTEN", &format!("127.0.0.1:{}", ports[number - 1]))
    })
    .await?;
    fleet.nodes[0].home().hearth(&["cluster", "enable"], "")?;
    let mut owner = fleet.logged_in(0);
    until(&mut owner, "/cluster", "2 members", JOIN_TIMEOUT)?;
    let leader = usize::from(!is_leader(&fleet.nodes[0], "n1")?);

    // The CA can reach only the follower, which does not place the order.
    let pebble = Pebble::start(&ca, ports[1 - leader], json!({}))?;
    let before: Vec<String> = fleet
        .nodes
        .iter()
        .map(|server| ca.served_fingerprint(server.addresses().c2s_tls, DOMAIN))
        .collect::<Result<_>>()?;
    enable_acme(&mut owner, &pebble.directory());
    let fingerprint = wait_for_new_certificate(&ca, fleet.nodes[0].addresses().c2s_tls, DOMAIN, &before[0], TIMEOUT)?;
    wait_for_certificate(&ca, &fleet.nodes[1], &fingerprint)?;
    ensure!(
        pebble.issued()? == 1,
        "expected one order for the whole cluster: {}",
        pebble.log()?
    );
    let ordered: Vec<bool> = fleet
        .nodes
        .iter()
        .map(|server| server.home().log().contains("ordering a certificate"))
        .collect();
    ensure!(ordered[leader] && !ordered[1 - leader], "{ordered:?}");

    // A node that joins later also gets the certificate.
    let late = fleet.start_another(3, |home| home.with("HEARTH_TLS__TRUST", &root))?;
    wait_for_certificate(&ca, &late, &fingerprint)?;
    let mut late_console = Browser::new(late.addresses().admin.unwrap());
    late_console.log_in("owner", PASSWORD).redirects_to("/");
    late_console.get("/certificates").says(200, "ordered through ACME");
    late_console.get(PAGE).says(200, "acme.listen").says(200, "valid until");

    // A node that is down during a cluster-wide import picks the certificate up on restart.
    until(&mut owner, "/cluster", "3 members", JOIN_TIMEOUT)?;
    let (stopped, _) = late.stop()?;
    until(&mut owner, "/cluster", "2 members", JOIN_TIMEOUT)?;
    let issued = ca.issue(&[DOMAIN])?;
    let directory = tempfile::tempdir()?;
    let chain = directory.path().join("chain");
    let key = directory.path().join("key");
    std::fs::write(&chain, &issued.chain)?;
    std::fs::write(&key, &issued.key)?;
    let import = [
        "certificate",
        "import",
        "--all-nodes",
        "--chain",
        chain.to_str().unwrap(),
    ];
    let import = [&import[..], &["--key", key.to_str().unwrap()]].concat();
    fleet.nodes[0].home().hearth(&import, "")?;
    let fingerprint = ca.fingerprint(&issued.certificate)?;
    for server in &fleet.nodes {
        wait_for_certificate(&ca, server, &fingerprint)?;
    }
    let restarted = stopped.start()?;
    wait_for_certificate(&ca, &restarted, &fingerprint)?;
    owner.get(PAGE).says(200, "imported by an administrator");
    ensure!(pebble.issued()? == 1, "{}", pebble.log()?);
    Ok(())
}
