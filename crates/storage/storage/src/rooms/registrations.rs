//! Rooms of other servers and of components from which an account wants messages while it is absent.

use i18n::StaticText;

use super::Rooms;
use crate::db::{MAX_JID_BYTES, MAX_PART_BYTES, args, key};
use crate::{AccountId, Changed, StorageError};

impl Rooms {
    /// Maximum number of such rooms of one account.
    pub const MAX_REGISTRATIONS: usize = 500;

    /// Reads the bare JIDs of an account's rooms, sorted, each with the user's nickname there.
    #[crate::boxed]
    pub async fn registrations(&self, account: AccountId) -> Result<Vec<(String, String)>, StorageError> {
        const ALL: &str = "SELECT jid, nick FROM room_registrations WHERE account_id = ? ORDER BY jid";
        let rows = self.db.rows(ALL, args![account]).await?;
        rows.iter().map(|row| Ok((row.text(0)?, row.text(1)?))).collect()
    }

    /// Stores the nickname with which an account has registered with a room; `None` removes the registration.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the address or the nickname is too long, or the account would have more than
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
        let room = key(StaticText("the address, in bytes,"), room, MAX_JID_BYTES)?;
        let mut tx = self.db.begin().await?;
        tx.lock_account(account).await?;
        tx.execute(REMOVE, args![account, room]).await?;
        if let Some(nick) = nick {
            let nick = key(StaticText("the nickname, in bytes,"), nick, MAX_PART_BYTES)?;
            if tx.rows(OTHERS, args![account]).await?.len() >= Self::MAX_REGISTRATIONS {
                return Err(StorageError::TooLarge {
                    what: StaticText("the number of the account's registrations with rooms"),
                    limit: Self::MAX_REGISTRATIONS,
                });
            }
            tx.execute(ADD, args![account, room, nick]).await?;
        }
        tx.journal(Changed::Profile(account)).await?;
        tx.commit().await
    }
}
