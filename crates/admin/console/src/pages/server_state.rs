//! Formats a node's state consistently for the overview, cluster and node pages.

use jiff::Timestamp;
use ops::{
    OpsError,
    cluster::{Node, NodeState, SlowCause},
};

use crate::{
    fields::encode_segment,
    format,
    language::{t, t2, translate_message},
};

/// Returns the path of a node's page. Uses the name, because the node ID changes on every start.
pub(super) fn path(info: &Node) -> String {
    format!("/cluster/nodes/{}", encode_segment(&info.link_name))
}

/// Returns whether the node has stopped reporting its status.
pub(super) fn is_unresponsive(info: &Node) -> bool {
    info.state == NodeState::Silent
}

/// Returns the severity and label for a node's state.
///
/// The severity is a CSS class: `good`, `warn`, `bad` or `calm` (neutral). `is_clustered` indicates whether clustering
/// is enabled.
pub(super) fn describe(info: &Node, is_clustered: bool, now: Timestamp) -> (&'static str, String) {
    let (severity, state) = describe_membership(info, is_clustered, now);
    match (severity, info.slow.map(|slow| slow.bottleneck)) {
        ("good" | "calm", Some(SlowCause::Cpu)) => ("warn", t("slow: waiting for CPU").to_owned()),
        ("good" | "calm", Some(SlowCause::Database)) => ("warn", t("slow: waiting for the database").to_owned()),
        _ => (severity, state),
    }
}

fn describe_membership(info: &Node, is_clustered: bool, now: Timestamp) -> (&'static str, String) {
    match info.state {
        NodeState::Member if info.voter.is_some() => ("good", t("live").to_owned()),
        NodeState::Member => ("warn", t("not in any cluster known to this node").to_owned()),
        NodeState::Standalone if is_clustered => ("warn", t("not in the cluster").to_owned()),
        NodeState::Standalone => ("calm", t("standalone").to_owned()),
        NodeState::Joining => ("warn", t("joining").to_owned()),
        NodeState::Fenced => ("bad", t("fenced: not serving clients until it rejoins").to_owned()),
        NodeState::Draining => ("warn", t("draining").to_owned()),
        NodeState::Unknown => ("warn", t("unknown: running a newer version").to_owned()),
        NodeState::Silent => ("bad", format::unresponsive_for(info.silent_secs, now)),
    }
}

/// Formats an error about the given node, identifying the node by name rather than by ID.
pub(super) fn describe_error(info: &Node, error: &OpsError) -> String {
    match error {
        OpsError::NodeUnreachable { node, reason, .. } if *node == info.id => {
            t2("{0} is not responding: {1}", &info.name, translate_message(reason))
        }
        error => translate_message(error),
    }
}

#[cfg(test)]
mod tests {
    use ops::cluster::Slow;

    use super::*;

    fn info(state: NodeState, voter: Option<bool>, silent_secs: u64) -> Node {
        Node {
            id: 7,
            name: "chat2.example.org".to_owned(),
            link_name: "chat2.example.org".to_owned(),
            addresses: Vec::new(),
            version: String::new(),
            state,
            is_leader: false,
            sessions: None,
            joined_at: None,
            voter,
            up_secs: 0,
            silent_secs,
            slow: None,
        }
    }

    #[test]
    fn unresponsive_node_is_never_shown_as_live() {
        let member = Some(true);
        for (info, is_clustered, severity, prefix) in [
            (info(NodeState::Member, member, 0), true, "good", "live"),
            (
                info(NodeState::Silent, member, 4),
                true,
                "bad",
                "unresponsive for 4\u{a0}s",
            ),
            (
                info(NodeState::Silent, None, 18),
                true,
                "bad",
                "unresponsive for 18\u{a0}s",
            ),
            (info(NodeState::Standalone, None, 0), true, "warn", "not in the cluster"),
            (info(NodeState::Standalone, None, 0), false, "calm", "standalone"),
        ] {
            let (actual, text) = describe(&info, is_clustered, Timestamp::now());
            assert!(
                actual == severity && text.starts_with(prefix),
                "{actual} {text}: {info:?}"
            );
        }
    }

    #[test]
    fn slow_state_yields_to_worse_problems() {
        for (state, is_clustered, cause, severity, prefix) in [
            (NodeState::Member, true, SlowCause::Cpu, "warn", "slow: waiting for CPU"),
            (
                NodeState::Standalone,
                false,
                SlowCause::Database,
                "warn",
                "slow: waiting for the database",
            ),
            (NodeState::Fenced, true, SlowCause::Database, "bad", "fenced"),
        ] {
            let info = Node {
                slow: Some(Slow {
                    bottleneck: cause,
                    since: Timestamp::UNIX_EPOCH,
                }),
                ..info(state, Some(true), 0)
            };
            let (actual, text) = describe(&info, is_clustered, Timestamp::now());
            assert!(
                actual == severity && text.starts_with(prefix),
                "{actual} {text}: {info:?}"
            );
        }
    }

    #[test]
    fn path_uses_node_name() {
        let info = info(NodeState::Member, None, 0);
        assert_eq!(path(&info), "/cluster/nodes/chat2.example.org");
    }
}
