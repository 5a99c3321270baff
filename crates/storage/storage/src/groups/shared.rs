//! A snapshot of all groups that affect rosters, so that shared contacts can be resolved without further queries.

use std::collections::{HashMap, HashSet};

use super::{AccountGroupId, Groups, ShownTo};
use crate::StorageError;
use crate::db::{Sql, args};

/// All groups that affect rosters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedGroups {
    /// Value of the global change counter for groups when the snapshot was taken.
    pub version: i64,
    /// Groups that appear in rosters, plus the groups whose members see them, sorted by ID.
    pub groups: Vec<SharedGroup>,
    /// Members' display names from their authentication backend, keyed by bare JID.
    pub names: HashMap<String, String>,
}

/// A group that affects rosters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedGroup {
    /// The group's primary key.
    pub id: AccountGroupId,
    /// Value of the global change counter when this group last changed.
    pub version: i64,
    /// Domain of the group's host.
    pub domain: String,
    /// Group name shown in rosters.
    pub display_name: String,
    /// Roster visibility.
    pub shown_to: ShownTo,
    /// Other groups whose members see this one: see [`ShownTo::has_viewers`].
    pub viewers: Vec<AccountGroupId>,
    /// Members' localparts. Left empty if the caller already has this version of the group.
    pub members: Vec<String>,
}

impl Groups {
    /// Returns the global change counter for groups, which increases whenever any node changes a group.
    #[crate::boxed]
    pub async fn version(&self) -> Result<i64, StorageError> {
        let row = self
            .db
            .row("SELECT value FROM counters WHERE name = 'groups'", args![])
            .await?;
        row.map_or(Ok(0), |row| row.int(0))
    }

    /// Reads a consistent snapshot of all groups that affect rosters. Writers are blocked during the read. Otherwise
    /// the snapshot could carry a change's version while containing only part of that change.
    ///
    /// `cached_versions` lists the IDs and versions of groups whose members the caller already has. Those members are not
    /// reloaded, because with many large groups that would stall writers after every change.
    #[crate::boxed]
    pub async fn shared_snapshot(
        &self,
        cached_versions: &HashSet<(AccountGroupId, i64)>,
    ) -> Result<SharedGroups, StorageError> {
        const LOCK_VERSION: Sql = Sql::for_share("SELECT value FROM counters WHERE name = 'groups'");
        const GROUPS: &str = "SELECT g.id, g.version, h.domain, g.display_name, g.shown_to FROM roster_groups g \
                              JOIN hosts h ON h.id = g.host_id WHERE g.shown_to <> 'nobody' \
                              OR EXISTS (SELECT 1 FROM roster_group_viewers v WHERE v.viewer_id = g.id) ORDER BY g.id";
        const VIEWERS: &str = "SELECT group_id, viewer_id FROM roster_group_viewers ORDER BY group_id, viewer_id";
        const MEMBERS: &str = "SELECT m.group_id, a.localpart, a.display_name FROM roster_group_members m \
                               JOIN accounts a ON a.id = m.account_id \
                               WHERE m.group_id IN (SELECT id FROM roster_groups WHERE version >= ?)";
        let mut tx = self.db.begin().await?;
        let counter = tx.row(LOCK_VERSION, args![]).await?;
        let version = counter.map_or(Ok(0), |row| row.int(0))?;

        let mut groups = Vec::new();
        let mut positions = HashMap::new();
        for row in tx.rows(GROUPS, args![]).await? {
            positions.insert(row.int(0)?, groups.len());
            groups.push(SharedGroup {
                id: AccountGroupId(row.int(0)?),
                version: row.int(1)?,
                domain: row.text(2)?,
                display_name: row.text(3)?,
                shown_to: ShownTo::read(&row.text(4)?)?,
                viewers: Vec::new(),
                members: Vec::new(),
            });
        }
        for row in tx.rows(VIEWERS, args![]).await? {
            if let Some(position) = positions.get(&row.int(0)?) {
                groups[*position].viewers.push(AccountGroupId(row.int(1)?));
            }
        }

        positions.retain(|_, position| !cached_versions.contains(&(groups[*position].id, groups[*position].version)));
        let oldest = positions.values().map(|position| groups[*position].version).min();
        let mut names = HashMap::new();
        for row in tx.rows(MEMBERS, args![oldest.unwrap_or(i64::MAX)]).await? {
            if let Some(position) = positions.get(&row.int(0)?) {
                let group = &mut groups[*position];
                let localpart = row.text(1)?;
                if let Some(name) = row.maybe_text(2)?.filter(|name| !name.is_empty()) {
                    names.insert(format!("{localpart}@{}", group.domain), name);
                }
                group.members.push(localpart);
            }
        }
        tx.commit().await?;
        Ok(SharedGroups { version, groups, names })
    }
}
