//! Bulk lookup of last published items.
//!
//! When a client comes online, it may be sent the most recent item of each PubSub node that it is subscribed to or has
//! declared an interest in, such as its contacts' avatars (XEP-0163). This module finds those items for many nodes per
//! query, along with the data needed for access checks.

use jiff::Timestamp;

use super::{NodeRelation, Pubsub, PubsubItem, PubsubNode, items, node};
use crate::db::{Row, Sql, Value};
use crate::{AccountGroupId, AccountId, RosterItem, StorageError, roster_row};

/// Maximum number of node names per query. Longer lists are split.
const NAMES_PER_QUERY: usize = 32;
/// Maximum number of groups per query. Longer lists are split.
const GROUPS_PER_QUERY: usize = 16;
/// Maximum number of items per page.
const PAGE_SIZE: u16 = 1_000;
/// Largest payload that the query returns inline, in bytes. Nearly all payloads are smaller.
const MAX_PAYLOAD_BYTES: i64 = 4 * 1024;

/// An entity that is coming online, and the PubSub nodes it is interested in.
#[derive(Debug, Clone, Copy)]
pub struct LastItemsQuery<'a> {
    /// The entity's bare JID.
    pub jid: &'a str,
    /// The entity's domain.
    pub domain: &'a str,
    /// The entity's full JID.
    pub full_jid: &'a str,
    /// The accounts whose nodes are matched against `names`.
    pub owners: LastItemOwners<'a>,
    /// Node names of interest. Nodes that the entity is explicitly subscribed to are included regardless.
    pub names: &'a [String],
    /// Prefilter for nodes on a PubSub service: they are included only if their serialized configuration contains this
    /// string. The caller passes the option value that means "send the last item on presence".
    pub service_config_filter: &'a str,
    /// Skips the nodes whose last item is older than this.
    pub published_since: Option<Timestamp>,
    /// Skips the items up to and including this position.
    pub after: Option<LastItemCursor>,
}

impl LastItemsQuery<'_> {
    /// Returns the value of [`Self::after`] that continues `page`, or `None` if it was the last one.
    #[must_use]
    pub fn next_page(&self, page: &[LastItem]) -> Option<LastItemCursor> {
        page.get(usize::from(PAGE_SIZE) - 1).map(|last| self.position(last))
    }

    /// Returns an item's position among the results.
    #[must_use]
    pub fn position(&self, last: &LastItem) -> LastItemCursor {
        LastItemCursor {
            is_foreign: last.node.owner != self.jid,
            node_id: last.node.id,
        }
    }
}

/// A position among last items. The entity's own items come first, and each part is in order of node creation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastItemCursor {
    is_foreign: bool,
    node_id: i64,
}

impl LastItemCursor {
    /// Returns the highest node IDs to skip among the entity's own nodes and among the others.
    fn bounds(self) -> (i64, i64) {
        if self.is_foreign {
            (i64::MAX, self.node_id)
        } else {
            (self.node_id, 0)
        }
    }
}

/// Owners whose last items are read.
#[derive(Debug, Clone, Copy)]
pub enum LastItemOwners<'a> {
    /// This account, the contacts whose presence it is subscribed to, and the members of these groups.
    VisibleTo(AccountId, &'a [AccountGroupId]),
    /// Only the account with this bare JID.
    One(&'a str),
}

/// A node's last published item. The caller must check the node's configuration and access model before sending it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastItem {
    /// The node that the item was published to.
    pub node: PubsubNode,
    /// The node's most recent item.
    pub item: PubsubItem,
    /// Whether the payload was omitted because of its size. Use [`Pubsub::items`] to fetch it.
    pub has_large_payload: bool,
    /// The entity's affiliation and subscription state.
    pub relation: NodeRelation,
    /// The entity's subscription options, if it is subscribed.
    pub options: Option<String>,
    /// The entity's entry in the node owner's roster, if any.
    pub contact: Option<RosterItem>,
}

/// Builds a join that looks up rows by key, once for each row to its left.
///
/// Left to itself, PostgreSQL often prefers a hash join, which scans every node and item on the server. `OFFSET 0` keeps
/// it from flattening the subquery into such a join.
macro_rules! lookup {
    (postgres, $table:literal, $alias:literal, $on:expr) => {
        concat!(
            " JOIN LATERAL (SELECT * FROM ",
            $table,
            " ",
            $alias,
            " WHERE ",
            $on,
            " OFFSET 0) ",
            $alias,
            " ON TRUE"
        )
    };
    (sqlite, $table:literal, $alias:literal, $on:expr) => {
        concat!(" CROSS JOIN ", $table, " ", $alias, " ON ", $on)
    };
    (mysql, $table:literal, $alias:literal, $on:expr) => {
        concat!(" STRAIGHT_JOIN ", $table, " ", $alias, " ON ", $on)
    };
}

