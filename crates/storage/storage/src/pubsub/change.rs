//! Write transactions for PubSub nodes (XEP-0060). All changes made by one request share a transaction.
//!
//! In this module, "node" means a PubSub node, and its "owner" is the account (PEP) or PubSub service that hosts it,
//! not an entity with the `owner` affiliation.

use std::time::Duration;

use i18n::StaticText;
use jiff::Timestamp;

use super::members::{AFFILIATIONS, SUBSCRIPTION_COUNT, SUBSCRIPTIONS, read_count};
use super::{NodeOwner, NodeOwnerId, NodeRelation, Pubsub, PubsubAffiliation, PubsubNode, PubsubSubscription, node};
use crate::accounts::{LOCK_ACCOUNT, check_account_locked};
use crate::db::{MAX_JID_BYTES, Sql, Transaction, args, checked_key};
use crate::roster::first_version;
use crate::{DatabaseKind, StorageError};

/// Maximum length of an owner's JID, constrained by PostgreSQL's limit on index entry size.
const MAX_OWNER_BYTES: usize = 1600;

/// A transaction on one owner's PubSub nodes. Rolls back if dropped without [`PubsubTransaction::commit`].
///
/// Transactions on an account's PEP nodes run one at a time. On a PubSub service, only those that touch the same node
/// wait for each other.
///
/// Some writes are sent together with a later call, which then reports their errors. After an error or a canceled call,
/// the transaction must be dropped.
pub struct PubsubTransaction {
    pub(super) tx: Transaction,
    pub(super) owner: NodeOwner,
    now: Timestamp,
    kind: DatabaseKind,
}

/// An item to publish.
#[derive(Debug, Clone, Copy)]
pub struct NewPubsubItem<'a> {
    /// Item ID. Replaces any existing item with the same ID.
    pub id: &'a str,
    /// Bare JID of the publisher.
    pub publisher: &'a str,
    /// Serialized payload; empty if there is none.
    pub payload: &'a [u8],
    /// Time until the item expires, or `None` if it never does.
    pub lifetime: Option<Duration>,
}

/// The publisher and size of a stored item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ItemSummary {
    /// Bare JID of the publisher.
    pub publisher: String,
    pub(super) size: i64,
}

/// The versions of the data that determines who can see an account's PEP nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AudienceVersions {
    /// The account's roster version.
    pub roster: i64,
    /// See [`Groups::version`](crate::Groups::version).
    pub groups: i64,
}

/// Storage used by one creator's nodes within an account or service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PubsubUsage {
    /// Number of nodes.
    pub nodes: u64,
    /// Total number of items.
    pub items: u64,
    /// Total payload size.
    pub bytes: u64,
}

impl Pubsub {
    /// Begins a transaction on an owner's nodes. Avoid awaiting anything else until it ends, since it may hold the only
    /// write connection.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the owner's JID is too long.
    #[crate::boxed]
    pub async fn begin(&self, owner: &NodeOwner) -> Result<PubsubTransaction, StorageError> {
        check_owner(owner)?;
        let tx = match owner.id {
            NodeOwnerId::Account(account) => {
                let key = args![account];
                let (tx, [locked]) = self.db.begin_with([(LOCK_ACCOUNT, key.as_slice())]).await?;
                check_account_locked(&locked)?;
                tx
            }
            NodeOwnerId::Service(_) => self.db.begin().await?,
        };
        Ok(self.transaction(tx, owner))
    }

    /// Wraps a transaction that holds the owner's lock, if the owner is an account.
    pub(super) fn transaction(&self, tx: Transaction, owner: &NodeOwner) -> PubsubTransaction {
        PubsubTransaction {
            tx,
            owner: owner.clone(),
            now: self.clock.now(),
            kind: self.db.kind(),
        }
    }
}

pub(super) fn check_owner(owner: &NodeOwner) -> Result<(), StorageError> {
    let label = StaticText("the size of the PubSub owner JID in bytes");
    checked_key(label, &owner.jid, MAX_OWNER_BYTES).map(drop)
}

