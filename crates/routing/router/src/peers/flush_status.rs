//! Asks peers to flush their message log writes. That can be slow under load, so the response also indicates whether
//! the peer is making progress.

use std::time::Duration;

use base::rpc::RpcError;
use serde::{Deserialize, Serialize};

use super::frame::FlushLog;
use crate::Forwarder;

/// Time allowed for a peer to respond.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a node spends flushing before it responds. Shorter than [`REQUEST_TIMEOUT`], so that the response arrives
/// in time.
pub(super) const FLUSH_TIMEOUT: Duration = Duration::from_millis(700);

/// A node's progress in committing the writes that were queued when it received the request. Variants are ordered from
/// best to worst, so several nodes' statuses combine by taking the maximum.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FlushStatus {
    /// Everything is committed. Also used for a node that is gone, since it will write nothing more.
    All,
    /// The database is accepting writes, but the flush has not finished.
    Soon,
    /// The node is alive but did not respond. It may be overloaded.
    Unknown,
    /// The database is not accepting writes.
    Stuck,
}

impl Forwarder {
    /// Asks `nodes` to flush their queued writes, and returns the worst status.
    pub(crate) async fn flush_status(&self, nodes: Vec<u64>) -> FlushStatus {
        let id = self.storage.log().next_id().raw();
        let peers = self.cluster_state.peers();
        let responses = peers.call(nodes, &FlushLog { id }, REQUEST_TIMEOUT).await;
        let statuses = responses.into_iter().map(|(_, response)| match response {
            Ok(status) => status,
            Err(RpcError::Gone) => FlushStatus::All,
            Err(_) => FlushStatus::Unknown,
        });
        statuses.max().unwrap_or(FlushStatus::All)
    }

    /// Flushes this node's queued writes, giving up in time to respond to the requesting peer.
    pub(super) async fn flush_with_deadline(&self) -> FlushStatus {
        let log = self.storage.log();
        match tokio::time::timeout(FLUSH_TIMEOUT, log.flush_messages()).await {
            Ok(Ok(())) => FlushStatus::All,
            _ if log.is_progressing() => FlushStatus::Soon,
            _ => FlushStatus::Stuck,
        }
    }
}
