//! Messages in memory. All rooms together have a maximum; the database has the others.

use std::sync::Arc;

use storage::{ArchiveFilter, LogId};

use super::Room;
use crate::{
    logged::Logged,
    persist,
    record::{RECENT_MAX, Record},
    state::Messages,
};

impl Room {
    /// Removes the oldest messages from memory if the rooms of this node have too many.
    pub(super) fn limit_messages(&mut self) {
        let total = self.shared.settings.load().history_bytes;
        let bytes = self.state.messages.bytes();
        let max = self.memory.reserve(bytes, total);
        if max < bytes {
            Arc::make_mut(&mut self.state.messages).shorten(max);
        }
    }

    /// Reads the messages that one of these nodes has missed, and that are older than those in memory. A busy room
    /// replaces those within a second.
    pub(super) async fn read_missed(&self, records: &[&Record]) -> Vec<Arc<Logged>> {
        let seen = records
            .iter()
            .map(|record| record.last_sequence)
            .filter(|last| *last > 0);
        let filter = ArchiveFilter {
            after: seen.min().map(LogId::from_raw),
            before: self.state.messages.iter().next().map(|oldest| oldest.id),
            ..ArchiveFilter::default()
        };
        let Some(number) = self
            .number
            .filter(|_| filter.after.is_some() && filter.after < filter.before)
        else {
            return Vec::new();
        };
        let read = persist::newest_messages(self.cx.storage(), number, filter, RECENT_MAX).await;
        if !matches!(read, Ok((_, true))) {
            tracing::warn!(
                target: "muc", room = %self.state.address, error = read.as_ref().err().map(tracing::field::display),
                "could not send a server all messages of a room that it has missed; they are in the archive"
            );
        }
        read.map(|(messages, _)| messages.into()).unwrap_or_default()
    }

    /// Reads the messages that were removed from memory, for users who need them now.
    pub(super) async fn restore_messages(&mut self) {
        let Some(number) = self.number.filter(|_| self.state.messages.is_shortened()) else {
            return;
        };
        match persist::last_messages(self.cx.storage(), number).await {
            Ok(read) => {
                let mut messages = Messages::default();
                read.into_iter().for_each(|message| messages.push(message));
                self.state.messages = Arc::new(messages);
            }
            Err(error) => tracing::warn!(
                target: "muc", room = %self.state.address, %error,
                "could not read the old messages of a room; people see fewer"
            ),
        }
    }
}
