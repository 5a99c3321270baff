//! CLI and XMPP client helpers for a containerized cluster.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, anyhow, ensure};
use protocol::{Jid, ns};
use serde_json::Value;
use testkit::client::{Client, Connect, UnboundClient};
use testkit::sm_client::{SmClient, chat};

use crate::podman::{DOMAIN, Machine, eventually};

const PASSWORD: &str = "star-crossed";

/// Runs a `hearth` command in a container and parses its output as a JSON array.
pub(crate) fn list(machine: &Machine, container: &str, command: &str) -> Result<Vec<Value>> {
    let printed = machine.json(&format!("podman exec {container} hearth {command} --json"))?;
    Ok(serde_json::from_value(printed)?)
}

/// Waits until exactly three nodes are listed, all in `state`.
pub(crate) fn wait_for_three_nodes(machine: &Machine, container: &str, state: &str) -> Result<()> {
    eventually(|| {
        let nodes = list(machine, container, "cluster nodes")?;
        let is_complete = nodes.len() == 3 && nodes.iter().all(|node| node["state"] == state);
        ensure!(is_complete, "expected three nodes in state {state}: {nodes:?}");
        Ok(())
    })
}

/// Creates the `romeo` and `juliet` accounts.
pub(crate) fn add_accounts(machine: &Machine, container: &str) -> Result<()> {
    let add = format!("podman exec --interactive {container} hearth account add --password-stdin");
    let script = format!("for name in romeo juliet; do echo {PASSWORD} | {add} $name@{DOMAIN}; done");
    machine.sh(&script).map(drop)
}

/// Logs in and sends initial presence.
pub(crate) async fn go_online(address: SocketAddr, name: &str, resource: &str) -> Result<Client> {
    let unbound = log_in(address, &format!("{name}@{DOMAIN}").parse()?).await?;
    let bound = unbound.bind(resource).await;
    let mut client = bound.map_err(|rejection| anyhow!("{name} failed to bind: {}", rejection.to_xml()))?;
    client.send_initial_presence().await;
    Ok(client)
}

/// Sends a numbered message and checks that it arrives.
pub(crate) async fn expect_delivery(from: &mut Client, to: &mut SmClient, number: u32) -> Result<()> {
    from.send(chat(&to.jid, number)).await;
    let responses = from.receive_all().await;
    let error = responses.iter().find(|stanza| stanza.get("type") == Some("error"));
    ensure!(error.is_none(), "message {number} bounced: {error:?}");
    let received = to.bodies(1).await;
    ensure!(received == [number], "expected message {number}, got {received:?}");
    to.acknowledge().await;
    to.settle().await;
    Ok(())
}

/// Waits for the client's node to drain, then resumes the stream at `address`.
pub(crate) async fn resume_at(mut client: SmClient, address: SocketAddr) -> Result<SmClient> {
    let error = client.wait_for_close().await;
    ensure!(error.is_none(), "expected a clean drain, got {error:?}");
    let lost = client.drop_connection();
    let mut wire = log_in(address, &lost.jid.to_bare()).await?.wire;
    let reply = lost.request_resume_on(&mut wire).await;
    ensure!(reply.is("resumed", ns::STREAM_MANAGEMENT), "{}", reply.to_xml());
    Ok(lost.into_client(wire))
}

async fn log_in(address: SocketAddr, account: &Jid) -> Result<UnboundClient> {
    let login = Connect::DirectTls(address).log_in(account, PASSWORD).await;
    login
        .map_err(|rejection| anyhow!(rejection.to_xml()))
        .with_context(|| format!("{account} failed to log in"))
}
