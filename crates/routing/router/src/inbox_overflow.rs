//! Reads messages that overflowed a session's inbox back from the database once the client has caught up.
//!
//! When the inbox (the session's queue of outgoing stanzas) is full, it keeps only the ID of each further message's row
//! in the message log. This absorbs bursts that outpace the client, without closing its stream or exhausting the node's
//! memory.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use storage::{LogId, StorageError, StoredMessage};

use crate::{Account, Replayer, Router, Session, carbons, message_store, peers::FlushStatus};

/// Maximum number of overflow entries per read. Fewer are read if the messages are large.
const OVERFLOW_BATCH: usize = 100;
/// Delay before retrying a read after the database or a peer failed to respond.
const RETRY_DELAY: Duration = Duration::from_secs(1);

impl Router {
    /// Refills a session's inbox from its overflow rows, or replays the next page of stored messages if there are none.
    /// Called on [`crate::InboxEvent::NeedsRefill`].
    pub fn read_overflow(self: &Arc<Self>, session: &Arc<Session>) {
        let router = self.clone();
        let session = session.clone();
        self.cluster_state().spawn(async move {
            if session.inbox.needs_next_page() {
                return router.replayer.replay_next(&router, &session).await;
            }

            let mut row_ids = session.inbox.next_spilled_ids(OVERFLOW_BATCH);
            let mut seen = HashSet::new();
            row_ids.retain(|row| seen.insert(*row));
            let rows = router.replayer.read_rows(&session.account, &row_ids).await;
            let Some((rows, missing)) = rows.unwrap_or_else(|error| {
                tracing::warn!(target: "router", %error, "failed to read messages for slow client; retrying in 1 s");
                None
            }) else {
                return retry_later(session);
            };
            base::metrics::INBOX_ROWS_READ.add(rows.len() as u64);
            let messages = rows.iter().filter_map(|row| {
                let message = message_store::read_stored(&session.account, row, router.storage().clock())?;
                Some((row.id, carbons::wrap_for_session(&session, message)))
            });
            let messages: HashMap<_, _> = messages.collect();

            // A row can be missing because another client acknowledged it first. That normally closes the session,
            // which would otherwise have a gap in its messages. Rows from strangers (non-contacts) are skipped instead,
            // so that a stranger cannot force a disconnect, and so are rows that the blocklist may have removed.
            let can_skip =
                |row: &LogId| router.blocklist.may_have_deleted(*row) || session.inbox.is_from_stranger(*row);
            let (removed, lost): (Vec<_>, Vec<_>) = missing.into_iter().partition(can_skip);
            let has_gap = !lost.is_empty() || messages.len() < rows.len();
            session.inbox.refill_skipping(messages, &removed);
            removed.into_iter().for_each(|row| session.release_message(row));
            if has_gap {
                session.inbox.close_after_gap();
            }
        });
    }
}

impl Replayer {
    /// Reads up to one page of the given rows, in order. Rows that another client has acknowledged are still found if
    /// they are archived.
    ///
    /// Returns the rows found and the IDs of deleted rows, or `None` if a peer may still write the missing ones.
    async fn read_rows(
        &self,
        account: &Account,
        row_ids: &[LogId],
    ) -> Result<Option<(Vec<StoredMessage>, Vec<LogId>)>, StorageError> {
        let read = async || {
            let (rows, rest) = self.storage.log().get_page(account.id.into(), row_ids).await?;
            let mut missing = row_ids[..row_ids.len() - rest.len()].to_vec();
            missing.retain(|id| rows.iter().all(|row| row.id != *id));
            Ok::<_, StorageError>((rows, missing))
        };
        let (rows, missing) = read().await?;
        if missing.is_empty() {
            return Ok(Some((rows, missing)));
        }
        // Query every peer, because the node that appended the row may have a different ID by now.
        let flush_status = self.forwarder.flush_status(self.cluster_state.peers().nodes()).await;
        let (rows, missing) = read().await?;
        Ok((missing.is_empty() || flush_status == FlushStatus::All).then_some((rows, missing)))
    }
}

/// Schedules an empty refill, which makes the session request its rows again.
fn retry_later(session: Arc<Session>) {
    tokio::spawn(async move {
        tokio::time::sleep(RETRY_DELAY).await;
        session.inbox.refill(HashMap::new());
    });
}
