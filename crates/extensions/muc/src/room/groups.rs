//! Users who have an affiliation as members of a group. When the group changes, their affiliation changes at once.

use protocol::{PresenceType, Stanza, StanzaError};
use storage::{GroupAffiliations, RoomAffiliation};

use super::Room;
use crate::{
    behaviours::change_groups,
    room_request::{Facts, RoomRequest},
};

impl Room {
    /// Groups have changed. `groups` has their affiliations with many rooms, if the database has answered.
    pub(super) async fn on_groups_changed(&mut self, groups: Option<&GroupAffiliations>) {
        self.must_read_groups = true;
        if let Some(members) = groups.and_then(|groups| self.members_without_own_groups(groups))
            && self.apply_groups(members).await.is_ok()
        {
            self.must_read_groups = false;
            return self.delete_if_abandoned().await;
        }
        self.refresh_groups().await;
    }

    /// Members of groups with an affiliation, if the room has no groups of its own. Returns `None` if they must be read
    /// from the database.
    fn members_without_own_groups<'a>(&self, groups: &'a GroupAffiliations) -> Option<&'a [RoomAffiliation]> {
        let number = self.number?;
        if self.takeover.is_some() || groups.rooms.contains(&number) {
            return None;
        }
        let host = self.shared.host_of(&self.cx, &self.state.address)?;
        Some(groups.administrators.get(&host).map(Vec::as_slice).unwrap_or_default())
    }

    /// Reads and applies changed groups. If the database does not answer, the next tick tries again.
    pub(super) async fn refresh_groups(&mut self) {
        // Until the end of a takeover, nobody seems to be in the room.
        if !self.must_read_groups || self.takeover.is_some() {
            return;
        }
        if self.try_refresh_groups().await.is_ok() {
            self.must_read_groups = false;
            self.delete_if_abandoned().await;
        }
    }

    async fn try_refresh_groups(&mut self) -> Result<(), StanzaError> {
        let Some(number) = self.number else { return Ok(()) };
        let members = self.cx.storage().rooms().group_members(number).await;
        let members = members.map_err(|error| self.cx.unavailable("reading the groups of a room", &error))?;
        self.apply_groups(&members).await
    }

    async fn apply_groups(&mut self, members: &[RoomAffiliation]) -> Result<(), StanzaError> {
        let facts = Facts::of_room(&self.shared, &self.cx);
        let sequence = self.cx.storage().log().next_id();
        let stanza = Stanza::presence(PresenceType::Available).from(self.state.address.clone());
        let mut after = self.state.clone();
        let mut change = RoomRequest::of_room(&mut after, &stanza, sequence, &facts);
        change_groups(&mut change, members);
        let output = change.output;
        if after.affiliations == self.state.affiliations {
            return Ok(());
        }
        self.commit(after, sequence, output, None).await
    }
}
