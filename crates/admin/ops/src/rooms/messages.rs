//! Operations on a room's message archive.

use protocol::{Element, ns};
use storage::LogId;

use super::{find_room, parse_reason, room_audit_entry};
use crate::{
    accounts::{ArchivePage, DeletedArchive, MessageSearch},
    operation::prelude::*,
};

/// Show the time range covered by a room's archive.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowRoomArchive {
    /// Room JID.
    pub room: String,
}

/// The time range covered by a room's archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomArchive {
    /// Time of the oldest message. Null if the archive is empty.
    pub first_at: Option<Timestamp>,
    /// Time of the newest message.
    pub last_at: Option<Timestamp>,
}

impl Operation for ShowRoomArchive {
    const NAME: &str = "room.archive.show";
    const ROUTE: Route = Route::get("/rooms/{room}/archive");
    const PERMISSION: Permission = Permission::AnyAdmin;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomArchive;

    async fn run(self, cx: Call<'_>) -> Result<RoomArchive, OpsError> {
        let found = find_room(cx, &self.room).await?;
        let ends = cx.storage.log().archive_ends(found.id().into()).await?;
        Ok(RoomArchive {
            first_at: ends.map(|ends| cx.storage.clock().id_to_time(ends.first)),
            last_at: ends.map(|ends| cx.storage.clock().id_to_time(ends.last)),
        })
    }
}

/// Search a room's archive. Requires the owner role and is recorded in the audit log.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SearchRoomArchive {
    /// Room JID.
    pub room: String,
    /// Search criteria.
    pub body: MessageSearch,
}

impl Operation for SearchRoomArchive {
    const NAME: &str = "room.archive.search";
    const ROUTE: Route = Route::post("/rooms/{room}/archive/search").body("MessageSearch");
    const PERMISSION: Permission = Permission::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = ArchivePage;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::new(&self.room).after(self.body.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<ArchivePage, OpsError> {
        let found = find_room(cx, &self.room).await?;
        self.body.find(&cx.storage, found.id().into()).await
    }
}

/// Delete all messages in a room's archive.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeleteRoomArchive {
    /// Room JID.
    pub room: String,
}

impl Operation for DeleteRoomArchive {
    const NAME: &str = "room.archive.delete";
    const ROUTE: Route = Route::delete("/rooms/{room}/archive");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedArchive;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_audit_entry(&self.room))
    }

    async fn run(self, cx: Call<'_>) -> Result<DeletedArchive, OpsError> {
        let found = find_room(cx, &self.room).await?;
        // Keep messages that arrive after this point.
        let log = cx.storage.log();
        let before = cx.storage.log().next_id();
        let deleted_messages = log.delete_archived(found.id().into(), Some(before)).await?;
        match cx.rooms.evict_messages(&found.jid, before).await {
            // If the server is not running, there is no in-memory history to evict.
            Ok(()) | Err(OpsError::NotRunning) => Ok(DeletedArchive { deleted_messages }),
            Err(error) => Err(error),
        }
    }
}

/// Retract a message so that chat clients hide it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RetractMessage {
    /// Room JID, such as garden@conference.localhost.
    pub room: String,
    /// Message ID from a search. In the CLI, use `search --json` to see it.
    #[arg(value_name = "ID", allow_negative_numbers = true)]
    pub message: String,
    /// Reason shown to the room's occupants.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub reason: String,
}

impl Operation for RetractMessage {
    const NAME: &str = "room.message.retract";
    const ROUTE: Route = Route::delete("/rooms/{room}/archive/{message}");
    const PERMISSION: Permission = Permission::Write;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_audit_entry(&self.room).after(format!("message {} {}", self.message, self.reason).trim().to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let id = LogId::from_raw(parse_id(&self.message, "message")?);
        let found = find_room(cx, &self.room).await?;
        if cx.storage.log().get(found.id().into(), id).await?.is_none() {
            return Err(OpsError::MessageNotFound);
        }

        // XEP-0425: moderated message retraction.
        let reason = parse_reason(&self.reason)?.map(|text| Element::new("reason", ns::MODERATE).text(text));
        let moderate = Element::new("moderate", ns::MODERATE)
            .attr("id", id.to_string())
            .child(Element::new("retract", ns::RETRACT))
            .children_from(reason);
        found.send_change(cx, moderate).await
    }
}

impl Command for RetractMessage {
    fn print(&self, (): &()) -> Printout {
        "message retracted".into()
    }
}
