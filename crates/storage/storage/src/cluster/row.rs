//! The cluster's row. It decides which cluster exists, who its members are, and how long its lease lasts.

use i18n::StaticText;

use super::{Cluster, column, number, with_timeout};
use crate::StorageError;
use crate::db::{Row, Sql, Transaction, args, timed};

/// Identity of a cluster: an increasing number and a random id. The random id keeps identities unique even if a
/// database has lost its last commits and counts an epoch again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct GroupId {
    /// Number of takeovers so far; 0 if there has never been a cluster.
    pub epoch: u64,
    /// 128 random bits.
    pub id: u128,
}

/// Contents of the cluster's row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterRow {
    /// The current cluster, or the last one.
    pub group: GroupId,
    /// Counter that grows with every renewal of the lease.
    pub lease_seq: u64,
    /// Remaining time of the lease in milliseconds of the database's clock; negative if it has expired.
    pub lease_left_millis: i64,
    /// `true` if nobody holds the lease: there was no cluster yet, or its last member has shut down normally.
    pub is_released: bool,
    /// The member processes. Each of them may hold a grant to act.
    pub members: Vec<Listed>,
}

/// A member process in the cluster's row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Listed {
    /// Id of the process in the registry.
    pub id: u64,
    /// Number of the server, which stays the same after a restart.
    pub server: u64,
}

/// Condition that allows a takeover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeoverReason {
    /// The lease has expired. (The new node must also have observed that the row did not change for long enough.)
    Expired,
    /// All other members are proven dead. The lease does not matter.
    AllDead {
        /// Id with which the new node is listed as a member.
        listed: u64,
    },
    /// Nobody holds the lease, see [`ClusterRow::is_released`].
    Released,
}

/// Parameters of a takeover.
#[derive(Debug, Clone, Copy)]
pub struct Takeover {
    /// The process that takes over. It becomes the only member.
    pub me: Listed,
    /// Random id of the new cluster.
    pub new_group: u128,
    /// Duration of the first lease.
    pub lease_millis: u32,
    /// The condition that allows it.
    pub reason: TakeoverReason,
}

impl Cluster {
    /// Maximum number of members, and of registered servers.
    pub const MAX_MEMBERS: usize = 1_000;

    /// Reads the row.
    #[crate::boxed]
    pub async fn read(&self) -> Result<ClusterRow, StorageError> {
        let row = with_timeout(&self.db, self.db.row(READ, args![])).await?;
        ClusterRow::read(&row.ok_or_else(row_missing)?)
    }

    /// Extends the lease to `lease_millis` from now, even if it has expired. Returns `false` if another cluster has
    /// taken over.
    #[crate::boxed]
    pub async fn renew(&self, group: GroupId, lease_millis: u32) -> Result<bool, StorageError> {
        const RENEW: Sql = timed!("UPDATE cluster SET lease_seq = lease_seq + 1, lease_until = " now
                                  " + ? WHERE id = 1 AND epoch = ? AND group_id = ?");
        let id = group.id.to_be_bytes();
        let values = args![i64::from(lease_millis), column(group.epoch), id.as_slice()];
        with_timeout(&self.db, async {
            let _one_at_a_time = self.renewing.lock().await;
            Ok(self.db.execute(RENEW, values).await? > 0)
        })
        .await
    }

    /// Renews the lease, and in the same transaction adds the members in `list` and removes those in `unlist`.
    #[crate::boxed]
    pub async fn renew_with(
        &self,
        group: GroupId,
        lease_millis: u32,
        list: &[Listed],
        unlist: &[u64],
    ) -> Result<bool, StorageError> {
        const RENEW: Sql = timed!("UPDATE cluster SET lease_seq = lease_seq + 1, lease_until = " now
                                  " + ?, members = ? WHERE id = 1");
        with_timeout(&self.db, async {
            let _one_at_a_time = self.renewing.lock().await;
            let mut tx = self.db.begin().await?;
            let row = lock(&mut tx).await?;
            if row.group != group {
                return Ok(false);
            }
            let mut members = row.members;
            members.retain(|member| !unlist.contains(&member.id));
            for new in list {
                if !members.contains(new) {
                    members.push(*new);
                }
            }
            let members = checked_members(&members)?;
            tx.execute(RENEW, args![i64::from(lease_millis), members.as_str()])
                .await?;
            self.commit(tx).await?;
            Ok(true)
        })
        .await
    }

    /// Replaces the cluster that was `seen` by a new one. Returns `None` if the row has changed since then (its members
    /// do not count), or if the condition in `takeover` is not true. Of several concurrent attempts, one succeeds.
    ///
    /// After an error, the takeover may still have succeeded. Then the row contains `new_group`.
    #[crate::boxed]
    pub async fn take_over(&self, seen: &ClusterRow, takeover: &Takeover) -> Result<Option<GroupId>, StorageError> {
        with_timeout(&self.db, self.try_to_take_over(seen, takeover)).await
    }

    async fn try_to_take_over(&self, seen: &ClusterRow, takeover: &Takeover) -> Result<Option<GroupId>, StorageError> {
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
        let (id, members) = (group.id.to_be_bytes(), format_members(&[takeover.me]));
        let lease = i64::from(takeover.lease_millis);
        tx.execute(TAKE, args![column(group.epoch), id.as_slice(), lease, members.as_str()])
            .await?;
        self.commit(tx).await?;
        Ok(Some(group))
    }

