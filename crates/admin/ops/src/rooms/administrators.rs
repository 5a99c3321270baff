//! Groups whose members have owner privileges in every room on a host. The members need no console role.

use crate::operation::prelude::*;

/// List the groups whose members have owner privileges in all of a host's rooms.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListRoomAdministrators {
    /// Domain of the host.
    pub host: String,
}

/// Groups whose members have owner privileges in all of a host's rooms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomAdministrators {
    /// Group names, sorted.
    pub groups: Vec<String>,
}

impl Operation for ListRoomAdministrators {
    const NAME: &str = "room.administrators.list";
    const ROUTE: Route = Route::get("/room-administrators");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomAdministrators;

    async fn run(self, cx: Call<'_>) -> Result<RoomAdministrators, OpsError> {
        let groups = cx
            .storage
            .rooms()
            .administrator_groups(cx.host(&self.host).await?)
            .await?;
        Ok(RoomAdministrators { groups })
    }
}

impl Command for ListRoomAdministrators {
    fn print(&self, list: &RoomAdministrators) -> Printout {
        Printout::table(&list.groups, ["GROUP"], |group| [group.clone()])
    }
}

/// Give a group's members owner privileges in all of a host's rooms, for as long as they are in the group.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct AddRoomAdministrators {
    /// Domain of the host.
    pub host: String,
    /// Name of the group.
    pub group: String,
}

impl Operation for AddRoomAdministrators {
    const NAME: &str = "room.administrators";
    const ROUTE: Route = Route::put("/room-administrators/{host}/{group}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host).after(format!("{}: added", self.group)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        set_administrators(cx, &self.host, &self.group, true).await
    }
}

impl Command for AddRoomAdministrators {
    const COMMAND: &str = "room.administrators.add";

    fn print(&self, (): &()) -> Printout {
        format!("{} now administers the rooms on {}", self.group, self.host).into()
    }
}

/// Revoke a group's owner privileges in a host's rooms.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RemoveRoomAdministrators {
    /// Domain of the host.
    pub host: String,
    /// Name of the group.
    pub group: String,
}

impl Operation for RemoveRoomAdministrators {
    const NAME: &str = "room.administrators";
    const ROUTE: Route = Route::delete("/room-administrators/{host}/{group}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.host).after(format!("{}: removed", self.group)))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        set_administrators(cx, &self.host, &self.group, false).await
    }
}

impl Command for RemoveRoomAdministrators {
    const COMMAND: &str = "room.administrators.remove";

    fn print(&self, (): &()) -> Printout {
        format!("{} no longer administers the rooms on {}", self.group, self.host).into()
    }
}

/// Grants or revokes the group's privileges. Rooms pick up the change within a second.
///
/// Anyone who can edit the group's membership thereby controls who holds these privileges.
async fn set_administrators(cx: Call<'_>, host: &str, group: &str, is_administrator: bool) -> Result<(), OpsError> {
    let stored = cx.storage.groups().get(cx.host(host).await?, group).await?;
    let stored = stored.ok_or_else(|| OpsError::GroupNotFound(group.to_owned()))?;
    cx.storage
        .rooms()
        .set_administrator_group(stored.id, is_administrator)
        .await?;
    tracing::info!(actor = %cx.actor, host, group, is_administrator, "room administrators changed");
    Ok(())
}
