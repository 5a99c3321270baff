//! Trims the room's history cache to the node-wide budget, and reads evicted messages back from the database.

use std::sync::Arc;

use storage::{ArchiveFilter, LogId};

use super::Room;
use crate::{
    message_log::LoggedMessage,
    persist,
    record::{MAX_RECENT_REQUESTS, Record},
    state::HistoryCache,
};

impl Room {
    /// Evicts the oldest cached messages if the room exceeds its share of the budget.
    pub(super) fn trim_history(&mut self) {
        let total = self.shared.settings.load().history_bytes;
        let bytes = self.state.messages.bytes();
        let max = self.history_reservation.reserve(bytes, total);
        if max < bytes {
            Arc::make_mut(&mut self.state.messages).trim(max);
        }
    }

    /// Loads the messages that some node has missed but that are no longer in the history cache. Each of the `records`
    /// shows how far one node got.
    ///
    /// Even a short outage can cause such a gap, because a busy room can turn over its entire cache within a second.
    pub(super) async fn load_missed_messages(&self, records: &[&Record]) -> Vec<Arc<LoggedMessage>> {
        let last_sequences = records
            .iter()
            .map(|record| record.last_sequence)
            .filter(|last| *last > 0);
        let filter = ArchiveFilter {
            after: last_sequences.min().map(LogId::from_raw),
            before: self.state.messages.iter().next().map(|oldest| oldest.id),
            ..ArchiveFilter::default()
        };
        let Some(room_id) = self.room_id else {
            return Vec::new();
        };
        let has_gap = filter.after.is_some() && filter.after < filter.before;
        if !has_gap {
            return Vec::new();
        }

        let result = persist::newest_messages(self.cx.storage(), room_id, filter, MAX_RECENT_REQUESTS).await;
        if !matches!(result, Ok((_, true))) {
            tracing::warn!(
                target: "muc", room = %self.state.jid, error = result.as_ref().err().map(tracing::field::display),
                "failed to replay all missed room messages to a node; they remain in the archive"
            );
        }
        result.map(|(messages, _)| messages.into()).unwrap_or_default()
    }

    /// Refills the history cache from the database if it was trimmed.
    pub(super) async fn refill_history(&mut self) {
        let Some(room_id) = self.room_id else { return };
        if !self.state.messages.is_trimmed() {
            return;
        }

        match persist::load_history(self.cx.storage(), room_id).await {
            Ok(history) => {
                let mut messages = HistoryCache::default();
                history.into_iter().for_each(|message| messages.push(message));
                self.state.messages = Arc::new(messages);
            }
            Err(error) => tracing::warn!(
                target: "muc", room = %self.state.jid, %error,
                "failed to load room history; occupants will receive fewer messages"
            ),
        }
    }
}
