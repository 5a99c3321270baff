//! `hearth blocklist`

use api::{BlockCheck, BlockResult, BlocklistEntry, BlocklistPage, SharedBlocklist, SharedBlocklists};
use clap::{Args, Subcommand};
use ops::DEFAULT_LIST_NODE;
use serde_json::json;
use text::counted;

use super::{
    AdminBackend, Failure, Output,
    backend::{delete, get, put},
    output::or_dash,
};

#[derive(Debug, Subcommand)]
pub(crate) enum BlocklistCommand {
    /// List the blocked and the exempt addresses and domains.
    List,
    /// Block an address, or a domain with its subdomains, for all users and rooms. Remove what it has left.
    Add(Entry),
    /// Never block an address or a domain, whatever wider entries and shared lists say.
    Exempt(Entry),
    /// Remove an entry: a block or an exemption.
    Remove {
        /// Address or domain from the list.
        address: String,
    },
    /// Say whether an address is blocked, and by which entry or shared list.
    Check {
        /// Address or domain.
        address: String,
    },
    /// List the shared lists that the server follows, with their states.
    Shared,
    /// Follow a shared list (RTBL), or fetch it again now.
    Follow {
        #[command(flatten)]
        list: SharedList,
        /// Host that subscribes to the list; by default the oldest one.
        #[arg(long)]
        host: Option<String>,
    },
    /// Stop following a shared list.
    Unfollow(SharedList),
}

#[derive(Debug, Args)]
pub(crate) struct Entry {
    /// Address or domain, such as seller@example.org or example.org.
    pub(super) address: String,
    /// Explanation for other administrators.
    #[arg(long)]
    pub(super) reason: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct SharedList {
    /// Address of the publish-subscribe service that has the list.
    service: String,
    /// Node of the list at that service.
    #[arg(default_value = DEFAULT_LIST_NODE)]
    node: String,
}

pub(crate) async fn run(command: BlocklistCommand, backend: &mut AdminBackend, output: Output) -> Result<(), Failure> {
    match command {
        BlocklistCommand::List => {
            let split = |page: BlocklistPage| (page.entries, page.next);
            let entries = backend.list(&["blocklist"], &[], usize::MAX, split).await?;
            output.table(&entries, ["ADDRESS", "STATE", "HITS", "SINCE", "BY", "REASON"], row);
            Ok(())
        }
        BlocklistCommand::Add(Entry { address, reason }) => {
            let request = put(&["blocklist", &address], json!({ "reason": reason }));
            backend.print(request, output, blocked).await
        }
        BlocklistCommand::Exempt(Entry { address, reason }) => {
            let line = |_: &()| format!("{address} is exempt from the block list");
            let request = put(&["blocklist", &address, "exempt"], json!({ "reason": reason }));
            backend.print(request, output, line).await
        }
        BlocklistCommand::Remove { address } => {
            let line = |_: &()| format!("{address} is not on the block list any more");
            backend.print(delete(&["blocklist", &address]), output, line).await
        }
        BlocklistCommand::Check { address } => backend.print(get(&["blocklist", &address]), output, checked).await,
        BlocklistCommand::Shared => {
            let shared: SharedBlocklists = backend.send(get(&["shared-blocklists"])).await?;
            let header = ["SERVICE", "NODE", "ENTRIES", "HITS", "FETCHED", "STATE"];
            output.table(&shared.lists, header, list_row);
            Ok(())
        }
        BlocklistCommand::Follow { list, host } => {
            let line = |_: &()| "the server follows the list; `hearth blocklist shared` shows its state".to_owned();
            let request = put(
                &["shared-blocklists", &list.service, &list.node],
                json!({ "host": host }),
            );
            backend.print(request, output, line).await
        }
        BlocklistCommand::Unfollow(list) => {
            let line = |_: &()| "the server does not follow the list any more".to_owned();
            let request = delete(&["shared-blocklists", &list.service, &list.node]);
            backend.print(request, output, line).await
        }
    }
}

/// Says what a removal has done. `counts` are in the order of `NAMES`; the last ones may be missing.
pub(super) fn removal(counts: &[u64], is_finished: bool) -> Vec<String> {
    const NAMES: [(&str, &str); 6] = [
        ("waiting message", "waiting messages"),
        ("held message", "held messages"),
        ("contact request", "contact requests"),
        ("subscription", "subscriptions"),
        ("occupant of a room", "occupants of rooms"),
        ("connection", "connections"),
    ];
    let removed = counts.iter().zip(NAMES).filter(|(count, _)| **count > 0);
    let removed: Vec<String> = removed.map(|(count, (one, many))| counted(*count, one, many)).collect();
    let mut parts = Vec::new();
    if !removed.is_empty() {
        parts.push(format!("removed {}", removed.join(", ")));
    }
    if !is_finished {
        parts.push("the server removes the rest of what waits later".to_owned());
    }
    parts
}

fn blocked(result: &BlockResult) -> String {
    let counts = [
        result.messages,
        result.held_messages,
        result.contact_requests,
        result.subscriptions,
        result.occupants,
        result.closed_connections as u64,
    ];
    let mut parts = vec![format!("{} is blocked", result.jid)];
    parts.extend(removal(&counts, result.is_finished));
    if !result.is_everywhere {
        parts.push("a server of the cluster has not confirmed it".to_owned());
    }
    parts.join("; ")
}

fn checked(check: &BlockCheck) -> String {
    let jid = &check.jid;
    match (&check.entry, check.service.as_ref().zip(check.node.as_ref())) {
        (Some(entry), _) if check.is_blocked => format!("{jid} is blocked by the entry {entry}"),
        (Some(entry), _) => format!("{jid} is exempt by the entry {entry}"),
        (None, Some((service, node))) => format!("{jid} is blocked by the shared list {node} of {service}"),
        (None, None) => format!("{jid} is not blocked"),
    }
}

fn row(entry: &BlocklistEntry) -> [String; 6] {
    [
        entry.jid.clone(),
        if entry.is_exempt { "exempt" } else { "blocked" }.to_owned(),
        entry.hits.to_string(),
        or_dash(entry.added_at.as_ref()),
        entry.added_by.clone().unwrap_or_else(|| "s2s.blocked".to_owned()),
        entry.reason.clone(),
    ]
}

fn list_row(list: &SharedBlocklist) -> [String; 6] {
    [
        list.service.clone(),
        list.node.clone(),
        list.entries.to_string(),
        list.hits.to_string(),
        or_dash(list.fetched_at.as_ref()),
        list.message.clone(),
    ]
}