/// Like `lookup!`, but for a left join.
macro_rules! optional_lookup {
    (postgres, $table:literal, $alias:literal, $on:expr) => {
        concat!(" LEFT", lookup!(postgres, $table, $alias, $on))
    };
    ($dialect:ident, $table:literal, $alias:literal, $on:expr) => {
        concat!(" LEFT JOIN ", $table, " ", $alias, " ON ", $on)
    };
}

/// Builds the last-item query. It covers the entity's explicit subscriptions, plus the named PEP nodes of the accounts
/// that the `$owners` subquery selects.
///
/// The nodes are sorted before the remaining joins, so that those can stop at the `LIMIT`.
macro_rules! select {
    ($($owners:literal)?) => {
        Sql::per_dialect(
            select!(@text sqlite $(, $owners)?),
            select!(@text postgres $(, $owners)?),
            select!(@text mysql $(, $owners)?),
        )
    };
    (@text $dialect:ident $(, $owners:literal)?) => {
        concat!(
            "SELECT ",
            node::columns!(),
            ", ",
            items::columns!(),
            ", CASE WHEN item.size <= ? THEN item.payload ELSE '' END, item.size, \
             (SELECT a.affiliation FROM pubsub_affiliations a WHERE a.node_id = n.id AND a.jid = ?), \
             (SELECT MAX(s.state) FROM pubsub_subscriptions s WHERE s.node_id = n.id AND s.jid IN (?, ?)), \
             (SELECT MIN(s.options) FROM pubsub_subscriptions s WHERE s.node_id = n.id AND s.jid IN (?, ?)), \
             i.account_id, ",
            roster_row::columns!(),
            " FROM (",
            $(
                "SELECT o.owner <> ? AS is_foreign, o.id FROM (",
                $owners,
                ") w",
                lookup!(
                    $dialect,
                    "pubsub_nodes",
                    "o",
                    "o.owner = w.owner AND o.account_id IS NOT NULL \
                     AND o.name IN (?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?)"
                ),
                " UNION ",
            )?
            "SELECT DISTINCT o.owner <> ? AS is_foreign, o.id FROM pubsub_subscriptions s",
            lookup!($dialect, "pubsub_nodes", "o", "o.id = s.node_id"),
            " WHERE s.subscriber = ? AND s.jid IN (?, ?) AND (o.account_id IS NOT NULL OR o.config LIKE ?) \
             ORDER BY 1, 2) due",
            lookup!($dialect, "pubsub_nodes", "n", "n.id = due.id"),
            lookup!(
                $dialect,
                "pubsub_items",
                "item",
                "item.ordinal = (SELECT MAX(l.ordinal) FROM pubsub_items l WHERE l.node_id = n.id)"
            ),
            optional_lookup!(
                $dialect,
                "roster_items",
                "i",
                "i.account_id = n.account_id AND i.jid = ? AND i.removed = 0"
            ),
            " WHERE ((NOT due.is_foreign AND due.id > ?) OR (due.is_foreign AND due.id > ?)) \
             AND item.published_at >= ? AND (item.expires_at IS NULL OR item.expires_at > ?) \
             AND (SELECT 1 FROM blocked b WHERE b.account_id = n.account_id AND b.jid IN (?, ?, ?) LIMIT 1) IS NULL \
             ORDER BY due.is_foreign, due.id LIMIT ?"
        )
    };
}

/// Query for `LastItemOwners::VisibleTo`. Roster subscriptions 1 and 3 are `to` and `both`.
const VISIBLE_OWNERS: Sql = select!(
    "SELECT m.owner FROM pubsub_nodes m WHERE m.account_id = ? \
     UNION SELECT c.jid FROM roster_items c WHERE c.account_id = ? AND c.removed = 0 AND c.subscription IN (1, 3) \
     UNION SELECT (SELECT m.owner FROM pubsub_nodes m WHERE m.account_id = g.account_id LIMIT 1) \
     FROM roster_group_members g WHERE g.group_id IN (?,?,?,?,?,?,?,?,?,?,?,?,?,?,?,?)"
);
/// Selects explicit subscriptions only, for an entity with no node names of interest.
const SUBSCRIBED: Sql = select!();
/// Query for `LastItemOwners::One`.
const SINGLE_OWNER: Sql = select!("SELECT DISTINCT m.owner FROM pubsub_nodes m WHERE m.owner = ?");

