//! Room affiliations granted through group membership.
//!
//! Every change increments the cluster-wide version number for groups, which makes all nodes reload them.

use std::collections::{BTreeMap, BTreeSet};

use i18n::StaticText;

use super::{RoomAffiliation, RoomId, Rooms};
use crate::db::{Row, args};
use crate::{AccountGroupId, HostId, StorageError};

/// A group that has an affiliation with a room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RoomGroup {
    /// Group name, unique on the room's host.
    pub name: String,
    /// `owner`, `admin` or `member`.
    pub affiliation: String,
}

/// Overview of group-based affiliations across all rooms.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupAffiliations {
    /// Rooms with at least one directly affiliated group. Use [`Rooms::group_members`] to read the members.
    pub rooms: BTreeSet<RoomId>,
    /// Members of each host's room administrator groups. A user appears once per group.
    pub administrators: BTreeMap<HostId, Vec<RoomAffiliation>>,
}

impl Rooms {
    /// Maximum number of groups per room.
    pub const MAX_GROUPS: usize = 20;

    /// Returns the groups affiliated with a room, ordered by name.
    #[crate::boxed]
    pub async fn groups(&self, room: RoomId) -> Result<Vec<RoomGroup>, StorageError> {
        const ALL: &str = "SELECT g.name, r.affiliation FROM room_groups r JOIN roster_groups g ON g.id = r.group_id \
                           WHERE r.room_id = ? ORDER BY g.name";
        let rows = self.db.rows(ALL, args![room.get()]).await?;
        rows.iter().map(RoomGroup::read).collect()
    }

    /// Returns the affiliations that users hold through groups, including room administrator groups. A user appears
    /// once per group.
    #[crate::boxed]
    pub async fn group_members(&self, room: RoomId) -> Result<Vec<RoomAffiliation>, StorageError> {
        const MEMBERS: &str = "SELECT a.localpart, h.domain, r.affiliation FROM room_groups r \
                               JOIN roster_group_members m ON m.group_id = r.group_id \
                               JOIN accounts a ON a.id = m.account_id JOIN hosts h ON h.id = a.host_id \
                               WHERE r.room_id = ? UNION ALL \
                               SELECT a.localpart, h.domain, 'owner' FROM room_administrators o \
                               JOIN roster_groups g ON g.id = o.group_id \
                               JOIN rooms r ON r.host_id = g.host_id \
                               JOIN roster_group_members m ON m.group_id = g.id \
                               JOIN accounts a ON a.id = m.account_id JOIN hosts h ON h.id = a.host_id \
                               WHERE r.id = ?";
        let rows = self.db.rows(MEMBERS, args![room.get(), room.get()]).await?;
        rows.iter()
            .map(|row| {
                let jid = format!("{}@{}", row.text(0)?, row.text(1)?);
                Ok(RoomAffiliation::new(&jid, &row.text(2)?))
            })
            .collect()
    }

    /// Returns the rooms that have affiliated groups, and each host's room administrators.
    #[crate::boxed]
    pub async fn group_affiliations(&self) -> Result<GroupAffiliations, StorageError> {
        const ROOMS: &str = "SELECT DISTINCT room_id FROM room_groups";
        const ADMINISTRATORS: &str = "SELECT g.host_id, a.localpart, h.domain FROM room_administrators o \
                                      JOIN roster_groups g ON g.id = o.group_id \
                                      JOIN roster_group_members m ON m.group_id = g.id \
                                      JOIN accounts a ON a.id = m.account_id JOIN hosts h ON h.id = a.host_id";
        let mut affiliations = GroupAffiliations::default();
        for row in self.db.rows(ROOMS, args![]).await? {
            affiliations.rooms.insert(RoomId(row.int(0)?));
        }
        for row in self.db.rows(ADMINISTRATORS, args![]).await? {
            let jid = format!("{}@{}", row.text(1)?, row.text(2)?);
            let administrators = affiliations.administrators.entry(HostId::new(row.int(0)?)).or_default();
            administrators.push(RoomAffiliation::new(&jid, "owner"));
        }
        Ok(affiliations)
    }

    /// Sets a group's affiliation with a room, or removes it if `None`.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the room would have more than [`Self::MAX_GROUPS`] groups.
    #[crate::boxed]
    pub async fn set_group(
        &self,
        room: RoomId,
        group: AccountGroupId,
        affiliation: Option<&str>,
    ) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM room_groups WHERE room_id = ? AND group_id = ?";
        const ADD: &str = "INSERT INTO room_groups (room_id, group_id, affiliation) VALUES (?, ?, ?)";
        const OTHERS: &str = "SELECT group_id FROM room_groups WHERE room_id = ?";
        let mut tx = self.db.begin().await?;
        // This also blocks concurrent group changes until commit.
        tx.next_groups_version().await?;
        tx.execute(REMOVE, args![room.get(), group.get()]).await?;
        if let Some(affiliation) = affiliation {
            if tx.rows(OTHERS, args![room.get()]).await?.len() >= Self::MAX_GROUPS {
                return Err(StorageError::TooLarge {
                    what: StaticText("the number of groups in the room"),
                    limit: Self::MAX_GROUPS,
                });
            }
            tx.execute(ADD, args![room.get(), group.get(), affiliation]).await?;
        }
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }
}

impl RoomGroup {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            name: row.text(0)?,
            affiliation: row.text(1)?,
        })
    }
}
