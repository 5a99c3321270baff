//! Group membership.

use i18n::StaticText;

use super::{AccountGroupId, Groups};
use crate::db::{Sql, Transaction, args};
use crate::{AccountId, HostId, StorageError};

/// An entry in a group's member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Localpart of the member's JID.
    pub localpart: String,
    /// Whether the member is a group administrator.
    pub is_admin: bool,
}

/// An entry in an account's group list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Membership {
    /// The group's name.
    pub group: String,
    /// Whether the account is a group administrator.
    pub is_admin: bool,
}

impl Groups {
    /// Reads a page of members whose localparts start with `prefix` and sort after `after`.
    #[crate::boxed]
    pub async fn members(
        &self,
        group: AccountGroupId,
        prefix: &str,
        after: &str,
        limit: u32,
    ) -> Result<Vec<Member>, StorageError> {
        const PAGE: &str = "SELECT a.localpart, m.is_admin FROM roster_group_members m JOIN accounts a ON a.id = m.account_id \
                            WHERE m.group_id = ? AND a.localpart >= ? AND a.localpart < ? AND a.localpart > ? \
                            ORDER BY a.localpart LIMIT ?";
        let (from, to) = crate::accounts::prefix_bounds(prefix);
        let values = args![group.get(), from.as_str(), to.as_str(), after, i64::from(limit)];
        let rows = self.db.rows(PAGE, values).await?;
        rows.iter()
            .map(|row| {
                Ok(Member {
                    localpart: row.text(0)?,
                    is_admin: row.flag(1)?,
                })
            })
            .collect()
    }

    /// Lists a host's group names in sorted order, without the cost of counting members.
    #[crate::boxed]
    pub async fn names(&self, host: HostId) -> Result<Vec<String>, StorageError> {
        const NAMES: &str = "SELECT name FROM roster_groups WHERE host_id = ? ORDER BY name";
        let rows = self.db.rows(NAMES, args![host.get()]).await?;
        rows.iter().map(|row| row.text(0)).collect()
    }

    /// Lists an account's groups, sorted by name.
    #[crate::boxed]
    pub async fn memberships(&self, account: AccountId) -> Result<Vec<Membership>, StorageError> {
        const LIST: &str = "SELECT g.name, m.is_admin FROM roster_group_members m JOIN roster_groups g ON g.id = m.group_id \
                          WHERE m.account_id = ? ORDER BY g.name";
        let rows = self.db.rows(LIST, args![account]).await?;
        rows.iter()
            .map(|row| {
                Ok(Membership {
                    group: row.text(0)?,
                    is_admin: row.flag(1)?,
                })
            })
            .collect()
    }

    /// Adds accounts to a group atomically, and returns how many were not already members.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the group would have more than [`Self::MAX_MEMBERS`] members.
    #[crate::boxed]
    pub async fn add_members(&self, group: AccountGroupId, accounts: &[AccountId]) -> Result<usize, StorageError> {
        const FIND: &str = "SELECT is_admin FROM roster_group_members WHERE group_id = ? AND account_id = ?";
        const ADD: &str = "INSERT INTO roster_group_members (group_id, account_id, is_admin) VALUES (?, ?, 0)";
        const COUNT: &str = "SELECT COUNT(*) FROM roster_group_members WHERE group_id = ?";
        let (mut tx, version) = self.begin().await?;
        let mut added = 0;
        for account in accounts {
            if tx.row(FIND, args![group.get(), *account]).await?.is_none() {
                tx.execute(ADD, args![group.get(), *account]).await?;
                added += 1;
            }
        }
        if added == 0 {
            return Ok(0);
        }

        let count = tx
            .row(COUNT, args![group.get()])
            .await?
            .map_or(Ok(0), |row| row.int(0))?;
        if usize::try_from(count).unwrap_or(usize::MAX) > Self::MAX_MEMBERS {
            return Err(StorageError::TooLarge {
                what: StaticText("the number of group members"),
                limit: Self::MAX_MEMBERS,
            });
        }
        tx.execute(SET_VERSION, args![version, group.get()]).await?;
        self.commit(tx).await?;
        Ok(added)
    }

    /// Removes an account from a group. Returns `false` if it is not a member.
    #[crate::boxed]
    pub async fn remove_member(&self, group: AccountGroupId, account: AccountId) -> Result<bool, StorageError> {
        const REMOVE: &str = "DELETE FROM roster_group_members WHERE group_id = ? AND account_id = ?";
        let (mut tx, version) = self.begin().await?;
        if tx.execute(REMOVE, args![group.get(), account]).await? == 0 {
            return Ok(false);
        }
        tx.execute(SET_VERSION, args![version, group.get()]).await?;
        self.commit(tx).await?;
        Ok(true)
    }

    /// Sets or clears a member's group administrator flag, which does not affect rosters. Returns `false` if the
    /// account is not a member.
    #[crate::boxed]
    pub async fn set_admin(
        &self,
        group: AccountGroupId,
        account: AccountId,
        is_admin: bool,
    ) -> Result<bool, StorageError> {
        const FIND: Sql =
            Sql::for_update("SELECT is_admin FROM roster_group_members WHERE group_id = ? AND account_id = ?");
        const SET: &str = "UPDATE roster_group_members SET is_admin = ? WHERE group_id = ? AND account_id = ?";
        let mut tx = self.db.begin().await?;
        if tx.row(FIND, args![group.get(), account]).await?.is_none() {
            return Ok(false);
        }
        tx.execute(SET, args![is_admin, group.get(), account]).await?;
        tx.commit().await?;
        Ok(true)
    }
}

impl Transaction {
    /// Adds a new account to `groups`, skipping any that have reached [`Groups::MAX_MEMBERS`]. `version` must come from
    /// [`Transaction::next_groups_version`].
    pub(crate) async fn join_groups(
        &mut self,
        groups: &[AccountGroupId],
        account: AccountId,
        version: i64,
    ) -> Result<(), StorageError> {
        const COUNT: &str = "SELECT COUNT(*) FROM roster_group_members WHERE group_id = ?";
        const ADD: &str = "INSERT INTO roster_group_members (group_id, account_id, is_admin) VALUES (?, ?, 0)";
        for group in groups {
            let count = self.row(COUNT, args![group.get()]).await?;
            let count = count.map_or(Ok(0), |row| row.int(0))?;
            if usize::try_from(count).unwrap_or(usize::MAX) < Groups::MAX_MEMBERS {
                self.execute(ADD, args![group.get(), account]).await?;
                self.execute(SET_VERSION, args![version, group.get()]).await?;
            }
        }
        Ok(())
    }
}

const SET_VERSION: &str = "UPDATE roster_groups SET version = ? WHERE id = ?";

/// Selects a row if the account belongs to any group.
pub(crate) const IS_MEMBER: &str = "SELECT group_id FROM roster_group_members WHERE account_id = ? LIMIT 1";
/// Marks all of an account's groups as changed. Must run before the account is deleted.
pub(crate) const MARK_GROUPS_CHANGED: &str = "UPDATE roster_groups SET version = ? WHERE id IN \
                                 (SELECT group_id FROM roster_group_members WHERE account_id = ?)";
