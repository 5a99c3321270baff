//! Automatic bookmarks for the rooms that an account belongs to through its groups.
//!
//! When a group is affiliated with a room, the server bookmarks the room for each group member. This module does not
//! store the bookmarks themselves. It records which ones the server added, so that they can be updated or removed
//! later.

use super::{RoomId, RoomService, Rooms};
use crate::db::{Row, Sql, args};
use crate::{AccountId, StorageError};

/// Joins rooms `r` to the members `m` of their groups. Banned members are excluded unless the group owns the room.
macro_rules! from_group_rooms {
    () => {
        "FROM room_groups g JOIN roster_group_members m ON m.group_id = g.group_id \
         JOIN rooms r ON r.id = g.room_id JOIN hosts h ON h.id = r.host_id \
         JOIN accounts a ON a.id = m.account_id JOIN hosts ah ON ah.id = a.host_id \
         WHERE r.destroyed_at IS NULL AND g.affiliation IN ('member', 'admin', 'owner') \
         AND (g.affiliation = 'owner' OR NOT EXISTS (SELECT 1 FROM room_affiliations f WHERE f.room_id = r.id \
         AND f.jid = CONCAT(a.localpart, '@', ah.domain) AND f.affiliation = 'outcast')) "
    };
}

/// A room that an account is affiliated with through a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupRoom {
    /// Database ID.
    pub id: RoomId,
    /// See [`RoomService::subdomain`].
    pub subdomain: String,
    /// Localpart of the room's JID.
    pub name: String,
    /// Domain of the room's host.
    pub host: String,
    /// Human-readable room name.
    pub title: String,
}

/// Records that the server added a room bookmark to an account. The user may have since edited or deleted the bookmark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupBookmark {
    /// The bookmarked room, which may no longer exist.
    pub room: RoomId,
    /// The room's JID.
    pub jid: String,
    /// The room's title when the bookmark was written; `None` until then.
    pub title: Option<String>,
    /// Whether the user created or deleted the bookmark, in which case the server no longer modifies it.
    pub is_user_managed: bool,
}

impl Rooms {
    /// Returns the rooms that an account belongs to through its groups (without duplicates) and the records of the
    /// bookmarks added for it, both ordered by room ID. Membership in a group that administers all rooms does not
    /// count.
    #[crate::boxed]
    pub async fn group_bookmarks(
        &self,
        account: AccountId,
    ) -> Result<(Vec<GroupRoom>, Vec<GroupBookmark>), StorageError> {
        // Fetch both in one statement, since this runs on every group member's login.
        const BOTH: &str = concat!(
            "SELECT r.id, r.name, r.title, h.domain, r.is_locked ",
            from_group_rooms!(),
            "AND m.account_id = ? UNION ALL \
             SELECT room_id, jid, title, NULL, is_users FROM group_bookmarks WHERE account_id = ? ORDER BY 1"
        );
        let mut rooms = Vec::new();
        let mut bookmarks = Vec::new();
        for row in self.db.rows(BOTH, args![account, account]).await? {
            match row.maybe_text(3)? {
                Some(host) => rooms.push(GroupRoom::read(&row, host)?),
                None => bookmarks.push(GroupBookmark::read(&row)?),
            }
        }
        rooms.dedup();
        Ok((rooms, bookmarks))
    }

    /// Returns the accounts whose bookmark records are out of sync with their group rooms, ordered by ID.
    #[crate::boxed]
    pub async fn outdated_group_bookmarks(&self) -> Result<Vec<AccountId>, StorageError> {
        const OUTDATED: &str = concat!(
            "SELECT m.account_id ",
            from_group_rooms!(),
            "AND NOT EXISTS (SELECT 1 FROM group_bookmarks b WHERE b.account_id = m.account_id AND b.room_id = r.id \
             AND b.title = r.title) UNION SELECT b.account_id FROM group_bookmarks b WHERE NOT EXISTS (SELECT 1 ",
            from_group_rooms!(),
            "AND m.account_id = b.account_id AND r.id = b.room_id) ORDER BY 1"
        );
        let rows = self.db.rows(OUTDATED, args![]).await?;
        rows.iter().map(|row| Ok(AccountId::new(row.int(0)?))).collect()
    }

    /// Atomically stores the `changed` records and deletes those for the rooms in `removed`. For existing records, only
    /// the title is updated.
    #[crate::boxed]
    pub async fn set_group_bookmarks(
        &self,
        account: AccountId,
        changed: &[GroupBookmark],
        removed: &[RoomId],
    ) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM group_bookmarks WHERE account_id = ? AND room_id = ?";
        const PUT: Sql = Sql::with_mysql(
            "INSERT INTO group_bookmarks (account_id, room_id, jid, title, is_users) VALUES (?, ?, ?, ?, ?) \
             ON CONFLICT (account_id, room_id) DO UPDATE SET title = excluded.title",
            "INSERT INTO group_bookmarks (account_id, room_id, jid, title, is_users) VALUES (?, ?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE title = VALUES(title)",
        );
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        for room in removed {
            tx.execute(REMOVE, args![account, room.get()]).await?;
        }
        for bookmark in changed {
            let jid = bookmark.jid.as_str();
            let title = bookmark.title.as_deref();
            tx.execute(
                PUT,
                args![account, bookmark.room.get(), jid, title, bookmark.is_user_managed],
            )
            .await?;
        }
        tx.commit().await
    }

    /// Records that the user deleted a room's bookmark. Any later bookmark for that room is treated as user-managed.
    #[crate::boxed]
    pub async fn mark_bookmark_user_managed(&self, account: AccountId, room: RoomId) -> Result<(), StorageError> {
        const MARK_USER_MANAGED: &str = "UPDATE group_bookmarks SET is_users = 1 WHERE account_id = ? AND room_id = ?";
        self.db
            .execute(MARK_USER_MANAGED, args![account, room.get()])
            .await
            .map(|_| ())
    }

    /// Notifies all nodes of a room change that affects group bookmarks. Does nothing if the room has no groups.
    #[crate::boxed]
    pub async fn notify_group_room_changed(&self, room: RoomId) -> Result<(), StorageError> {
        if self.groups(room).await?.is_empty() {
            return Ok(());
        }
        self.notify_groups_changed().await
    }

    /// Makes all nodes reload the groups.
    pub(super) async fn notify_groups_changed(&self) -> Result<(), StorageError> {
        let mut tx = self.db.begin().await?;
        tx.next_groups_version().await?;
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }
}

impl GroupRoom {
    fn read(row: &Row, host: String) -> Result<Self, StorageError> {
        let key = row.text(1)?;
        let (subdomain, name) = RoomService::split_key(&key);
        Ok(Self {
            id: RoomId(row.int(0)?),
            subdomain: subdomain.to_owned(),
            name: name.to_owned(),
            title: row.text(2)?,
            host,
        })
    }
}

impl GroupBookmark {
    fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            room: RoomId(row.int(0)?),
            jid: row.text(1)?,
            title: row.maybe_text(2)?,
            is_user_managed: row.flag(4)?,
        })
    }
}
