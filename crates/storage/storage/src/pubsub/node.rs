//! PubSub nodes, their owners, and node lookups.

use i18n::StaticText;
use jiff::Timestamp;

use super::Pubsub;
use crate::db::{MAX_PART_BYTES, Row, Sql, args, checked_key};
use crate::{AccountId, HostId, StorageError};

/// An account or service that owns PubSub nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeOwner {
    /// The account's bare JID or, for a service, its host's domain. Using the host's domain lets a service keep its
    /// nodes when its own domain changes.
    pub jid: String,
    /// The owner's database ID.
    pub id: NodeOwnerId,
}

/// Database ID of a node owner. Deleting the owner also deletes its nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeOwnerId {
    /// An account (PEP).
    Account(AccountId),
    /// A host's PubSub service.
    Service(HostId),
}

/// A stored PubSub node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PubsubNode {
    pub(super) id: i64,
    pub(super) parent: Option<i64>,
    /// The owning account's bare JID or, for a service, its host's domain.
    pub owner: String,
    /// Node name, unique per owner.
    pub name: String,
    /// The creator's bare JID, or a placeholder if that account has been deleted.
    pub creator: String,
    /// Name of the parent collection, if any.
    pub collection: Option<String>,
    /// Opaque configuration, as passed to [`super::PubsubTransaction::create`].
    pub config: String,
    /// Creation time.
    pub created_at: Timestamp,
    /// Incremented whenever the configuration or affiliations change.
    pub version: i64,
    /// Number of items.
    pub items: u64,
    /// Total payload size of all items.
    pub bytes: u64,
}

/// An entity's affiliation with and subscription to a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeRelation {
    /// The entity's affiliation, if any.
    pub affiliation: Option<String>,
    /// The subscription state. With multiple subscriptions, this is the lexicographically greatest one.
    pub subscription: Option<String>,
}

impl PubsubNode {
    /// Returns the node's database ID, which is never reused, even for a node with the same name.
    #[must_use]
    pub fn id(&self) -> i64 {
        self.id
    }

    /// Reads the node whose columns start at `first`.
    pub(super) fn read(row: &Row, first: usize) -> Result<Self, StorageError> {
        let count = |column| {
            u64::try_from(row.int(column)?).map_err(|_| StorageError::corrupt("negative count in a PubSub node"))
        };
        Ok(Self {
            id: row.int(first)?,
            parent: row.maybe_int(first + 1)?,
            owner: row.text(first + 2)?,
            name: row.text(first + 3)?,
            creator: row.text(first + 4)?,
            collection: row.maybe_text(first + 5)?,
            config: row.text(first + 6)?,
            created_at: row.time(first + 7)?,
            version: row.int(first + 8)?,
            items: count(first + 9)?,
            bytes: count(first + 10)?,
        })
    }
}

/// Number of columns that [`PubsubNode::read`] reads.
pub(super) const COLUMNS: usize = 11;

macro_rules! columns {
    () => {
        "n.id, n.parent_id, n.owner, n.name, n.creator, (SELECT p.name FROM pubsub_nodes p WHERE p.id = n.parent_id), \
         n.config, n.created_at, n.version, n.item_count, n.item_bytes"
    };
}
pub(super) use columns;

/// Selects a collection's direct children.
pub(super) const CHILDREN: &str = concat!(
    "SELECT ",
    columns!(),
    " FROM pubsub_nodes n WHERE n.parent_id = ? ORDER BY n.name LIMIT ?"
);

/// Selects nodes along with an entity's relation to each. The first two parameters are both the entity's JID.
macro_rules! find {
    ($which:literal) => {
        concat!(
            "SELECT ",
            columns!(),
            ", (SELECT a.affiliation FROM pubsub_affiliations a WHERE a.node_id = n.id AND a.jid = ?), \
             (SELECT MAX(s.state) FROM pubsub_subscriptions s WHERE s.node_id = n.id AND s.subscriber = ?) \
             FROM pubsub_nodes n WHERE ",
            $which
        )
    };
}

const FIND: &str = find!("n.owner = ? AND n.name = ?");
/// Like [`FIND`], but locks the node until the transaction ends.
pub(super) const LOCK: Sql = Sql::for_update(find!("n.owner = ? AND n.name = ?"));

/// Decodes a row returned by [`FIND`].
pub(super) fn read_with_relation(row: &Row) -> Result<(PubsubNode, NodeRelation), StorageError> {
    let relation = NodeRelation {
        affiliation: row.maybe_text(COLUMNS)?,
        subscription: row.maybe_text(COLUMNS + 1)?,
    };
    Ok((PubsubNode::read(row, 0)?, relation))
}

/// Checks that a node name is within the length limit.
pub(super) fn check_name(name: &str) -> Result<&str, StorageError> {
    checked_key(
        StaticText("the size of the PubSub node name in bytes"),
        name,
        MAX_PART_BYTES,
    )
}

impl Pubsub {
    /// Looks up a node by name, along with the relation that `entity` (a bare JID) has to it.
    #[crate::boxed]
    pub async fn node(
        &self,
        owner: &str,
        name: &str,
        entity: &str,
    ) -> Result<Option<(PubsubNode, NodeRelation)>, StorageError> {
        let row = self.db.row(FIND, args![entity, entity, owner, name]).await?;
        row.map(|row| read_with_relation(&row)).transpose()
    }

    /// Looks up a node by [`PubsubNode::id`], along with the relation that `entity` (a bare JID) has to it.
    #[crate::boxed]
    pub async fn node_by_id(&self, id: i64, entity: &str) -> Result<Option<(PubsubNode, NodeRelation)>, StorageError> {
        const BY_ID: &str = find!("n.id = ?");
        let row = self.db.row(BY_ID, args![entity, entity, id]).await?;
        row.map(|row| read_with_relation(&row)).transpose()
    }

    /// Returns a page of an owner's nodes in name order, starting after `after`, along with `entity`'s relation to
    /// each.
    #[crate::boxed]
    pub async fn nodes(
        &self,
        owner: &str,
        entity: &str,
        after: &str,
        limit: u32,
    ) -> Result<Vec<(PubsubNode, NodeRelation)>, StorageError> {
        const LIST: &str = find!("n.owner = ? AND n.name > ? ORDER BY n.name LIMIT ?");
        let values = args![entity, entity, owner, after, i64::from(limit)];
        let rows = self.db.rows(LIST, values).await?;
        rows.iter().map(read_with_relation).collect()
    }

    /// Returns a collection's child nodes, ordered by name.
    #[crate::boxed]
    pub async fn children(&self, collection: &PubsubNode, limit: u32) -> Result<Vec<PubsubNode>, StorageError> {
        let rows = self.db.rows(CHILDREN, args![collection.id, i64::from(limit)]).await?;
        rows.iter().map(|row| PubsubNode::read(row, 0)).collect()
    }
}
