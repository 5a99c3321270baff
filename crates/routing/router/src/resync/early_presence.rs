//! Tracks presence that arrived ahead of its session's directory entry.
//!
//! Presence travels in frames, and the session directory through Raft. While the directory is behind, a viewer can miss
//! a session's presence in two ways:
//!
//! - The viewer is not available when the presence arrives, and its own probes then skip the node that the directory
//!   does not list. The sender is therefore recorded *before* its presence is routed, and a viewer probes the
//!   [recorded nodes](EarlyPresence::unlisted_nodes) *after* it has become available.
//! - This node mistakes a new session for its ended predecessor with the same full JID and hides it, and can neither
//!   tell nor ask who is right. It therefore fetches the presence again once the entry has arrived.

use std::{
    collections::{BTreeSet, HashMap},
    mem::take,
    time::Duration,
};

use parking_lot::Mutex;
use protocol::Jid;
use storage::AccountId;
use tokio::time::Instant;

use super::Gap;
use crate::Context;

/// Time for which the directory may lag behind a session's presence.
const MAX_DIRECTORY_LAG: Duration = Duration::from_secs(60);

/// The sessions whose directory entries may be behind their presence, by bare JID.
#[derive(Default)]
pub(super) struct EarlyPresence(Mutex<HashMap<Jid, Vec<EarlySession>>>);

struct EarlySession {
    jid: Jid,
    node: u64,
    since: Instant,
    /// Whether available presence has arrived while the directory did not list the session on `node` at all.
    was_unlisted: bool,
    /// The accounts that have since been told that the session is unavailable, other than by `node`.
    hidden_from: BTreeSet<i64>,
}

impl EarlyPresence {
    /// Records available presence that `node` has sent for `session`, and that is yet to be routed.
    pub(super) fn on_arrival(&self, cx: &Context, node: u64, session: &Jid) {
        if cx.session_node(session) != Some(node) {
            self.watch(node, session, true);
        }
    }

    /// Returns the nodes that have sent available presence for one of `accounts`, but on which the directory lists none
    /// of that account's sessions.
    pub(super) fn unlisted_nodes<'a>(
        &self,
        cx: &Context,
        accounts: impl IntoIterator<Item = &'a Jid>,
    ) -> BTreeSet<(u64, &'a Jid)> {
        let mut nodes = BTreeSet::new();
        let early = self.0.lock();
        for account in accounts {
            let sessions = early.get(account).into_iter().flatten();
            nodes.extend(sessions.filter(|it| it.was_unlisted).map(|it| (it.node, account)));
        }
        drop(early);

        let cluster_state = cx.router.cluster_state();
        nodes.retain(|(node, account)| !cluster_state.nodes_with_sessions(account).contains(node));
        nodes
    }

    /// Records available presence that `node` has sent for `session`.
    pub(super) fn on_available(&self, cx: &Context, node: u64, session: &Jid) {
        if !is_listed(cx, node, session) {
            self.watch(node, session, false);
        }
    }

    fn watch(&self, node: u64, session: &Jid, is_unlisted: bool) {
        let mut early = self.0.lock();
        let sessions = early.entry(session.to_bare()).or_default();
        // `restore` does not run during a database outage, when an account could otherwise add an entry per logout.
        sessions.retain(|it| !it.hidden_from.is_empty() || it.since.elapsed() < MAX_DIRECTORY_LAG);
        match sessions.iter_mut().find(|it| it.node == node && it.jid == *session) {
            Some(known) => {
                known.since = Instant::now();
                known.was_unlisted |= is_unlisted;
            }
            None => sessions.push(EarlySession {
                jid: session.clone(),
                node,
                since: Instant::now(),
                was_unlisted: is_unlisted,
                hidden_from: BTreeSet::new(),
            }),
        }
    }

    /// Records unavailable presence for a bare or full JID, sent by `peer` or, if that is `None`, by this node.
    pub(super) fn on_unavailable(&self, peer: Option<u64>, jid: &Jid, viewer: AccountId) {
        // The full JID can be available again while its old entry is still listed, and be hidden once that is removed.
        if let Some(node) = peer {
            self.watch(node, jid, false);
        }
        for session in self.0.lock().get_mut(&jid.to_bare()).into_iter().flatten() {
            if peer != Some(session.node) && (jid.is_bare() || session.jid == *jid) {
                session.hidden_from.insert(viewer.get());
            }
        }
    }

    /// Schedules the presence of hidden sessions that are now listed to be fetched again.
    pub(super) fn restore(&self, cx: &Context) {
        let mut by_viewer: HashMap<i64, Vec<Gap>> = HashMap::new();
        self.0.lock().retain(|_, sessions| {
            for session in sessions.iter_mut() {
                if session.hidden_from.is_empty() || !is_listed(cx, session.node, &session.jid) {
                    continue;
                }
                for viewer in take(&mut session.hidden_from) {
                    let gap = Gap::Presence(session.jid.to_string());
                    by_viewer.entry(viewer).or_default().push(gap);
                }
            }
            sessions.retain(|session| session.since.elapsed() < MAX_DIRECTORY_LAG);
            !sessions.is_empty()
        });
        if by_viewer.is_empty() {
            return;
        }

        for viewer in cx.all_local_sessions() {
            if let Some(gaps) = by_viewer.get(&viewer.account.id.get()) {
                cx.resync()
                    .gaps
                    .add(&viewer.jid, viewer.account.id, gaps.iter().cloned());
            }
        }
    }
}

fn is_listed(cx: &Context, node: u64, session: &Jid) -> bool {
    let entry = cx.router.cluster_state().remote_sessions.find(session);
    entry.is_some_and(|entry| entry.node == node && entry.priority.is_some())
}
