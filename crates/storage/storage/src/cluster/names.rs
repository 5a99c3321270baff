//! Maps node IDs to node names for logging. An ID is meaningless to an operator because it changes on every start.
//!
//! Like the logger, the map is process-global, so any log line can name a node without a query. A node reads the
//! node registry before accepting a peer's connection, so the map holds every name that it needs.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use super::RegisteredNode;

/// Maximum number of cached names. The oldest nodes are evicted first.
const MAX_NAMES: usize = 1000;

static NAMES: Mutex<BTreeMap<u64, String>> = Mutex::new(BTreeMap::new());

/// Returns the name of the node that has or had this ID, or `node <id>` if this process has never seen it.
#[must_use]
pub fn node_name(id: u64) -> String {
    let names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.get(&id).cloned().unwrap_or_else(|| format!("node {id}"))
}

pub(super) fn cache_names(nodes: &[RegisteredNode]) {
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.extend(nodes.iter().map(|node| (node.id, node.name.clone())));
    while names.len() > MAX_NAMES {
        names.pop_first();
    }
}
