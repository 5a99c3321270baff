//! The singleton cluster row: the source of truth for the current cluster's identity, members and lease.
//!
//! To prevent split-brain, only one cluster (Raft group) at a time may use the database. That cluster is called
//! *current*, and holds a lease that it must keep renewing. In a *takeover*, a node replaces the current cluster with a
//! new one, for example because the lease has expired.
//!
//! Every write is conditional on the caller's `GroupId`, so a cluster that has been replaced can no longer renew the
//! lease or change the membership.

use i18n::StaticText;

use super::{Cluster, read_u64, to_column, with_timeout};
use crate::StorageError;
use crate::db::{Row, Sql, Transaction, args, timed};

/// A cluster's identity: an increasing epoch and a random ID. The random ID keeps identities unique even if the
/// database loses its latest commits and reissues an epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct GroupId {
    /// Number of takeovers so far; 0 if there has never been a cluster.
    pub epoch: u64,
    /// 128 random bits.
    pub id: u128,
}

/// Contents of the cluster row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterRow {
    /// The current or most recent cluster.
    pub group: GroupId,
    /// Incremented on every lease renewal.
    pub lease_seq: u64,
    /// Remaining lease time according to the database clock. Negative once the lease has expired.
    pub lease_remaining_millis: i64,
    /// Whether the lease is vacant, because no cluster has formed yet or the last member shut down cleanly.
    pub is_released: bool,
    /// The member nodes. Only these may hold a *grant*, the short lease from the leader that a node needs to be active.
    pub members: Vec<ListedMember>,
}

/// A member as recorded in the cluster row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ListedMember {
    /// The node's registry ID, which changes on every start.
    pub id: u64,
    /// A number that identifies the node across restarts.
    pub server: u64,
}

/// Condition that allows a takeover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeoverReason {
    /// The lease has expired. The caller must also have observed the row unchanged for long enough.
    Expired,
    /// All other members are provably dead, so the lease is ignored.
    AllDead {
        /// The ID under which the caller is listed as a member.
        member_id: u64,
    },
    /// The lease is vacant; see [`ClusterRow::is_released`].
    Released,
}

/// Parameters of a takeover.
#[derive(Debug, Clone, Copy)]
pub struct Takeover {
    /// The calling node, which becomes the only member.
    pub me: ListedMember,
    /// Random ID for the new cluster.
    pub new_group: u128,
    /// Duration of the first lease.
    pub lease_millis: u32,
    /// The precondition, which is checked under the row lock.
    pub reason: TakeoverReason,
}

impl Cluster {
    /// Maximum number of members, and of registered nodes.
    pub const MAX_MEMBERS: usize = 1_000;

    /// Reads the cluster row without locking it.
    #[crate::boxed]
    pub async fn read(&self) -> Result<ClusterRow, StorageError> {
        let row = with_timeout(&self.db, self.db.row(READ, args![])).await?;
        ClusterRow::read(&row.ok_or_else(row_missing)?)
    }

    /// Extends the lease to `lease_millis` from now, even if it has expired. Returns `false` if `group` is no longer
    /// current.
    #[crate::boxed]
    pub async fn renew(&self, group: GroupId, lease_millis: u32) -> Result<bool, StorageError> {
        const RENEW: Sql = timed!("UPDATE cluster SET lease_seq = lease_seq + 1, lease_until = " now
                                  " + ? WHERE id = 1 AND epoch = ? AND group_id = ?");
        let id = group.id.to_be_bytes();
        let values = args![i64::from(lease_millis), to_column(group.epoch), id.as_slice()];
        with_timeout(&self.db, async {
            let _guard = self.renewal_lock.lock().await;
            Ok(self.db.execute(RENEW, values).await? > 0)
        })
        .await
    }

