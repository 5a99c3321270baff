//! Queries for a PubSub node's items, in publication order.

use jiff::Timestamp;

use super::{Pubsub, PubsubNode, node};
use crate::StorageError;
use crate::db::{Row, Value, args};

/// A published item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PubsubItem {
    /// Position in the node. Increases with each publication.
    pub ordinal: i64,
    /// Item ID, unique within the node.
    pub id: String,
    /// Bare JID of the publisher.
    pub publisher: String,
    /// When the item was published.
    pub published_at: Timestamp,
    /// Serialized payload; empty if there is none.
    pub payload: Vec<u8>,
}

/// Start of a page of items.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ItemStart {
    /// The oldest items after this position.
    After(i64),
    /// The newest items before this position.
    Before(i64),
    /// The oldest items after skipping this many.
    Skip(u32),
}

/// Column list for [`PubsubItem::read`], excluding the trailing payload column.
macro_rules! columns {
    () => {
        "item.ordinal, item.item_id, item.publisher, item.published_at"
    };
}
pub(super) use columns;

/// Number of columns that [`PubsubItem::read`] reads.
pub(super) const COLUMNS: usize = 5;

/// Selects a node's items, provided that its version is unchanged. Leading parameters: node, version, current time.
///
/// The version check prevents an entity from reading items published after a configuration or affiliation change
/// revoked its access.
macro_rules! select {
    ($rest:literal) => {
        concat!(
            "SELECT ",
            columns!(),
            ", item.payload FROM pubsub_items item JOIN pubsub_nodes n ON n.id = item.node_id \
             WHERE item.node_id = ? AND n.version = ? AND (item.expires_at IS NULL OR item.expires_at > ?) AND ",
            $rest
        )
    };
}

impl PubsubItem {
    /// Reads the item whose columns start at `first`.
    pub(super) fn read(row: &Row, first: usize) -> Result<Self, StorageError> {
        Ok(Self {
            ordinal: row.int(first)?,
            id: row.text(first + 1)?,
            publisher: row.text(first + 2)?,
            published_at: row.time(first + 3)?,
            payload: row.bytes(first + 4)?,
        })
    }
}

impl Pubsub {
    /// Returns a page of items, oldest first. The page is empty if the node has changed since it was read.
    #[crate::boxed]
    pub async fn items(
        &self,
        node: &PubsubNode,
        start: ItemStart,
        limit: u32,
    ) -> Result<Vec<PubsubItem>, StorageError> {
        const FORWARD: &str = select!("item.ordinal > ? ORDER BY item.ordinal LIMIT ? OFFSET ?");
        const BACKWARD: &str = select!("item.ordinal < ? ORDER BY item.ordinal DESC LIMIT ? OFFSET ?");
        let (sql, position, skipped) = match start {
            ItemStart::After(position) => (FORWARD, position, 0),
            ItemStart::Before(position) => (BACKWARD, position, 0),
            ItemStart::Skip(count) => (FORWARD, 0, count),
        };
        let limit = i64::from(limit);
        let skipped = i64::from(skipped);
        let now = self.clock.content_time();
        let values = args![node.id, node.version, now, position, limit, skipped];
        let read = |row: &Row| PubsubItem::read(row, 0);
        if sql == BACKWARD {
            self.db
                .rows_descending(sql, values)
                .await?
                .iter()
                .rev()
                .map(read)
                .collect()
        } else {
            self.db.rows(sql, values).await?.iter().map(read).collect()
        }
    }