/// Nodes.
impl PubsubTransaction {
    /// Looks up and locks a node. Also returns the affiliation and subscription that `entity` (a bare JID) has with it.
    #[crate::boxed]
    pub async fn lock_node(
        &mut self,
        name: &str,
        entity: &str,
    ) -> Result<Option<(PubsubNode, NodeRelation)>, StorageError> {
        let values = args![entity, entity, self.owner.jid.as_str(), name];
        let row = self.tx.row(node::LOCK, values).await?;
        row.map(|row| node::read_with_relation(&row)).transpose()
    }

    /// Creates a node. Returns `None` if the owner already has one with this name.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the name is too long.
    #[crate::boxed]
    pub async fn create(
        &mut self,
        name: &str,
        creator: &str,
        config: &str,
        collection: Option<&PubsubNode>,
    ) -> Result<Option<PubsubNode>, StorageError> {
        const ADD: &str = "INSERT INTO pubsub_nodes (owner, name, account_id, host_id, creator, parent_id, config, \
                           created_at, version, item_count, item_bytes) VALUES (?, ?, ?, ?, ?, ?, ?, ?, 1, 0, 0)";
        // Serializes node creation on a service, to prevent duplicate names.
        const LOCK_HOST: Sql = Sql::for_update("SELECT id FROM hosts WHERE id = ?");
        node::check_name(name)?;
        let (account, host) = match self.owner.id {
            NodeOwnerId::Account(account) => (Some(account.get()), None),
            NodeOwnerId::Service(host) => {
                self.tx.row(LOCK_HOST, args![host.get()]).await?;
                (None, Some(host.get()))
            }
        };
        if self.lock_node(name, creator).await?.is_some() {
            return Ok(None);
        }

        let parent = collection.map(|collection| collection.id);
        let owner = self.owner.jid.as_str();
        let values = args![owner, name, account, host, creator, parent, config, self.now];
        self.tx.execute(ADD, values).await?;
        let created = self.lock_node(name, creator).await?;
        let (created, _) =
            created.ok_or_else(|| StorageError::corrupt("PubSub node not found immediately after creation"))?;
        Ok(Some(created))
    }

    /// Replaces a node's configuration and parent collection.
    #[crate::boxed]
    pub async fn configure(
        &mut self,
        node: &PubsubNode,
        config: &str,
        collection: Option<&PubsubNode>,
    ) -> Result<(), StorageError> {
        const SET: &str = "UPDATE pubsub_nodes SET config = ?, parent_id = ?, version = version + 1 WHERE id = ?";
        let parent = collection.map(|collection| collection.id);
        self.tx.execute(SET, args![config, parent, node.id]).await.map(|_| ())
    }

    /// Sets the lifetime of all of a node's items, measured from publication. `None` disables expiry.
    #[crate::boxed]
    pub async fn set_lifetime(&mut self, node: &PubsubNode, lifetime: Option<Duration>) -> Result<(), StorageError> {
        const SET: &str = "UPDATE pubsub_items SET expires_at = published_at + ? WHERE node_id = ?";
        const UNSET: &str = "UPDATE pubsub_items SET expires_at = NULL WHERE node_id = ?";
        let changed = match lifetime {
            Some(lifetime) => {
                let micros = i64::try_from(lifetime.as_micros()).unwrap_or(i64::MAX);
                self.tx.execute(SET, args![micros, node.id]).await
            }
            None => self.tx.execute(UNSET, args![node.id]).await,
        };
        changed.map(|_| ())
    }

    /// Deletes a node with its items, affiliations and subscriptions. A collection's child nodes are kept.
    #[crate::boxed]
    pub async fn delete(&mut self, node: &PubsubNode) -> Result<(), StorageError> {
        const DELETE: &str = "DELETE FROM pubsub_nodes WHERE id = ?";
        self.tx.execute(DELETE, args![node.id]).await.map(|_| ())
    }

