//! Logs and records failures and recoveries of the other nodes that share the database.

use std::time::Duration;

use ops::cluster::{Clustering, FailedServer, History};
use tokio_util::sync::CancellationToken;

/// Interval between polls of the node list.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Polls for failed nodes until `stop` is cancelled, logging changes and recording outages in `history`.
pub(crate) async fn watch_failed_servers(clustering: Clustering, history: History, stop: CancellationToken) {
    let (mut earlier, mut known, mut recorded) = (Vec::new(), Vec::new(), Vec::new());
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        let failed = clustering.summary().await.failed;
        missing(&failed, &known).for_each(log_failure);
        for server in missing(&known, &failed) {
            tracing::info!(
                server = server.name,
                "failed node has recovered or was removed from the node list"
            );
        }
        // After a database stall, every node appears unresponsive until its next heartbeat. Only record failures that
        // were also present two polls ago.
        let is_lasting = |server: &&FailedServer| earlier.iter().any(|it: &FailedServer| it.node == server.node);
        let lasting: Vec<FailedServer> = failed.iter().filter(is_lasting).cloned().collect();
        if lasting != recorded {
            match stop.run_until_cancelled(history.record_outages(&lasting)).await {
                Some(Ok(())) => recorded = lasting,
                Some(Err(error)) => tracing::debug!(%error, "failed to record an outage; retrying in 2 s"),
                None => {}
            }
        }
        earlier = std::mem::replace(&mut known, failed);
    }
}

/// Returns the entries of `servers` whose node ID is not in `others`. A node gets a new ID when it restarts.
fn missing<'a>(servers: &'a [FailedServer], others: &'a [FailedServer]) -> impl Iterator<Item = &'a FailedServer> {
    let is_missing = move |server: &&FailedServer| others.iter().all(|other| other.node != server.node);
    servers.iter().filter(is_missing)
}

fn log_failure(server: &FailedServer) {
    match server.silent_since {
        Some(since) => tracing::warn!(
            server = server.name,
            since = %ops::time_text(since),
            "node stopped sending heartbeats; its users are offline until they reconnect to another node"
        ),
        None => tracing::warn!(
            server = server.name,
            "node is partitioned from the cluster and is not serving clients"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(nodes: &[u64]) -> Vec<FailedServer> {
        let server = |node: &u64| FailedServer {
            node: *node,
            name: "chat2".to_owned(),
            link_name: "chat2".to_owned(),
            silent_since: None,
        };
        nodes.iter().map(server).collect()
    }

    #[test]
    fn every_failure_is_logged_once_even_of_one_server() {
        for (before, now, expected) in [
            (&[][..], &[3][..], &[3][..]),
            (&[3], &[3], &[]),
            (&[3], &[3, 4], &[4]),
            (&[3], &[7], &[7]),
            (&[3], &[], &[]),
        ] {
            let (before, now) = (servers(before), servers(now));
            let nodes: Vec<u64> = missing(&now, &before).map(|server| server.node).collect();
            assert_eq!(nodes, expected);
        }
    }
}
