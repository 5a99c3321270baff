//! Cleanup of expired PubSub items, and of references to deleted accounts in other owners' nodes.

use std::time::Duration;

use super::Pubsub;
use crate::db::{Sql, Transaction, args};
use crate::{AccountId, Cutoff, HostId, StorageError};

/// Number of PubSub nodes processed per batch.
const BATCH_SIZE: i64 = 100;
/// Pause between batches, to let other writers proceed.
const PAUSE: Duration = Duration::from_millis(50);

impl Pubsub {
    /// Deletes expired items and returns the number deleted. Runs in small batches and can safely be canceled between
    /// them.
    #[crate::boxed]
    pub async fn delete_expired(&self) -> Result<u64, StorageError> {
        const NODES: &str = "SELECT DISTINCT node_id FROM pubsub_items WHERE expires_at <= ? LIMIT ?";
        let cutoff = self.clock.expiry_cutoff();
        let mut deleted = 0;
        loop {
            let nodes = self.db.rows(NODES, args![cutoff, BATCH_SIZE]).await?;
            if nodes.is_empty() {
                return Ok(deleted);
            }
            for node in &nodes {
                deleted += self.delete_expired_items(node.int(0)?, cutoff).await?;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn delete_expired_items(&self, node: i64, cutoff: Cutoff) -> Result<u64, StorageError> {
        const LOCK: Sql = Sql::for_update("SELECT id FROM pubsub_nodes WHERE id = ?");
        const DELETE: &str = "DELETE FROM pubsub_items WHERE node_id = ? AND expires_at <= ?";
        const RECOUNT: &str = "UPDATE pubsub_nodes SET \
                             item_count = (SELECT COUNT(*) FROM pubsub_items WHERE node_id = pubsub_nodes.id), \
                             item_bytes = (SELECT COALESCE(SUM(size), 0) FROM pubsub_items \
                             WHERE node_id = pubsub_nodes.id) WHERE id = ?";
        let mut tx = self.db.begin().await?;
        tx.row(LOCK, args![node]).await?;
        let deleted = tx.execute(DELETE, args![node, cutoff]).await?;
        tx.execute(RECOUNT, args![node]).await?;
        tx.commit().await?;
        Ok(deleted)
    }
}

/// Deletes up to `limit` nodes from a host's PubSub service and returns the number deleted.
pub(crate) async fn delete_nodes(tx: &mut Transaction, host: HostId, limit: u32) -> Result<u64, StorageError> {
    const DELETE: Sql = Sql::with_mysql(
        "DELETE FROM pubsub_nodes WHERE id IN (SELECT id FROM pubsub_nodes WHERE host_id = ? LIMIT ?)",
        "DELETE FROM pubsub_nodes WHERE host_id = ? LIMIT ?",
    );
    tx.execute(DELETE, args![host.get(), i64::from(limit)]).await
}

/// Removes an account from other owners' nodes, so that a new account with the same name inherits nothing. Must be
/// called before the account's row is deleted.
pub(crate) async fn purge_account_references(tx: &mut Transaction, account: AccountId) -> Result<(), StorageError> {
    const JID: &str = "SELECT a.localpart, h.domain FROM accounts a JOIN hosts h ON h.id = a.host_id WHERE a.id = ?";
    const REPLACE_CREATOR: &str = "UPDATE pubsub_nodes SET creator = ? WHERE creator = ? AND host_id IS NOT NULL";
    let Some(row) = tx.row(JID, args![account]).await? else {
        return Ok(());
    };
    let jid = format!("{}@{}", row.text(0)?, row.text(1)?);
    // Some service nodes grant access based on their creator's roster. Replace the creator with a placeholder so that a
    // new account with the same JID cannot control that access. The placeholder includes the account ID, so that the
    // storage used by different deleted accounts is still counted separately.
    let creator = format!("(deleted account {})", account.get());
    tx.execute(REPLACE_CREATOR, args![creator.as_str(), jid.as_str()])
        .await?;
    for sql in [
        "DELETE FROM pubsub_subscriptions WHERE subscriber = ?",
        "DELETE FROM pubsub_affiliations WHERE jid = ?",
    ] {
        tx.execute(sql, args![jid.as_str()]).await?;
    }
    Ok(())
}
