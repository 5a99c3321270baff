//! Messages that did not fit into a session's inbox. They are read from the log when the client has taken the others.
//!
//! So a burst of messages that is faster than the client neither closes its stream nor fills the server's memory.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use storage::{LogId, StorageError, StoredMessage};

use crate::{Account, Replayer, Router, Session, carbons, message_store, peers::FlushStatus};

/// Overflowed stanzas whose rows are read together. Fewer are read if they are large.
const OVERFLOW_BATCH: usize = 100;
/// Delay before rows are read again, after the database or another node did not answer.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Router {
    /// Reads the next rows of a session's overflow into its inbox. If there are none, sends the session the next stored
    /// messages. Called on [`crate::InboxEvent::Rows`].
    pub fn read_overflow(self: &Arc<Self>, session: &Arc<Session>) {
        let (router, session) = (self.clone(), session.clone());
        self.cluster_state().spawn(async move {
            if session.inbox.needs_next_page() {
                return router.replayer.replay_next(&router, &session).await;
            }
            let (mut wanted, mut seen) = (session.inbox.next_rows(OVERFLOW_BATCH), HashSet::new());
            wanted.retain(|row| seen.insert(*row));
            let rows = router.replayer.read_rows(&session.account, &wanted).await;
            let Some((rows, missing)) = rows.unwrap_or_else(|error| {
                tracing::warn!(target: "router", %error, "could not read messages for a slow client; retrying in 1 s");
                None
            }) else {
                return retry_later(session);
            };
            base::metrics::INBOX_ROWS_READ.add(rows.len() as u64);
            let read = rows.iter().filter_map(|row| {
                let message = message_store::read_stored(&session.account, row, router.storage().clock())?;
                Some((row.id, carbons::for_session(&session, message)))
            });
            let read: HashMap<_, _> = read.collect();
            // A stranger must not end a session with a message that another client acknowledges first.
            let is_no_gap = |row: &LogId| router.blocklist.may_be_removed(*row) || session.inbox.is_of_stranger(*row);
            let (removed, lost): (Vec<_>, Vec<_>) = missing.into_iter().partition(is_no_gap);
            let has_gap = !lost.is_empty() || read.len() < rows.len();
            session.inbox.refill_without(read, &removed);
            removed.into_iter().for_each(|row| session.release_message(row));
            if has_gap {
                session.inbox.close_after_gap();
            }
        });
    }
}

impl Replayer {
    /// Reads these rows of the account's log in order, until a page is full. Another client may have acknowledged some;
    /// these are still in the archive. Also returns the rows that are deleted. Returns
    /// `None` if rows are missing and another node may still write them.
    async fn read_rows(
        &self,
        account: &Account,
        wanted: &[LogId],
    ) -> Result<Option<(Vec<StoredMessage>, Vec<LogId>)>, StorageError> {
        let read = async || {
            let (rows, rest) = self.storage.log().get_page(account.id.into(), wanted).await?;
            let mut missing = wanted[..wanted.len() - rest.len()].to_vec();
            missing.retain(|id| rows.iter().all(|row| row.id != *id));
            Ok::<_, StorageError>((rows, missing))
        };
        let (rows, missing) = read().await?;
        if missing.is_empty() {
            return Ok(Some((rows, missing)));
        }
        // All nodes are asked: the one that appended the row may have another ID by now.
        let flush_status = self.forwarder.flush_status(self.cluster_state.peers().nodes()).await;
        let (rows, missing) = read().await?;
        Ok((missing.is_empty() || flush_status == FlushStatus::All).then_some((rows, missing)))
    }
}

/// Refills the inbox with nothing after a delay. Then the session asks for its rows again.
fn retry_later(session: Arc<Session>) {
    tokio::spawn(async move {
        tokio::time::sleep(RETRY_DELAY).await;
        session.inbox.refill(HashMap::new());
    });
}
