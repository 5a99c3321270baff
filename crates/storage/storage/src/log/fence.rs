//! Fencing of former cluster members' writes.
//!
//! **Invariant:** once an incarnation's fence has committed, no row conditional on that incarnation commits.
//!
//! 1. Before its first write, an incarnation adds itself to `log_writers`, and *then* checks that its group is still
//!    current. The members of any later group therefore see the entry.
//! 2. Every commit locks that entry, and writes nothing unless the entry exists and is not fenced.
//! 3. A fence marks the entry, creating it if necessary. It waits for a commit in progress, which the database aborts
//!    after five seconds of silence (see `db::connection`).
//!
//! If a failover loses an entry, its writer repeats step 1. It may also lose a fence, so every node repeats its latest
//! fences in each new epoch (see `db::epoch`). The fenced node can commit until one of them has done so.
//!
//! Entries are keyed by the group's random ID, so a node ID that is reissued in a restored or copied database never
//! matches an old fence.

use std::collections::{BTreeSet, VecDeque};

use super::Log;
use crate::StorageError;
use crate::db::{Db, Sql, Transaction, Value, args, timed};

/// How long a fence is kept, which is far longer than a node can plausibly be paused.
const RETENTION_MILLIS: i64 = 30 * 24 * 60 * 60 * 1000;
/// Number of fences that are repeated after a failover. Only those within the standby's lag can have been lost.
const REPEATED_FENCES: usize = 8;

impl Log {
    /// Returns this node's current incarnation, or `None` while it is standalone.
    #[must_use]
    pub fn writer(&self) -> Option<u64> {
        self.handle.queue.writer()
    }

    /// Checks whether rows that are conditional on `writer` can commit.
    ///
    /// # Errors
    /// Returns [`StorageError::Fenced`] if they cannot, or another error if the database does not answer.
    #[crate::boxed]
    pub async fn check_writer(&self, writer: u64) -> Result<(), StorageError> {
        match self.handle.queue.resolve(writer) {
            RowWriter::Latest(incarnation) => incarnation.register(&self.db).await,
            RowWriter::Superseded => Err(StorageError::Fenced),
        }
    }

    /// Makes `node` this node's incarnation, in the group with the random ID `group`. Queues fences for all earlier
    /// groups and, behind the rows that it has already queued, for this node's previous incarnation.
    pub fn join(&self, group: u128, node: u64) {
        let me = Incarnation {
            node,
            group: group.to_be_bytes(),
        };
        self.handle.queue.change_membership(|membership, fences| {
            let previous = membership.latest.replace(me).filter(|previous| *previous != me);
            membership.is_member = true;
            fences.includes_earlier_groups = true;
            if let Some(previous) = previous {
                fences.own.insert(previous);
                membership.members.remove(&previous.node);
                if previous.group != me.group {
                    membership.members.clear();
                }
            }
        });
    }

    /// Records the group's members, and queues fences for those that have disappeared since the last call. This covers
    /// removals that this node missed while it was rejoining or catching up from a snapshot.
    pub fn set_members(&self, members: BTreeSet<u64>) {
        self.handle.queue.change_membership(|membership, fences| {
            let previous = std::mem::take(&mut membership.members);
            for node in previous.difference(&members) {
                membership.fence(*node, fences);
            }
            membership.members = members;
        });
    }

    /// Queues a fence for a peer that has been removed from this node's group. Every later flush waits for it.
    pub fn fence(&self, node: u64) {
        self.handle
            .queue
            .change_membership(|membership, fences| membership.fence(node, fences));
    }

    /// Records that this node is standalone again.
    pub fn leave(&self) {
        self.handle
            .queue
            .change_membership(|membership, _| membership.is_member = false);
    }
}

/// This node's view of its group.
#[derive(Default)]
pub(super) struct Membership {
    /// This node's current incarnation, or its last one if it has left.
    latest: Option<Incarnation>,
    is_member: bool,
    members: BTreeSet<u64>,
    /// The latest [`REPEATED_FENCES`] peers that this node has fenced, oldest first.
    fenced: VecDeque<Incarnation>,
}

impl Membership {
    pub(super) fn writer(&self) -> Option<u64> {
        self.is_member.then_some(self.latest?.node)
    }

    pub(super) fn resolve(&self, writer: u64) -> RowWriter {
        match self.latest {
            Some(latest) if latest.node == writer => RowWriter::Latest(latest),
            _ => RowWriter::Superseded,
        }
    }

    /// Queues the latest fences again.
    pub(super) fn repeat_fences(&mut self, fences: &mut Fences) {
        fences.peers.extend(&self.fenced);
        fences.includes_earlier_groups |= self.is_member;
    }

    fn fence(&mut self, node: u64, fences: &mut Fences) {
        let Some(me) = self.latest.filter(|me| me.node != node) else {
            return;
        };
        let peer = Incarnation { node, ..me };
        fences.peers.insert(peer);

        if !self.fenced.contains(&peer) {
            self.fenced.push_back(peer);
        }
        if self.fenced.len() > REPEATED_FENCES {
            self.fenced.pop_front();
        }
    }
}

