//! The `hearth cluster` commands.

use clap::Args;
use ops::{
    OpsError, Printout,
    cluster::{CacheInfo, ListCaches, ListNodes, Node, SetClustering, ShowCluster, SlowCause},
    format_timestamp, or_dash, yes_or_no,
};

use crate::{Client, Commands, Failure, tree::CustomCommand};

pub(crate) fn declare(commands: &mut Commands) {
    commands.add_custom::<Enable>();
    commands.add_custom::<Disable>();
    commands.add_custom::<Nodes>();
    commands.add_custom::<Caches>();
}

/// Enable clustering on all nodes that share the database, and wait for this node to join.
#[derive(Debug, Args)]
pub(crate) struct Enable {}

impl CustomCommand for Enable {
    const COMMAND: &str = "cluster.enable";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        set_clustering(true, client).await
    }
}

/// Disable clustering on all nodes that share the database, and wait for this node to leave.
#[derive(Debug, Args)]
pub(crate) struct Disable {}

impl CustomCommand for Disable {
    const COMMAND: &str = "cluster.disable";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        set_clustering(false, client).await
    }
}

async fn set_clustering(enabled: bool, client: &mut Client) -> Result<(), Failure> {
    let cluster = client.call(&SetClustering { enabled }).await?;
    match &cluster.pending {
        Some(reason) => Err(Failure::Operation(reason.to_string())),
        None => client.output.print(&cluster, cluster.printout()),
    }
}

/// List the nodes that share the database.
#[derive(Debug, Args)]
pub(crate) struct Nodes {}

impl CustomCommand for Nodes {
    const COMMAND: &str = "cluster.nodes";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let list = client.call(&ListNodes {}).await?;
        let cluster = client.call(&ShowCluster {}).await?;
        let headings = [
            "NODE", "NAME", "ADDRESS", "VERSION", "STATE", "LEADER", "SESSIONS", "JOINED",
        ];
        let mut table = Printout::table(&list.nodes, headings, node_row);
        table.text.extend(
            cluster
                .rejected_nodes
                .iter()
                .map(|node| format!("\n{}", node.summary())),
        );
        client.output.print(&(), table)
    }
}

fn node_row(node: &Node) -> [String; 8] {
    [
        node.id.to_string(),
        node.name.clone(),
        or_dash(node.addresses.first()),
        node.version.clone(),
        match node.slow.as_ref().map(|slow| slow.bottleneck) {
            Some(SlowCause::Cpu) => format!("{}, slow (CPU)", node.state),
            Some(SlowCause::Database) => format!("{}, slow (database)", node.state),
            None => node.state.to_string(),
        },
        yes_or_no(node.is_leader),
        or_dash(node.sessions),
        or_dash(node.joined_at.map(format_timestamp)),
    ]
}

/// Show this node's statistics for the clustered caches.
#[derive(Debug, Args)]
pub(crate) struct Caches {}

impl CustomCommand for Caches {
    const COMMAND: &str = "cluster.caches";

    async fn run(self, client: &mut Client) -> Result<(), Failure> {
        let cluster = client.call(&ShowCluster {}).await?;
        let Some(node) = cluster.node else {
            return Err(Failure::Operation(OpsError::NotRunning.to_string()));
        };
        let list = client.call(&ListCaches { node }).await?;
        let headings = ["CACHE", "ENTRIES", "BYTES", "MAX BYTES", "HITS", "MISSES", "EVICTIONS"];
        let mut table = Printout::table(&list.caches, headings, cache_row);
        if cluster.members > 1 {
            table.note = cluster
                .name
                .map(|name| format!("showing statistics for node {name} only"));
        }
        client.output.print(&(), table)
    }
}

fn cache_row(cache: &CacheInfo) -> [String; 7] {
    [
        cache.name.clone(),
        cache.entries.to_string(),
        cache.bytes.to_string(),
        or_dash(cache.max_bytes),
        cache.hits.to_string(),
        cache.misses.to_string(),
        cache.evictions.to_string(),
    ]
}
