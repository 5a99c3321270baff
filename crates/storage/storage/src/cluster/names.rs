//! Names of the servers behind node numbers, for the log. A number means nothing to an operator: it changes at each
//! start.
//!
//! Like the log, they belong to the process, so that any line can have one without a query. A server reads the list of
//! servers before it accepts a connection from another one, so it knows every name that it needs.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use super::Server;

/// Number of names that are remembered. Those of the oldest nodes are forgotten.
const NAMES_MAX: usize = 1000;

static NAMES: Mutex<BTreeMap<u64, String>> = Mutex::new(BTreeMap::new());

/// Name of the server that has this node number, or had it. If this process has never seen it: `node` and the number.
#[must_use]
pub fn server_name(node: u64) -> String {
    let names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.get(&node).cloned().unwrap_or_else(|| format!("node {node}"))
}

pub(super) fn remember(servers: &[Server]) {
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    names.extend(servers.iter().map(|server| (server.id, server.name.clone())));
    while names.len() > NAMES_MAX {
        names.pop_first();
    }
}
