//! A cluster-wide write barrier for the message log. Without it, an archive query could miss messages that have already
//! been delivered.

use std::{
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::Duration,
};

use base::rpc::RpcError;
use protocol::Jid;
use storage::{LogId, LogOwner, StorageError};
use tokio::time::{sleep, timeout};

use super::{FlushStatus, flush_status::FLUSH_TIMEOUT, frame::FlushArchive};
use crate::{Forwarder, Router, SessionEntry};

/// Time allowed for all nodes to commit their messages.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Interval for polling peers.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Delay before the first repetition of a barrier for one archive. The session directory rarely lags by more.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);
/// Maximum time for which a reader waits to see its own latest messages.
const OWN_WRITES_TIMEOUT: Duration = Duration::from_secs(1);

/// Tracks how far the message log is known to be committed across the cluster.
#[derive(Debug, Default)]
pub(crate) struct LogCompletion {
    /// Lets one task poll the peers on behalf of all waiters.
    poll_lock: tokio::sync::Mutex<()>,
    /// All messages up to this ID are committed.
    complete_up_to: AtomicI64,
}

impl Forwarder {
    /// Waits until every message that any node has added to an archive is committed. A node that is cut off from the
    /// database only matters if it has such a message.
    ///
    /// Pass an account's JID as `reader` to guarantee that its sessions on this node receive all later messages live.
    ///
    /// # Errors
    /// Fails if the database or a live peer does not respond.
    pub(crate) async fn flush_archive(&self, owner: LogOwner, reader: Option<&Jid>) -> Result<(), StorageError> {
        let log = self.storage.log();
        let flush = async {
            let mut delay = FIRST_RETRY_DELAY;
            while !self.cluster_state.is_standalone() && !self.flush_archive_on_peers(owner, reader).await {
                sleep(delay).await;
                delay = RETRY_DELAY.min(delay * 2);
            }
        };
        timeout(TIMEOUT, flush).await.map_err(|_| peer_timeout())?;
        if let Some(reader) = reader {
            self.cluster_state.remote_sessions.wait_for_senders(reader.bare_str());
        }
        log.flush_owner(owner).await
    }

    /// Gives the messages that this node has received from or for an account a moment to be committed.
    pub(crate) async fn flush_own_writes(&self, account: &Jid) {
        let flush = self.sequencer.flush(Some(account), self.storage.log().next_id());
        // They have not been acknowledged, so the reader cannot rely on finding them.
        let _ = timeout(OWN_WRITES_TIMEOUT, flush).await;
    }

    async fn flush_archive_on_peers(&self, owner: LogOwner, reader: Option<&Jid>) -> bool {
        let sessions = reader
            .into_iter()
            .flat_map(|reader| self.directory.sessions(reader.bare_str()));
        let readers = sessions
            .filter(|session| (session.has_carbons() || session.accepts_messages()) && !session.inbox.is_ending());
        let request = FlushArchive {
            owner,
            clock: self.storage.log().next_id(),
            readers: readers.map(|session| session.entry()).collect(),
        };
        let peers = self.cluster_state.peers();
        let responses = peers.call(peers.nodes(), &request, TIMEOUT).await;
        responses
            .iter()
            .all(|(_, response)| matches!(response, Ok(true) | Err(RpcError::Gone)))
    }

    pub(super) async fn on_flush_archive(&self, request: &FlushArchive) -> bool {
        let remote_sessions = &self.cluster_state.remote_sessions;
        let is_routed = |reader: &SessionEntry| {
            remote_sessions.find(&reader.jid).is_some_and(|known| {
                known.is_same(reader) && known.has_carbons == reader.has_carbons && known.priority == reader.priority
            })
        };
        if !request.readers.iter().all(is_routed) {
            return false;
        }
        if let Some(reader) = request.readers.first() {
            remote_sessions.wait_for_senders(reader.jid.bare_str());
        }

        let log = self.storage.log();
        log.observe(request.clock);
        matches!(timeout(FLUSH_TIMEOUT, log.flush_owner(request.owner)).await, Ok(Ok(())))
    }

    /// Waits until the messages that this node has received so far are committed, whichever node stores them.
    ///
    /// # Errors
    /// Fails if the database or a live peer does not respond.
    pub async fn flush_received(&self) -> Result<(), StorageError> {
        let log = self.storage.log();
        log.flush_messages().await?;
        timeout(TIMEOUT, self.sequencer.flush(None, log.next_id()))
            .await
            .map_err(|_| peer_timeout())
    }

    /// Leaves unconfirmed messages to be resent by their senders, which never get an ack for them.
    ///
    /// Call it before a stopping node leaves the cluster. It runs standalone afterwards, so it would store those messages
    /// behind their sequencers' backs, causing gaps and duplicates. It still takes that risk for messages that nobody
    /// would resend.
    pub fn abandon_unconfirmed(&self, router: &Arc<Router>) {
        self.sequencer.abandon_resendable(router);
    }

    /// Waits until every message sent or received so far, on any node, is committed to the message log. Later messages
    /// get higher IDs.
    ///
    /// # Errors
    /// Fails if the database or a live peer does not respond.
    pub async fn flush_all_message_logs(&self) -> Result<(), StorageError> {
        let cluster_state = &self.cluster_state;
        let log = self.storage.log();
        log.flush_messages().await?;
        if cluster_state.is_standalone() {
            return Ok(());
        }

        let target = log.next_id();
        let completion = &self.log_completion;
        let complete = async {
            let _guard = completion.poll_lock.lock().await;
            while LogId::from_raw(completion.complete_up_to.load(Ordering::Acquire)) < target {
                // Peers are sent an even higher ID, so this round covers every caller currently waiting for the lock.
                let up_to = log.next_id();
                if self.flush_status(cluster_state.peers().nodes()).await == FlushStatus::All {
                    completion.complete_up_to.fetch_max(up_to.raw(), Ordering::AcqRel);
                } else {
                    sleep(RETRY_DELAY).await;
                }
            }
        };
        let completed = timeout(TIMEOUT, complete).await;
        completed.map_err(|_| peer_timeout())
    }
}

fn peer_timeout() -> StorageError {
    StorageError::timed_out("another node did not commit its messages within 5 seconds")
}
