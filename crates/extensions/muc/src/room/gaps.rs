//! Keeps local occupants from skipping messages.
//!
//! **Invariant:** a session that may have missed a message receives no newer one.
//!
//! Each relay knows its position in the archive, from which the room fills its gaps. A session that loses its relay
//! has no known position and is *detached*. It stays in the room, but gets no groupchat messages until:
//!
//! - its node rejoins the cluster and reports a position;
//! - it joins again and requests what it needs; or
//! - it times out and is removed with status 333, which prompts its client to rejoin and query the archive.
//!
//! Meanwhile, it receives presence only through its own node's relay, whose record must match what it has seen.
//! Relays report which sessions are detached, so a new owner never mistakes a relay's position for theirs.

use std::{sync::Arc, time::Duration};

use protocol::{Jid, Kind, MessageType, xep::stanza_id::StanzaId};
use storage::{ArchiveFilter, LogId, StorageError};

use super::Room;
use crate::{persist, state::MAX_CACHED_MESSAGES, wire::Update};

/// Time that a session may stay detached once it is known to be on a live node.
pub(super) const RECOVERY_TIMEOUT: Duration = Duration::from_secs(10);

impl Room {
    /// Reads the messages that the previous owner committed after this node loaded the room. Like every archive read,
    /// this first waits for pending fences, so no more can follow.
    pub(super) async fn load_archive_tail(&mut self) -> Result<(), StorageError> {
        let Some(room_id) = self.room_id else { return Ok(()) };
        if self.cx.is_standalone() && !self.cx.has_former_peers() {
            return Ok(());
        }
        // If clustering has just been disabled, the previous owner may not have noticed, and is not fenced yet.
        self.cx.wait_for_former_peers().await;

        let filter = ArchiveFilter {
            after: Some(self.last_message),
            ..ArchiveFilter::default()
        };
        let (messages, is_complete) =
            persist::newest_messages(self.cx.storage(), room_id, filter, MAX_CACHED_MESSAGES).await?;
        if !is_complete {
            // The cache must be contiguous.
            self.state.messages = Arc::default();
        }
        for message in messages {
            self.recent_request_ids.extend(message.request_id);
            self.state.add_message(message);
        }
        self.observe_history();
        Ok(())
    }

    /// Continues after the newest loaded message, even if the previous owner's clock was ahead of this node's.
    pub(super) fn observe_history(&mut self) {
        if let Some(newest) = self.state.messages.iter().next_back() {
            self.last_message = newest.id;
            self.cx.storage().log().observe(newest.id);
        }
    }

    /// Sets the archive position that a node reaches with each update. The owner may fail between any two of them.
    pub(super) fn stamp_positions(&self, updates: &mut [Update]) {
        let Some((last, earlier)) = updates.split_last_mut() else {
            return;
        };
        last.delta.last_message = Some(self.last_message);
        for update in earlier {
            update.delta.last_message = update
                .deliveries
                .iter()
                .rev()
                .filter(|delivery| {
                    delivery.to.is_empty() && delivery.stanza.kind == Kind::Message(MessageType::Groupchat)
                })
                .find_map(|delivery| {
                    StanzaId::find(&delivery.stanza, &self.state.jid)?
                        .id
                        .parse::<LogId>()
                        .ok()
                });
        }
    }

    /// Tells the relay on `node` which sessions must not receive the groupchat messages in `updates`.
    pub(super) fn withhold_from_detached(&self, node: u64, updates: &mut [Update]) {
        if !self.durable_occupants.has_detached() {
            return;
        }
        let detached: Vec<Jid> = self
            .state
            .occupants
            .sessions()
            .filter(|(_, session)| session.node == node)
            .map(|(_, session)| &session.jid)
            .filter(|jid| self.durable_occupants.is_detached(jid))
            .cloned()
            .collect();
        for update in updates {
            update.detached.clone_from(&detached);
        }
    }
}