    /// Renews the lease and, in the same transaction, adds the members in `to_add` and removes those whose IDs are in
    /// `to_remove`. Returns `false` if `group` is no longer current.
    #[crate::boxed]
    pub async fn renew_and_update_members(
        &self,
        group: GroupId,
        lease_millis: u32,
        to_add: &[ListedMember],
        to_remove: &[u64],
    ) -> Result<bool, StorageError> {
        const RENEW: Sql = timed!("UPDATE cluster SET lease_seq = lease_seq + 1, lease_until = " now
                                  " + ?, members = ? WHERE id = 1");
        with_timeout(&self.db, async {
            let _guard = self.renewal_lock.lock().await;
            let mut tx = self.db.begin().await?;
            let row = lock(&mut tx).await?;
            if row.group != group {
                return Ok(false);
            }
            let mut members = row.members;
            members.retain(|member| !to_remove.contains(&member.id));
            for new in to_add {
                if !members.contains(new) {
                    members.push(*new);
                }
            }
            let members = try_format_members(&members)?;
            tx.execute(RENEW, args![i64::from(lease_millis), members.as_str()])
                .await?;
            self.commit(tx).await?;
            Ok(true)
        })
        .await
    }

    /// Replaces the cluster described by `seen` with a new one. If attempts race, only one succeeds.
    ///
    /// Returns `None` if the row has changed since `seen` was read (ignoring membership) or the takeover's precondition
    /// does not hold.
    ///
    /// After an error the takeover may still have committed, in which case the row contains `new_group`.
    #[crate::boxed]
    pub async fn take_over(&self, seen: &ClusterRow, takeover: &Takeover) -> Result<Option<GroupId>, StorageError> {
        with_timeout(&self.db, self.try_take_over(seen, takeover)).await
    }

    async fn try_take_over(&self, seen: &ClusterRow, takeover: &Takeover) -> Result<Option<GroupId>, StorageError> {
        const TAKE: Sql = timed!("UPDATE cluster SET epoch = ?, group_id = ?, lease_seq = lease_seq + 1, lease_until = "
                                 now " + ?, members = ? WHERE id = 1");
        let mut tx = self.db.begin().await?;
        let row = lock(&mut tx).await?;
        let is_unchanged = (row.group, row.lease_seq) == (seen.group, seen.lease_seq);
        if !is_unchanged || !takeover.reason.is_valid(&row) {
            return Ok(None);
        }

        let group = GroupId {
            epoch: row.group.epoch + 1,
            id: takeover.new_group,
        };
        let id = group.id.to_be_bytes();
        let members = format_members(&[takeover.me]);
        let lease = i64::from(takeover.lease_millis);
        tx.execute(
            TAKE,
            args![to_column(group.epoch), id.as_slice(), lease, members.as_str()],
        )
        .await?;
        self.commit(tx).await?;
        Ok(Some(group))
    }

    /// Adds a member. The leader must call this before issuing the member's first grant. Returns `false` if `group` is
    /// no longer current.
    #[crate::boxed]
    pub async fn add_member(&self, group: GroupId, new: ListedMember) -> Result<bool, StorageError> {
        with_timeout(
            &self.db,
            self.change_members(group, |members| {
                if !members.contains(&new) {
                    members.push(new);
                }
            }),
        )
        .await
    }

    /// Removes a member that has left or was declared dead. Returns `false` if `group` is no longer current.
    #[crate::boxed]
    pub async fn remove_member(&self, group: GroupId, id: u64) -> Result<bool, StorageError> {
        with_timeout(
            &self.db,
            self.change_members(group, |members| members.retain(|member| member.id != id)),
        )
        .await
    }

    async fn change_members(
        &self,
        group: GroupId,
        change: impl FnOnce(&mut Vec<ListedMember>),
    ) -> Result<bool, StorageError> {
        let mut tx = self.db.begin().await?;
        let row = lock(&mut tx).await?;
        if row.group != group {
            return Ok(false);
        }
        let mut members = row.members.clone();
        change(&mut members);
        if members == row.members {
            return Ok(true);
        }
        let members = try_format_members(&members)?;
        tx.execute("UPDATE cluster SET members = ? WHERE id = 1", args![members.as_str()])
            .await?;
        self.commit(tx).await?;
        Ok(true)
    }

    /// Releases the lease when the last member shuts down, so that the next cluster can form immediately.
    ///
    /// Returns `false` if `group` is no longer current or `me` is not the only member.
    #[crate::boxed]
    pub async fn release(&self, group: GroupId, me: u64) -> Result<bool, StorageError> {
        with_timeout(&self.db, async {
            let mut tx = self.db.begin().await?;
            let row = lock(&mut tx).await?;
            if row.group != group || row.members.iter().any(|member| member.id != me) || row.members.is_empty() {
                return Ok(false);
            }
            let release = "UPDATE cluster SET lease_seq = lease_seq + 1, lease_until = 0, members = '' WHERE id = 1";
            tx.execute(release, args![]).await?;
            self.commit(tx).await?;
            Ok(true)
        })
        .await
    }

