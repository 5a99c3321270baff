//! Statements that only the restore of one account or room needs. Most of its data takes the usual ways.

use futures_util::TryStreamExt;
use jiff::Timestamp;

use super::columns::{self, ColumnValue};
use super::{Backups, restore::insert};
use crate::db::{Access, LongTransaction, args};
use crate::{AccountId, FilePlace, RoomNumber, StorageError, StoredFile, migrate};

/// Tables whose rows refer to nothing but their account, so that they can be copied as they are.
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
    /// Gives a new account the times of creation and last login, and the preferences that the account `old` has in an
    /// [extract](super::Extract): for its archive and for strangers, with the messages that it holds.
    #[crate::boxed]
    pub async fn put_back_preferences(
        &self,
        account: AccountId,
        extract: &Self,
        old: &crate::Account,
    ) -> Result<(), StorageError> {
        let mut tables = columns::of_version(migrate::newest_version()).await?;
        tables.retain(|table| ACCOUNT_TABLES.contains(&table.table.name));
        let mut source = LongTransaction::begin(&extract.db, &extract.options, Access::Read).await?;
        let mut target = LongTransaction::on_pool(&self.db, Access::Write).await?;
        let date = "UPDATE accounts SET created_at = ?, last_login = ?, last_logout = ? WHERE id = ?";
        target
            .execute(
                date.to_owned(),
                args![old.created_at, old.last_login, old.last_logout, account],
            )
            .await?;
        for table in &tables {
            let (names, name, id) = (&table.names, table.table.name, old.id.get());
            let mut rows = source.stream(format!("SELECT {names} FROM {name} WHERE account_id = {id}"));
            while let Some(row) = rows.try_next().await? {
                let mut line = Vec::new();
                table.write(&row, &mut line)?;
                let read = table.read(&line).zip(table.position("account_id"));
                let (mut row, owner) = read.ok_or_else(|| StorageError::corrupt("a row does not fit its table"))?;
                row[owner] = ColumnValue::Number(Some(account.get()));
                insert(&mut target, table, &[row]).await?;
            }
        }
        source.commit().await?;
        target.commit().await
    }

    /// Gives a new room the creation time that it has in a backup.
    #[crate::boxed]
    pub async fn put_back_room_creation(&self, room: RoomNumber, at: Timestamp) -> Result<(), StorageError> {
        const DATE: &str = "UPDATE rooms SET created_at = ? WHERE id = ?";
        self.db.execute(DATE, args![at, room.get()]).await.map(drop)
    }

    /// Reads the rooms with which a bare JID has an affiliation: the domain of the host, and the key of the room (see
    /// [`RoomService::split_key`](crate::RoomService::split_key)). At most 10,000.
    #[crate::boxed]
    pub async fn affiliated_rooms(&self, jid: &str) -> Result<Vec<(String, String)>, StorageError> {
        const ROOMS: &str = "SELECT h.domain, r.name FROM room_affiliations a JOIN rooms r ON r.id = a.room_id \
                             JOIN hosts h ON h.id = r.host_id WHERE a.jid = ? AND r.destroyed_at IS NULL \
                             ORDER BY r.id LIMIT 10000";
        let rows = self.db.rows(ROOMS, args![jid]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.text(1)?))).collect()
    }

    /// Gives an account the file of a deleted account, if its content was not deleted yet. Returns `false` otherwise.
    #[crate::boxed]
    pub async fn reclaim_file(&self, account: AccountId, id: &str) -> Result<bool, StorageError> {
        const RECLAIM: &str = "UPDATE files SET account_id = ? WHERE id = ? AND account_id IS NULL AND is_complete = 1";
        Ok(self.db.execute(RECLAIM, args![account, id]).await? > 0)
    }

    /// Like [`Files::begin`](crate::Files::begin), for a file of a backup: it keeps its times, and needs no quota. It
    /// replaces an incomplete file with its id.
    #[crate::boxed]
    pub async fn begin_file(
        &self,
        account: AccountId,
        file: &StoredFile,
        place: FilePlace,
    ) -> Result<(), StorageError> {
        const REMAINS: &str = "DELETE FROM files WHERE id = ? AND is_complete = 0";
        const ADD: &str = "INSERT INTO files (id, account_id, name, media_type, bytes, place, is_complete, created_at, \
                           expires_at) VALUES (?, ?, ?, ?, ?, ?, 0, ?, ?)";
        let values = args![
            file.id.as_str(),
            account,
            file.name.as_str(),
            file.media_type.as_str(),
            file.bytes.cast_signed(),
            place.word(),
            file.created_at,
            file.expires_at,
        ];
        let mut tx = self.db.begin().await?;
        tx.execute(REMAINS, args![file.id.as_str()]).await?;
        tx.execute(ADD, values).await?;
        tx.commit().await
    }
}
