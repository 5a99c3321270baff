//! Account groups, whose members can appear in rosters as shared contacts.
//!
//! `members` manages membership, and `shared` provides a snapshot of all groups that affect rosters.

mod members;
mod shared;

use std::sync::Arc;

use i18n::StaticText;
use jiff::Timestamp;
pub(crate) use members::{IS_MEMBER, MARK_GROUPS_CHANGED};

pub use members::{Member, Membership};
pub use shared::{SharedGroup, SharedGroups};

use crate::db::{Db, MAX_PART_BYTES, Row, Sql, Transaction, args, checked_key};
use crate::{Clock, HostId, StorageError};

/// Primary key of a group. IDs are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AccountGroupId(i64);

impl AccountGroupId {
    /// Wraps a raw database ID.
    #[must_use]
    pub const fn new(id: i64) -> Self {
        Self(id)
    }

    /// Returns the raw database ID.
    #[must_use]
    pub const fn get(self) -> i64 {
        self.0
    }
}

/// Determines whose rosters show a group's members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum ShownTo {
    /// The group appears in no rosters.
    #[default]
    Nobody,
    /// The group's own members.
    Members,
    /// All accounts on the host.
    Host,
    /// The group's own members, plus members of the [`GroupConfig::viewers`] groups.
    MembersAndViewers,
    /// Only members of the [`GroupConfig::viewers`] groups.
    ViewersOnly,
}

/// A group's editable settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupConfig {
    /// Group name shown in rosters.
    pub display_name: String,
    /// Description for administrators.
    pub description: String,
    /// Roster visibility.
    pub shown_to: ShownTo,
    /// Sorted names of the *viewer groups*: the other groups whose members see this group in their rosters. Only used
    /// if [`ShownTo::has_viewers`] is `true`.
    pub viewers: Vec<String>,
}

/// A stored group, without its member list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    /// Primary key, never reused.
    pub id: AccountGroupId,
    /// Name, unique within the host.
    pub name: String,
    /// Display name, description and visibility.
    pub config: GroupConfig,
    /// Number of members.
    pub member_count: u64,
    /// Creation time.
    pub created_at: Timestamp,
    /// Name of the authentication backend that the group is synced from, if any.
    pub backend: Option<String>,
}

/// Storage handle for groups.
#[derive(Clone)]
pub struct Groups {
    db: Db,
    clock: Arc<dyn Clock>,
}

impl Groups {
    /// Maximum number of groups per host.
    pub const MAX_PER_HOST: usize = 1_000;
    /// Maximum number of members per group.
    pub const MAX_MEMBERS: usize = 10_000;
    /// Maximum length of a group's name or display name.
    pub const MAX_NAME_BYTES: usize = MAX_PART_BYTES;
    /// Maximum length of a description.
    pub const MAX_DESCRIPTION_BYTES: usize = 4_096;

    pub(crate) fn new(db: Db, clock: Arc<dyn Clock>) -> Self {
        Self { db, clock }
    }

    /// Reads all groups of a host, sorted by name.
    #[crate::boxed]
    pub async fn list(&self, host: HostId) -> Result<Vec<Group>, StorageError> {
        const LIST: &str = select!("WHERE g.host_id = ? ORDER BY g.name");
        const VIEWERS: &str = "SELECT v.group_id, w.name FROM roster_group_viewers v \
                               JOIN roster_groups w ON w.id = v.viewer_id WHERE w.host_id = ? ORDER BY w.name";
        let rows = self.db.rows(LIST, args![host.get()]).await?;
        let mut groups = rows.iter().map(Group::read).collect::<Result<Vec<_>, _>>()?;
        for row in self.db.rows(VIEWERS, args![host.get()]).await? {
            let id = row.int(0)?;
            let viewer = row.text(1)?;
            if let Some(group) = groups.iter_mut().find(|group| group.id.0 == id) {
                group.config.viewers.push(viewer);
            }
        }
        Ok(groups)
    }

    /// Finds a group by name.
    #[crate::boxed]
    pub async fn get(&self, host: HostId, name: &str) -> Result<Option<Group>, StorageError> {
        const GET: &str = select!("WHERE g.host_id = ? AND g.name = ?");
        const VIEWERS: &str = "SELECT w.name FROM roster_group_viewers v JOIN roster_groups w ON w.id = v.viewer_id \
                               WHERE v.group_id = ? ORDER BY w.name";
        let Some(row) = self.db.row(GET, args![host.get(), name]).await? else {
            return Ok(None);
        };
        let mut group = Group::read(&row)?;
        let viewers = self.db.rows(VIEWERS, args![group.id.0]).await?;
        group.config.viewers = viewers.iter().map(|row| row.text(0)).collect::<Result<_, _>>()?;
        Ok(Some(group))
    }