    /// Adds a process to the members. Call this before its first grant. Returns `false` if another cluster has taken
    /// over.
    #[crate::boxed]
    pub async fn list(&self, group: GroupId, new: Listed) -> Result<bool, StorageError> {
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

    /// Removes a process that has left or was declared dead. Returns `false` if another cluster has taken over.
    #[crate::boxed]
    pub async fn unlist(&self, group: GroupId, id: u64) -> Result<bool, StorageError> {
        with_timeout(
            &self.db,
            self.change_members(group, |members| members.retain(|member| member.id != id)),
        )
        .await
    }

    async fn change_members(
        &self,
        group: GroupId,
        change: impl FnOnce(&mut Vec<Listed>),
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
        let members = checked_members(&members)?;
        tx.execute("UPDATE cluster SET members = ? WHERE id = 1", args![members.as_str()])
            .await?;
        self.commit(tx).await?;
        Ok(true)
    }

    /// Releases the lease when the last member shuts down, so that the next cluster can start at once. Returns `false`
    /// if another cluster has taken over, or if `me` is not the only member.
    #[crate::boxed]
    pub async fn release(&self, group: GroupId, me: u64) -> Result<bool, StorageError> {
        with_timeout(&self.db, async {
            let mut tx = self.db.begin().await?;
            let row = lock(&mut tx).await?;
            if row.group != group || row.members.iter().any(|member| member.id != me) || row.members.is_empty() {
                return Ok(false);
            }
            let end = "UPDATE cluster SET lease_seq = lease_seq + 1, lease_until = 0, members = '' WHERE id = 1";
            tx.execute(end, args![]).await?;
            self.commit(tx).await?;
            Ok(true)
        })
        .await
    }

    /// Returns `true` if no other cluster has taken over.
    #[crate::boxed]
    pub async fn is_current(&self, group: GroupId) -> Result<bool, StorageError> {
        with_timeout(&self.db, async {
            let mut tx = self.db.begin().await?;
            hold_if_current(&mut tx, group).await
        })
        .await
    }
}

/// Returns `true` if this cluster is the current one, and keeps it current until the transaction ends. Use it to
/// protect writes that must not happen after a takeover. Renewals of the lease wait meanwhile, so keep the transaction
/// short.
pub(crate) async fn hold_if_current(tx: &mut Transaction, group: GroupId) -> Result<bool, StorageError> {
    const HOLD: Sql = Sql::holding("SELECT id FROM cluster WHERE id = 1 AND epoch = ? AND group_id = ?");
    let id = group.id.to_be_bytes();
    let row = tx.row(HOLD, args![column(group.epoch), id.as_slice()]).await?;
    Ok(row.is_some())
}

const READ: Sql = timed!("SELECT epoch, group_id, lease_seq, lease_until, " now ", members FROM cluster WHERE id = 1");

/// Reads the row with an exclusive lock. The time may be from before the wait for the lock. That is safe: a lease can
/// then seem to last longer, but never shorter.
async fn lock(tx: &mut Transaction) -> Result<ClusterRow, StorageError> {
    let row = tx.row(READ.and_lock(), args![]).await?;
    ClusterRow::read(&row.ok_or_else(row_missing)?)
}

impl TakeoverReason {
    /// Returns `true` if the row fulfils the condition.
    fn is_valid(self, row: &ClusterRow) -> bool {
        match self {
            Self::Expired => row.lease_left_millis < 0,
            Self::AllDead { listed } => row.members.iter().any(|member| member.id == listed),
            Self::Released => row.is_released,
        }
    }
}

impl ClusterRow {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let id = <[u8; 16]>::try_from(row.bytes(1)?)
            .map_err(|_| StorageError::corrupt("the cluster's group is not 16 bytes long"))?;
        let (until, now) = (row.int(3)?, row.int(4)?);
        Ok(Self {
            group: GroupId {
                epoch: number(row, 0)?,
                id: u128::from_be_bytes(id),
            },
            lease_seq: number(row, 2)?,
            lease_left_millis: until.saturating_sub(now),
            is_released: until == 0,
            members: parse_members(&row.text(5)?)?,
        })
    }
}

fn checked_members(members: &[Listed]) -> Result<String, StorageError> {
    if members.len() > Cluster::MAX_MEMBERS {
        let (what, limit) = (StaticText("the cluster, in members,"), Cluster::MAX_MEMBERS);
        return Err(StorageError::TooLarge { what, limit });
    }
    Ok(format_members(members))
}

/// Formats the members as `id@server`, separated by commas.
fn format_members(members: &[Listed]) -> String {
    let texts: Vec<String> = members
        .iter()
        .map(|Listed { id, server }| format!("{id}@{server}"))
        .collect();
    texts.join(",")
}

fn parse_members(text: &str) -> Result<Vec<Listed>, StorageError> {
    let parts = text.split(',').filter(|part| !part.is_empty());
    parts
        .map(|part| {
            let (id, server) = part.split_once('@')?;
            let (id, server) = (id.parse().ok()?, server.parse().ok()?);
            Some(Listed { id, server })
        })
        .collect::<Option<_>>()
        .ok_or_else(|| StorageError::corrupt("the list of the cluster's members is malformed"))
}

fn row_missing() -> StorageError {
    StorageError::corrupt("the cluster's row is missing")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{Listed, format_members, parse_members};

    #[test]
    fn members_are_parsed_as_they_were_formatted() {
        for members in [vec![], vec![(7, 1)], vec![(3, u64::MAX), (1, 0), (u64::MAX, 3)]] {
            let members: Vec<_> = members.iter().map(|&(id, server)| Listed { id, server }).collect();
            assert_eq!(parse_members(&format_members(&members)).unwrap(), members);
        }
        for text in ["1@2,x", "1", "1@", "@1"] {
            assert!(parse_members(text).is_err(), "{text}");
        }
    }
}
