//! Reserved JIDs of destroyed rooms. After a room is destroyed, only its former owners can create a room with the same
//! JID during the reservation period (`muc.reserved_days`).

use storage::RoomService;

use super::{locate_room, room_domains};
use crate::operation::prelude::*;

/// List a host's destroyed rooms whose JIDs are still reserved for their former owners.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ListDestroyedRooms {
    /// Domain of the host.
    pub host: String,
    /// Pagination parameters.
    #[serde(flatten)]
    #[arg(skip)]
    pub page: Page,
}

/// A page of destroyed rooms with reserved JIDs, sorted by name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DestroyedRoomPage {
    /// Rooms on this page.
    pub rooms: Vec<DestroyedRoom>,
    /// Cursor to pass as `after` for the next page. Null on the last page.
    pub next: Option<String>,
}

/// A destroyed room. Its JID is reserved for its former owners for the number of days set in `muc.reserved_days`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DestroyedRoom {
    /// Room JID.
    pub jid: String,
    /// When the room was destroyed.
    pub destroyed_at: Timestamp,
    /// JID of the replacement room, if any.
    pub alternate: Option<String>,
}

impl Operation for ListDestroyedRooms {
    const NAME: &str = "room.destroyed";
    const ROUTE: Route = Route::get("/destroyed-rooms");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = DestroyedRoomPage;

    async fn run(self, cx: Call<'_>) -> Result<DestroyedRoomPage, OpsError> {
        let size = self.page.size()?;
        let host = cx.host(&self.host).await?;
        let domains = room_domains(cx, Some(&self.host)).await?;
        let mut rooms = cx.storage.rooms().tombstones(host, &self.page.after, size + 1).await?;
        let next = truncate_page(&mut rooms, size).map(|(name, _)| name.clone());
        let rooms = rooms.into_iter().filter_map(|(key, room)| {
            let (subdomain, name) = RoomService::split_key(&key);
            let (domain, _) = domains.iter().find(|(_, service)| service.subdomain == subdomain)?;
            Some(DestroyedRoom {
                jid: format!("{name}@{domain}"),
                destroyed_at: room.at,
                alternate: room.alternate,
            })
        });
        Ok(DestroyedRoomPage {
            rooms: rooms.collect(),
            next,
        })
    }
}

impl Command for ListDestroyedRooms {
    fn print(&self, page: &DestroyedRoomPage) -> Printout {
        Printout::table(&page.rooms, ["ROOM", "DESTROYED", "REPLACED BY"], |room| {
            [
                room.jid.clone(),
                format_timestamp(room.destroyed_at),
                or_dash(room.alternate.as_ref()),
            ]
        })
    }
}

/// Release a destroyed room's JID so that anyone can reuse it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct ReleaseRoom {
    /// Room JID, such as garden@conference.localhost.
    pub room: String,
}

impl Operation for ReleaseRoom {
    const NAME: &str = "room.release";
    const ROUTE: Route = Route::delete("/destroyed-rooms/{room}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(
            Entry::new(&self.room)
                .with_log(|actor, _, room| tracing::info!(%actor, %room, "reserved room JID released")),
        )
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let (jid, service) = locate_room(cx, &self.room).await?;
        let released = cx
            .storage
            .rooms()
            .release_jid(service, jid.local().unwrap_or_default())
            .await?;
        released.then_some(()).ok_or(OpsError::RoomNotFound(jid))
    }
}

impl Command for ReleaseRoom {
    fn print(&self, (): &()) -> Printout {
        format!("{}: released", self.room).into()
    }
}
