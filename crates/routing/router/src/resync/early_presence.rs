//! Restores presence that arrived ahead of its session's directory entry and was then hidden.
//!
//! Presence travels in frames, and the session directory through Raft. While the directory is behind, this node can
//! mistake a new session for its ended predecessor with the same full JID, and can neither tell nor ask who is right.
//! It therefore fetches the presence again once the entry has arrived.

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
    /// The accounts that have since been told that the session is unavailable, other than by `node`.
    hidden_from: BTreeSet<i64>,
}

impl EarlyPresence {
    /// Records available presence that `node` has sent for `session`.
    pub(super) fn on_available(&self, cx: &Context, node: u64, session: &Jid) {
        if !is_listed(cx, node, session) {
            self.watch(node, session);
        }
    }

    fn watch(&self, node: u64, session: &Jid) {
        let mut early = self.0.lock();
        let sessions = early.entry(session.to_bare()).or_default();
        // `restore` does not run during a database outage, when an account could otherwise add an entry per logout.
        sessions.retain(|it| !it.hidden_from.is_empty() || it.since.elapsed() < MAX_DIRECTORY_LAG);
        match sessions.iter_mut().find(|it| it.node == node && it.jid == *session) {
            Some(known) => known.since = Instant::now(),
            None => sessions.push(EarlySession {
                jid: session.clone(),
                node,
                since: Instant::now(),
                hidden_from: BTreeSet::new(),
            }),
        }
    }

    /// Records unavailable presence for a bare or full JID, sent by `peer` or, if that is `None`, by this node.
    pub(super) fn on_unavailable(&self, peer: Option<u64>, jid: &Jid, viewer: AccountId) {
        // The full JID can be available again while its old entry is still listed, and be hidden once that is removed.
        if let Some(node) = peer {
            self.watch(node, jid);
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
