//! Updates the affiliations that users inherit from groups whenever group membership changes.
//!
//! A room can give an affiliation to the members of specific groups. In addition, a virtual host can have groups that
//! administer all of its rooms. Changes to either kind take effect immediately.

use protocol::{PresenceType, Stanza, StanzaError};
use storage::{GroupAffiliations, RoomAffiliation};

use super::Room;
use crate::{
    handlers::change_groups,
    room_request::{RequestInputs, RoomRequest},
};

impl Room {
    /// Applies a group change, using the prefetched `groups` if possible and querying the database otherwise.
    pub(super) async fn on_groups_changed(&mut self, groups: Option<&GroupAffiliations>) {
        self.has_stale_groups = true;
        if let Some(members) = groups.and_then(|groups| self.prefetched_members(groups))
            && self.apply_groups(members).await.is_ok()
        {
            self.has_stale_groups = false;
            return self.delete_if_abandoned().await;
        }
        self.refresh_groups().await;
    }

    /// Returns the inherited affiliations from the prefetched data, or `None` if they must be read from the database.
    /// The prefetched data covers only the host-wide groups, so it is not enough for a room with groups of its own.
    fn prefetched_members<'a>(&self, groups: &'a GroupAffiliations) -> Option<&'a [RoomAffiliation]> {
        let room_id = self.room_id?;
        if self.takeover.is_some() || groups.rooms.contains(&room_id) {
            return None;
        }
        let host = self.shared.room_host(&self.cx, &self.state.jid)?;
        Some(groups.administrators.get(&host).map_or_default(Vec::as_slice))
    }

    /// Reloads the inherited affiliations if they are stale. A failed query is retried on the next tick.
    pub(super) async fn refresh_groups(&mut self) {
        // While this node is taking over the room, it does not know the occupants yet.
        if !self.has_stale_groups || self.takeover.is_some() {
            return;
        }
        if self.try_refresh_groups().await.is_ok() {
            self.has_stale_groups = false;
            self.delete_if_abandoned().await;
        }
    }

    async fn try_refresh_groups(&mut self) -> Result<(), StanzaError> {
        let Some(room_id) = self.room_id else { return Ok(()) };
        let members = self.cx.storage().rooms().group_members(room_id).await;
        let members = members.map_err(|error| self.cx.unavailable("reading a room's groups", &error))?;
        self.apply_groups(&members).await
    }

    async fn apply_groups(&mut self, members: &[RoomAffiliation]) -> Result<(), StanzaError> {
        let inputs = RequestInputs::new(&self.shared, &self.cx);
        let sequence = self.cx.storage().log().next_id();
        let stanza = Stanza::presence(PresenceType::Available).from(self.state.jid.clone());
        let mut after = self.state.clone();
        let mut change = RoomRequest::internal(&mut after, &stanza, sequence, &inputs);
        change_groups(&mut change, members);
        let output = change.output;
        if after.affiliations == self.state.affiliations {
            return Ok(());
        }
        self.commit(after, sequence, output, None).await
    }
}