impl Pubsub {
    /// Returns the last item from each node that the entity has named or is subscribed to, skipping accounts that have
    /// blocked the entity. Returns at most 1,000 items; see [`LastItemsQuery::next_page`].
    #[crate::boxed]
    pub async fn last_items(&self, query: &LastItemsQuery<'_>) -> Result<Vec<LastItem>, StorageError> {
        let now = self.clock.content_time();
        let pattern = format!("%{}%", query.service_config_filter);
        let (own_bound, foreign_bound) = query.after.unwrap_or_default().bounds();
        let mut last_items: Vec<LastItem> = Vec::new();
        for names in chunks(query.names, NAMES_PER_QUERY) {
            let statements = if names.is_empty() {
                vec![(SUBSCRIBED, Vec::new())]
            } else {
                query.owners.statements()
            };
            for (sql, owners) in statements {
                let mut values = vec![
                    Value::from(MAX_PAYLOAD_BYTES),
                    Value::from(query.jid),
                    Value::from(query.jid),
                    Value::from(query.full_jid),
                    Value::from(query.jid),
                    Value::from(query.full_jid),
                ];
                if !names.is_empty() {
                    values.push(query.jid.into());
                    values.extend(owners);
                    values.extend(padded(names, NAMES_PER_QUERY, Value::from(""), |name| {
                        Value::from(name.as_str())
                    }));
                }
                let rest: [Value<'_>; 14] = [
                    query.jid.into(),
                    query.jid.into(),
                    query.jid.into(),
                    query.full_jid.into(),
                    pattern.as_str().into(),
                    query.jid.into(),
                    own_bound.into(),
                    foreign_bound.into(),
                    query.published_since.unwrap_or(Timestamp::MIN).into(),
                    now.into(),
                    query.jid.into(),
                    query.full_jid.into(),
                    query.domain.into(),
                    i64::from(PAGE_SIZE).into(),
                ];
                values.extend(rest);
                for row in self.db.rows(sql, &values).await? {
                    last_items.push(LastItem::read(&row)?);
                }
            }
        }
        // Several queries may find the same node.
        last_items.sort_by_key(|last| query.position(last));
        last_items.dedup_by_key(|last| last.node.id);
        last_items.truncate(PAGE_SIZE.into());
        Ok(last_items)
    }
}

impl<'a> LastItemOwners<'a> {
    /// Returns the statements to run for these owners, each with its owner parameters.
    fn statements(self) -> Vec<(Sql, Vec<Value<'a>>)> {
        match self {
            Self::One(owner) => vec![(SINGLE_OWNER, vec![owner.into()])],
            Self::VisibleTo(account, groups) => chunks(groups, GROUPS_PER_QUERY)
                .map(|groups| {
                    let mut values = vec![Value::from(account), Value::from(account)];
                    values.extend(padded(groups, GROUPS_PER_QUERY, Value::from(0_i64), |group| {
                        Value::from(group.get())
                    }));
                    (VISIBLE_OWNERS, values)
                })
                .collect(),
        }
    }
}

/// Like `slice::chunks`, but yields one empty chunk for an empty list.
fn chunks<T>(list: &[T], size: usize) -> impl Iterator<Item = &[T]> {
    let empty = list.is_empty().then_some(list);
    list.chunks(size).chain(empty)
}

/// Pads `list` to exactly `count` values so that one prepared statement suffices. `filler` must not match any row.
fn padded<'a, T>(
    list: &'a [T],
    count: usize,
    filler: Value<'a>,
    value: impl Fn(&'a T) -> Value<'a>,
) -> impl Iterator<Item = Value<'a>> {
    list.iter().map(value).chain(std::iter::repeat(filler)).take(count)
}

impl LastItem {
    fn read(row: &Row) -> Result<Self, StorageError> {
        const SIZE_COLUMN: usize = node::COLUMNS + items::COLUMNS;
        // The remaining columns are the affiliation, subscription state, subscription options, roster owner and roster
        // item.
        const AFTER_ITEM: usize = SIZE_COLUMN + 1;
        let contact = match row.maybe_int(AFTER_ITEM + 3)? {
            Some(_) => Some(RosterItem::read(row, AFTER_ITEM + 4)?),
            None => None,
        };
        Ok(Self {
            node: PubsubNode::read(row, 0)?,
            item: PubsubItem::read(row, node::COLUMNS)?,
            has_large_payload: row.int(SIZE_COLUMN)? > MAX_PAYLOAD_BYTES,
            relation: NodeRelation {
                affiliation: row.maybe_text(AFTER_ITEM)?,
                subscription: row.maybe_text(AFTER_ITEM + 1)?,
            },
            options: row.maybe_text(AFTER_ITEM + 2)?,
            contact,
        })
    }
}
