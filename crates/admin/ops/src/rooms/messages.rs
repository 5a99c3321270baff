//! Messages of a room.

use protocol::{Element, ns};
use storage::LogId;

use super::{find_room, reason, room_change};
use crate::{
    accounts::{ArchivePage, DeletedArchive, MessageSearch},
    operation::prelude::*,
};

/// Show the age of a room's messages.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct ShowRoomArchive {
    /// Address of the chat room.
    pub room: String,
}

/// Stored messages of a room.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RoomArchive {
    /// Time of the oldest message. None: there are no messages.
    pub first_at: Option<Timestamp>,
    /// Time of the newest message.
    pub last_at: Option<Timestamp>,
}

impl Operation for ShowRoomArchive {
    const NAME: &str = "room.archive.show";
    const ROUTE: Route = Route::get("/rooms/{room}/archive");
    const NEEDS: Needs = Needs::Login;
    const EFFECTS: &[Effect] = &[];
    type Output = RoomArchive;

    async fn run(self, cx: Call<'_>) -> Result<RoomArchive, OpsError> {
        let found = find_room(cx, &self.room).await?;
        let ends = cx.storage.log().archive_ends(found.number().into()).await?;
        Ok(RoomArchive {
            first_at: ends.map(|ends| cx.storage.clock().time_of(ends.first)),
            last_at: ends.map(|ends| cx.storage.clock().time_of(ends.last)),
        })
    }
}

/// Search the messages of a room. Only owners may do this, and it is recorded in the audit log.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SearchRoomArchive {
    /// Address of the chat room.
    pub room: String,
    /// The search.
    pub body: MessageSearch,
}

impl Operation for SearchRoomArchive {
    const NAME: &str = "room.archive.search";
    const ROUTE: Route = Route::post("/rooms/{room}/archive/search").body("MessageSearch");
    const NEEDS: Needs = Needs::Owner;
    const EFFECTS: &[Effect] = &[Effect::RevealsContent];
    type Output = ArchivePage;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(Entry::of(&self.room).after(self.body.describe()))
    }

    async fn run(self, cx: Call<'_>) -> Result<ArchivePage, OpsError> {
        let found = find_room(cx, &self.room).await?;
        self.body.find(&cx.storage, found.number().into()).await
    }
}

/// Delete all messages of a room.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct DeleteRoomArchive {
    /// Address of the chat room.
    pub room: String,
}

impl Operation for DeleteRoomArchive {
    const NAME: &str = "room.archive.delete";
    const ROUTE: Route = Route::delete("/rooms/{room}/archive");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = DeletedArchive;

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_change(&self.room))
    }

    async fn run(self, cx: Call<'_>) -> Result<DeletedArchive, OpsError> {
        let found = find_room(cx, &self.room).await?;
        // Messages that arrive from now on stay.
        let (log, before) = (cx.storage.log(), cx.storage.log().next_id());
        let deleted_messages = log.delete_archived(found.number().into(), Some(before)).await?;
        match cx.rooms.forget_messages(&found.jid, before).await {
            // Without a server, no memory has them.
            Ok(()) | Err(OpsError::NoServer) => Ok(DeletedArchive { deleted_messages }),
            Err(error) => Err(error),
        }
    }
}

/// Retract one message. Chat clients hide it.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema, Args)]
pub struct RetractMessage {
    /// Address, such as garden@conference.localhost.
    pub room: String,
    /// ID of the message, from a search. With the command, `search --json` has it.
    #[arg(value_name = "ID", allow_negative_numbers = true)]
    pub message: String,
    /// Reason, which the people in the room receive.
    #[serde(default)]
    #[arg(long, default_value = "")]
    pub reason: String,
}

impl Operation for RetractMessage {
    const NAME: &str = "room.message.retract";
    const ROUTE: Route = Route::delete("/rooms/{room}/archive/{message}");
    const NEEDS: Needs = Needs::Change;
    const EFFECTS: &[Effect] = &[];
    type Output = ();

    async fn audit(&self, _: Call<'_>) -> Option<Entry> {
        Some(room_change(&self.room).after(format!("message {} {}", self.message, self.reason).trim().to_owned()))
    }

    async fn run(self, cx: Call<'_>) -> Result<(), OpsError> {
        let id = LogId::from_raw(parse_id(&self.message, "message")?);
        let found = find_room(cx, &self.room).await?;
        if cx.storage.log().get(found.number().into(), id).await?.is_none() {
            return Err(OpsError::NoMessage);
        }
        // XEP-0425
        let reason = reason(&self.reason)?.map(|text| Element::new("reason", ns::MODERATE).text(text));
        let moderate = Element::new("moderate", ns::MODERATE)
            .attr("id", id.to_string())
            .child(Element::new("retract", ns::RETRACT))
            .children_from(reason);
        found.change(cx, moderate).await
    }
}

impl Command for RetractMessage {
    fn print(&self, (): &()) -> Printout {
        "the message is retracted".into()
    }
}
