//! Checks whether this node can join its cluster.

use cluster::link::{LinkSettings, free_port};
use i18n::{StaticText, text};
use ops::cluster::{Cluster, NodeState};

use super::Finding;

const SUBJECT: StaticText = StaticText("cluster");

/// Reports a running node's cluster status, or otherwise checks that a cluster port is free. Returns `None` if
/// clustering is disabled.
pub(super) fn check(links: &LinkSettings, is_enabled: bool, running: Option<&Cluster>) -> Option<Finding> {
    match running {
        _ if !is_enabled => None,
        Some(status) => Some(member_status(status)),
        None => Some(check_port(links)),
    }
}

fn member_status(status: &Cluster) -> Finding {
    let message = match (status.state, &status.problem) {
        (Some(NodeState::Member), None) => {
            return Finding::ok(
                SUBJECT,
                text!(
                    "this node is a cluster member; members: {count}",
                    count = status.members
                ),
            );
        }
        (Some(state), Some(reason)) => text!("clustering is enabled, but this node is {state}: {reason}"),
        (Some(state), None) => text!("clustering is enabled, but this node is {state}"),
        (None, Some(reason)) => text!("clustering is enabled, but this node is not running: {reason}"),
        (None, None) => text!("clustering is enabled, but this node is not running"),
    };
    let advice = text!("check the state of the cluster nodes (`hearth cluster nodes`) and this node's log");
    Finding::error(SUBJECT, message, advice)
}

fn check_port(links: &LinkSettings) -> Finding {
    let ports = match (links.ports.start(), links.ports.end()) {
        (first, last) if first == last => first.to_string(),
        (first, last) => format!("{first}-{last}"),
    };
    match free_port(links) {
        Ok(port) => Finding::ok(SUBJECT, text!("port {port} of {ports} (cluster.ports) is free")),
        Err(error) => Finding::error(
            SUBJECT,
            text!("no port free in {ports} (cluster.ports): {error}"),
            text!("free one of these ports, or change cluster.ports or cluster.interfaces"),
        ),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::net::TcpListener;

    use super::*;
    use crate::Level;

    fn status(state: NodeState, problem: Option<&str>) -> Cluster {
        Cluster {
            enabled: true,
            state: Some(state),
            node: Some(1),
            cluster_id: None,
            leader: None,
            name: None,
            leader_name: None,
            members: 2,
            node_count: Some(2),
            database: "postgres".to_owned(),
            can_enable: true,
            reason: None,
            problem: problem.map(i18n::Text::untranslated),
            pending: None,
            vulnerable_until: None,
            rejected_nodes: Vec::new(),
        }
    }

    fn on_port(port: u16) -> LinkSettings {
        LinkSettings {
            ports: port..=port,
            interfaces: vec!["127.0.0.1".to_owned()],
            ..LinkSettings::default()
        }
    }

    #[test]
    fn port_in_use_is_error_only_with_clustering() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let links = on_port(listener.local_addr().unwrap().port());
        assert_eq!(check(&links, false, None), None);
        let finding = check(&links, true, None).unwrap();
        assert_eq!(finding.level, Level::Error);
        let message = finding.message.to_string();
        assert!(message.starts_with("no port free in "), "{message}");
        assert_eq!(check(&on_port(0), true, None).unwrap().level, Level::Ok);
    }

    #[test]
    fn running_node_reports_status_instead_of_checking_port() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let links = on_port(listener.local_addr().unwrap().port());
        for (status, level) in [
            (status(NodeState::Member, None), Level::Ok),
            (status(NodeState::Joining, None), Level::Error),
            (status(NodeState::Standalone, Some("no port free")), Level::Error),
            (status(NodeState::Member, Some("the database is away")), Level::Error),
        ] {
            let finding = check(&links, true, Some(&status)).unwrap();
            assert_eq!(finding.level, level, "{}", finding.message);
        }
    }
}
