//! Registrations with rooms on remote servers and components, which let an account receive a room's messages while not
//! joined.

use i18n::StaticText;

use super::Rooms;
use crate::db::{MAX_JID_BYTES, MAX_PART_BYTES, args, checked_key};
use crate::{AccountId, Invalidation, StorageError};

impl Rooms {
    /// Maximum number of external room registrations per account.
    pub const MAX_REGISTRATIONS: usize = 500;

    /// Returns an account's registrations as `(room JID, nickname)` pairs, ordered by JID.
    #[crate::boxed]
    pub async fn registrations(&self, account: AccountId) -> Result<Vec<(String, String)>, StorageError> {
        const ALL: &str = "SELECT jid, nick FROM room_registrations WHERE account_id = ? ORDER BY jid";
        let rows = self.db.rows(ALL, args![account]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.text(1)?))).collect()
    }

    /// Stores the nickname that an account has registered with a room, or removes the registration if `None`.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the JID or nickname is too long, or the account would exceed
    /// [`Self::MAX_REGISTRATIONS`].
    #[crate::boxed]
    pub async fn set_registration(
        &self,
        account: AccountId,
        room: &str,
        nick: Option<&str>,
    ) -> Result<(), StorageError> {
        const REMOVE: &str = "DELETE FROM room_registrations WHERE account_id = ? AND jid = ?";
        const OTHERS: &str = "SELECT account_id FROM room_registrations WHERE account_id = ?";
        const ADD: &str = "INSERT INTO room_registrations (account_id, jid, nick) VALUES (?, ?, ?)";
        let room = checked_key(StaticText("the size of the JID in bytes"), room, MAX_JID_BYTES)?;
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        tx.execute(REMOVE, args![account, room]).await?;
        if let Some(nick) = nick {
            let nick = checked_key(StaticText("the size of the nickname in bytes"), nick, MAX_PART_BYTES)?;
            if tx.rows(OTHERS, args![account]).await?.len() >= Self::MAX_REGISTRATIONS {
                return Err(StorageError::TooLarge {
                    what: StaticText("the number of room registrations for the account"),
                    limit: Self::MAX_REGISTRATIONS,
                });
            }
            tx.execute(ADD, args![account, room, nick]).await?;
        }
        tx.journal(Invalidation::Profile(account)).await?;
        tx.commit().await
    }
}
