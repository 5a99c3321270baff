//! Room destruction, and room cleanup when accounts or hosts are deleted.
//!
//! A deleted account loses its affiliations (including bans) and hats, and is no longer recorded as any room's creator,
//! so a new account with the same name inherits nothing. This can leave a room without an owner. Such a room is
//! otherwise unchanged and appears in [`RoomList::WithoutOwner`](super::RoomList).

use super::{DestroyedRoom, RoomId, RoomService, Rooms};
use crate::db::{Sql, Transaction, args};
use crate::{Cutoff, HostId, Hosts, Invalidation, StorageError};

/// Number of rooms or affiliations deleted per batch.
const BATCH_SIZE: i64 = 100;
/// Sentinel `destroyed_at` value for a destroyed room whose JID is not reserved. Its row remains only until its
/// messages have been deleted.
pub(super) const JID_RELEASED: i64 = i64::MIN;

impl Rooms {
    /// Destroys a room. Call [`Rooms::clear`] afterward.
    ///
    /// If `reserve_jid` is true, a tombstone keeps other users from claiming the room's JID until
    /// [`Rooms::purge_destroyed`] removes it. The tombstone records the room's owners and `alternate`, the JID of a
    /// replacement room.
    #[crate::boxed]
    pub async fn destroy(&self, room: RoomId, reserve_jid: bool, alternate: Option<&str>) -> Result<(), StorageError> {
        const MARK: &str =
            "UPDATE rooms SET destroyed_at = ?, alternate = ?, subject = NULL, avatar = NULL WHERE id = ?";
        const NON_OWNERS: &str = "DELETE FROM room_affiliations WHERE room_id = ? AND affiliation <> 'owner'";
        const GROUPS: &str = "DELETE FROM room_groups WHERE room_id = ?";
        const OCCUPANTS: &str = "DELETE FROM room_occupants WHERE room_id = ?";
        let destroyed_at = match reserve_jid {
            true => self.clock.now().as_microsecond(),
            false => JID_RELEASED,
        };

        let mut tx = self.db.begin().await?;
        tx.execute(MARK, args![destroyed_at, alternate, room.get()]).await?;
        if reserve_jid {
            tx.execute(NON_OWNERS, args![room.get()]).await?;
        }
        let had_groups = tx.execute(GROUPS, args![room.get()]).await? > 0;
        tx.execute(OCCUPANTS, args![room.get()]).await?;
        tx.write_events(&self.events).await?;
        tx.journal(Invalidation::Room(room)).await?;
        tx.commit().await?;

        // If the announcement fails, members' bookmarks are removed at their next login instead.
        if had_groups && let Err(error) = self.notify_groups_changed().await {
            tracing::warn!(target: "muc", %error, "failed to announce room destruction to affiliated groups");
        }
        Ok(())
    }

    /// Deletes a destroyed room's messages and, unless its JID is reserved, the room itself. The join and leave history
    /// is retained.
    ///
    /// This can be slow for large rooms. If it is interrupted, [`Rooms::purge_destroyed`] completes the cleanup.
    #[crate::boxed]
    pub async fn clear(&self, room: RoomId) -> Result<(), StorageError> {
        const IS_RELEASED: &str = "SELECT id FROM rooms WHERE id = ? AND destroyed_at = ?";
        self.move_visits(room).await?;
        self.log.delete_archived(room.into(), None).await?;
        match self.db.row(IS_RELEASED, args![room.get(), JID_RELEASED]).await? {
            Some(_) => self.delete_metadata(room).await,
            None => Ok(()),
        }
    }

    /// Deletes all of a destroyed room's data except its messages.
    ///
    /// Works in batches to let other writers proceed, since one user leaving can destroy hundreds of rooms.
    async fn delete_metadata(&self, room: RoomId) -> Result<(), StorageError> {
        const AFFILIATIONS: Sql = Sql::with_mysql(
            "DELETE FROM room_affiliations WHERE (room_id, jid) IN \
             (SELECT room_id, jid FROM room_affiliations WHERE room_id = ? LIMIT ?)",
            "DELETE FROM room_affiliations WHERE room_id = ? LIMIT ?",
        );
        while self.db.execute(AFFILIATIONS, args![room.get(), BATCH_SIZE]).await? > 0 {}
        self.db
            .execute("DELETE FROM rooms WHERE id = ?", args![room.get()])
            .await
            .map(|_| ())
    }

    /// Returns up to `limit` tombstones with their keys (see [`RoomService::split_key`]) in key order, starting after
    /// `after`.
    #[crate::boxed]
    pub async fn tombstones(
        &self,
        host: HostId,
        after: &str,
        limit: u32,
    ) -> Result<Vec<(String, DestroyedRoom)>, StorageError> {
        const PAGE: &str = "SELECT name, destroyed_at, alternate FROM rooms WHERE host_id = ? AND name > ? \
                            AND destroyed_at > ? ORDER BY name LIMIT ?";
        let values = args![host.get(), after, JID_RELEASED, i64::from(limit)];
        let rows = self.db.rows(PAGE, values).await?;
        rows.iter()
            .map(|row| {
                let at = row.time(1)?;
                let alternate = row.maybe_text(2)?;
                Ok((row.text(0)?, DestroyedRoom { at, alternate }))
            })
            .collect()
    }

