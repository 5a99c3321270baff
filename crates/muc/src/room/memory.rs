//! Messages in memory. All rooms together have a maximum; the database has the others.

use std::sync::Arc;

use super::Room;
use crate::{persist, state::Messages};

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
