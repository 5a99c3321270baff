//! Rosters (RFC 6121 §2) and roster versioning (XEP-0237).
//!
//! Every change increments the roster version and stamps it on the changed item, and recently removed items are kept as
//! tombstones. The changes since a given version are therefore exactly the rows with a higher version.
//!
//! A roster's `floor_version` is the oldest version for which this still holds. A client with an older version receives
//! the full roster.

use i18n::StaticText;
use serde::{Deserialize, Serialize};

use crate::db::{Db, MAX_JID_BYTES, Row, Sql, Statement, Transaction, args, checked_key};
use crate::roster_row::{columns, insert, row};
use crate::{AccountId, DatabaseKind, Invalidation, ListQuota, StorageError};

/// Subscription state of a contact (RFC 6121 §2.1.2.5).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Subscription {
    /// Neither side sees the other's presence.
    #[default]
    None,
    /// The user sees the contact's presence.
    To,
    /// The contact sees the user's presence.
    From,
    /// Both see each other's presence.
    Both,
}

impl Subscription {
    /// Returns the value of the `subscription` attribute (RFC 6121 §2.1.2.5).
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::To => "to",
            Self::From => "from",
            Self::Both => "both",
        }
    }
}

/// A contact in a roster.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RosterItem {
    /// The contact's bare JID.
    pub jid: String,
    /// The name that the user has given the contact; empty if there is none.
    pub name: String,
    /// The subscription state.
    pub subscription: Subscription,
    /// Whether the user has a pending outbound subscription request (RFC 6121 §2.1.2.2).
    pub ask: bool,
    /// The contact's pending inbound subscription request, as received.
    pub pending_in: Option<Vec<u8>>,
    /// Whether the user has pre-approved the contact's subscription (RFC 6121 §3.4).
    pub approved: bool,
    /// The roster groups that the contact belongs to.
    pub groups: Vec<String>,
    /// Whether clients can see the item. A stranger who has only sent a subscription request is not listed (RFC 6121
    /// §3.1.3).
    pub listed: bool,
}

/// An action to apply to a roster item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RosterEdit {
    /// Leave the item unchanged.
    Keep,
    /// Add or replace the item.
    Put(RosterItem),
    /// Remove the item.
    Remove,
}

/// Result of a change to a roster item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RosterEditOutcome {
    /// The item before the change.
    pub before: Option<RosterItem>,
    /// The item after the change.
    pub after: Option<RosterItem>,
    /// The roster's version before the change.
    pub previous_version: i64,
    /// The roster's version after the change.
    pub version: i64,
}

/// A change to a roster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RosterChange {
    /// The item was added or changed.
    Put(RosterItem),
    /// The item with this JID was removed.
    Removed(String),
}

/// Changes since a client's version (XEP-0237).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RosterDelta {
    /// The changes in order, each with its resulting version.
    Changes(Vec<(i64, RosterChange)>),
    /// The changes are no longer available, so the client needs the full roster.
    Full,
}

/// Store for all accounts' rosters.
#[derive(Clone)]
pub struct Roster {
    pub(crate) db: Db,
}

impl Roster {
    /// Maximum number of tombstones per account. A client that has missed more removals receives the full roster.
    pub const MAX_TOMBSTONES: i64 = 100;

    pub(crate) fn new(db: Db) -> Self {
        Self { db }
    }

    /// Returns all items, including unlisted ones, and the roster version.
    #[crate::boxed]
    pub async fn load(&self, account: AccountId) -> Result<(Vec<RosterItem>, i64), StorageError> {
        const LOAD: &str = concat!(
            "SELECT r.version, ",
            columns!(),
            " FROM rosters r LEFT JOIN roster_items i ON i.account_id = r.account_id AND i.removed = 0 \
             WHERE r.account_id = ? ORDER BY i.jid"
        );
        let rows = self.db.rows(LOAD, args![account]).await?;
        let version = rows.first().map_or(Ok(first_version(account)), |row| row.int(0))?;
        let mut items = Vec::with_capacity(rows.len());
        for row in &rows {
            // An empty roster yields a single row with NULL item columns.
            if row.maybe_text(1)?.is_some() {
                items.push(RosterItem::read(row, 1)?);
            }
        }
        Ok((items, version))
    }