    /// Creates a group. Returns `false` if the name is already taken on this host.
    ///
    /// # Errors
    /// [`StorageError::TooLarge`] if the name is too long or the host already has [`Self::MAX_PER_HOST`] groups.
    #[crate::boxed]
    pub async fn create(&self, host: HostId, name: &str, config: &GroupConfig) -> Result<bool, StorageError> {
        self.create_with_backend(None, host, name, config).await
    }

    /// Like [`Self::create`], but optionally links the group to an authentication backend.
    #[crate::boxed]
    pub async fn create_with_backend(
        &self,
        backend: Option<&str>,
        host: HostId,
        name: &str,
        config: &GroupConfig,
    ) -> Result<bool, StorageError> {
        const ADD: &str = "INSERT INTO roster_groups (host_id, name, display_name, description, shown_to, version, \
                           created_at) VALUES (?, ?, ?, ?, ?, ?, ?)";
        const COUNT: &str = "SELECT COUNT(*) FROM roster_groups WHERE host_id = ?";
        let name = checked_key(
            StaticText("the size of the group's name in bytes"),
            name,
            Self::MAX_NAME_BYTES,
        )?;
        config.validate()?;

        let (mut tx, version) = self.begin().await?;
        if tx.row(FIND_ID, args![host.get(), name]).await?.is_some() {
            return Ok(false);
        }
        let count = tx
            .row(COUNT, args![host.get()])
            .await?
            .map_or(Ok(0), |row| row.int(0))?;
        if usize::try_from(count).unwrap_or(usize::MAX) >= Self::MAX_PER_HOST {
            return Err(StorageError::TooLarge {
                what: StaticText("the number of groups on the host"),
                limit: Self::MAX_PER_HOST,
            });
        }

        let values = args![
            host.get(),
            name,
            config.display_name.as_str(),
            config.description.as_str(),
            config.shown_to.as_str(),
            version,
            self.clock.now(),
        ];
        tx.execute(ADD, values).await?;
        let row = tx.row(FIND_ID, args![host.get(), name]).await?;
        let row = row.ok_or_else(|| StorageError::corrupt("newly created group not found"))?;
        put_viewers(&mut tx, host, row.int(0)?, config).await?;
        if let Some(backend) = backend {
            tx.execute(SET_BACKEND, args![backend, row.int(0)?]).await?;
        }
        self.commit(tx).await?;
        Ok(true)
    }

    /// Updates a group's settings. Returns `false` if the group does not exist.
    #[crate::boxed]
    pub async fn update(&self, host: HostId, name: &str, config: &GroupConfig) -> Result<bool, StorageError> {
        const UPDATE: &str = "UPDATE roster_groups SET display_name = ?, description = ?, shown_to = ?, version = ? \
                              WHERE id = ?";
        config.validate()?;
        let (mut tx, version) = self.begin().await?;
        let Some(row) = tx.row(FIND_ID, args![host.get(), name]).await? else {
            return Ok(false);
        };
        let id = row.int(0)?;
        let display_name = config.display_name.as_str();
        let description = config.description.as_str();
        let values = args![display_name, description, config.shown_to.as_str(), version, id];
        tx.execute(UPDATE, values).await?;
        put_viewers(&mut tx, host, id, config).await?;
        self.commit(tx).await?;
        Ok(true)
    }

    /// Links a group to the named authentication backend.
    #[crate::boxed]
    pub async fn set_backend(&self, group: AccountGroupId, backend: &str) -> Result<(), StorageError> {
        self.db
            .execute(SET_BACKEND, args![backend, group.get()])
            .await
            .map(|_| ())
    }

    /// Deletes a group, but not its members' accounts. Returns `false` if the group does not exist.
    #[crate::boxed]
    pub async fn delete(&self, host: HostId, name: &str) -> Result<bool, StorageError> {
        // Groups that list this one as a viewer change as well.
        const MARK_SHOWN_GROUPS: &str = "UPDATE roster_groups SET version = ? WHERE id IN \
                            (SELECT group_id FROM roster_group_viewers WHERE viewer_id = ?)";
        let (mut tx, version) = self.begin().await?;
        let Some(row) = tx.row(FIND_ID, args![host.get(), name]).await? else {
            return Ok(false);
        };
        let id = row.int(0)?;
        tx.execute(MARK_SHOWN_GROUPS, args![version, id]).await?;
        tx.execute("DELETE FROM roster_groups WHERE id = ?", args![id]).await?;
        self.commit(tx).await?;
        Ok(true)
    }