    /// Looks up a node by name together with all its items, oldest first. The items are `None` if the node has more than
    /// `max_items` of them, or if the result would exceed `max_bytes`. It repeats the node's configuration for every item.
    #[crate::boxed]
    pub async fn node_with_items(
        &self,
        owner: &str,
        name: &str,
        max_items: u32,
        max_bytes: u32,
    ) -> Result<Option<(PubsubNode, Option<Vec<PubsubItem>>)>, StorageError> {
        const READ: &str = concat!(
            "SELECT ",
            node::columns!(),
            ", ",
            columns!(),
            ", item.payload FROM pubsub_nodes n LEFT JOIN pubsub_items item \
             ON item.node_id = CASE WHEN n.item_count <= ? \
             AND n.item_bytes + n.item_count * OCTET_LENGTH(n.config) <= ? THEN n.id END \
             AND (item.expires_at IS NULL OR item.expires_at > ?) WHERE n.owner = ? AND n.name = ?"
        );
        let now = self.clock.content_time();
        let values = args![i64::from(max_items), i64::from(max_bytes), now, owner, name];
        let rows = self.db.rows(READ, values).await?;
        let Some(first) = rows.first() else { return Ok(None) };
        let found = PubsubNode::read(first, 0)?;
        let bytes = found.bytes + found.items * found.config.len() as u64;
        if found.items > u64::from(max_items) || bytes > u64::from(max_bytes) {
            return Ok(Some((found, None)));
        }

        let mut items = Vec::with_capacity(rows.len());
        for row in &rows {
            // An empty node yields a single row with NULL item columns.
            if row.maybe_int(node::COLUMNS)?.is_some() {
                items.push(PubsubItem::read(row, node::COLUMNS)?);
            }
        }
        items.sort_by_key(|item| item.ordinal);
        Ok(Some((found, Some(items))))
    }

    /// Returns the items with the given IDs, oldest first. The result is empty if the node has changed since it was
    /// read.
    #[crate::boxed]
    pub async fn items_by_id(&self, node: &PubsubNode, ids: &[String]) -> Result<Vec<PubsubItem>, StorageError> {
        const CHUNK_SIZE: usize = 8;
        const BY_ID: &str = select!("item.item_id IN (?,?,?,?,?,?,?,?)");
        let now = self.clock.content_time();
        let mut items = Vec::new();
        for ids in ids.chunks(CHUNK_SIZE) {
            // Pad a short chunk with its last ID so that one prepared statement suffices.
            let ids = (0..CHUNK_SIZE).map(|index| Value::from(ids[index.min(ids.len() - 1)].as_str()));
            let mut values: Vec<Value<'_>> = vec![node.id.into(), node.version.into(), now.into()];
            values.extend(ids);
            for row in self.db.rows(BY_ID, &values).await? {
                items.push(PubsubItem::read(&row, 0)?);
            }
        }
        items.sort_by_key(|item| item.ordinal);
        items.dedup_by_key(|item| item.ordinal);
        Ok(items)
    }

    /// Returns the most recent item IDs, newest first. The result is empty if the node has changed since it was read.
    #[crate::boxed]
    pub async fn item_ids(&self, node: &PubsubNode, limit: u32) -> Result<Vec<String>, StorageError> {
        const IDS: &str = "SELECT item.ordinal, item.item_id FROM pubsub_items item JOIN pubsub_nodes n ON n.id = item.node_id \
                           WHERE item.node_id = ? AND n.version = ? AND (item.expires_at IS NULL OR item.expires_at > ?) \
                           ORDER BY item.ordinal DESC LIMIT ?";
        let now = self.clock.content_time();
        let values = args![node.id, node.version, now, i64::from(limit)];
        let rows = self.db.rows_descending(IDS, values).await?;
        rows.iter().map(|row| row.text(1)).collect()
    }

    /// Returns an item's ordinal, or `None` if the item does not exist.
    #[crate::boxed]
    pub async fn position(&self, node: &PubsubNode, id: &str) -> Result<Option<i64>, StorageError> {
        const POSITION: &str = "SELECT ordinal FROM pubsub_items WHERE node_id = ? AND item_id = ?";
        let row = self.db.row(POSITION, args![node.id, id]).await?;
        row.map(|row| row.int(0)).transpose()
    }
}