    /// Looks up a roster item by the contact's bare JID.
    #[crate::boxed]
    pub async fn get(&self, account: AccountId, jid: &str) -> Result<Option<RosterItem>, StorageError> {
        let row = self.db.row(GET, args![account, jid]).await?;
        row.map(|row| RosterItem::read(&row, 0)).transpose()
    }

    /// Reads the changes since a client's version.
    #[crate::boxed]
    pub async fn changes_since(&self, account: AccountId, version: i64) -> Result<RosterDelta, StorageError> {
        const STATE: &str = "SELECT version, floor_version FROM rosters WHERE account_id = ?";
        const CHANGES: &str = concat!(
            "SELECT i.version, i.removed, ",
            columns!(),
            " FROM roster_items i WHERE i.account_id = ? AND i.version > ? ORDER BY i.version"
        );
        let state = self.db.row(STATE, args![account]).await?;
        let (current, floor) = match state {
            Some(row) => (row.int(0)?, row.int(1)?),
            None => (first_version(account), first_version(account)),
        };
        if version < floor || version > current {
            return Ok(RosterDelta::Full);
        }
        if version == current {
            return Ok(RosterDelta::Changes(Vec::new()));
        }

        let mut changes = Vec::new();
        for row in self.db.rows(CHANGES, args![account, version]).await? {
            let item = RosterItem::read(&row, 2)?;
            let is_visible = item.listed && !row.flag(1)?;
            changes.push((
                row.int(0)?,
                if is_visible {
                    RosterChange::Put(item)
                } else {
                    RosterChange::Removed(item.jid)
                },
            ));
        }
        Ok(RosterDelta::Changes(changes))
    }

    /// Adds or replaces an item and returns the new version. The roster can have at most `max_items` items.
    #[crate::boxed]
    pub async fn upsert(&self, account: AccountId, item: RosterItem, max_items: usize) -> Result<i64, StorageError> {
        let jid = item.jid.clone();
        Ok(self
            .edit(account, &jid, max_items, |_| RosterEdit::Put(item))
            .await?
            .version)
    }

    /// Removes an item. Returns the new version, or `None` if the item did not exist.
    #[crate::boxed]
    pub async fn remove(&self, account: AccountId, jid: &str) -> Result<Option<i64>, StorageError> {
        let outcome = self.edit(account, jid, usize::MAX, |_| RosterEdit::Remove).await?;
        Ok(outcome.before.map(|_| outcome.version))
    }

    /// Atomically reads an item, passes it to `decide` and applies the result, holding a cluster-wide lock on the
    /// roster. The quota is enforced only if the change grows the roster.
    ///
    /// # Errors
    /// Returns [`StorageError::TooLarge`] if the JID is too long or the change would exceed the quota.
    pub async fn edit(
        &self,
        account: AccountId,
        jid: &str,
        quota: impl Into<ListQuota>,
        decide: impl FnOnce(Option<&RosterItem>) -> RosterEdit + Send,
    ) -> Result<RosterEditOutcome, StorageError> {
        let quota = quota.into();
        let jid = checked_key(StaticText("the size of the contact JID in bytes"), jid, MAX_JID_BYTES)?;
        let (mut tx, locked) = self.lock(account, jid).await?;
        let LockedRoster {
            version: previous_version,
            item: before,
            others,
        } = locked;

        let edit = decide(before.as_ref());
        let is_write = !matches!(edit, RosterEdit::Keep);
        let after = match edit {
            RosterEdit::Keep => before.clone(),
            RosterEdit::Put(item) => Some(RosterItem {
                jid: jid.to_owned(),
                ..item
            }),
            RosterEdit::Remove => None,
        };
        if after == before {
            // Nothing changes, but the client may be retrying a write that has not reached a database standby yet, and
            // must not be told that it succeeded until it has. Committing achieves that: PostgreSQL writes the row lock
            // to its WAL, so a commit waits for replication, whereas a rollback would return immediately.
            if is_write {
                tx.commit_unchanged().await?;
            }
            return Ok(RosterEditOutcome {
                before,
                after,
                previous_version,
                version: previous_version,
            });
        }

        let [size_before, size_after] = [&before, &after].map(|item| item.as_ref().map_or(0, RosterItem::size));
        let has_grown = size_after > size_before;
        if before.is_none() || has_grown {
            let [other_items, other_bytes] = match others {
                Some(others) => others,
                None => read_size(&tx.rows(OTHERS, args![account, jid]).await?)?,
            };
            let quota = ListQuota {
                items: if before.is_none() { quota.items } else { usize::MAX },
                bytes: if has_grown { quota.bytes } else { usize::MAX },
            };
            quota.check_size([other_items + 1, other_bytes + size_after], QUOTA_LABELS)?;
        }

        let version = next_version(&mut tx, account, previous_version).await?;
        match &after {
            Some(item) => {
                let groups = item.groups_text();
                tx.defer(PUT, &item.values(account, &groups, version)).await?;
            }
            None => mark_removed(&mut tx, account, jid, version).await?,
        }
        tx.defer(
            "UPDATE rosters SET version = ? WHERE account_id = ?",
            args![version, account],
        )
        .await?;
        tx.journal(Invalidation::Profile(account)).await?;
        tx.commit().await?;
        Ok(RosterEditOutcome {
            before,
            after,
            previous_version,
            version,
        })
    }

