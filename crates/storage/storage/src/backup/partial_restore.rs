//! Queries specific to restoring a single account or room. Most of the data is restored through the regular storage
//! APIs.

use futures_util::TryStreamExt;
use jiff::Timestamp;

use super::columns::{self, ColumnValue};
use super::{Backups, restore::insert};
use crate::db::{AccessMode, LongTransaction, args};
use crate::{AccountId, FileLocation, RoomId, StorageError, StoredFile, migrate};

/// Tables that reference nothing but the owning account, so their rows can be copied verbatim.
pub(super) const ACCOUNT_TABLES: [&str; 7] = [
    "correspondents",
    "account_stranger_policies",
    "held_messages",
    "room_registrations",
    "account_values",
    "archive_rules",
    "archive_account_limits",
];

impl Backups {
    /// Copies an account's creation and last login times, archiving preferences, stranger policy and held messages to
    /// the newly created `account`.
    ///
    /// `extract` is the scratch database that an [`Extract`](super::Extract) filled from the backup, and `old` is the
    /// account's record in that database.
    #[crate::boxed]
    pub async fn restore_preferences(
        &self,
        account: AccountId,
        extract: &Self,
        old: &crate::Account,
    ) -> Result<(), StorageError> {
        let mut tables = columns::for_version(migrate::newest_version()).await?;
        tables.retain(|table| ACCOUNT_TABLES.contains(&table.table.name));
        let mut source = LongTransaction::begin(&extract.db, &extract.options, AccessMode::Read).await?;
        let mut target = LongTransaction::begin_with_idle_timeout(&self.db, AccessMode::Write).await?;
        let set_times = "UPDATE accounts SET created_at = ?, last_login = ?, last_logout = ? WHERE id = ?";
        target
            .execute(
                set_times.to_owned(),
                args![old.created_at, old.last_login, old.last_logout, account],
            )
            .await?;

        for table in &tables {
            let names = &table.names;
            let name = table.table.name;
            let id = old.id.get();
            let mut rows = source.stream(format!("SELECT {names} FROM {name} WHERE account_id = {id}"));
            while let Some(row) = rows.try_next().await? {
                let mut line = Vec::new();
                table.write(&row, &mut line)?;
                let read = table.read(&line).zip(table.position("account_id"));
                let (mut row, owner) =
                    read.ok_or_else(|| StorageError::corrupt("row does not match the table's columns"))?;
                row[owner] = ColumnValue::Number(Some(account.get()));
                insert(&mut target, table, &[row]).await?;
            }
        }
        source.commit().await?;
        target.commit().await
    }

    /// Sets a restored room's creation time to the value from the backup.
    #[crate::boxed]
    pub async fn restore_room_creation_time(&self, room: RoomId, at: Timestamp) -> Result<(), StorageError> {
        const SET: &str = "UPDATE rooms SET created_at = ? WHERE id = ?";
        self.db.execute(SET, args![at, room.get()]).await.map(drop)
    }

    /// Lists up to 10,000 rooms that a bare JID is affiliated with, as pairs of host domain and room key (see
    /// [`RoomService::split_key`](crate::RoomService::split_key)).
    #[crate::boxed]
    pub async fn affiliated_rooms(&self, jid: &str) -> Result<Vec<(String, String)>, StorageError> {
        const ROOMS: &str = "SELECT h.domain, r.name FROM room_affiliations a JOIN rooms r ON r.id = a.room_id \
                             JOIN hosts h ON h.id = r.host_id WHERE a.jid = ? AND r.destroyed_at IS NULL \
                             ORDER BY r.id LIMIT 10000";
        let rows = self.db.rows(ROOMS, args![jid]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.text(1)?))).collect()
    }

    /// Reassigns a deleted account's file to `account`. Returns `false` if the content has already been deleted.
    #[crate::boxed]
    pub async fn reclaim_file(&self, account: AccountId, id: &str) -> Result<bool, StorageError> {
        const RECLAIM: &str = "UPDATE files SET account_id = ? WHERE id = ? AND account_id IS NULL AND is_complete = 1";
        Ok(self.db.execute(RECLAIM, args![account, id]).await? > 0)
    }

    /// Like [`Files::begin`](crate::Files::begin), but for a file from a backup: preserves its timestamps, bypasses
    /// quotas and replaces any incomplete file with the same ID.
    #[crate::boxed]
    pub async fn begin_file(
        &self,
        account: AccountId,
        file: &StoredFile,
        location: FileLocation,
    ) -> Result<(), StorageError> {
        const DELETE_INCOMPLETE: &str = "DELETE FROM files WHERE id = ? AND is_complete = 0";
        const ADD: &str = "INSERT INTO files (id, account_id, name, media_type, bytes, place, is_complete, created_at, \
                           expires_at) VALUES (?, ?, ?, ?, ?, ?, 0, ?, ?)";
        let values = args![
            file.id.as_str(),
            account,
            file.name.as_str(),
            file.media_type.as_str(),
            file.bytes.cast_signed(),
            location.as_str(),
            file.created_at,
            file.expires_at,
        ];
        let mut tx = self.db.begin().await?;
        tx.execute(DELETE_INCOMPLETE, args![file.id.as_str()]).await?;
        tx.execute(ADD, values).await?;
        tx.commit().await
    }
}
