//! Logs and records failures and recoveries of the other nodes that share the database.

use std::time::Duration;

use ops::cluster::{Clustering, FailedNode, HistoryRecorder};
use tokio_util::sync::CancellationToken;

/// Interval between polls of the node list.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Polls for failed nodes until `stop` is cancelled, logging changes and recording outages in `history`.
pub(crate) async fn watch_failed_nodes(clustering: Clustering, history: HistoryRecorder, stop: CancellationToken) {
    let mut failed_two_polls_ago = Vec::new();
    let mut failed_last_poll = Vec::new();
    let mut recorded_failures = Vec::new();
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let failed = clustering.summary().await.failed;
        difference(&failed, &failed_last_poll).for_each(log_failure);
        for node in difference(&failed_last_poll, &failed) {
            tracing::info!(
                server = node.name,
                "failed node has recovered or was removed from the node list"
            );
        }
        // After a database stall, every node appears unresponsive until its next heartbeat. Only record failures that
        // were also present two polls ago.
        let is_confirmed = |failure: &&FailedNode| {
            failed_two_polls_ago
                .iter()
                .any(|old: &FailedNode| old.node == failure.node)
        };
        let confirmed: Vec<FailedNode> = failed.iter().filter(is_confirmed).cloned().collect();
        if confirmed != recorded_failures {
            match stop.run_until_cancelled(history.record_outages(&confirmed)).await {
                Some(Ok(())) => recorded_failures = confirmed,
                Some(Err(error)) => tracing::debug!(%error, "failed to record an outage; retrying in 2 s"),
                None => {}
            }
        }
        failed_two_polls_ago = std::mem::replace(&mut failed_last_poll, failed);
    }
}

/// Returns the entries of `failures` whose node ID is not in `others`. A node gets a new ID when it restarts.
fn difference<'a>(failures: &'a [FailedNode], others: &'a [FailedNode]) -> impl Iterator<Item = &'a FailedNode> {
    let is_missing = move |failure: &&FailedNode| others.iter().all(|other| other.node != failure.node);
    failures.iter().filter(is_missing)
}

fn log_failure(node: &FailedNode) {
    match node.silent_since {
        Some(since) => tracing::warn!(
            server = node.name,
            since = %ops::format_timestamp(since),
            "node stopped sending heartbeats; its users are offline until they reconnect to another node"
        ),
        None => tracing::warn!(server = node.name, "node is fenced and is not serving clients"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed_nodes(nodes: &[u64]) -> Vec<FailedNode> {
        let failed_node = |node: &u64| FailedNode {
            node: *node,
            name: "chat2".to_owned(),
            link_name: "chat2".to_owned(),
            silent_since: None,
        };
        nodes.iter().map(failed_node).collect()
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
            let before = failed_nodes(before);
            let now = failed_nodes(now);
            let nodes: Vec<u64> = difference(&now, &before).map(|failure| failure.node).collect();
            assert_eq!(nodes, expected);
        }
    }
}
