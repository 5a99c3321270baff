//! Starts a cluster. The nodes are assembled as in the binary, but without administration and scheduled jobs.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result};
use assembly::{C2sConfig, Node, PendingNode, Platform, Server, ServerParts};
use base::settings::{CurrentProperties, Value, Values};
use cluster::{MemberStatus, link::LinkSettings};
use tempfile::TempDir;
use testkit::server::{HOST, tls};
use transport::{ConnectionLimiter, ConnectionLimits, Listener, ListenerSettings};

use crate::world::World;

pub(crate) const COUNT: u16 = 3;

/// Starts the nodes one by one, so that node 1 becomes the leader.
pub(crate) fn start(world: &mut World) -> Result<Vec<(Server, Node)>> {
    let mut nodes = Vec::new();
    for number in 1..=COUNT {
        let url = world.database.listen(number)?;
        let platform = world.platform.clone();
        nodes.push(world.complete(start_node(&platform, number, &url))?);

        let is_member = |node: &Node| {
            let status = node.cluster.status();
            status.member_status == MemberStatus::Member
                && status.members.len() == usize::from(number)
                && node.cluster.fence().is_open()
        };
        world
            .wait_for(|_| nodes.iter().all(|(_, node)| is_member(node)).then_some(()))
            .with_context(|| format!("node {number} did not join"))?;
    }
    Ok(nodes)
}

pub(crate) fn client_address(node: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, 5220 + node).into()
}

async fn start_node(platform: &Platform, number: u16, database_url: &str) -> Result<(Server, Node)> {
    let properties = CurrentProperties::default();
    properties.replace(Values(
        [
            ("cluster.enabled", Value::Bool(true)),
            ("c2s.tls_required", Value::Bool(false)),
            ("sasl.scram_iterations", Value::Int(4096)),
            // In virtual time, clients are infinitely fast.
            ("c2s.bytes_per_second", Value::Int(0)),
            ("muc.user_rate_per_second", Value::Int(1_000)),
            ("muc.room_rate_per_second", Value::Int(100_000)),
        ]
        .into(),
    ));

    let storage = platform.open_storage(&storage::Options::new(database_url)).await?;
    let hosts = storage.hosts().seed(&[HOST]).await?;
    let authenticator = platform.authenticator(&storage, properties.read(), None).await?;
    let parts = ServerParts {
        router: properties.read(),
        features: properties.live(),
        rooms: Some(properties.live()),
        clients: Some(C2sConfig {
            tls: tls(&TempDir::new()?, &[HOST.to_owned()]),
            settings: properties.live(),
        }),
        components: Some(properties.live()),
        properties: Some(properties.clone()),
        ..ServerParts::default()
    };
    let server = Server::assemble(storage, hosts, authenticator, parts).await?;

    let link_port = 5700 + number;
    let options = cluster::Options {
        node_key: format!("key{number}"),
        name: format!("node{number}"),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        links: LinkSettings {
            ports: link_port..=link_port,
            ..LinkSettings::default()
        },
        local_address: Ipv4Addr::LOCALHOST.into(),
        advertise: Some(format!("127.0.0.1:{link_port}")),
        secret: None,
    };
    let node = PendingNode::new(&server, &properties).start(platform, options).await?;
    node.spawn_routing_tasks();

    let limiter = ConnectionLimiter::new(ConnectionLimits::default());
    let listener = Listener::bind(client_address(number), ListenerSettings::default(), limiter)?;
    node.serve_clients(vec![listener], Vec::new());
    Ok((server, node))
}