    /// Returns the node's parent collection, if any.
    #[crate::boxed]
    pub async fn parent(&mut self, node: &PubsubNode) -> Result<Option<PubsubNode>, StorageError> {
        const PARENT: &str = concat!("SELECT ", node::columns!(), " FROM pubsub_nodes n WHERE n.id = ?");
        let Some(parent) = node.parent else { return Ok(None) };
        let row = self.tx.row(PARENT, args![parent]).await?;
        row.map(|row| PubsubNode::read(&row, 0)).transpose()
    }

    /// Returns up to `limit` of a collection's direct children, ordered by name.
    #[crate::boxed]
    pub async fn children(&mut self, collection: &PubsubNode, limit: u32) -> Result<Vec<PubsubNode>, StorageError> {
        let rows = self
            .tx
            .rows(node::CHILDREN, args![collection.id, i64::from(limit)])
            .await?;
        rows.iter().map(|row| PubsubNode::read(row, 0)).collect()
    }

    /// Counts a collection's direct children.
    #[crate::boxed]
    pub async fn count_children(&mut self, collection: &PubsubNode) -> Result<u64, StorageError> {
        const COUNT: &str = "SELECT COUNT(*) FROM pubsub_nodes WHERE parent_id = ?";
        let row = self.tx.row(COUNT, args![collection.id]).await?;
        read_count(row.as_ref())
    }

    /// Returns the storage used by the nodes that `creator` has created on this account or service.
    #[crate::boxed]
    pub async fn usage(&mut self, creator: &str) -> Result<PubsubUsage, StorageError> {
        const USAGE: Sql = Sql::with_mysql(
            "SELECT COUNT(*), CAST(COALESCE(SUM(item_count), 0) AS bigint), \
             CAST(COALESCE(SUM(item_bytes), 0) AS bigint) FROM pubsub_nodes WHERE creator = ? AND owner = ?",
            "SELECT COUNT(*), CAST(COALESCE(SUM(item_count), 0) AS SIGNED), \
             CAST(COALESCE(SUM(item_bytes), 0) AS SIGNED) FROM pubsub_nodes WHERE creator = ? AND owner = ?",
        );
        let row = self.tx.row(USAGE, args![creator, self.owner.jid.as_str()]).await?;
        let Some(row) = row else {
            return Ok(PubsubUsage::default());
        };
        let count = |column| row.int(column).map(|count| u64::try_from(count).unwrap_or(0));
        Ok(PubsubUsage {
            nodes: count(0)?,
            items: count(1)?,
            bytes: count(2)?,
        })
    }
}

macro_rules! insert_item {
    () => {
        "INSERT INTO pubsub_items (node_id, item_id, publisher, published_at, expires_at, size, payload) \
         VALUES (?, ?, ?, ?, ?, ?, ?)"
    };
}

/// A derived table of a node's oldest items. Parameters: node ID, number of items.
macro_rules! oldest_items {
    () => {
        "(SELECT ordinal, size FROM pubsub_items WHERE node_id = ? ORDER BY ordinal LIMIT ?) oldest"
    };
}

const DELETE_ITEM: &str = "DELETE FROM pubsub_items WHERE node_id = ? AND item_id = ?";

/// Items.
impl PubsubTransaction {
    /// Stores an item as the node's most recent.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the item ID is too long.
    #[crate::boxed]
    pub async fn put_item(&mut self, node: &PubsubNode, item: &NewPubsubItem<'_>) -> Result<(), StorageError> {
        let replaced = self.item_summary(node, item.id).await?;
        self.replace_item(node, item, replaced.as_ref()).await
    }

