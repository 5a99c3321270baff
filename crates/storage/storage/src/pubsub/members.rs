//! Queries for PubSub affiliations and subscriptions. To read them in a transaction, use
//! [`PubsubTransaction`](super::PubsubTransaction).

use super::{Pubsub, PubsubNode};
use crate::StorageError;
use crate::db::{Row, args};

/// Maximum number of affiliations or node names returned for one entity.
const MAX_ROWS: i64 = 10_000;
/// Maximum number of subscriptions returned for one entity. Each carries a node name and a full JID.
const MAX_ENTITY_SUBSCRIPTIONS: i64 = 2_000;

/// An affiliation with a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PubsubAffiliation {
    /// Name of the node.
    pub node: String,
    /// Bare JID of the entity.
    pub jid: String,
    /// The affiliation name, such as `owner`.
    pub affiliation: String,
}

/// A subscription to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PubsubSubscription {
    /// Name of the node.
    pub node: String,
    /// The JID that receives notifications.
    pub jid: String,
    /// The subscription state, such as `subscribed`.
    pub state: String,
    /// Subscription options, opaque to the storage layer.
    pub options: String,
}

impl PubsubAffiliation {
    /// Decodes a `(node, jid, affiliation)` row.
    pub(super) fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            node: row.text(0)?,
            jid: row.text(1)?,
            affiliation: row.text(2)?,
        })
    }
}

impl PubsubSubscription {
    /// Decodes a `(node, jid, state, options)` row.
    pub(super) fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            node: row.text(0)?,
            jid: row.text(1)?,
            state: row.text(2)?,
            options: row.text(3)?,
        })
    }
}

/// Selects a node's affiliations. Parameter: node ID.
pub(super) const AFFILIATIONS: &str = "SELECT n.name, a.jid, a.affiliation FROM pubsub_affiliations a \
                                       JOIN pubsub_nodes n ON n.id = a.node_id WHERE a.node_id = ? ORDER BY a.jid";

/// Selects a node's subscriptions. Parameter: node ID.
pub(super) const SUBSCRIPTIONS: &str = "SELECT n.name, s.jid, s.state, s.options FROM pubsub_subscriptions s \
                                        JOIN pubsub_nodes n ON n.id = s.node_id WHERE s.node_id = ? ORDER BY s.jid";

/// Counts a node's subscriptions. Parameter: node ID.
pub(super) const SUBSCRIPTION_COUNT: &str = "SELECT COUNT(*) FROM pubsub_subscriptions WHERE node_id = ?";

/// Reads the result of a count query.
pub(super) fn read_count(row: Option<&Row>) -> Result<u64, StorageError> {
    let count = row.map_or(Ok(0), |row| row.int(0))?;
    Ok(u64::try_from(count).unwrap_or(0))
}

impl Pubsub {
    /// Returns a node's affiliations, ordered by JID.
    #[crate::boxed]
    pub async fn affiliations(&self, node: &PubsubNode) -> Result<Vec<PubsubAffiliation>, StorageError> {
        let rows = self.db.rows(AFFILIATIONS, args![node.id]).await?;
        rows.iter().map(PubsubAffiliation::read).collect()
    }

    /// Returns a node's subscriptions, including pending ones, ordered by JID.
    #[crate::boxed]
    pub async fn subscriptions(&self, node: &PubsubNode) -> Result<Vec<PubsubSubscription>, StorageError> {
        let rows = self.db.rows(SUBSCRIPTIONS, args![node.id]).await?;
        rows.iter().map(PubsubSubscription::read).collect()
    }

    /// Counts a node's subscriptions, including pending ones.
    #[crate::boxed]
    pub async fn count_subscriptions(&self, node: &PubsubNode) -> Result<u64, StorageError> {
        let row = self.db.row(SUBSCRIPTION_COUNT, args![node.id]).await?;
        read_count(row.as_ref())
    }

    /// Returns an entity's affiliations with an owner's nodes, ordered by node name.
    #[crate::boxed]
    pub async fn entity_affiliations(&self, owner: &str, entity: &str) -> Result<Vec<PubsubAffiliation>, StorageError> {
        const BY_ENTITY: &str = "SELECT n.name, a.jid, a.affiliation FROM pubsub_affiliations a \
                          JOIN pubsub_nodes n ON n.id = a.node_id WHERE a.jid = ? AND n.owner = ? \
                          ORDER BY n.name LIMIT ?";
        let rows = self.db.rows(BY_ENTITY, args![entity, owner, MAX_ROWS]).await?;
        rows.iter().map(PubsubAffiliation::read).collect()
    }

    /// Returns up to 2,000 of an entity's subscriptions to `node`, or to all of the owner's nodes if `None`, ordered by
    /// node name.
    #[crate::boxed]
    pub async fn entity_subscriptions(
        &self,
        owner: &str,
        entity: &str,
        node: Option<&str>,
    ) -> Result<Vec<PubsubSubscription>, StorageError> {
        const BY_ENTITY: &str = "SELECT n.name, s.jid, s.state, s.options FROM pubsub_subscriptions s \
                          JOIN pubsub_nodes n ON n.id = s.node_id WHERE s.subscriber = ? AND n.owner = ? \
                          AND (? = '' OR n.name = ?) ORDER BY n.name, s.jid LIMIT ?";
        let node = node.unwrap_or_default();
        let rows = self
            .db
            .rows(BY_ENTITY, args![entity, owner, node, node, MAX_ENTITY_SUBSCRIPTIONS])
            .await?;
        rows.iter().map(PubsubSubscription::read).collect()
    }

    /// Returns the names of the owner's nodes on which `entity` has `affiliation` and at least one subscription is in
    /// `state`.
    #[crate::boxed]
    pub async fn nodes_with_subscriptions(
        &self,
        owner: &str,
        entity: &str,
        affiliation: &str,
        state: &str,
    ) -> Result<Vec<String>, StorageError> {
        const NODES: &str = "SELECT n.name FROM pubsub_affiliations a JOIN pubsub_nodes n ON n.id = a.node_id \
                            WHERE a.jid = ? AND a.affiliation = ? AND n.owner = ? AND EXISTS \
                            (SELECT 1 FROM pubsub_subscriptions s WHERE s.node_id = n.id AND s.state = ?) \
                            ORDER BY n.name LIMIT ?";
        let values = args![entity, affiliation, owner, state, MAX_ROWS];
        let rows = self.db.rows(NODES, values).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }
}