/// The incarnation that a row is conditional on, as of the time the row was queued.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowWriter {
    Latest(Incarnation),
    /// The node had already rejoined, so the row is behind its writer's fence.
    Superseded,
}

/// One node ID in one group.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Incarnation {
    pub(super) node: u64,
    pub(super) group: [u8; 16],
}

macro_rules! insert_writer {
    ($on_conflict:literal) => {
        concat!(
            "INSERT INTO log_writers (node_id, group_id, writes) VALUES (?, ?, 0) ",
            $on_conflict
        )
    };
}

const ADD: Sql = Sql::with_mysql(
    insert_writer!("ON CONFLICT (node_id, group_id) DO NOTHING"),
    insert_writer!("ON DUPLICATE KEY UPDATE node_id = node_id"),
);

impl Incarnation {
    /// Returns the `node_id` and `group_id` column values.
    pub(super) fn key(&self) -> [Value<'_>; 2] {
        [Value::from(self.node.cast_signed()), Value::from(self.group.as_slice())]
    }

    /// Adds the entry unless it exists. Fails with [`StorageError::Fenced`] if this incarnation may not write.
    pub(super) async fn register(&self, db: &Db) -> Result<(), StorageError> {
        const MAY_WRITE: &str = "SELECT w.fenced_at, c.id FROM log_writers w \
                                 LEFT JOIN cluster c ON c.group_id = w.group_id WHERE w.node_id = ? AND w.group_id = ?";
        db.execute(ADD, &self.key()).await?;
        let row = db.row(MAY_WRITE, &self.key()).await?.ok_or_else(entry_changed)?;
        match (row.maybe_int(0)?, row.maybe_int(1)?) {
            (None, Some(_)) => Ok(()),
            _ => Err(StorageError::Fenced),
        }
    }

    /// Locks the entry until the transaction ends. This takes a write, because Galera does not replicate read locks.
    pub(super) async fn lock(&self, tx: &mut Transaction) -> Result<(), StorageError> {
        const LOCK: &str =
            "UPDATE log_writers SET writes = writes + 1 WHERE node_id = ? AND group_id = ? AND fenced_at IS NULL";
        let count = tx.execute(LOCK, &self.key()).await?;
        if count == 0 { Err(StorageError::Fenced) } else { Ok(()) }
    }
}

/// Returns the transient error for an entry that was lost or fenced between two statements.
pub(super) fn entry_changed() -> StorageError {
    StorageError::unavailable("an entry in log_writers changed concurrently".to_owned())
}

/// Fences waiting for the writer: at most one for each incarnation that has ended.
#[derive(Default)]
pub(super) struct Fences {
    pub(super) peers: BTreeSet<Incarnation>,
    pub(super) includes_earlier_groups: bool,
    /// This node's former incarnations, which [`Fences::apply`] spares because their rows come first.
    pub(super) own: BTreeSet<Incarnation>,
}

impl Fences {
    pub(super) fn is_empty(&self) -> bool {
        self.peers.is_empty() && !self.includes_earlier_groups && self.own.is_empty()
    }

    /// Commits the fences, and deletes expired ones.
    pub(super) async fn apply(&self, db: &Db) -> Result<(), StorageError> {
        // Compare with the cluster row, because this node's own group may have been replaced by now.
        const EARLIER: &str = "SELECT w.node_id, w.group_id FROM log_writers w \
                               JOIN cluster c ON c.group_id <> w.group_id WHERE w.fenced_at IS NULL";
        const FENCE: Sql = timed!("UPDATE log_writers SET fenced_at = " now " WHERE node_id = ? AND group_id = ?");
        const EXPIRED: Sql =
            timed!("SELECT node_id, group_id FROM log_writers WHERE fenced_at < " now " - ? LIMIT 100");
        const DELETE: &str = "DELETE FROM log_writers WHERE node_id = ? AND group_id = ?";

        // Delete by key, since a scan on MySQL would wait for the locks of live writers.
        for expired in read_incarnations(db, EXPIRED, args![RETENTION_MILLIS]).await? {
            db.execute(DELETE, &expired.key()).await?;
        }

        let mut targets = self.peers.clone();
        if self.includes_earlier_groups {
            targets.extend(read_incarnations(db, Sql::from(EARLIER), args![]).await?);
        }
        targets.retain(|target| !self.own.contains(target));
        // All survivors fence the same peers. Without a transaction, one that stalls here cannot block the others.
        for target in targets {
            db.execute(ADD, &target.key()).await?;
            if db.execute(FENCE, &target.key()).await? == 0 {
                return Err(entry_changed());
            }
        }
        Ok(())
    }
}

async fn read_incarnations(db: &Db, sql: Sql, values: &[Value<'_>]) -> Result<Vec<Incarnation>, StorageError> {
    let mut incarnations = Vec::new();
    for row in db.rows(sql, values).await? {
        let group = <[u8; 16]>::try_from(row.bytes(1)?);
        incarnations.push(Incarnation {
            node: row.int(0)?.cast_unsigned(),
            group: group.map_err(|_| StorageError::corrupt("invalid group ID in log_writers"))?,
        });
    }
    Ok(incarnations)
}
