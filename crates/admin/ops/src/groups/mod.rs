//! Groups of accounts. A group can be *shared*, which automatically adds its members to other users' rosters.
//!
//! Each change is stored in the database first, and this node then notifies its own clients. Other nodes pick the
//! change up from the database within a second.

mod members;

use std::fmt;

use i18n::StaticText;
use storage::{GroupConfig, Groups as GroupStore, HostId, ShownTo};

pub use members::*;

use crate::{Success, operation::prelude::*};

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add::<ListGroups>();
    table.add::<ShowGroup>();
    table.add::<CreateGroup>();
    table.add::<ChangeGroup>();
    table.add::<ShareGroup>();
    table.add::<DeleteGroup>();
    table.add::<ListMembers>();
    table.add::<AddMembers>();
    table.add::<RemoveMember>();
    table.add::<GrantGroupAdmin>();
    table.add::<RevokeGroupAdmin>();
}

/// A group of accounts on one host.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Group {
    /// Domain of the group's host.
    pub host: String,
    /// Name, unique on the host.
    pub name: String,
    /// Name shown in rosters. If empty, `name` is used.
    pub display_name: String,
    /// Description for administrators.
    pub description: String,
    /// Roster sharing settings.
    pub sharing: Sharing,
    /// Number of members.
    pub members: u64,
    /// Creation time.
    pub created_at: Timestamp,
}

/// Controls whose rosters include a group's members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Sharing {
    /// Users who see the group in their roster.
    pub shown_to: RosterVisibility,
    /// Groups whose members see this group. Only valid if `shown_to` is `groups` or `other-groups`.
    #[serde(default)]
    pub viewers: Vec<String>,
}

/// The users who see a group in their roster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema, ValueEnum)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Shown)]
pub enum RosterVisibility {
    /// No users.
    #[default]
    Nobody,
    /// The group's members.
    Members,
    /// All users on the host.
    Host,
    /// The group's members and the members of selected groups.
    Groups,
    /// Only the members of selected groups.
    OtherGroups,
}

/// List a host's groups.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
pub struct ListGroups {
    /// Domain of the host. Defaults to the first host that the token can access.
    pub host: Option<String>,
    /// Only groups whose name, display name or description contains this text, ignoring case.
    #[serde(default)]
    pub text: String,
    /// Pagination parameters.
    #[serde(flatten)]
    pub page: Page,
}

/// A page of groups, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct GroupPage {
    /// Groups on this page.
    pub groups: Vec<Group>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

impl Operation for ListGroups {
    const NAME: &str = "group.list";
    const ROUTE: Route = Route::get("/groups");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = GroupPage;

    async fn run(self, cx: Call<'_>) -> Result<GroupPage, OpsError> {
        let size = self.page.size()?;
        let domain = cx.domain_or_first(self.host).await?;
        let text = self.text.to_lowercase();
        // Hosts have few groups, so load them all and filter in memory.
        let stored = cx.storage.groups().list(cx.host(&domain).await?).await?.into_iter();
        let mut groups: Vec<Group> = stored
            .filter(|group| group.name > self.page.after && matches_text(group, &text))
            .take(size as usize + 1)
            .map(|group| Group::from_stored(&domain, group))
            .collect();
        let next = truncate_page(&mut groups, size).map(|group| group.name.clone());
        Ok(GroupPage { groups, next })
    }
}

/// Show a group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowGroup {
    /// Domain of the group's host.
    pub host: String,
    /// Name of the group.
    pub group: String,
}

impl Operation for ShowGroup {
    const NAME: &str = "group.show";
    const ROUTE: Route = Route::get("/groups/{host}/{group}");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = Group;

    async fn run(self, cx: Call<'_>) -> Result<Group, OpsError> {
        load_group(cx, &self.host, &self.group).await
    }
}

/// Create an empty group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct CreateGroup {
    /// Domain of the group's host.
    pub host: String,
    /// Name, unique on the host.
    pub name: String,
    /// Name shown in rosters. If empty, `name` is used.
    #[serde(default)]
    pub display_name: String,
    /// Description for administrators.
    #[serde(default)]
    pub description: String,
    /// Roster sharing settings. By default, the group is not shared.
    #[serde(default)]
    pub sharing: Sharing,
}

