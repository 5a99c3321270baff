//! Begins a publish transaction with the reads that it usually needs, which share one round trip on PostgreSQL.

use super::change::check_owner;
use super::{ItemSummary, NodeOwner, NodeOwnerId, NodeRelation, Pubsub, PubsubNode, PubsubTransaction, node};
use crate::StorageError;
use crate::accounts::{LOCK_ACCOUNT, check_account_locked};
use crate::db::{Row, Sql, Statement, args};

/// A locked node, and its state at the start of the transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PublishTarget {
    /// The node.
    pub node: PubsubNode,
    /// The publisher's affiliation and subscription.
    pub relation: NodeRelation,
    /// The stored item with the requested ID, if any.
    pub item: Option<ItemSummary>,
    /// The [`PubsubUsage::bytes`](super::PubsubUsage::bytes) of the node's creator.
    pub creator_bytes: u64,
    /// Whether the node has any affiliation, subscription or parent collection.
    pub has_audience: bool,
}

/// Selects the item's publisher and size, the creator's usage, and whether there are affiliations or subscriptions.
macro_rules! details {
    ($integer:literal) => {
        concat!(
            "SELECT i.publisher, i.size, (SELECT CAST(SUM(o.item_bytes) AS ",
            $integer,
            ") FROM pubsub_nodes o WHERE o.creator = n.creator AND o.owner = n.owner), \
             COALESCE((SELECT a.node_id FROM pubsub_affiliations a WHERE a.node_id = n.id LIMIT 1), \
             (SELECT s.node_id FROM pubsub_subscriptions s WHERE s.node_id = n.id LIMIT 1)) \
             FROM pubsub_nodes n LEFT JOIN pubsub_items i ON i.node_id = n.id AND i.item_id = ? \
             WHERE n.owner = ? AND n.name = ?"
        )
    };
}

impl Pubsub {
    /// Like [`Pubsub::begin`] followed by [`PubsubTransaction::lock_node`], but also reads what publishing `item_id`
    /// depends on. `publisher` is a bare JID. The target is `None` if the node does not exist.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the owner's JID is too long.
    #[crate::boxed]
    pub async fn begin_publish(
        &self,
        owner: &NodeOwner,
        name: &str,
        publisher: &str,
        item_id: &str,
    ) -> Result<(PubsubTransaction, Option<PublishTarget>), StorageError> {
        const DETAILS: Sql = Sql::with_mysql(details!("bigint"), details!("SIGNED"));
        check_owner(owner)?;
        let node_key = args![publisher, publisher, owner.jid.as_str(), name];
        let item_key = args![item_id, owner.jid.as_str(), name];
        // These must be separate statements, or the details would come from a snapshot before the wait for the lock.
        let lock_node: Statement<'_> = (node::LOCK, node_key);
        let read_details: Statement<'_> = (DETAILS, item_key);

        let (tx, [node, details]) = match owner.id {
            NodeOwnerId::Account(account) => {
                let account_key = args![account];
                let lock_account: Statement<'_> = (LOCK_ACCOUNT, account_key);
                let (tx, [locked, node, details]) = self.db.begin_with([lock_account, lock_node, read_details]).await?;
                check_account_locked(&locked)?;
                (tx, [node, details])
            }
            NodeOwnerId::Service(_) => self.db.begin_with([lock_node, read_details]).await?,
        };
        let target = match (node.first(), details.first()) {
            (Some(node), Some(details)) => Some(PublishTarget::read(node, details)?),
            _ => None,
        };
        Ok((self.transaction(tx, owner), target))
    }
}

impl PublishTarget {
    fn read(node: &Row, details: &Row) -> Result<Self, StorageError> {
        let (node, relation) = node::read_with_relation(node)?;
        let item = match details.maybe_text(0)? {
            Some(publisher) => Some(ItemSummary {
                publisher,
                size: details.int(1)?,
            }),
            None => None,
        };
        Ok(Self {
            creator_bytes: u64::try_from(details.int(2)?).unwrap_or(0),
            has_audience: details.maybe_int(3)?.is_some() || node.parent.is_some(),
            node,
            relation,
            item,
        })
    }
}
