//! `hearth cluster`

use api::{Cache, CacheList, Cluster, Node, NodeList, Refused, SlowCause};
use clap::Subcommand;
use ops::OpsError;
use serde_json::{Value, json};

use super::{
    AdminBackend, Failure, Output,
    backend::{delete, get, post, put},
    output::or_dash,
};

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show whether clustering is on, and the state of this server.
    Status,
    /// Enable clustering for all servers that share the database, and wait until this one has joined.
    Enable,
    /// Disable clustering for all servers that share the database, and wait until this one has left.
    Disable,
    /// List the servers that share the database.
    Nodes,
    /// List this server's statistics of the clustered caches.
    Caches,
    /// Make a server hand over its sessions and stop.
    Drain {
        /// Number or name of the server, as in `cluster nodes`.
        node: String,
    },
    /// Make a server hand over its sessions and restart.
    Restart {
        /// Number or name of the server, as in `cluster nodes`.
        node: String,
    },
    /// Remove a failed server that will not come back from the list.
    Remove {
        /// Number or name of the server, as in `cluster nodes`.
        node: String,
    },
}

pub(crate) async fn run(command: ClusterCommand, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    match command {
        ClusterCommand::Status => backend.print(get(&["cluster"]), output, text).await,
        ClusterCommand::Enable => switch(true, backend, output).await,
        ClusterCommand::Disable => switch(false, backend, output).await,
        ClusterCommand::Nodes => {
            let list: NodeList = backend.send(get(&["cluster", "nodes"])).await?;
            let headings = [
                "NODE", "NAME", "ADDRESS", "VERSION", "STATE", "SENIOR", "SESSIONS", "JOINED",
            ];
            output.table(&list.nodes, headings, node_row);
            let cluster: Cluster = backend.send(get(&["cluster"])).await?;
            if !output.is_json {
                output.list(&cluster.refused, refused);
            }
            Ok(())
        }
        ClusterCommand::Caches => caches(backend, output).await,
        ClusterCommand::Drain { node } => {
            let request = post(&["cluster", "nodes", &node, "drain"], Value::Null);
            let line = |node: &Node| format!("{} (node {}) is draining", node.name, node.id);
            backend.print(request, output, line).await
        }
        ClusterCommand::Restart { node } => {
            let request = post(&["cluster", "nodes", &node, "restart"], Value::Null);
            let line = |node: &Node| format!("{} (node {}) restarts", node.name, node.id);
            backend.print(request, output, line).await
        }
        ClusterCommand::Remove { node } => {
            let line = |_: &()| format!("{node} removed");
            backend.print(delete(&["cluster", "nodes", &node]), output, line).await
        }
    }
}

async fn switch(is_on: bool, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    let request = put(&["cluster"], json!({ "enabled": is_on }));
    let cluster: Cluster = backend.send(request).await?;
    if let Some(why) = cluster.pending {
        return Err(Failure::Operation(why));
    }
    output.one(&cluster, text);
    Ok(())
}

/// Lists the caches as the running server sees them.
async fn caches(backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    let cluster: Cluster = backend.send(get(&["cluster"])).await?;
    let Some(node) = cluster.node else {
        return Err(Failure::Operation(OpsError::NoServer.to_string()));
    };
    let node = node.to_string();
    let list: CacheList = backend.send(get(&["cluster", "nodes", &node, "caches"])).await?;
    let headings = ["CACHE", "ENTRIES", "BYTES", "MAX BYTES", "HITS", "MISSES", "EVICTIONS"];
    output.table(&list.caches, headings, cache_row);
    Ok(())
}

fn text(cluster: &Cluster) -> String {
    let mut lines = vec![format!("clustering   {}", if cluster.enabled { "on" } else { "off" })];
    lines.push(format!("this server  {}", node_status(cluster)));
    lines.extend(cluster.senior.map(|senior| format!("senior       node {senior}")));
    lines.push(format!("members      {} of {}", cluster.members, servers(cluster)));
    lines.push(format!("database     {}", cluster.database));
    let reason = cluster.reason.as_ref();
    lines.extend(reason.map(|why| format!("cannot be enabled: {why}")));
    lines.extend(cluster.problem.as_ref().map(|why| format!("problem: {why}")));
    lines.extend(cluster.refused.iter().map(refused));
    lines.join("\n")
}

fn refused(server: &Refused) -> String {
    format!(
        "refused: a server at {} that is not in this database, last at {}; it may use a copy",
        server.address, server.at
    )
}

fn node_status(cluster: &Cluster) -> String {
    let Some(state) = cluster.state else {
        return "does not run".to_owned();
    };
    let node = cluster.node.map(|node| format!(", node {node}")).unwrap_or_default();
    let group = cluster.group.as_ref().map(|group| format!(", group {group}"));
    format!("{state}{node}{}", group.unwrap_or_default())
}

fn servers(cluster: &Cluster) -> String {
    match cluster.servers {
        Some(1) => "1 server that shares the database".to_owned(),
        Some(servers) => format!("{servers} servers that share the database"),
        None => "an unknown number of servers: the database does not answer".to_owned(),
    }
}

fn node_row(node: &Node) -> [String; 8] {
    [
        node.id.to_string(),
        node.name.clone(),
        or_dash(node.addresses.first()),
        node.version.clone(),
        match node.slow.as_ref().map(|slow| slow.waits_for) {
            Some(SlowCause::Processor) => format!("{}, slow (processor)", node.state),
            Some(SlowCause::Database) => format!("{}, slow (database)", node.state),
            None => node.state.to_string(),
        },
        if node.senior { "yes" } else { "no" }.to_owned(),
        or_dash(node.sessions),
        or_dash(node.joined_at),
    ]
}

fn cache_row(cache: &Cache) -> [String; 7] {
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
