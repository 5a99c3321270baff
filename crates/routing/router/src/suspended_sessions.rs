//! Finds suspended sessions, which are disconnected but may still be resumed (XEP-0198 §5). A login that would exceed
//! the account's session limit replaces one of them, on any node.

use std::{sync::Arc, time::Duration};

use protocol::Jid;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    Session, SessionEntry, SessionTable, bind::BlockingSession, peers::frame::LongestSuspended,
    throttled_stanzas::is_sending_backlog,
};

/// Time allowed for peers to respond. The login is blocked in the meantime.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The response to [`LongestSuspended`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SuspendedSession {
    /// The session's unique ID on the responding node.
    generation: u64,
    /// Time since the session lost its connection, in microseconds.
    micros: u64,
}

impl SessionTable {
    /// Finds the account's longest-suspended session on any node, or `None` if all are connected.
    pub(crate) async fn longest_suspended(&self, account: &Jid) -> Option<BlockingSession> {
        let remote = self.longest_suspended_remote(account).await;
        let local = self.longest_suspended_local(account.bare_str());
        let local = local.map(|(since, session)| (micros_since(since), BlockingSession::Local(session)));
        let longest = remote.into_iter().chain(local).max_by_key(|(micros, _)| *micros);
        longest.map(|(_, candidate)| candidate)
    }

    /// Handles a peer's query for the account's longest-suspended session on this node.
    pub(crate) fn report_longest_suspended(&self, account: &str) -> Option<SuspendedSession> {
        let (since, session) = self.longest_suspended_local(account)?;
        Some(SuspendedSession {
            generation: session.generation,
            micros: micros_since(since),
        })
    }

    fn longest_suspended_local(&self, account: &str) -> Option<(Instant, Arc<Session>)> {
        let sessions = self.directory.sessions(account).into_iter();
        let replaceable = sessions.filter(|session| !is_sending_backlog(session));
        let suspended = replaceable.filter_map(|session| Some((session.stats.disconnected_at()?, session)));
        suspended.min_by_key(|(since, _)| *since)
    }

    /// Returns each peer's longest-suspended session for the account, with its suspension time in microseconds. Peers
    /// that do not respond in time are skipped.
    async fn longest_suspended_remote(&self, account: &Jid) -> Vec<(u64, BlockingSession)> {
        let entries = self.cluster_state.remote_sessions.sessions(account.bare_str());
        if entries.is_empty() {
            return Vec::new();
        }
        let request = LongestSuspended {
            account: account.bare_str().to_owned(),
        };
        let nodes = self.cluster_state.nodes_with_sessions(account).into_vec();
        let responses = self.cluster_state.peers().call(nodes, &request, REQUEST_TIMEOUT).await;
        let candidates = responses.into_iter().filter_map(|(node, response)| {
            let SuspendedSession { generation, micros } = response.ok()??;
            let entry = entries
                .iter()
                .find(|entry| (entry.node, entry.generation) == (node, generation))?;
            Some((micros, BlockingSession::Remote(Box::new(SessionEntry::clone(entry)))))
        });
        candidates.collect()
    }
}

fn micros_since(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX)
}
