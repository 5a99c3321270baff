//! Parses the output of `hearth cluster status` and `hearth cluster nodes`.

use anyhow::{Context as _, Result};
use serde_json::Value;

/// One node's view of the cluster.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) is_enabled: bool,
    pub(crate) nodes: Vec<NodeView>,
}

/// One row of `hearth cluster nodes`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeView {
    pub(crate) name: String,
    /// The node ID, which changes when the node restarts or is expelled.
    pub(crate) id: String,
    pub(crate) is_member: bool,
    pub(crate) is_leader: bool,
}

impl View {
    /// Parses the JSON output of both commands.
    pub(crate) fn parse(status: &str, nodes: &str) -> Result<Self> {
        let status: Value = serde_json::from_str(status).with_context(|| format!("cluster status: {status}"))?;
        let rows: Value = serde_json::from_str(nodes).with_context(|| format!("cluster nodes: {nodes}"))?;
        let rows = rows.as_array().context("node list is not an array")?;
        Ok(Self {
            is_enabled: status["enabled"]
                .as_bool()
                .context("status has no boolean `enabled` field")?,
            nodes: rows.iter().map(NodeView::parse).collect::<Result<_>>()?,
        })
    }

    pub(crate) fn members(&self) -> Vec<&NodeView> {
        let mut members: Vec<_> = self.nodes.iter().filter(|node| node.is_member).collect();
        members.sort();
        members
    }

    /// Returns the leader's name if there is exactly one leader.
    pub(crate) fn leader(&self) -> Option<String> {
        let members = self.members();
        let mut leaders = members.iter().filter(|node| node.is_leader);
        let leader = leaders.next()?;
        leaders.next().is_none().then(|| leader.name.clone())
    }

    /// Returns the node ID of the member called `name`.
    pub(crate) fn id(&self, name: &str) -> Option<String> {
        let members = self.members();
        let node = members.iter().find(|node| node.name == name)?;
        Some(node.id.clone())
    }

    pub(crate) fn is_standalone(&self) -> bool {
        !self.is_enabled && self.members().is_empty()
    }

    /// Returns whether all views list the same `count` members and exactly one leader.
    pub(crate) fn agree(views: &[Self], count: usize) -> bool {
        let identities = |view: &Self| -> Vec<(String, String, bool)> {
            let members = view.members();
            let identities = members.iter().map(|it| (it.name.clone(), it.id.clone(), it.is_leader));
            identities.collect()
        };
        let Some(first) = views.first() else { return false };
        let known = identities(first);
        let agrees = |view: &Self| view.is_enabled && view.leader().is_some() && identities(view) == known;
        known.len() == count && views.iter().all(agrees)
    }
}

/// Extracts the `state` field from the output of `hearth cluster status`.
pub(crate) fn state(status: &str) -> Result<String> {
    let status: Value = serde_json::from_str(status).with_context(|| format!("cluster status: {status}"))?;
    let state = status["state"].as_str();
    Ok(state.with_context(|| format!("no state in {status}"))?.to_owned())
}

impl NodeView {
    fn parse(row: &Value) -> Result<Self> {
        let text = |name: &str| {
            let text = row[name].as_str();
            text.map(str::to_owned).with_context(|| format!("no {name} in {row}"))
        };
        Ok(Self {
            name: text("name")?,
            // Either a number or a string; only used for comparison.
            id: row["id"].to_string(),
            // `state` is self-reported and may be stale, whereas `sessions` is null unless the cluster counts the node
            // as a member.
            is_member: text("state")? == "member" && !row["sessions"].is_null(),
            is_leader: row["senior"].as_bool().unwrap_or(false),
        })
    }
}

#[test]
fn standalone_and_dead_nodes_are_not_members() -> Result<()> {
    let row = |name: &str, id: u64, state: &str, leader: bool, sessions: &str| {
        format!(r#"{{"id":{id},"name":"{name}","state":"{state}","senior":{leader},"sessions":{sessions}}}"#)
    };
    let first = row("n1", 3, "member", true, "12");
    let with = |second: &str| View::parse(r#"{"enabled":true}"#, &format!("[{second},{first}]"));
    let healthy = || with(&row("n2", 7, "member", false, "0"));
    assert!(View::agree(&[healthy()?, healthy()?], 2));
    assert_eq!(healthy()?.leader().as_deref(), Some("n1"));
    assert_eq!(healthy()?.id("n2").as_deref(), Some("7"));
    for other in [
        row("n2", 7, "joining", false, "null"),
        row("n2", 7, "member", false, "null"),
        row("n2", 8, "member", false, "0"),
        row("n2", 7, "member", true, "0"),
    ] {
        assert!(!View::agree(&[healthy()?, with(&other)?], 2), "{other}");
    }
    assert!(!View::agree(&[], 0));
    let standalone = format!("[{}]", row("n1", 3, "alone", false, "null"));
    assert!(View::parse(r#"{"enabled":false}"#, &standalone)?.is_standalone());
    Ok(())
}
