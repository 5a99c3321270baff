//! The layout that frames the content of every console page: menu, cluster status banner and current user.

use ops::{
    Role,
    cluster::{ClusterSummary, FailedNode, NodeState, SlowNode},
};

use crate::{
    assets,
    auth::CurrentUser,
    format,
    language::{t, t1, t2, translate_message},
    manual,
    menu::{self, MenuGroup, Tab},
};

/// Template data for the shared layout.
pub(crate) struct PageLayout {
    pub(crate) title: String,
    /// Flash message confirming the user's last change.
    pub(crate) notice: Option<String>,
    pub(crate) menu: Vec<MenuGroup>,
    /// The pages in the current menu section.
    pub(crate) tabs: Vec<Tab>,
    /// URL of the manual chapter that covers this page.
    pub(crate) manual_url: String,
    pub(crate) banner: Banner,
    /// The user's JID.
    pub(crate) user_jid: String,
    pub(crate) role: String,
    /// Determines which buttons are shown; see [`PageLayout::may`].
    permissions: Role,
    /// CSRF token for all forms.
    pub(crate) csrf: String,
    pub(crate) style: &'static str,
    pub(crate) script: &'static str,
    pub(crate) icon: &'static str,
}

/// The cluster status shown on every page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Banner {
    /// CSS class: `calm` (neutral), `good`, `warn` or `bad`.
    pub(crate) severity: &'static str,
    pub(crate) text: String,
}

/// Maximum number of failed or slow nodes that the banner lists by name.
const MAX_NAMED_NODES: usize = 3;

impl PageLayout {
    pub(crate) fn new(title: &str, path: &str, user: &CurrentUser, summary: &ClusterSummary) -> Self {
        let role = user.actor.role();
        let (menu, tabs) = menu::menu(role, path);
        Self {
            title: title.to_owned(),
            notice: None,
            menu,
            tabs,
            manual_url: manual::chapter(path),
            banner: Banner::from_summary(summary),
            user_jid: user.actor.to_string(),
            role: translate_message(role),
            permissions: role.clone(),
            csrf: user.token.csrf(),
            style: assets::style(),
            script: assets::live_script(),
            icon: assets::icon(),
        }
    }

    /// Returns whether the user's role permits operation `O`.
    pub(crate) fn may<O: ops::Operation>(&self) -> bool {
        O::PERMISSION.allows(&self.permissions)
    }
}

impl Banner {
    pub(crate) fn from_summary(summary: &ClusterSummary) -> Self {
        let with_problem = |text: &str| match &summary.problem {
            Some(problem) => format!("{text}: {}", translate_message(problem)),
            None => text.to_owned(),
        };
        let total = summary.members + summary.failed.len();
        let failed = describe_failed_nodes(&summary.failed);

        let (severity, text) = match (summary.state, summary.members, failed) {
            (NodeState::Standalone, _, _) if summary.problem.is_some() => {
                ("bad", with_problem(t("This node is not in the cluster")))
            }
            (NodeState::Standalone, _, Some(failed)) => ("bad", format!("{}. {failed}", t("Clustering is disabled"))),
            (NodeState::Standalone, _, None) => ("calm", t("Clustering is disabled").to_owned()),
            (NodeState::Member, members, Some(failed)) => {
                ("bad", format!("{}: {failed}", t2("{0} of {1} members", members, total)))
            }
            (NodeState::Member, 0 | 1, None) => ("warn", t("Single-node cluster: no failover").to_owned()),
            (NodeState::Member, members, None) => {
                let leader = summary.leader.as_deref();
                let text = match leader {
                    Some(name) => t2("{0} members, leader {1}", members, name),
                    None => t1("{0} members, currently no leader", members),
                };
                ("good", text)
            }
            (NodeState::Joining, ..) => ("warn", with_problem(t("This node is joining the cluster"))),
            (NodeState::Fenced, ..) => ("bad", with_problem(t("This node is fenced and is not serving clients"))),
            (NodeState::Draining, ..) => (
                "warn",
                t("This node is draining its sessions and will then stop").to_owned(),
            ),
            (NodeState::Silent | NodeState::Unknown, ..) => {
                ("bad", with_problem(t("This node’s cluster state is unknown")))
            }
        };

        match describe_slow_nodes(&summary.slow) {
            Some(slow) if severity != "bad" => Self {
                severity: "warn",
                text: format!("{text} · {slow}"),
            },
            _ => Self { severity, text },
        }
    }
}

/// Lists the slow nodes, or returns `None` if there are none.
fn describe_slow_nodes(slow: &[SlowNode]) -> Option<String> {
    let names: Vec<&str> = slow.iter().map(|node| node.name.as_str()).collect();
    match names.len() {
        0 => None,
        1 => Some(t1("{0} is slow", names[0])),
        2..=MAX_NAMED_NODES => Some(t1("{0} are slow", names.join(", "))),
        count => Some(t1("{0} nodes are slow", count)),
    }
}

