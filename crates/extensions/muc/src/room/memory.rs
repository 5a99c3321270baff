//! Trims the room's history cache to the node-wide budget, and reads evicted messages back from the database.

use std::sync::Arc;

use storage::ArchiveFilter;

use super::Room;
use crate::{
    message_log::LoggedMessage,
    persist,
    record::{MAX_RECENT_REQUESTS, Record},
    state::HistoryCache,
};

/// Missed messages that precede the history cache.
#[derive(Default)]
pub(super) struct OlderMessages {
    pub(super) messages: Vec<Arc<LoggedMessage>>,
    /// Whether the oldest ones are missing, because there were too many or the database failed.
    pub(super) is_truncated: bool,
}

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
    pub(super) async fn load_missed_messages(&self, records: &[&Record]) -> OlderMessages {
        let filter = ArchiveFilter {
            after: records.iter().copied().filter_map(Record::position).min(),
            before: self.state.messages.iter().next().map(|oldest| oldest.id),
            ..ArchiveFilter::default()
        };
        let Some(room_id) = self.room_id else {
            return OlderMessages::default();
        };
        let has_gap = filter
            .after
            .is_some_and(|after| after < filter.before.unwrap_or(self.last_message));
        if !has_gap {
            return OlderMessages::default();
        }

        let result = persist::newest_messages(self.cx.storage(), room_id, filter, MAX_RECENT_REQUESTS).await;
        let is_truncated = !matches!(result, Ok((_, true)));
        if is_truncated {
            tracing::warn!(
                target: "muc", room = %self.state.jid, error = result.as_ref().err().map(tracing::field::display),
                "failed to replay all missed room messages to a node; they remain in the archive"
            );
        }
        OlderMessages {
            messages: result.map_or_default(|(messages, _)| messages.into()),
            is_truncated,
        }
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
