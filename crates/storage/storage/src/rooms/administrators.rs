//! Groups whose members own all rooms of their host, as long as they are members.

use super::Rooms;
use crate::db::args;
use crate::{GroupNumber, HostId, StorageError};

impl Rooms {
    /// Reads the names of the groups that administer the rooms of a host, sorted.
    #[crate::boxed]
    pub async fn administrators(&self, host: HostId) -> Result<Vec<String>, StorageError> {
        const ALL: &str = "SELECT g.name FROM room_administrators r JOIN roster_groups g ON g.id = r.group_id \
                           WHERE g.host_id = ? ORDER BY g.name";
        let rows = self.db.rows(ALL, args![host.get()]).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Lets a group administer all rooms of its host, or not any more.
    #[crate::boxed]
    pub async fn set_administrators(&self, group: GroupNumber, is_administrator: bool) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        // A change of the groups, so that all servers notice it.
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