    /// Like [`Self::put_item`], for a caller that has already looked up the item's ID in this transaction. `replaced`
    /// must be the result.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the item ID is too long.
    #[crate::boxed]
    pub async fn replace_item(
        &mut self,
        node: &PubsubNode,
        item: &NewPubsubItem<'_>,
        replaced: Option<&ItemSummary>,
    ) -> Result<(), StorageError> {
        // The payload cannot be pipelined with a `DELETE`, so PostgreSQL replaces the row in the same statement.
        const ADD: Sql = Sql::per_dialect(
            insert_item!(),
            concat!(
                insert_item!(),
                " ON CONFLICT (node_id, item_id) DO UPDATE SET ordinal = excluded.ordinal, \
                 publisher = excluded.publisher, published_at = excluded.published_at, \
                 expires_at = excluded.expires_at, size = excluded.size, payload = excluded.payload"
            ),
            insert_item!(),
        );
        let id = checked_key(StaticText("the size of the item ID in bytes"), item.id, MAX_JID_BYTES)?;
        if replaced.is_some() && self.kind != DatabaseKind::Postgres {
            self.tx.execute(DELETE_ITEM, args![node.id, id]).await?;
        }

        let size = i64::try_from(item.payload.len()).unwrap_or(i64::MAX);
        let expires_at = item.lifetime.map(|lifetime| crate::later(self.now, lifetime));
        let values = args![node.id, id, item.publisher, self.now, expires_at, size, item.payload];
        self.tx.execute(ADD, values).await?;
        match replaced {
            Some(replaced) => self.adjust_counters(node, 0, size - replaced.size).await,
            None => self.adjust_counters(node, 1, size).await,
        }
    }

    /// Removes an item. Returns whether it existed.
    #[crate::boxed]
    pub async fn remove_item(&mut self, node: &PubsubNode, id: &str) -> Result<bool, StorageError> {
        let Some(item) = self.item_summary(node, id).await? else {
            return Ok(false);
        };
        self.tx.defer(DELETE_ITEM, args![node.id, id]).await?;
        self.adjust_counters(node, -1, -item.size).await?;
        Ok(true)
    }

    /// Looks up an item by ID, even if it has expired.
    #[crate::boxed]
    pub async fn item_summary(&mut self, node: &PubsubNode, id: &str) -> Result<Option<ItemSummary>, StorageError> {
        const FIND: &str = "SELECT publisher, size FROM pubsub_items WHERE node_id = ? AND item_id = ?";
        let Some(row) = self.tx.row(FIND, args![node.id, id]).await? else {
            return Ok(None);
        };
        Ok(Some(ItemSummary {
            publisher: row.text(0)?,
            size: row.int(1)?,
        }))
    }

    /// Returns the bare JID of an item's publisher, or `None` if the item does not exist.
    #[crate::boxed]
    pub async fn publisher(&mut self, node: &PubsubNode, id: &str) -> Result<Option<String>, StorageError> {
        Ok(self.item_summary(node, id).await?.map(|item| item.publisher))
    }

    /// Trims a node to its newest `max_items` items. Returns the removed IDs, newest first.
    #[crate::boxed]
    pub async fn trim(&mut self, node: &PubsubNode, max_items: u32) -> Result<Vec<String>, StorageError> {
        const COUNT: &str = "SELECT item_count FROM pubsub_nodes WHERE id = ?";
        const OLDEST: &str = "SELECT item_id FROM pubsub_items WHERE node_id = ? ORDER BY ordinal LIMIT ?";
        let count = read_count(self.tx.row(COUNT, args![node.id]).await?.as_ref())?;
        // Read only the excess items: most nodes have none, and some nodes are very large.
        let excess = count.saturating_sub(max_items.into());
        if excess == 0 {
            return Ok(Vec::new());
        }

        let limit = i64::try_from(excess).unwrap_or(i64::MAX);
        let oldest = self.tx.rows(OLDEST, args![node.id, limit]).await?;
        self.remove_oldest(node, excess).await?;
        oldest.iter().rev().map(|row| row.text(0)).collect()
    }