    /// Begins a transaction that locks the roster, and reads what an edit of the item `jid` depends on.
    #[crate::boxed]
    async fn lock(&self, account: AccountId, jid: &str) -> Result<(Transaction, LockedRoster), StorageError> {
        const LOCK: Sql = Sql::for_update("SELECT version FROM rosters WHERE account_id = ?");
        // These must be separate statements, or the reads would use a snapshot from before the wait for the lock.
        let roster_key = args![account];
        let item_key = args![account, jid];
        let lock: Statement<'_> = (LOCK, roster_key);
        let get: Statement<'_> = (GET.into(), item_key);

        // Most edits do not need the size of the other items, so read it ahead only where that saves a round trip.
        if self.db.kind() == DatabaseKind::Postgres {
            let (tx, [roster, item, others]) = self.begin_locked(account, [lock, get, (OTHERS, item_key)]).await?;
            Ok((tx, LockedRoster::read(&roster, &item, Some(read_size(&others)?))?))
        } else {
            let (tx, [roster, item]) = self.begin_locked(account, [lock, get]).await?;
            Ok((tx, LockedRoster::read(&roster, &item, None)?))
        }
    }

    /// Begins a transaction with `reads`, the first of which locks the roster. Creates the roster if there is none.
    async fn begin_locked<const N: usize>(
        &self,
        account: AccountId,
        reads: [Statement<'_>; N],
    ) -> Result<(Transaction, [Vec<Row>; N]), StorageError> {
        const ADD: Sql = Sql::with_mysql(
            "INSERT INTO rosters (account_id, version, floor_version) VALUES (?, ?, ?) \
             ON CONFLICT (account_id) DO NOTHING",
            "INSERT INTO rosters (account_id, version, floor_version) VALUES (?, ?, ?) \
             ON DUPLICATE KEY UPDATE version = version",
        );
        let (mut tx, mut results) = self.db.begin_with(reads).await?;
        if results[0].is_empty() {
            tx.defer(ADD, args![account, first_version(account), first_version(account)])
                .await?;
            results = tx.rows_for_each(reads).await?;
        }
        Ok((tx, results))
    }
}

/// A locked roster, as seen by an edit of one item.
struct LockedRoster {
    version: i64,
    item: Option<RosterItem>,
    /// The result of [`OTHERS`], if it has been read.
    others: Option<[usize; 2]>,
}

impl LockedRoster {
    fn read(roster: &[Row], item: &[Row], others: Option<[usize; 2]>) -> Result<Self, StorageError> {
        let Some(roster) = roster.first() else {
            return Err(StorageError::corrupt("roster not found immediately after creation"));
        };
        Ok(Self {
            version: roster.int(0)?,
            item: item.first().map(|row| RosterItem::read(row, 0)).transpose()?,
            others,
        })
    }
}

/// Selects the number and total size of a roster's items, except for one JID.
const OTHERS: Sql = Sql::with_mysql(size!("bigint"), size!("SIGNED"));

fn read_size(rows: &[Row]) -> Result<[usize; 2], StorageError> {
    let column = |index| {
        let value = rows.first().map_or(Ok(0), |row| row.int(index))?;
        usize::try_from(value).map_err(|_| StorageError::corrupt("roster size is out of range"))
    };
    Ok([column(0)?, column(1)?])
}

const GET: &str = concat!(
    "SELECT ",
    columns!(),
    " FROM roster_items i WHERE i.account_id = ? AND i.jid = ? AND i.removed = 0"
);

/// Adds or replaces an item.
const PUT: Sql = Sql::with_mysql(
    concat!(
        insert!(),
        row!(),
        " ON CONFLICT (account_id, jid) DO UPDATE SET name = excluded.name, subscription = excluded.subscription, \
         ask = excluded.ask, pending_in = excluded.pending_in, approved = excluded.approved, \
         groups_text = excluded.groups_text, listed = excluded.listed, version = excluded.version, removed = 0"
    ),
    concat!(
        insert!(),
        row!(),
        " ON DUPLICATE KEY UPDATE name = VALUES(name), subscription = VALUES(subscription), ask = VALUES(ask), \
         pending_in = VALUES(pending_in), approved = VALUES(approved), groups_text = VALUES(groups_text), \
         listed = VALUES(listed), version = VALUES(version), removed = 0"
    ),
);

/// Error message labels for the roster's item and byte quotas.
pub(crate) const QUOTA_LABELS: [StaticText; 2] = [
    StaticText("the number of contacts in the roster"),
    StaticText("the size of the roster in bytes"),
];

/// Returns the version that follows `current`.
///
/// A database failover can lose recent changes whose versions clients have already cached. To avoid reusing those
/// versions, the first change after a failover jumps past them and raises the floor, so that those clients receive the
/// full roster.
async fn next_version(tx: &mut Transaction, account: AccountId, current: i64) -> Result<i64, StorageError> {
    const RAISE_FLOOR: &str = "UPDATE rosters SET floor_version = ? WHERE account_id = ? AND floor_version < ?";
    let floor = first_version(account) + tx.version_floor();
    if current >= floor {
        return Ok(current + 1);
    }
    tx.defer(RAISE_FLOOR, args![floor, account, floor]).await?;
    Ok(floor + 1)
}

/// Returns an account's initial roster version.
///
/// Each account has its own version range, so a client that cached a deleted account's roster receives the full roster
/// if the name is reused.
pub(crate) fn first_version(account: AccountId) -> i64 {
    (account.get() & 0x3fff_ffff) << 32
}

/// Turns an item into a tombstone and prunes the oldest tombstones beyond the limit.
async fn mark_removed(tx: &mut Transaction, account: AccountId, jid: &str, version: i64) -> Result<(), StorageError> {
    const MARK: &str = "UPDATE roster_items SET name = '', subscription = 0, ask = 0, pending_in = NULL, approved = 0, \
                        groups_text = '', listed = 0, version = ?, removed = 1 WHERE account_id = ? AND jid = ?";
    const RAISE_FLOOR: &str = concat!(
        "UPDATE rosters SET floor_version = ",
        prune_cutoff!(),
        " WHERE account_id = ? AND floor_version < ",
        prune_cutoff!()
    );
    const PRUNE: &str = concat!(
        "DELETE FROM roster_items WHERE account_id = ? AND removed = 1 AND version <= ",
        prune_cutoff!()
    );
    let kept = Roster::MAX_TOMBSTONES;
    tx.defer(MARK, args![version, account, jid]).await?;
    tx.defer(RAISE_FLOOR, args![account, kept, account, account, kept])
        .await?;
    tx.defer(PRUNE, args![account, account, kept]).await
}

/// The version of the newest tombstone to prune, or `NULL`. Parameters: account, number of tombstones to keep.
///
/// MySQL can read from the table that a statement modifies only through a derived table.
macro_rules! prune_cutoff {
    () => {
        "(SELECT version FROM (SELECT version FROM roster_items WHERE account_id = ? AND removed = 1 \
         ORDER BY version DESC LIMIT 1 OFFSET ?) cutoff)"
    };
}
use prune_cutoff;

/// Selects the count and the total [`RosterItem::size`] of all items but one. The factor 64 is `EXTRA_GROUP_BYTES`,
/// charged once per group separator.
macro_rules! size {
    ($integer:literal) => {
        concat!(
            "SELECT COUNT(*), CAST(COALESCE(SUM(listed * (OCTET_LENGTH(jid) + OCTET_LENGTH(name) \
             + OCTET_LENGTH(groups_text) \
             + 64 * (OCTET_LENGTH(groups_text) - OCTET_LENGTH(REPLACE(groups_text, '\u{1f}', ''))))), 0) AS ",
            $integer,
            ") FROM roster_items WHERE account_id = ? AND removed = 0 AND jid <> ?"
        )
    };
}
use size;
