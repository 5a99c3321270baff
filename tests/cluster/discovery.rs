//! Checks that nodes form a cluster with each peer discovery method.

use std::{
    io::Write as _,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::net::UdpSocket;

use crate::{
    fleet::Fleet,
    net::Peer::{Clients, Server},
    user::all_exchange_messages,
};

const NODES: usize = 3;
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// DNS name that resolves to the IP addresses of all nodes.
const SERVICE: &str = "hearth.chat.test";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_discover_peers_by_multicast() -> Result<()> {
    let fleet = Fleet::prepare_on_network(NODES)?;
    expect_cluster(fleet, &[("DISCOVERY", "multicast")]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_discover_peers_from_static_list() -> Result<()> {
    let fleet = Fleet::prepare_on_network(NODES)?;
    let address_of = |number| Ok(fleet.net()?.address(Server(number)).to_string());
    let addresses = (1..=NODES).map(address_of).collect::<Result<Vec<_>>>()?.join(",");
    expect_cluster(fleet, &[("DISCOVERY", "static"), ("DISCOVERY__STATIC", &addresses)]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_discover_peers_by_dns() -> Result<()> {
    let fleet = Fleet::prepare_on_network(NODES)?;
    let net = fleet.net()?;
    let addresses = (1..=NODES).map(|number| net.address(Server(number))).collect();
    let local_ip = IpAddr::from(net.address(Clients));
    let socket = UdpSocket::bind(SocketAddr::new(local_ip, 53)).await?;
    let mut configuration = tempfile::NamedTempFile::new()?;
    writeln!(configuration, "nameserver {local_ip}")?;
    for number in 1..=NODES {
        net.set_resolv_conf(number, configuration.path())?;
    }
    tokio::spawn(serve_dns(socket, addresses));
    expect_cluster(fleet, &[("DISCOVERY", "dns"), ("DISCOVERY__DNS", SERVICE)]).await
}

/// Starts the nodes with clustering enabled and the given `cluster.*` properties, and asserts that they form a single
/// cluster.
async fn expect_cluster(mut fleet: Fleet, properties: &[(&str, &str)]) -> Result<()> {
    for number in 1..=NODES {
        for (name, value) in [("ENABLED", "true")].iter().chain(properties) {
            fleet.set(number, &format!("HEARTH_PROPERTIES__CLUSTER__{name}"), value)?;
        }
    }
    let start_time = Instant::now();
    fleet.start_all()?;
    let started = start_time.elapsed();
    fleet.wait_members(NODES, JOIN_TIMEOUT).await?;
    println!(
        "{properties:?}: all nodes serving after {started:.1?}, cluster formed after {:.1?}",
        start_time.elapsed()
    );
    let names = ["romeo", "juliet", "nurse"];
    fleet.add_accounts(&names)?;
    let mut users = fleet.log_in_all(&names).await?;
    all_exchange_messages(&mut users).await?;
    fleet.finish()
}

/// Runs a minimal DNS server that resolves only `SERVICE`.
async fn serve_dns(socket: UdpSocket, addresses: Vec<Ipv4Addr>) -> Result<()> {
    let mut buffer = [0; 512];
    loop {
        let (length, from) = socket.recv_from(&mut buffer).await?;
        match dns_response(&buffer[..length], &addresses) {
            Ok(response) => _ = socket.send_to(&response, from).await?,
            Err(error) => eprintln!("invalid DNS query: {error:#}"),
        }
    }
}

/// Builds a DNS response (RFC 1035 §4.1) that echoes the question and, if it asks for `SERVICE`, adds A records.
fn dns_response(query: &[u8], addresses: &[Ipv4Addr]) -> Result<Vec<u8>> {
    const HEADER_BYTES: usize = 12;
    const TYPE_A: [u8; 2] = [0, 1];
    ensure!(query.len() > HEADER_BYTES, "truncated header");
    let mut name = Vec::new();
    let mut rest = &query[HEADER_BYTES..];
    loop {
        let (length, tail) = rest.split_first().context("truncated name")?;
        rest = tail;
        if *length == 0 {
            break;
        }
        let label = rest.split_off(..usize::from(*length)).context("truncated label")?;
        name.push(std::str::from_utf8(label)?.to_lowercase());
    }
    let (kind, rest) = rest.split_at_checked(4).context("missing query type")?;
    let is_known = name.join(".") == SERVICE && kind[..2] == TYPE_A;
    let addresses = if is_known { addresses } else { &[] };
    let question_section = &query[HEADER_BYTES..query.len() - rest.len()];

    let count = u8::try_from(addresses.len())?;
    // Header: the query's id, flags (response, authoritative), one question, `count` answers.
    let mut response = query[..2].to_vec();
    response.extend([0x84, 0, 0, 1, 0, count, 0, 0, 0, 0]);
    response.extend(question_section);
    for address in addresses {
        // Record: pointer to the name, type A, class IN, TTL 0, 4 bytes of data.
        response.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        response.extend(address.octets());
    }
    Ok(response)
}
