//! Progress of other nodes with writing their part of the message log. Under load that takes a while, and a node that
//! waits must know whether it gets on.

use std::time::Duration;

use base::rpc::RpcError;
use serde::{Deserialize, Serialize};

use super::frame::FlushLog;
use crate::Forwarder;

/// Timeout for the answer of a node.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for flushing the log before a node answers. Shorter than [`REQUEST_TIMEOUT`], so that the answer arrives in
/// time.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(700);

/// Progress with writing what a node had queued for the message log when it was asked. For several nodes the greatest
/// value counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FlushStatus {
    /// Everything is written. Also used for a node that is gone: it writes nothing more.
    All,
    /// The database accepts writes, but is not finished.
    Soon,
    /// A live node did not answer. It may be overloaded.
    Unknown,
    /// The database accepts no writes.
    Stuck,
}

impl Forwarder {
    /// Asks these nodes whether they have written everything.
    pub(crate) async fn flush_status(&self, nodes: Vec<u64>) -> FlushStatus {
        let id = self.storage.log().next_id().raw();
        let peers = self.cluster_state.peers();
        let answers = peers.call(nodes, &FlushLog { id }, REQUEST_TIMEOUT).await;
        let statuses = answers.into_iter().map(|(_, answer)| match answer {
            Ok(status) => status,
            Err(RpcError::Gone) => FlushStatus::All,
            Err(_) => FlushStatus::Unknown,
        });
        statuses.max().unwrap_or(FlushStatus::All)
    }

    /// Flushes this node's part of the log, within the time that another node waits for the answer.
    pub(super) async fn flush_with_deadline(&self) -> FlushStatus {
        let log = self.storage.log();
        match tokio::time::timeout(FLUSH_TIMEOUT, log.flush_messages()).await {
            Ok(Ok(())) => FlushStatus::All,
            _ if log.is_progressing() => FlushStatus::Soon,
            _ => FlushStatus::Stuck,
        }
    }
}
