//! Rooms of an account's groups, and the bookmarks that the account was given for them.

use super::{RoomNumber, RoomService, Rooms};
use crate::db::{Row, Sql, args};
use crate::{AccountId, StorageError};

/// Rooms `r` with the members `m` of their groups. A ban holds unless the group owns the room.
macro_rules! rooms_of_members {
    () => {
        "FROM room_groups g JOIN roster_group_members m ON m.group_id = g.group_id \
         JOIN rooms r ON r.id = g.room_id JOIN hosts h ON h.id = r.host_id \
         JOIN accounts a ON a.id = m.account_id JOIN hosts ah ON ah.id = a.host_id \
         WHERE r.destroyed_at IS NULL AND g.affiliation IN ('member', 'admin', 'owner') \
         AND (g.affiliation = 'owner' OR NOT EXISTS (SELECT 1 FROM room_affiliations f WHERE f.room_id = r.id \
         AND f.jid = CONCAT(a.localpart, '@', ah.domain) AND f.affiliation = 'outcast')) "
    };
}

/// A room in which an account has an affiliation by a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupRoom {
    /// The id.
    pub number: RoomNumber,
    /// See [`RoomService::subdomain`].
    pub subdomain: String,
    /// Localpart of the address.
    pub name: String,
    /// Domain of the room's host.
    pub host: String,
    /// Name for people.
    pub title: String,
}

/// Record that an account was given the bookmark of a room. The user may have changed or deleted it since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupBookmark {
    /// The room. It may be gone.
    pub room: RoomNumber,
    /// Address of the room.
    pub jid: String,
    /// Title that the room had; `None` until the bookmark is written.
    pub title: Option<String>,
    /// Whether the user has made or deleted the bookmark. The server then leaves it alone.
    pub is_users: bool,
}

impl Rooms {
    /// Reads the rooms of an account's groups, each once, and the records of its bookmarks. Both are sorted by room.
    /// Groups that administer all rooms give no rooms.
    #[crate::boxed]
    pub async fn group_bookmarks(
        &self,
        account: AccountId,
    ) -> Result<(Vec<GroupRoom>, Vec<GroupBookmark>), StorageError> {
        // One statement, because each login of a member needs it.
        const BOTH: &str = concat!(
            "SELECT r.id, r.name, r.title, h.domain, r.is_locked ",
            rooms_of_members!(),
            "AND m.account_id = ? UNION ALL \
             SELECT room_id, jid, title, NULL, is_users FROM group_bookmarks WHERE account_id = ? ORDER BY 1"
        );
        let (mut rooms, mut bookmarks) = (Vec::new(), Vec::new());
        for row in self.db.rows(BOTH, args![account, account]).await? {
            match row.maybe_text(3)? {
                Some(host) => rooms.push(GroupRoom::read(&row, host)?),
                None => bookmarks.push(GroupBookmark::read(&row)?),
            }
        }
        rooms.dedup();
        Ok((rooms, bookmarks))
    }

    /// Finds the accounts whose records differ from the rooms of their groups, sorted.
    #[crate::boxed]
    pub async fn outdated_group_bookmarks(&self) -> Result<Vec<AccountId>, StorageError> {
        const OUTDATED: &str = concat!(
            "SELECT m.account_id ",
            rooms_of_members!(),
            "AND NOT EXISTS (SELECT 1 FROM group_bookmarks b WHERE b.account_id = m.account_id AND b.room_id = r.id \
             AND b.title = r.title) UNION SELECT b.account_id FROM group_bookmarks b WHERE NOT EXISTS (SELECT 1 ",
            rooms_of_members!(),
            "AND m.account_id = b.account_id AND r.id = b.room_id) ORDER BY 1"
        );
        let rows = self.db.rows(OUTDATED, args![]).await?;
        rows.iter().map(|row| Ok(AccountId::new(row.int(0)?))).collect()
    }

    /// Stores records, and removes those of the rooms in `removed`, in one transaction. A record that is there already
    /// only gets the title.
    #[crate::boxed]
    pub async fn set_group_bookmarks(
        &self,
        account: AccountId,
        changed: &[GroupBookmark],
        removed: &[RoomNumber],
    ) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM group_bookmarks WHERE account_id = ? AND room_id = ?";
        const PUT: Sql = Sql::differing(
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
            let (jid, title) = (bookmark.jid.as_str(), bookmark.title.as_deref());
            tx.execute(PUT, args![account, bookmark.room.get(), jid, title, bookmark.is_users])
                .await?;
        }
        tx.commit().await
    }

    /// Notes that the user has deleted the bookmark of a room. A later bookmark of it is the user's own.
    #[crate::boxed]
    pub async fn release_group_bookmark(&self, account: AccountId, room: RoomNumber) -> Result<(), StorageError> {
        const RELEASE: &str = "UPDATE group_bookmarks SET is_users = 1 WHERE account_id = ? AND room_id = ?";
        self.db.execute(RELEASE, args![account, room.get()]).await.map(|_| ())
    }

    /// Tells all servers of a change of a room that concerns the bookmarks of its groups' members, if it has groups.
    #[crate::boxed]
    pub async fn announce_to_groups(&self, room: RoomNumber) -> Result<(), StorageError> {
        if self.groups(room).await?.is_empty() {
            return Ok(());
        }
        self.announce_groups().await
    }

    /// Makes all servers read the groups again.
    pub(super) async fn announce_groups(&self) -> Result<(), StorageError> {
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
            number: RoomNumber(row.int(0)?),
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
            room: RoomNumber(row.int(0)?),
            jid: row.text(1)?,
            title: row.maybe_text(2)?,
            is_users: row.flag(4)?,
        })
    }
}