    /// Returns `true` if no takeover has replaced `group`.
    #[crate::boxed]
    pub async fn is_current(&self, group: GroupId) -> Result<bool, StorageError> {
        with_timeout(&self.db, async {
            let mut tx = self.db.begin().await?;
            hold_if_current(&mut tx, group).await
        })
        .await
    }
}

/// Returns whether `group` is current and, if so, keeps it current until the transaction ends.
///
/// Use this to fence writes that must not happen after a takeover. The lock also blocks lease renewals, so keep the
/// transaction short.
pub(crate) async fn hold_if_current(tx: &mut Transaction, group: GroupId) -> Result<bool, StorageError> {
    const HOLD: Sql = Sql::for_share("SELECT id FROM cluster WHERE id = 1 AND epoch = ? AND group_id = ?");
    let id = group.id.to_be_bytes();
    let row = tx.row(HOLD, args![to_column(group.epoch), id.as_slice()]).await?;
    Ok(row.is_some())
}

const READ: Sql = timed!("SELECT epoch, group_id, lease_seq, lease_until, " now ", members FROM cluster WHERE id = 1");

/// Reads the row under an exclusive lock.
///
/// The database may read its clock before waiting for the lock. This is safe, because it can only overestimate the
/// remaining lease.
async fn lock(tx: &mut Transaction) -> Result<ClusterRow, StorageError> {
    let row = tx.row(READ.and_lock(), args![]).await?;
    ClusterRow::read(&row.ok_or_else(row_missing)?)
}

impl TakeoverReason {
    /// Returns `true` if `row` satisfies this precondition.
    fn is_valid(self, row: &ClusterRow) -> bool {
        match self {
            Self::Expired => row.lease_remaining_millis < 0,
            Self::AllDead { member_id } => row.members.iter().any(|member| member.id == member_id),
            Self::Released => row.is_released,
        }
    }
}

impl ClusterRow {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let id = <[u8; 16]>::try_from(row.bytes(1)?)
            .map_err(|_| StorageError::corrupt("the cluster group ID is not 16 bytes long"))?;
        let until = row.int(3)?;
        let now = row.int(4)?;
        Ok(Self {
            group: GroupId {
                epoch: read_u64(row, 0)?,
                id: u128::from_be_bytes(id),
            },
            lease_seq: read_u64(row, 2)?,
            lease_remaining_millis: until.saturating_sub(now),
            is_released: until == 0,
            members: parse_members(&row.text(5)?)?,
        })
    }
}

fn try_format_members(members: &[ListedMember]) -> Result<String, StorageError> {
    if members.len() > Cluster::MAX_MEMBERS {
        let what = StaticText("the number of cluster members");
        let limit = Cluster::MAX_MEMBERS;
        return Err(StorageError::TooLarge { what, limit });
    }
    Ok(format_members(members))
}

/// Formats the members as `id@server`, separated by commas.
fn format_members(members: &[ListedMember]) -> String {
    let entries: Vec<String> = members
        .iter()
        .map(|ListedMember { id, server }| format!("{id}@{server}"))
        .collect();
    entries.join(",")
}

fn parse_members(text: &str) -> Result<Vec<ListedMember>, StorageError> {
    let parts = text.split(',').filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let (id, server) = part.split_once('@')?;
            let id = id.parse().ok()?;
            let server = server.parse().ok()?;
            Some(ListedMember { id, server })
        })
        .collect::<Option<_>>()
        .ok_or_else(|| StorageError::corrupt("malformed cluster member list"))
}

fn row_missing() -> StorageError {
    StorageError::corrupt("the cluster row is missing")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{ListedMember, format_members, parse_members};

    #[test]
    fn member_list_round_trips() {
        for members in [vec![], vec![(7, 1)], vec![(3, u64::MAX), (1, 0), (u64::MAX, 3)]] {
            let members: Vec<_> = members
                .iter()
                .map(|&(id, server)| ListedMember { id, server })
                .collect();
            assert_eq!(parse_members(&format_members(&members)).unwrap(), members);
        }
        for text in ["1@2,x", "1", "1@", "@1"] {
            assert!(parse_members(text).is_err(), "{text}");
        }
    }
}
