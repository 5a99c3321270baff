//! Affiliations and subscriptions: those of one entity. [`PubsubChange`](super::PubsubChange) reads those of one node.

use super::{Pubsub, PubsubNode};
use crate::StorageError;
use crate::db::{Row, args};

/// Maximum number of subscriptions, or affiliations, of one entity in an answer.
const ROWS_MAX: i64 = 10_000;
/// Maximum number of subscriptions in the list of one entity. Each has the name of a node and a full JID.
const SUBSCRIPTIONS_OF_MAX: i64 = 2_000;

/// An affiliation with a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PubsubAffiliation {
    /// Name of the node.
    pub node: String,
    /// Bare JID of the entity.
    pub jid: String,
    /// The affiliation.
    pub affiliation: String,
}

/// A subscription to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PubsubSubscription {
    /// Name of the node.
    pub node: String,
    /// Address that gets the notifications.
    pub jid: String,
    /// State.
    pub state: String,
    /// Options, as they were stored.
    pub options: String,
}

impl PubsubAffiliation {
    /// Columns: node, address, affiliation.
    pub(super) fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            node: row.text(0)?,
            jid: row.text(1)?,
            affiliation: row.text(2)?,
        })
    }
}

impl PubsubSubscription {
    /// Columns: node, address, state, options.
    pub(super) fn read(row: &Row) -> Result<Self, StorageError> {
        Ok(Self {
            node: row.text(0)?,
            jid: row.text(1)?,
            state: row.text(2)?,
            options: row.text(3)?,
        })
    }
}

/// Affiliations of a node. Parameter: the node.
pub(super) const AFFILIATIONS: &str = "SELECT n.name, a.jid, a.affiliation FROM pubsub_affiliations a \
                                       JOIN pubsub_nodes n ON n.id = a.node_id WHERE a.node_id = ? ORDER BY a.jid";

/// Subscriptions of a node. Parameter: the node.
pub(super) const SUBSCRIPTIONS: &str = "SELECT n.name, s.jid, s.state, s.options FROM pubsub_subscriptions s \
                                        JOIN pubsub_nodes n ON n.id = s.node_id WHERE s.node_id = ? ORDER BY s.jid";

/// Number of subscriptions to a node. Parameter: the node.
pub(super) const SUBSCRIPTION_COUNT: &str = "SELECT COUNT(*) FROM pubsub_subscriptions WHERE node_id = ?";

/// Reads a row with one count.
pub(super) fn read_count(row: Option<&Row>) -> Result<u64, StorageError> {
    let count = row.map_or(Ok(0), |row| row.int(0))?;
    Ok(u64::try_from(count).unwrap_or(0))
}

impl Pubsub {
    /// Reads the affiliations of a node by address.
    #[crate::boxed]
    pub async fn affiliations(&self, node: &PubsubNode) -> Result<Vec<PubsubAffiliation>, StorageError> {
        let rows = self.db.rows(AFFILIATIONS, args![node.id]).await?;
        rows.iter().map(PubsubAffiliation::read).collect()
    }

    /// Reads the subscriptions of a node by address, with those that wait for approval.
    #[crate::boxed]
    pub async fn subscriptions(&self, node: &PubsubNode) -> Result<Vec<PubsubSubscription>, StorageError> {
        let rows = self.db.rows(SUBSCRIPTIONS, args![node.id]).await?;
        rows.iter().map(PubsubSubscription::read).collect()
    }

    /// Number of subscriptions to a node.
    #[crate::boxed]
    pub async fn count_subscriptions(&self, node: &PubsubNode) -> Result<u64, StorageError> {
        let row = self.db.row(SUBSCRIPTION_COUNT, args![node.id]).await?;
        read_count(row.as_ref())
    }

    /// Reads the affiliations of an entity with the nodes of an owner, by node.
    #[crate::boxed]
    pub async fn affiliations_of(&self, owner: &str, entity: &str) -> Result<Vec<PubsubAffiliation>, StorageError> {
        const OF: &str = "SELECT n.name, a.jid, a.affiliation FROM pubsub_affiliations a \
                          JOIN pubsub_nodes n ON n.id = a.node_id WHERE a.jid = ? AND n.owner = ? \
                          ORDER BY n.name LIMIT ?";
        let rows = self.db.rows(OF, args![entity, owner, ROWS_MAX]).await?;
        rows.iter().map(PubsubAffiliation::read).collect()
    }

    /// Reads the subscriptions of an entity to one node of an owner, or to all (`None`), by node. At most 2,000.
    #[crate::boxed]
    pub async fn subscriptions_of(
        &self,
        owner: &str,
        entity: &str,
        node: Option<&str>,
    ) -> Result<Vec<PubsubSubscription>, StorageError> {
        const OF: &str = "SELECT n.name, s.jid, s.state, s.options FROM pubsub_subscriptions s \
                          JOIN pubsub_nodes n ON n.id = s.node_id WHERE s.subscriber = ? AND n.owner = ? \
                          AND (? = '' OR n.name = ?) ORDER BY n.name, s.jid LIMIT ?";
        let node = node.unwrap_or_default();
        let rows = self
            .db
            .rows(OF, args![entity, owner, node, node, SUBSCRIPTIONS_OF_MAX])
            .await?;
        rows.iter().map(PubsubSubscription::read).collect()
    }

    /// Names of an owner's nodes with this affiliation of an entity that have subscriptions in this state.
    #[crate::boxed]
    pub async fn nodes_with_subscriptions(
        &self,
        owner: &str,
        entity: &str,
        affiliation: &str,
        state: &str,
    ) -> Result<Vec<String>, StorageError> {
        const WITH: &str = "SELECT n.name FROM pubsub_affiliations a JOIN pubsub_nodes n ON n.id = a.node_id \
                            WHERE a.jid = ? AND a.affiliation = ? AND n.owner = ? AND EXISTS \
                            (SELECT 1 FROM pubsub_subscriptions s WHERE s.node_id = n.id AND s.state = ?) \
                            ORDER BY n.name LIMIT ?";
        let values = args![entity, affiliation, owner, state, ROWS_MAX];
        let rows = self.db.rows(WITH, values).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }
}