    /// Removes up to `count` of a node's oldest items. Unlike [`Self::trim`], this reads nothing.
    #[crate::boxed]
    pub async fn remove_oldest(&mut self, node: &PubsubNode, count: u64) -> Result<(), StorageError> {
        const SUBTRACT: &str = concat!(
            "UPDATE pubsub_nodes SET item_count = item_count - (SELECT COUNT(*) FROM ",
            oldest_items!(),
            "), item_bytes = item_bytes - (SELECT COALESCE(SUM(size), 0) FROM ",
            oldest_items!(),
            ") WHERE id = ?"
        );
        const DELETE: &str = concat!(
            "DELETE FROM pubsub_items WHERE node_id = ? AND ordinal <= (SELECT MAX(ordinal) FROM ",
            oldest_items!(),
            ")"
        );
        // MariaDB cannot use the subquery as a range bound, and would lock other nodes' items as it scans them.
        const DELETE_ON_MYSQL: &str = "DELETE FROM pubsub_items WHERE node_id = ? ORDER BY ordinal LIMIT ?";
        let count = i64::try_from(count).unwrap_or(i64::MAX);
        self.tx
            .defer(SUBTRACT, args![node.id, count, node.id, count, node.id])
            .await?;
        match self.kind {
            DatabaseKind::Mysql => self.tx.defer(DELETE_ON_MYSQL, args![node.id, count]).await,
            DatabaseKind::Sqlite | DatabaseKind::Postgres => {
                self.tx.defer(DELETE, args![node.id, node.id, count]).await
            }
        }
    }

    /// Removes all items from a node.
    #[crate::boxed]
    pub async fn purge(&mut self, node: &PubsubNode) -> Result<(), StorageError> {
        const DELETE: &str = "DELETE FROM pubsub_items WHERE node_id = ?";
        const RESET: &str = "UPDATE pubsub_nodes SET item_count = 0, item_bytes = 0 WHERE id = ?";
        self.tx.execute(DELETE, args![node.id]).await?;
        self.tx.execute(RESET, args![node.id]).await.map(|_| ())
    }

    /// Adjusts a node's item and byte counters by the given deltas.
    async fn adjust_counters(&mut self, node: &PubsubNode, items: i64, bytes: i64) -> Result<(), StorageError> {
        const ADD: &str = "UPDATE pubsub_nodes SET item_count = item_count + ?, item_bytes = item_bytes + ? \
                           WHERE id = ?";
        self.tx.defer(ADD, args![items, bytes, node.id]).await
    }
}

/// Affiliations and subscriptions.
impl PubsubTransaction {
    /// Returns a node's affiliations, ordered by JID.
    #[crate::boxed]
    pub async fn affiliations(&mut self, node: &PubsubNode) -> Result<Vec<PubsubAffiliation>, StorageError> {
        let rows = self.tx.rows(AFFILIATIONS, args![node.id]).await?;
        rows.iter().map(PubsubAffiliation::read).collect()
    }

    /// Returns a node's subscriptions, ordered by JID.
    #[crate::boxed]
    pub async fn subscriptions(&mut self, node: &PubsubNode) -> Result<Vec<PubsubSubscription>, StorageError> {
        let rows = self.tx.rows(SUBSCRIPTIONS, args![node.id]).await?;
        rows.iter().map(PubsubSubscription::read).collect()
    }

    /// Counts a node's subscriptions, including pending ones.
    #[crate::boxed]
    pub async fn count_subscriptions(&mut self, node: &PubsubNode) -> Result<u64, StorageError> {
        let row = self.tx.row(SUBSCRIPTION_COUNT, args![node.id]).await?;
        read_count(row.as_ref())
    }

    /// Counts the subscriptions that `entity` (a bare JID) has to a node.
    #[crate::boxed]
    pub async fn count_entity_subscriptions(&mut self, node: &PubsubNode, entity: &str) -> Result<u64, StorageError> {
        const COUNT: &str = "SELECT COUNT(*) FROM pubsub_subscriptions WHERE subscriber = ? AND node_id = ?";
        let row = self.tx.row(COUNT, args![entity, node.id]).await?;
        read_count(row.as_ref())
    }