    /// Begins a transaction and returns the version for its changes. Group changes are serialized across all nodes.
    async fn begin(&self) -> Result<(Transaction, i64), StorageError> {
        let mut tx = self.db.begin().await?;
        let version = tx.next_groups_version().await?;
        Ok((tx, version))
    }

    async fn commit(&self, tx: Transaction) -> Result<(), StorageError> {
        tx.commit().await?;
        self.db.notify().await;
        Ok(())
    }
}

const SET_BACKEND: &str = "UPDATE roster_groups SET in_directory = 1, source_name = ? WHERE id = ?";
const FIND_ID: &str = "SELECT id FROM roster_groups WHERE host_id = ? AND name = ?";

macro_rules! select {
    ($rest:literal) => {
        concat!(
            "SELECT g.id, g.name, g.display_name, g.description, g.shown_to, g.created_at, g.in_directory, \
             (SELECT COUNT(*) FROM roster_group_members m WHERE m.group_id = g.id), g.source_name FROM roster_groups g ",
            $rest
        )
    };
}
use select;

impl Transaction {
    /// Bumps and returns the groups version. The counter's row lock blocks other group changes until the transaction
    /// ends.
    pub(crate) async fn next_groups_version(&mut self) -> Result<i64, StorageError> {
        self.execute("UPDATE counters SET value = value + 1 WHERE name = 'groups'", args![])
            .await?;
        let row = self
            .row("SELECT value FROM counters WHERE name = 'groups'", args![])
            .await?;
        row.ok_or_else(|| StorageError::corrupt("the groups counter is missing"))?
            .int(0)
    }
}

/// Replaces a group's viewer groups, ignoring unknown names.
async fn put_viewers(tx: &mut Transaction, host: HostId, id: i64, config: &GroupConfig) -> Result<(), StorageError> {
    const ADD: Sql = Sql::with_mysql(
        "INSERT INTO roster_group_viewers (group_id, viewer_id) VALUES (?, ?) ON CONFLICT (group_id, viewer_id) DO NOTHING",
        "INSERT INTO roster_group_viewers (group_id, viewer_id) VALUES (?, ?) ON DUPLICATE KEY UPDATE group_id = group_id",
    );
    tx.execute("DELETE FROM roster_group_viewers WHERE group_id = ?", args![id])
        .await?;
    if !config.shown_to.has_viewers() {
        return Ok(());
    }
    for viewer in &config.viewers {
        if let Some(row) = tx.row(FIND_ID, args![host.get(), viewer.as_str()]).await? {
            tx.execute(ADD, args![id, row.int(0)?]).await?;
        }
    }
    Ok(())
}

impl GroupConfig {
    fn validate(&self) -> Result<(), StorageError> {
        let name = (
            StaticText("the size of the display name in bytes"),
            &self.display_name,
            Groups::MAX_NAME_BYTES,
        );
        let description = (
            StaticText("the size of the description in bytes"),
            &self.description,
            Groups::MAX_DESCRIPTION_BYTES,
        );
        for (what, text, limit) in [name, description] {
            checked_key(what, text, limit)?;
        }
        if self.viewers.len() > Groups::MAX_PER_HOST {
            return Err(StorageError::TooLarge {
                what: StaticText("the number of selected groups"),
                limit: Groups::MAX_PER_HOST,
            });
        }
        Ok(())
    }
}

impl ShownTo {
    /// Returns whether [`GroupConfig::viewers`] applies.
    #[must_use]
    pub fn has_viewers(self) -> bool {
        matches!(self, Self::MembersAndViewers | Self::ViewersOnly)
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Nobody => "nobody",
            Self::Members => "members",
            Self::Host => "host",
            Self::MembersAndViewers => "groups",
            Self::ViewersOnly => "other-groups",
        }
    }

    pub(crate) fn read(name: &str) -> Result<Self, StorageError> {
        match name {
            "nobody" => Ok(Self::Nobody),
            "members" => Ok(Self::Members),
            "host" => Ok(Self::Host),
            "groups" => Ok(Self::MembersAndViewers),
            "other-groups" => Ok(Self::ViewersOnly),
            _ => Err(StorageError::corrupt("unknown group visibility")),
        }
    }
}

impl Group {
    fn read(row: &Row) -> Result<Self, StorageError> {
        let config = GroupConfig {
            display_name: row.text(2)?,
            description: row.text(3)?,
            shown_to: ShownTo::read(&row.text(4)?)?,
            viewers: Vec::new(),
        };
        Ok(Self {
            id: AccountGroupId(row.int(0)?),
            name: row.text(1)?,
            config,
            created_at: row.time(5)?,
            backend: row.flag(6)?.then_some(row.text(8)?),
            member_count: u64::try_from(row.int(7)?).unwrap_or(0),
        })
    }
}