impl Operation for CreateGroup {
    const NAME: &str = "group.create";
    const ROUTE: Route = Route::post("/groups")
        .body("NewGroup")
        .success(Success::Created("/groups/{host}/{name}"));
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = Group;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        let after = self.sharing.describe(&self.display_name);
        Some(
            Entry::new(qualified_name(&self.host, &self.name))
                .after(after)
                .with_log(|actor, _, group| tracing::info!(%actor, group, "group created")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<Group, OpsError> {
        let host = cx.host(&self.host).await?;
        check_name(&self.name)?;
        let config = build_config(
            cx,
            [&self.host, &self.name],
            &self.display_name,
            self.description,
            self.sharing,
        )
        .await?;
        if !cx.storage.groups().create(host, &self.name, &config).await? {
            return Err(OpsError::GroupExists(qualified_name(&self.host, &self.name)));
        }
        cx.sessions.notify_shared_rosters_changed().await;
        load_group(cx, &self.host, &self.name).await
    }
}

/// Replace a group's settings.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ChangeGroup {
    /// Domain of the group's host.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// Name shown in rosters. If empty, the group's name is used.
    pub display_name: String,
    /// Description for administrators.
    pub description: String,
    /// Roster sharing settings.
    pub sharing: Sharing,
}

impl Operation for ChangeGroup {
    const NAME: &str = "group.change";
    const ROUTE: Route = Route::put("/groups/{host}/{group}").body("GroupChange");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = Group;

    async fn audit(&self, cx: Call<'_>) -> Option<Entry> {
        let before = load_group(cx, &self.host, &self.group).await.ok();
        let entry = Entry::new(qualified_name(&self.host, &self.group)).before(before.map(|group| group.to_string()));
        Some(
            entry
                .after(self.sharing.describe(&self.display_name))
                .with_log(|actor, _, group| tracing::info!(%actor, group, "group changed")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<Group, OpsError> {
        let host = cx.host(&self.host).await?;
        let config = build_config(
            cx,
            [&self.host, &self.group],
            &self.display_name,
            self.description,
            self.sharing,
        )
        .await?;
        if !cx.storage.groups().update(host, &self.group, &config).await? {
            return Err(OpsError::GroupNotFound(qualified_name(&self.host, &self.group)));
        }
        cx.sessions.notify_shared_rosters_changed().await;
        load_group(cx, &self.host, &self.group).await
    }
}

/// Change whose rosters include a group's members.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShareGroup {
    /// Domain of the group's host.
    pub host: String,
    /// Name of the group.
    pub group: String,
    /// New roster sharing settings.
    pub body: Sharing,
}

impl Operation for ShareGroup {
    const NAME: &str = "group.share";
    const ROUTE: Route = Route::put("/groups/{host}/{group}/sharing").body("Sharing");
    const PERMISSION: Permission = ChangeGroup::PERMISSION;
    const EFFECTS: &[Effect] = &[];
    type Output = Group;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        // The nested `ChangeGroup` call writes the audit entry.
        None
    }

    async fn run(self, cx: Call<'_>) -> Result<Group, OpsError> {
        let Self {
            host,
            group,
            body: sharing,
        } = self;
        let Group {
            display_name,
            description,
            ..
        } = load_group(cx, &host, &group).await?;
        cx.call(ChangeGroup {
            host,
            group,
            display_name,
            description,
            sharing,
        })
        .await
    }
}

/// Delete a group but keep its members' accounts. Contacts that came only from this group are removed from rosters.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeleteGroup {
    /// Domain of the group's host.
    pub host: String,
    /// Name of the group.
    pub group: String,
}

impl Operation for DeleteGroup {
    const NAME: &str = "group.delete";
    const ROUTE: Route = Route::delete("/groups/{host}/{group}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::new(qualified_name(&self.host, &self.group))
                .with_log(|actor, _, group| tracing::info!(%actor, group, "group deleted")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        if !cx
            .storage
            .groups()
            .delete(cx.host(&self.host).await?, &self.group)
            .await?
        {
            return Err(OpsError::GroupNotFound(qualified_name(&self.host, &self.group)));
        }
        cx.sessions.notify_shared_rosters_changed().await;
        Ok(())
    }
}

async fn load_group(cx: Call<'_>, host: &str, name: &str) -> Result<Group, OpsError> {
    Ok(Group::from_stored(host, find_group(cx, host, name).await?.1))
}

async fn find_group(cx: Call<'_>, host: &str, name: &str) -> Result<(HostId, storage::Group), OpsError> {
    let id = cx.host(host).await?;
    let group = cx.storage.groups().get(id, name).await?;
    Ok((
        id,
        group.ok_or_else(|| OpsError::GroupNotFound(qualified_name(host, name)))?,
    ))
}

/// Validates a group's settings and converts them for storage.
async fn build_config(
    cx: Call<'_>,
    [host, name]: [&str; 2],
    display_name: &str,
    description: String,
    sharing: Sharing,
) -> Result<GroupConfig, OpsError> {
    let Sharing { shown_to, mut viewers } = sharing;
    if !shown_to.has_viewers() && !viewers.is_empty() {
        return Err(OpsError::invalid(
            "sharing.viewers",
            text!("Specify viewers only if shown_to is groups or other-groups."),
        ));
    }
    let display_name = Some(display_name.trim())
        .filter(|name| !name.is_empty())
        .unwrap_or(name);
    check_name(display_name)?;
    viewers.sort();
    viewers.dedup();
    for viewer in &viewers {
        find_group(cx, host, viewer).await.map_err(|error| match error {
            OpsError::GroupNotFound(_) => OpsError::invalid("sharing.viewers", error.text()),
            error => error,
        })?;
    }
    Ok(GroupConfig {
        display_name: display_name.to_owned(),
        description,
        shown_to: shown_to.to_stored(),
        viewers,
    })
}

/// Formats a group's name and host for the audit log and error messages.
fn qualified_name(host: &str, name: &str) -> String {
    format!("{name} at {host}")
}

fn matches_text(group: &storage::Group, text: &str) -> bool {
    let parts = [&group.name, &group.config.display_name, &group.config.description];
    text.is_empty() || parts.iter().any(|part| part.to_lowercase().contains(text))
}

/// Validates a group name.
///
/// Names are sent in rosters, so they must be valid XML text. They also appear in console URLs, where browsers collapse
/// `.` and `..` segments even when percent-encoded.
pub fn check_name(name: &str) -> Result<(), OpsError> {
    let has_invalid_char = name
        .chars()
        .any(|character| character.is_control() || matches!(character, '\u{fffe}' | '\u{ffff}'));
    let is_only_dots = name.chars().all(|character| character == '.');
    if is_only_dots || name.trim() != name || has_invalid_char {
        return Err(OpsError::BadGroupName);
    }
    if name.len() > GroupStore::MAX_NAME_BYTES {
        return Err(OpsError::Storage(storage::StorageError::TooLarge {
            what: StaticText("the size of the group's name in bytes"),
            limit: GroupStore::MAX_NAME_BYTES,
        }));
    }
    Ok(())
}

impl RosterVisibility {
    /// Returns whether this mode takes a list of viewer groups.
    #[must_use]
    pub fn has_viewers(self) -> bool {
        self.to_stored().has_viewers()
    }