    /// Sets the affiliation of a bare JID, or removes it if `None`.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the JID is too long.
    #[crate::boxed]
    pub async fn set_affiliation(
        &mut self,
        node: &PubsubNode,
        jid: &str,
        affiliation: Option<&str>,
    ) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO pubsub_affiliations (node_id, jid, affiliation) VALUES (?, ?, ?)";
        const BUMP_VERSION: &str = "UPDATE pubsub_nodes SET version = version + 1 WHERE id = ?";
        let jid = checked_key(
            StaticText("the size of the affiliated JID in bytes"),
            jid,
            MAX_JID_BYTES,
        )?;
        let remove = "DELETE FROM pubsub_affiliations WHERE node_id = ? AND jid = ?";
        self.tx.execute(remove, args![node.id, jid]).await?;
        if let Some(affiliation) = affiliation {
            self.tx.execute(ADD, args![node.id, jid, affiliation]).await?;
        }
        self.tx.execute(BUMP_VERSION, args![node.id]).await.map(|_| ())
    }

    /// Stores a subscription. `subscriber` is the bare JID of `subscription.jid`.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the JID is too long.
    #[crate::boxed]
    pub async fn subscribe(
        &mut self,
        node: &PubsubNode,
        subscriber: &str,
        subscription: &PubsubSubscription,
    ) -> Result<(), StorageError> {
        const ADD: &str = "INSERT INTO pubsub_subscriptions (node_id, jid, subscriber, state, options, created_at) \
                           VALUES (?, ?, ?, ?, ?, ?)";
        let jid = checked_key(
            StaticText("the size of the subscriber JID in bytes"),
            &subscription.jid,
            MAX_JID_BYTES,
        )?;
        self.unsubscribe(node, jid).await?;
        let state = subscription.state.as_str();
        let options = subscription.options.as_str();
        let values = args![node.id, jid, subscriber, state, options, self.now];
        self.tx.execute(ADD, values).await.map(|_| ())
    }

    /// Removes a JID's subscription. Returns whether it existed.
    #[crate::boxed]
    pub async fn unsubscribe(&mut self, node: &PubsubNode, jid: &str) -> Result<bool, StorageError> {
        const DELETE: &str = "DELETE FROM pubsub_subscriptions WHERE node_id = ? AND jid = ?";
        Ok(self.tx.execute(DELETE, args![node.id, jid]).await? > 0)
    }

    /// Returns the subscription for exactly this JID, if any.
    #[crate::boxed]
    pub async fn subscription(
        &mut self,
        node: &PubsubNode,
        jid: &str,
    ) -> Result<Option<PubsubSubscription>, StorageError> {
        const GET: &str = "SELECT n.name, s.jid, s.state, s.options FROM pubsub_subscriptions s \
                           JOIN pubsub_nodes n ON n.id = s.node_id WHERE s.node_id = ? AND s.jid = ?";
        let row = self.tx.row(GET, args![node.id, jid]).await?;
        row.map(|row| PubsubSubscription::read(&row)).transpose()
    }
}

impl PubsubTransaction {
    /// Commits the transaction.
    #[crate::boxed]
    pub async fn commit(self) -> Result<(), StorageError> {
        self.tx.commit().await
    }

    /// Commits the transaction. If the owner is an account and it takes no further round trip, also returns the
    /// account's [`AudienceVersions`] as of a time after the commit.
    #[crate::boxed]
    pub async fn commit_and_read_versions(self) -> Result<Option<AudienceVersions>, StorageError> {
        const VERSIONS: &str = "SELECT (SELECT version FROM rosters WHERE account_id = ?), \
                                (SELECT value FROM counters WHERE name = 'groups')";
        let NodeOwnerId::Account(account) = self.owner.id else {
            return self.tx.commit().await.map(|()| None);
        };
        let key = args![account];
        let read = (Sql::from(VERSIONS), key.as_slice());
        let Some(row) = self.tx.commit_and_try_read(Some(read)).await? else {
            return Ok(None);
        };
        Ok(Some(AudienceVersions {
            roster: row.maybe_int(0)?.unwrap_or(first_version(account)),
            groups: row.maybe_int(1)?.unwrap_or(0),
        }))
    }
}
