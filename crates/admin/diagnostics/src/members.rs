//! Collects health problems from peers.
//!
//! Each node polls its peers in the background, so console pages and metrics scrapes never block on a slow peer.

use std::{collections::HashMap, future::ready, sync::Arc, time::Duration};

use base::rpc::{Handlers, RpcError};
use cluster::{Cluster, NodeId, Targets};
use i18n::Text;
use ops::server::Finding;
use serde::{Deserialize, Serialize};

use crate::monitor::HealthMonitor;

/// Polling interval, which also serves as the request timeout.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Requests a node's current health problems.
#[derive(Serialize, Deserialize)]
struct GetProblems {
    /// Whether the node should also rerun its checks.
    recheck: bool,
}

base::rpc::requests! {
    "hearth.problems": GetProblems => Vec<Problem>;
}

/// A warning or error on one node.
///
/// This type is sent between nodes, so new fields must be appended and existing ones must not be reordered.
#[derive(Clone, Serialize, Deserialize)]
struct Problem {
    /// Name of the node that has the problem.
    node_name: String,
    /// Whether this is an error rather than a warning.
    is_serious: bool,
    subject: Text,
    message: Text,
    advice: Option<Text>,
}

/// Registers the RPC handler that reports this node's problems to its peers.
pub fn register(handlers: &Handlers, health: HealthMonitor) {
    handlers.register(move |_, GetProblems { recheck }| {
        if recheck {
            health.check_locally();
        }
        let problems = health
            .local_findings()
            .into_iter()
            .filter(|(_, finding)| finding.severity != "good");
        ready(Ok(problems
            .map(|(node, finding)| Problem::from_finding(&node, finding))
            .collect()))
    });
}

/// Polls peers for their problems and passes them to `health`. Never returns.
pub async fn collect(cluster: Arc<Cluster>, health: HealthMonitor) {
    let mut problems_by_peer: HashMap<NodeId, Vec<Problem>> = HashMap::new();
    loop {
        // Wait for the next poll, or until an administrator requests a recheck.
        let requested = tokio::time::timeout(POLL_INTERVAL, health.recheck_peers.notified());
        let request = GetProblems {
            recheck: requested.await.is_ok(),
        };
        let responses = cluster.call(Targets::Others, &request, Some(POLL_INTERVAL)).await;
        let problems = responses.into_iter().filter_map(|(node, response)| match response {
            Ok(problems) => Some((node, problems)),
            // Keep a slow peer's last known problems.
            Err(RpcError::Timeout) => problems_by_peer.remove_entry(&node),
            // The peer has left, or runs a version that does not support this request.
            Err(_) => None,
        });
        problems_by_peer = problems.collect();
        let mut peer_findings: Vec<_> = problems_by_peer
            .values()
            .flatten()
            .cloned()
            .map(Problem::into_finding)
            .collect();
        peer_findings.sort_by(|(one, _), (other, _)| one.cmp(other));
        health.set_peer_findings(peer_findings);
    }
}

impl Problem {
    fn from_finding(node_name: &str, finding: Finding) -> Self {
        Self {
            node_name: node_name.to_owned(),
            is_serious: finding.severity == "bad",
            subject: finding.subject,
            message: finding.message,
            advice: finding.advice,
        }
    }

    fn into_finding(self) -> (String, Finding) {
        let finding = Finding {
            severity: if self.is_serious { "bad" } else { "warn" },
            subject: self.subject,
            message: self.message,
            advice: self.advice,
        };
        (self.node_name, finding)
    }
}