/// Lists the failed nodes and when they stopped responding, or returns `None` if there are none.
fn describe_failed_nodes(failed: &[FailedNode]) -> Option<String> {
    let describe = |node: &FailedNode| match &node.silent_since {
        Some(since) => t2("{0} unresponsive since {1}", &node.name, format::minute(since)),
        None => t1("{0} fenced", &node.name),
    };
    let mut all: Vec<String> = failed.iter().take(MAX_NAMED_NODES).map(describe).collect();
    if failed.len() > MAX_NAMED_NODES {
        all.push(t1("{0} more##failed nodes", failed.len() - MAX_NAMED_NODES));
    }
    (!all.is_empty()).then(|| all.join(", "))
}

#[cfg(test)]
mod tests {
    use i18n::Text;

    use super::*;

    fn check(state: NodeState, members: usize, leader: Option<&str>, problem: Option<&str>, expected: (&str, &str)) {
        let summary = ClusterSummary {
            state,
            members,
            leader: leader.map(str::to_owned),
            problem: problem.map(Text::untranslated),
            failed: Vec::new(),
            slow: Vec::new(),
        };
        let banner = Banner::from_summary(&summary);
        assert_eq!((banner.severity, banner.text.as_str()), expected);
    }

    fn check_failed(state: NodeState, members: usize, failed: &[(&str, Option<i64>)], expected: &str) {
        let failed_node = |(name, silent_since): &(&str, Option<i64>)| FailedNode {
            node: 7,
            name: (*name).to_owned(),
            link_name: (*name).to_owned(),
            silent_since: silent_since.map(ops::time),
        };
        let banner = Banner::from_summary(&ClusterSummary {
            state,
            members,
            leader: Some("n1".to_owned()),
            problem: None,
            failed: failed.iter().map(failed_node).collect(),
            slow: Vec::new(),
        });
        assert_eq!((banner.severity, banner.text.as_str()), ("bad", expected));
    }

    #[test]
    fn banner_lists_slow_nodes() {
        let slow_node = |number| SlowNode {
            name: format!("n{number}"),
            link_name: format!("n{number}"),
            slowness: ops::cluster::Slow {
                bottleneck: ops::cluster::SlowCause::Cpu,
                since: ops::time(0),
            },
        };
        for (state, count, severity, text) in [
            (NodeState::Member, 0, "good", "5 members, leader n1"),
            (NodeState::Member, 1, "warn", "5 members, leader n1 · n1 is slow"),
            (
                NodeState::Member,
                3,
                "warn",
                "5 members, leader n1 · n1, n2, n3 are slow",
            ),
            (NodeState::Member, 4, "warn", "5 members, leader n1 · 4 nodes are slow"),
            (NodeState::Standalone, 1, "warn", "Clustering is disabled · n1 is slow"),
            (
                NodeState::Fenced,
                1,
                "bad",
                "This node is fenced and is not serving clients",
            ),
        ] {
            let banner = Banner::from_summary(&ClusterSummary {
                state,
                members: 5,
                leader: Some("n1".to_owned()),
                problem: None,
                failed: Vec::new(),
                slow: (1..=count).map(slow_node).collect(),
            });
            assert_eq!((banner.severity, banner.text.as_str()), (severity, text));
        }
    }

    #[test]
    fn banner_lists_failed_nodes_in_every_state() {
        let silent = ("chat2", Some(0));
        check_failed(
            NodeState::Member,
            2,
            &[silent],
            "2 of 3 members: chat2 unresponsive since 1970-01-01 00:00 UTC",
        );
        check_failed(NodeState::Member, 1, &[("chat3", None)], "1 of 2 members: chat3 fenced");
        check_failed(
            NodeState::Standalone,
            0,
            &[silent],
            "Clustering is disabled. chat2 unresponsive since 1970-01-01 00:00 UTC",
        );
        let many = ["a", "b", "c", "d", "e"].map(|name| (name, None));
        check_failed(
            NodeState::Member,
            2,
            &many,
            "2 of 7 members: a fenced, b fenced, c fenced, 2 more",
        );
    }

    #[test]
    fn banner_shows_cluster_state() {
        check(NodeState::Standalone, 0, None, None, ("calm", "Clustering is disabled"));
        let text = "This node is not in the cluster: no port is free";
        check(NodeState::Standalone, 0, None, Some("no port is free"), ("bad", text));
        let text = "Single-node cluster: no failover";
        check(NodeState::Member, 1, Some("n1"), None, ("warn", text));
        check(NodeState::Member, 3, Some("n1"), None, ("good", "3 members, leader n1"));
        check(
            NodeState::Member,
            3,
            None,
            None,
            ("good", "3 members, currently no leader"),
        );
        check(
            NodeState::Joining,
            0,
            None,
            None,
            ("warn", "This node is joining the cluster"),
        );
    }
}
