//! Tracks where the room's archive ends, so that a MAM catch-up from the newest message needs no database query.
//!
//! The owner knows every message that it has added itself. Two others can write to the archive:
//!
//! - An import or restore, which triggers a resync of the room.
//! - A standalone node on the same database, which runs its own copy of the room. The end is therefore unknown outside a
//!   cluster. After a node joins, it is unknown until the tick that follows the next query has read it again. While
//!   clustering is being enabled, the owner overlooks the messages of a node that has yet to join, just as its
//!   occupants do.

use router::Context;
use storage::{LogId, RoomId, StorageError};

use super::Room;

/// The end of the archive as last read from the database.
pub(super) struct StoredEnd {
    /// ID of the newest message, unless `Room::last_message` already covers it.
    last_message: Option<LogId>,
    /// The cluster's members just before the read.
    members: Vec<u64>,
    /// Whether a query has found that a node has joined since.
    needs_refresh: bool,
}

impl StoredEnd {
    /// Creates the end for a room that is about to load its newest messages.
    pub(super) fn before_loading(cx: &Context) -> Self {
        Self {
            last_message: None,
            members: members(cx),
            needs_refresh: false,
        }
    }

    pub(super) async fn read(cx: &Context, room: RoomId) -> Result<Self, StorageError> {
        let members = members(cx);
        let ends = cx.storage().log().archive_ends(room.into()).await?;
        Ok(Self {
            last_message: ends.map(|ends| ends.last),
            members,
            needs_refresh: false,
        })
    }
}

impl Room {
    /// Returns the ID of the newest message in the archive, or `None` if there is none or the room cannot be sure.
    pub(super) fn archive_end(&mut self) -> Option<LogId> {
        let may_have_copies = self.cx.is_standalone() && self.cx.storage().kind().is_shared();
        if self.room_id.is_none() || may_have_copies || !self.claim.is_valid() {
            return None;
        }
        let is_known = |member: &u64| self.stored_end.members.contains(member);
        if !members(&self.cx).iter().all(is_known) {
            self.stored_end.needs_refresh = true;
            return None;
        }

        let last_message = Some(self.last_message).filter(|id| id.raw() != 0);
        last_message.max(self.stored_end.last_message)
    }

    /// Reads the end again if a query has missed it. After a failure, the next query triggers another attempt.
    pub(super) async fn refresh_archive_end(&mut self) {
        let needs_refresh = std::mem::take(&mut self.stored_end.needs_refresh);
        let Some(room_id) = self.room_id else { return };
        if !needs_refresh || self.cx.storage().is_unavailable() {
            return;
        }

        match StoredEnd::read(&self.cx, room_id).await {
            Ok(end) => self.stored_end = end,
            Err(error) => {
                tracing::debug!(target: "muc", room = %self.state.jid, %error, "failed to read the end of the archive");
            }
        }
    }
}

fn members(cx: &Context) -> Vec<u64> {
    let mut members = cx.nodes();
    members.push(cx.node());
    members
}