    /// Releases a destroyed room's JID for anyone to use, leaving [`Rooms::purge_destroyed`] to delete its data. Returns
    /// `false` if the JID is not reserved.
    #[crate::boxed]
    pub async fn release_jid(
        &self,
        service: impl Into<RoomService> + Send + 'static,
        name: &str,
    ) -> Result<bool, StorageError> {
        const RELEASE: &str = "UPDATE rooms SET destroyed_at = ? WHERE host_id = ? AND name = ? AND destroyed_at > ?";
        let service = service.into();
        let name = service.key(name);
        let values = args![JID_RELEASED, service.host.get(), name.as_str(), JID_RELEASED];
        Ok(self.db.execute(RELEASE, values).await? > 0)
    }

    /// Permanently deletes rooms that were destroyed before the cutoff and returns how many there were. Safe to cancel.
    #[crate::boxed]
    pub async fn purge_destroyed(&self, before: Cutoff) -> Result<u64, StorageError> {
        const NEXT_BATCH: &str = "SELECT id FROM rooms WHERE destroyed_at < ? LIMIT ?";
        let mut deleted = 0;
        loop {
            let rows = self.db.rows(NEXT_BATCH, args![before, BATCH_SIZE]).await?;
            for row in &rows {
                let room = RoomId(row.int(0)?);
                self.move_visits(room).await?;
                self.log.delete_archived(room.into(), None).await?;
                self.delete_metadata(room).await?;
                deleted += 1;
            }
            if rows.is_empty() {
                return Ok(deleted);
            }
        }
    }
}

impl Hosts {
    /// Deletes all rooms on a host.
    pub(crate) async fn delete_rooms(&self, host: HostId) -> Result<(), StorageError> {
        const NEXT_BATCH: &str = "SELECT id FROM rooms WHERE host_id = ? LIMIT ?";
        let rooms = Rooms::new(self.db.clone(), self.clock.clone(), self.log.clone());
        loop {
            let rows = self.db.rows(NEXT_BATCH, args![host.get(), BATCH_SIZE]).await?;
            for row in &rows {
                let room = RoomId(row.int(0)?);
                rooms.destroy(room, false, None).await?;
                rooms.clear(room).await?;
            }
            if rows.is_empty() {
                return Ok(());
            }
        }
    }
}

/// Removes a deleted account's bare JID from all rooms.
pub(crate) async fn purge_account(tx: &mut Transaction, jid: &str) -> Result<(), StorageError> {
    const ROOMS: &str =
        "SELECT room_id FROM room_affiliations WHERE jid = ? UNION SELECT room_id FROM room_hats WHERE jid = ?";
    for row in tx.rows(ROOMS, args![jid, jid]).await? {
        let room = RoomId::new(row.int(0)?);
        tx.journal(Invalidation::Room(room)).await?;
    }
    for sql in [
        "UPDATE rooms SET creator = '' WHERE creator = ?",
        "DELETE FROM room_affiliations WHERE jid = ?",
        "DELETE FROM room_hats WHERE jid = ?",
        "DELETE FROM room_occupants WHERE bare_jid = ?",
    ] {
        tx.execute(sql, args![jid]).await?;
    }
    Ok(())
}

/// Removes a deleted domain and all of its JIDs from rooms on other hosts.
pub(crate) async fn purge_domain(tx: &mut Transaction, domain: &str) -> Result<(), StorageError> {
    const CREATORS: Sql = Sql::per_dialect(
        "UPDATE rooms SET creator = '' WHERE substr(creator, instr(creator, '@') + 1) = ?",
        "UPDATE rooms SET creator = '' WHERE substr(creator, strpos(creator, '@') + 1) = ?",
        "UPDATE rooms SET creator = '' WHERE SUBSTR(creator, INSTR(creator, '@') + 1) = ?",
    );
    const AFFILIATIONS: Sql = Sql::per_dialect(
        "DELETE FROM room_affiliations WHERE substr(jid, instr(jid, '@') + 1) = ?",
        "DELETE FROM room_affiliations WHERE substr(jid, strpos(jid, '@') + 1) = ?",
        "DELETE FROM room_affiliations WHERE SUBSTR(jid, INSTR(jid, '@') + 1) = ?",
    );
    const HATS: Sql = Sql::per_dialect(
        "DELETE FROM room_hats WHERE substr(jid, instr(jid, '@') + 1) = ?",
        "DELETE FROM room_hats WHERE substr(jid, strpos(jid, '@') + 1) = ?",
        "DELETE FROM room_hats WHERE SUBSTR(jid, INSTR(jid, '@') + 1) = ?",
    );
    const OCCUPANTS: Sql = Sql::per_dialect(
        "DELETE FROM room_occupants WHERE substr(bare_jid, instr(bare_jid, '@') + 1) = ?",
        "DELETE FROM room_occupants WHERE substr(bare_jid, strpos(bare_jid, '@') + 1) = ?",
        "DELETE FROM room_occupants WHERE SUBSTR(bare_jid, INSTR(bare_jid, '@') + 1) = ?",
    );
    for sql in [CREATORS, AFFILIATIONS, HATS, OCCUPANTS] {
        tx.execute(sql, args![domain]).await?;
    }
    tx.journal(Invalidation::Everything).await?;
    Ok(())
}
