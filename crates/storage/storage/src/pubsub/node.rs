//! Nodes.

use i18n::StaticText;
use jiff::Timestamp;

use super::Pubsub;
use crate::db::{MAX_PART_BYTES, Row, Sql, args, key};
use crate::{AccountId, HostId, StorageError};

/// Account or service that has nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeOwner {
    /// Bare JID of the account, or domain of the service's host. The service can get another domain, and keeps its nodes.
    pub jid: String,
    /// Its id.
    pub id: NodeOwnerId,
}

/// Id of an owner of nodes. Its nodes are deleted with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeOwnerId {
    /// An account.
    Account(AccountId),
    /// The service of this host.
    Service(HostId),
}

/// A node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PubsubNode {
    pub(super) id: i64,
    pub(super) parent: Option<i64>,
    /// Bare JID of the account that has the node, or domain of the host whose service has it.
    pub owner: String,
    /// Name, unique for the owner.
    pub name: String,
    /// Bare JID of the account that created the node; another text if that was deleted.
    pub creator: String,
    /// Name of the collection that contains the node.
    pub collection: Option<String>,
    /// Configuration, as it was passed to [`super::PubsubChange::create`].
    pub config: String,
    /// Creation time.
    pub created_at: Timestamp,
    /// Grows when the configuration or the affiliations change.
    pub version: i64,
    /// Number of items.
    pub items: u64,
    /// Bytes of the items' payloads.
    pub bytes: u64,
}

/// Relation of an entity to a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeRelation {
    /// Affiliation; `None` if it has none.
    pub affiliation: Option<String>,
    /// State of its subscription; of several the greatest text.
    pub subscription: Option<String>,
}

impl PubsubNode {
    /// Number of the node. It is never used again, not even for a node of the same name.
    #[must_use]
    pub fn number(&self) -> i64 {
        self.id
    }

    /// Reads the node whose columns start at `first`.
    pub(super) fn read(row: &Row, first: usize) -> Result<Self, StorageError> {
        let count = |column| u64::try_from(row.int(column)?).map_err(|_| StorageError::corrupt("a count is negative"));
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

/// Selects nodes with the relation of an entity, which is the first and the second parameter.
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
/// Like [`FIND`], and locks the node until the transaction ends.
pub(super) const LOCK: Sql = Sql::locking(find!("n.owner = ? AND n.name = ?"));

/// Reads a row of [`FIND`].
pub(super) fn read_found(row: &Row) -> Result<(PubsubNode, NodeRelation), StorageError> {
    let relation = NodeRelation {
        affiliation: row.maybe_text(COLUMNS)?,
        subscription: row.maybe_text(COLUMNS + 1)?,
    };
    Ok((PubsubNode::read(row, 0)?, relation))
}

/// Checks the name of a node.
pub(super) fn check_name(name: &str) -> Result<&str, StorageError> {
    key(StaticText("the name of the node, in bytes,"), name, MAX_PART_BYTES)
}

impl Pubsub {
    /// Finds a node, and the relation of an entity to it. `entity` is a bare JID.
    #[crate::boxed]
    pub async fn node(
        &self,
        owner: &str,
        name: &str,
        entity: &str,
    ) -> Result<Option<(PubsubNode, NodeRelation)>, StorageError> {
        let row = self.db.row(FIND, args![entity, entity, owner, name]).await?;
        row.map(|row| read_found(&row)).transpose()
    }

    /// Finds the node with this [`PubsubNode::number`], and the relation of an entity to it. `entity` is a bare JID.
    #[crate::boxed]
    pub async fn node_by_number(
        &self,
        number: i64,
        entity: &str,
    ) -> Result<Option<(PubsubNode, NodeRelation)>, StorageError> {
        const BY_NUMBER: &str = find!("n.id = ?");
        let row = self.db.row(BY_NUMBER, args![entity, entity, number]).await?;
        row.map(|row| read_found(&row)).transpose()
    }

    /// Lists a page of an owner's nodes by name, after the node `after`, with the relation of an entity to each.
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
        rows.iter().map(read_found).collect()
    }

    /// Lists the nodes in a collection by name.
    #[crate::boxed]
    pub async fn children(&self, collection: &PubsubNode, limit: u32) -> Result<Vec<PubsubNode>, StorageError> {
        const CHILDREN: &str = concat!(
            "SELECT ",
            columns!(),
            " FROM pubsub_nodes n WHERE n.parent_id = ? ORDER BY n.name LIMIT ?"
        );
        let rows = self.db.rows(CHILDREN, args![collection.id, i64::from(limit)]).await?;
        rows.iter().map(|row| PubsubNode::read(row, 0)).collect()
    }
}