    fn to_stored(self) -> ShownTo {
        match self {
            Self::Nobody => ShownTo::Nobody,
            Self::Members => ShownTo::Members,
            Self::Host => ShownTo::Host,
            Self::Groups => ShownTo::MembersAndViewers,
            Self::OtherGroups => ShownTo::ViewersOnly,
        }
    }

    fn from_stored(stored: ShownTo) -> Self {
        match stored {
            ShownTo::Nobody => Self::Nobody,
            ShownTo::Members => Self::Members,
            ShownTo::Host => Self::Host,
            ShownTo::MembersAndViewers => Self::Groups,
            ShownTo::ViewersOnly => Self::OtherGroups,
        }
    }
}

impl Group {
    fn from_stored(host: &str, group: storage::Group) -> Self {
        Self {
            host: host.to_owned(),
            name: group.name,
            display_name: group.config.display_name,
            description: group.config.description,
            sharing: Sharing {
                shown_to: RosterVisibility::from_stored(group.config.shown_to),
                viewers: group.config.viewers,
            },
            members: group.member_count,
            created_at: group.created_at,
        }
    }
}

impl fmt::Display for Group {
    /// Describes who sees the group in their roster, and under what name.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.sharing.describe(&self.display_name))
    }
}

impl Sharing {
    fn describe(&self, display_name: &str) -> String {
        let shown = match self.shown_to {
            RosterVisibility::Nobody => "nobody".to_owned(),
            RosterVisibility::Members => "its members".to_owned(),
            RosterVisibility::Host => "everyone on the host".to_owned(),
            RosterVisibility::OtherGroups => format!("the members of {}", self.viewers.join(", ")),
            RosterVisibility::Groups => format!("its members and to {}", self.viewers.join(", ")),
        };
        match display_name {
            "" => format!("shown to {shown}"),
            name => format!("shown to {shown}, as {name:?}"),
        }
    }
}
