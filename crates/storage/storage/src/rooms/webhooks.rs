//! Incoming webhooks: secret URLs that let integrations post to a room. Only hashes of the secrets are stored.

use jiff::Timestamp;

use super::{RoomId, RoomService, Rooms};
use crate::db::{Row, Sql, args};
use crate::{GrantParent, HostId, StorageError};

/// The room that an incoming webhook posts to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookRoom {
    /// Name of the webhook.
    pub webhook_name: String,
    /// The MUC service that contains the room.
    pub service: RoomService,
    /// Localpart of the room.
    pub localpart: String,
}

/// An incoming webhook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredRoomWebhook {
    /// Webhook name, unique within the room.
    pub name: String,
    /// When the current secret was issued.
    pub created_at: Timestamp,
    /// Whether the webhook is [disabled](crate::GrantOutcome::Disable) because its creator lost access.
    pub is_disabled: bool,
}

impl Rooms {
    /// Returns a room's incoming webhooks, ordered by name.
    #[crate::boxed]
    pub async fn webhooks(&self, room: RoomId) -> Result<Vec<StoredRoomWebhook>, StorageError> {
        const LIST: &str = "SELECT name, created_at, is_disabled FROM room_webhooks WHERE room_id = ? ORDER BY name";
        let rows = self.db.rows(LIST, args![room.get()]).await?;
        let read = |row: &Row| {
            Ok(StoredRoomWebhook {
                name: row.text(0)?,
                created_at: row.time(1)?,
                is_disabled: row.flag(2)?,
            })
        };
        rows.iter().map(read).collect()
    }

    /// Creates an incoming webhook or rotates its secret. `name` must be at most 255 bytes.
    ///
    /// `creator` identifies the account or API token that creates the webhook. The webhook is disabled if that creator
    /// loses access.
    #[crate::boxed]
    pub async fn put_webhook(
        &self,
        room: RoomId,
        name: &str,
        secret_hash: &[u8],
        creator: &GrantParent,
    ) -> Result<(), StorageError> {
        const PUT: Sql = Sql::with_mysql(
            "INSERT INTO room_webhooks (room_id, name, secret_hash, created_at) VALUES (?, ?, ?, ?) \
             ON CONFLICT (room_id, name) DO UPDATE SET secret_hash = excluded.secret_hash, \
             created_at = excluded.created_at",
            "INSERT INTO room_webhooks (room_id, name, secret_hash, created_at) VALUES (?, ?, ?, ?) \
             ON DUPLICATE KEY UPDATE secret_hash = VALUES(secret_hash), created_at = VALUES(created_at)",
        );
        const SET_CREATOR: &str =
            "UPDATE room_webhooks SET parent_account = ?, parent_token = ?, is_disabled = 0 WHERE secret_hash = ?";
        let values = args![room.get(), name, secret_hash, self.clock.now()];
        let mut tx = self.db.begin().await?;
        tx.lock_parent(creator, self.clock.now()).await?;
        tx.execute(PUT, values).await?;
        tx.execute(
            SET_CREATOR,
            args![creator.account_column(), creator.token.as_deref(), secret_hash],
        )
        .await?;
        tx.commit().await
    }

    /// Removes an incoming webhook. Returns `false` if it does not exist.
    #[crate::boxed]
    pub async fn remove_webhook(&self, room: RoomId, name: &str) -> Result<bool, StorageError> {
        const REMOVE: &str = "DELETE FROM room_webhooks WHERE room_id = ? AND name = ?";
        Ok(self.db.execute(REMOVE, args![room.get(), name]).await? > 0)
    }

    /// Looks up a webhook's room by secret hash. Returns `None` if the webhook is disabled or the room was destroyed.
    #[crate::boxed]
    pub async fn find_webhook(&self, secret_hash: &[u8]) -> Result<Option<WebhookRoom>, StorageError> {
        const FIND: &str = "SELECT w.name, r.host_id, r.name FROM room_webhooks w JOIN rooms r ON r.id = w.room_id \
                            WHERE w.secret_hash = ? AND w.is_disabled = 0 AND r.destroyed_at IS NULL";
        let Some(row) = self.db.row(FIND, args![secret_hash]).await? else {
            return Ok(None);
        };
        let key = row.text(2)?;
        let (subdomain, localpart) = RoomService::split_key(&key);
        Ok(Some(WebhookRoom {
            webhook_name: row.text(0)?,
            service: RoomService {
                host: HostId::new(row.int(1)?),
                subdomain: subdomain.to_owned(),
            },
            localpart: localpart.to_owned(),
        }))
    }
}
