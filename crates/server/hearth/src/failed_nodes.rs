//! Logs and records failures and recoveries of the other nodes that share the database.

use std::time::Duration;

use ops::cluster::{Clustering, FailedNode, History};
use tokio_util::sync::CancellationToken;

/// Interval between polls of the node list.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Polls for failed nodes until `stop` is cancelled, logging changes and recording outages in `history`.
pub(crate) async fn watch_failed_nodes(clustering: Clustering, history: History, stop: CancellationToken) {
    let mut earlier = Vec::new();
    let mut known = Vec::new();
    let mut recorded = Vec::new();
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let failed = clustering.summary().await.failed;
        difference(&failed, &known).for_each(log_failure);
        for node in difference(&known, &failed) {
            tracing::info!(
                server = node.name,
                "failed node has recovered or was removed from the node list"
            );
        }
        // After a database stall, every node appears unresponsive until its next heartbeat. Only record failures that
        // were also present two polls ago.
        let is_confirmed = |failure: &&FailedNode| earlier.iter().any(|old: &FailedNode| old.node == failure.node);
        let confirmed: Vec<FailedNode> = failed.iter().filter(is_confirmed).cloned().collect();
        if confirmed != recorded {
            match stop.run_until_cancelled(history.record_outages(&confirmed)).await {
                Some(Ok(())) => recorded = confirmed,
                Some(Err(error)) => tracing::debug!(%error, "failed to record an outage; retrying in 2 s"),
                None => {}
            }
        }
        earlier = std::mem::replace(&mut known, failed);
    }
}

/// Returns the entries of `servers` whose node ID is not in `others`. A node gets a new ID when it restarts.
fn difference<'a>(servers: &'a [FailedNode], others: &'a [FailedNode]) -> impl Iterator<Item = &'a FailedNode> {
    let is_missing = move |server: &&FailedNode| others.iter().all(|other| other.node != server.node);
    servers.iter().filter(is_missing)
}

fn log_failure(node: &FailedNode) {
    match node.silent_since {
        Some(since) => tracing::warn!(
            server = node.name,
            since = %ops::time_text(since),
            "node stopped sending heartbeats; its users are offline until they reconnect to another node"
        ),
        None => tracing::warn!(server = node.name, "node is fenced and is not serving clients"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(nodes: &[u64]) -> Vec<FailedNode> {
        let server = |node: &u64| FailedNode {
            node: *node,
            name: "chat2".to_owned(),
            link_name: "chat2".to_owned(),
            silent_since: None,
        };
        nodes.iter().map(server).collect()
    }

    #[test]
    fn each_failure_is_logged_once_per_node_id() {
        for (before, now, expected) in [
            (&[][..], &[3][..], &[3][..]),
            (&[3], &[3], &[]),
            (&[3], &[3, 4], &[4]),
            (&[3], &[7], &[7]),
            (&[3], &[], &[]),
        ] {
            let before = servers(before);
            let now = servers(now);
            let nodes: Vec<u64> = difference(&now, &before).map(|server| server.node).collect();
            assert_eq!(nodes, expected);
        }
    }
}
