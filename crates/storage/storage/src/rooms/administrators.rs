//! Room administrator groups, whose current members are owners of every room on the group's host.

use super::Rooms;
use crate::db::args;
use crate::{AccountGroupId, HostId, StorageError};

impl Rooms {
    /// Returns the sorted names of a host's room administrator groups.
    #[crate::boxed]
    pub async fn administrator_groups(&self, host: HostId) -> Result<Vec<String>, StorageError> {
        const ALL: &str = "SELECT g.name FROM room_administrators r JOIN roster_groups g ON g.id = r.group_id \
                           WHERE g.host_id = ? ORDER BY g.name";
        let rows = self.db.rows(ALL, args![host.get()]).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Grants or revokes a group's right to administer all rooms on its host.
    #[crate::boxed]
    pub async fn set_administrator_group(
        &self,
        group: AccountGroupId,
        is_administrator: bool,
    ) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        // Nodes watch this version number and reload their groups when it changes.
        tx.next_groups_version().await?;
        tx.execute("DELETE FROM room_administrators WHERE group_id = ?", args![group.get()])
            .await?;
        if is_administrator {
            tx.execute(
                "INSERT INTO room_administrators (group_id) VALUES (?)",
                args![group.get()],
            )
            .await?;
        }
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }
}
