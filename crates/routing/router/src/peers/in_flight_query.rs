//! Queries peers for the message log rows that they have in flight, and notifies them when rows are released.
//!
//! A peer also reports the rows that it has forwarded elsewhere. If their target session has ended, they are about to
//! be given back, so the querying node waits in order to deliver them ahead of later rows. It also waits if the peer's
//! own sessions may be about to give rows back.
//!
//! Terms such as *row*, *replay* and *generation* are defined in the `peers` module.

use std::{
    collections::{HashMap, HashSet},
    time::Duration,
};

use base::rpc::RpcError;
use serde::{Deserialize, Serialize};
use storage::LogId;

use super::{
    FlushStatus,
    flush_status::REQUEST_TIMEOUT,
    frame::{Frame, MessageOutcome, RowsInFlight},
};
use crate::{Account, Forwarder, throttled_stanzas::is_sending_backlog};

/// Age beyond which a replay no longer waits for a row that is in transit.
const MAX_TRANSIT_AGE: Duration = Duration::from_secs(60);

/// The response to [`RowsInFlight`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InFlightReply {
    /// Whether the node's acks are committed. If not, its clients may already have received any of the rows. At best
    /// [`FlushStatus::Unknown`] if the node may be about to give rows back.
    flush_status: FlushStatus,
    /// The rows that the node has in flight, each with the nodes that it was forwarded to. That list is empty if a
    /// session on the responding node holds the row.
    rows: Vec<(i64, Vec<u64>)>,
}

/// The reason this node may not deliver a row right now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RemoteRowState {
    /// A session on a peer holds the row.
    InFlight,
    /// A peer has forwarded the row to this node.
    Incoming,
    /// The row's target session has ended, so the row is about to be given back.
    Returning,
}

impl Forwarder {
    /// Queries all peers for which of `rows` they have in flight. `sent` maps the rows that this node has forwarded to
    /// their destinations.
    ///
    /// # Errors
    /// Returns the worst flush status unless every peer has responded and committed its acks.
    pub(super) async fn query_remote_rows(
        &self,
        account: &Account,
        rows: &HashSet<LogId>,
        sent: HashMap<LogId, Vec<u64>>,
    ) -> Result<HashMap<LogId, RemoteRowState>, FlushStatus> {
        let peers = self.cluster_state.peers();
        let nodes = peers.nodes();
        if nodes.is_empty() {
            return Ok(HashMap::new());
        }

        let request = RowsInFlight {
            account: account.jid.as_str().to_owned(),
            rows: rows.iter().map(|row| row.raw()).collect(),
        };
        let mut reports: HashMap<LogId, Vec<Vec<u64>>> =
            sent.into_iter().map(|(row, sent_to)| (row, vec![sent_to])).collect();
        let mut flush_status = FlushStatus::All;
        for (_, reply) in peers.call(nodes, &request, REQUEST_TIMEOUT).await {
            let reply = match reply {
                Err(RpcError::Gone) => continue,
                reply => reply.ok(),
            };
            flush_status = flush_status.max(reply.as_ref().map_or(FlushStatus::Unknown, |reply| reply.flush_status));
            for (row, sent_to) in reply.into_iter().flat_map(|reply| reply.rows) {
                reports.entry(LogId::from_raw(row)).or_default().push(sent_to);
            }
        }
        if flush_status != FlushStatus::All {
            return Err(flush_status);
        }

        let oldest = self.storage.log().next_id().timestamp() - MAX_TRANSIT_AGE;
        let me = self.cluster_state.me();
        let with_sessions = self.cluster_state.nodes_with_sessions(&account.jid);
        let rows = reports
            .into_iter()
            .map(|(row, reports)| match row.timestamp() > oldest {
                true => (row, classify_row(&reports, me, &with_sessions)),
                false => (row, RemoteRowState::InFlight),
            });
        Ok(rows.collect())
    }

    /// Handles a peer's `RowsInFlight` query. Tentative local locks yield to a peer with a lower ID.
    pub(super) async fn local_rows_in_flight(&self, node: u64, account: &str, rows: &[i64]) -> InFlightReply {
        let may_yield = node < self.cluster_state.me();
        let mut held_rows = Vec::new();
        let mut best_status = FlushStatus::All;
        if let Some(account) = self.accounts.get_cached(account) {
            for &raw in rows {
                let row = LogId::from_raw(raw);
                // Check this first, because a row that is given back in between would appear to be firmly held.
                let may_give_back = self.may_give_back(&account, row);
                if let Some(sent_to) = account.in_flight().handle_lock_request(row, may_yield) {
                    held_rows.push((raw, sent_to));
                    if may_give_back {
                        // `Soon` would count as progress, and so extend the querying node's wait indefinitely.
                        best_status = FlushStatus::Unknown;
                    }
                }
            }
        }
        InFlightReply {
            flush_status: self.flush_with_deadline().await.max(best_status),
            rows: held_rows,
        }
    }

    /// Returns whether this node's hold on a row is likely to end without a delivery. A replay that skipped the row would
    /// let newer messages overtake it.
    fn may_give_back(&self, account: &Account, row: LogId) -> bool {
        // The clients of a node that was cut off may have logged in again elsewhere, which it learns only as it rejoins.
        if self.cluster_state.is_rejoining() || !self.cluster_state.is_active() {
            return true;
        }
        self.directory.sessions(account.jid.as_str()).iter().any(|session| {
            let is_closing = session.inbox.is_closed() || session.inbox.is_ending();
            // A throttled backlog can delay the teardown for minutes.
            is_closing && !is_sending_backlog(session) && account.in_flight().is_held_by(row, session.generation)
        })
    }

    /// Notifies a row's origins of its release, once pending acks are committed.
    pub(crate) fn notify_released(
        &self,
        account: &Account,
        origins: &[(u64, u64)],
        row: LogId,
        outcome: MessageOutcome,
    ) {
        for (origin, generation) in origins {
            let frame = Frame::RowsReleased {
                account: account.jid.as_str(),
                rows: vec![row.raw()],
                generation: *generation,
                outcome,
            };
            self.cluster_state.send_after_commit(*origin, &frame);
        }
    }
}

/// Determines a row's state from the destinations that each node reported for it. `with_sessions` lists the peers on
/// which the account has sessions.
fn classify_row(reports: &[Vec<u64>], me: u64, with_sessions: &[u64]) -> RemoteRowState {
    let mut sent_to = reports.iter().flatten();
    if reports.iter().any(|sent_to| sent_to.contains(&me)) {
        RemoteRowState::Incoming
    } else if reports.iter().any(Vec::is_empty) || sent_to.any(|node| with_sessions.contains(node)) {
        RemoteRowState::InFlight
    } else {
        RemoteRowState::Returning
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_is_returning_if_no_session_can_have_it() {
        for (reports, with_sessions, expected) in [
            (vec![vec![]], vec![], RemoteRowState::InFlight),
            (vec![vec![2], vec![]], vec![2], RemoteRowState::InFlight),
            (vec![vec![2]], vec![2], RemoteRowState::InFlight),
            (vec![vec![2]], vec![4], RemoteRowState::Returning),
            (vec![vec![2], vec![4]], vec![], RemoteRowState::Returning),
            (vec![vec![2, 3]], vec![2], RemoteRowState::Incoming),
        ] {
            assert_eq!(
                classify_row(&reports, 3, &with_sessions),
                expected,
                "{reports:?} {with_sessions:?}"
            );
        }
    }
}
