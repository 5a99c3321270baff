//! Query for the rows of the message log that other nodes have in flight, and the notice that a row is released.
//!
//! A node also names the rows that it has sent elsewhere. If the session there has ended, the row is about to be given
//! back. Then the asking node waits, so that it sends the row before later ones.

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
use crate::{Account, Forwarder};

/// Maximum age of a row that is awaited.
const AWAITED_MAX_AGE: Duration = Duration::from_secs(60);

/// Answer to [`RowsInFlight`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct InFlightReply {
    /// Whether the node's acknowledgements are written. If not, its clients may have any of the rows.
    flush_status: FlushStatus,
    /// Rows that the node keeps, each with the nodes that it was sent to. That list is empty if a session of the
    /// answering node has the row.
    rows: Vec<(i64, Vec<u64>)>,
}

/// Reason why this node may not send a row now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Elsewhere {
    /// A session on another node has it.
    InFlight,
    /// Another node has sent it here.
    Coming,
    /// The session that it was sent to has ended. It is about to be given back.
    Returning,
}

impl Forwarder {
    /// Asks all nodes which of these rows they have in flight. `sent` are those that this node has sent to others.
    ///
    /// # Errors
    /// The status of the slowest node, if not all have answered and written their acknowledgements.
    pub(super) async fn rows_elsewhere(
        &self,
        account: &Account,
        rows: &HashSet<LogId>,
        sent: HashMap<LogId, Vec<u64>>,
    ) -> Result<HashMap<LogId, Elsewhere>, FlushStatus> {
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
        let oldest = self.storage.log().next_id().timestamp() - AWAITED_MAX_AGE;
        let (me, with_sessions) = (self.cluster_state.me(), self.cluster_state.nodes_of(&account.jid));
        let rows = reports
            .into_iter()
            .map(|(row, reports)| match row.timestamp() > oldest {
                true => (row, judge(&reports, me, &with_sessions)),
                false => (row, Elsewhere::InFlight),
            });
        Ok(rows.collect())
    }

    /// Answers the query of another node.
    pub(super) async fn local_rows_in_flight(&self, node: u64, account: &str, rows: &[i64]) -> InFlightReply {
        let may_yield = node < self.cluster_state.me();
        let mut kept = Vec::new();
        if let Some(account) = self.accounts.cached(account) {
            for row in rows {
                let sent_to = account.in_flight().hold_or_yield(LogId::from_raw(*row), may_yield);
                kept.extend(sent_to.map(|sent_to| (*row, sent_to)));
            }
        }
        InFlightReply {
            flush_status: self.flush_with_deadline().await,
            rows: kept,
        }
    }

    /// Notifies the nodes that sent a row here of its release, after acknowledgements are written.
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

/// Finds out why a row may not be sent, from the lists of nodes that each node has sent it to. `with_sessions` are the
/// nodes that have sessions of the account.
fn judge(reports: &[Vec<u64>], me: u64, with_sessions: &[u64]) -> Elsewhere {
    let mut sent_to = reports.iter().flatten();
    if reports.iter().any(|sent_to| sent_to.contains(&me)) {
        Elsewhere::Coming
    } else if reports.iter().any(Vec::is_empty) || sent_to.any(|node| with_sessions.contains(node)) {
        Elsewhere::InFlight
    } else {
        Elsewhere::Returning
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn row_is_returning_if_no_session_can_have_it() {
        for (reports, with_sessions, expected) in [
            (vec![vec![]], vec![], Elsewhere::InFlight),
            (vec![vec![2], vec![]], vec![2], Elsewhere::InFlight),
            (vec![vec![2]], vec![2], Elsewhere::InFlight),
            (vec![vec![2]], vec![4], Elsewhere::Returning),
            (vec![vec![2], vec![4]], vec![], Elsewhere::Returning),
            (vec![vec![2, 3]], vec![2], Elsewhere::Coming),
        ] {
            assert_eq!(
                judge(&reports, 3, &with_sessions),
                expected,
                "{reports:?} {with_sessions:?}"
            );
        }
    }
}
