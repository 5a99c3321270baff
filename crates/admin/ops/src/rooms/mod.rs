//! Operations on chat rooms (MUC).
//!
//! Listings are read from the database. Changes are sent to the live room, on whichever node runs it, so that occupants
//! see them immediately.

mod administrators;
mod affiliation_lists;
mod affiliations;
mod configuration;
mod control;
mod destroyed;
mod list;
mod messages;
mod occupants;
mod services;
mod visits;

use protocol::{Element, IqType, Jid};
use storage::{RoomId, RoomSearchResult, RoomService};

pub use self::{
    administrators::*, affiliation_lists::*, affiliations::*, configuration::*, control::*, destroyed::*, list::*,
    messages::*, occupants::*, services::*, visits::*,
};
use crate::operation::prelude::*;

pub(crate) fn declare(table: &mut impl OperationTable) {
    table.add::<ListRooms>();
    table.add::<ShowRoom>();
    table.add::<CreateRoom>();
    table.add_with_command::<ShowRoomSettings>();
    table.add::<ConfigureRoom>();
    table.add::<DestroyRoom>();
    table.add::<ListOccupants>();
    table.add_with_command::<KickOccupant>();
    table.add::<ListAffiliations>();
    table.add::<SetAffiliation>();
    table.add::<ChangeAffiliations>();
    table.add_with_command::<ListRoomGroups>();
    table.add::<SetRoomGroup>();
    table.add::<SearchVisits>();
    table.add::<ShowRoomArchive>();
    table.add::<SearchRoomArchive>();
    table.add::<DeleteRoomArchive>();
    table.add_with_command::<RetractMessage>();
    table.add_with_command::<ListRoomAdministrators>();
    table.add_with_command::<AddRoomAdministrators>();
    table.add_with_command::<RemoveRoomAdministrators>();
    table.add_with_command::<ListDestroyedRooms>();
    table.add_with_command::<ReleaseRoom>();
    table.add_with_command::<ListRoomServices>();
    table.add_with_command::<SetRoomService>();
    table.add_with_command::<RemoveRoomService>();
}

/// A stored room together with its JID.
pub(crate) struct ResolvedRoom {
    pub(crate) jid: Jid,
    room: RoomSearchResult,
}

/// Maximum length of text sent to a room, such as a reason or a setting value.
const MAX_TEXT_BYTES: usize = 1000;

impl ResolvedRoom {
    /// Returns the room's database ID.
    pub(crate) fn id(&self) -> RoomId {
        self.room.room.id
    }

    /// Returns whether the room is deleted when its last occupant leaves.
    pub(crate) fn is_temporary(&self) -> bool {
        !self.room.room.is_persistent
    }

    /// Sends the room an IQ set with owner privileges.
    async fn send_change(&self, cx: Call<'_>, payload: Element) -> Result<(), OpsError> {
        cx.rooms.request(&self.jid, IqType::Set, payload).await.map(drop)
    }
}

/// Looks up a room, checking that the actor can access its host.
pub(crate) async fn find_room(cx: Call<'_>, raw_jid: &str) -> Result<ResolvedRoom, OpsError> {
    let (jid, service) = locate_room(cx, raw_jid).await?;
    match cx.storage.rooms().get(service, jid.local().unwrap_or_default()).await? {
        Some(room) => Ok(ResolvedRoom { jid, room }),
        None => Err(OpsError::RoomNotFound(jid)),
    }
}

/// Parses a room JID and resolves its MUC service. The room itself need not exist.
pub async fn locate_room(cx: Call<'_>, raw_jid: &str) -> Result<(Jid, RoomService), OpsError> {
    let jid = raw_jid.trim().parse::<Jid>().ok();
    let jid = jid.filter(|jid| jid.is_bare() && jid.local().is_some());
    let jid = jid.ok_or_else(|| OpsError::InvalidRoomJid(raw_jid.to_owned()))?;
    for host in cx.storage.hosts().list().await? {
        if let Some((_, service)) = host_room_services(cx, &host).find(|(domain, _)| domain == jid.domain()) {
            cx.actor.require_host(&host.domain)?;
            return Ok((jid, service));
        }
    }
    Err(OpsError::RoomNotFound(jid))
}

/// Parses a user's bare JID, which must be either remote or an existing local account.
async fn resolve_user(cx: Call<'_>, raw_jid: &str) -> Result<Jid, OpsError> {
    let invalid_jid = || OpsError::InvalidAccountJid(raw_jid.to_owned());
    let jid = raw_jid.trim().parse::<Jid>().map_err(|_| invalid_jid())?.to_bare();
    let local = jid.local().ok_or_else(invalid_jid)?;
    // Reject nonexistent local accounts, or anyone who registered the name later would inherit its room affiliation.
    if let Some(host) = cx.storage.hosts().find(jid.domain()).await?
        && cx.storage.accounts().find(host, local).await?.is_none()
    {
        return Err(OpsError::AccountNotFound(jid));
    }
    Ok(jid)
}

/// Builds the audit entry for a room change.
pub(crate) fn room_audit_entry(raw_jid: &str) -> Entry {
    Entry::new(raw_jid).with_log(|actor, operation, room| tracing::info!(%actor, %room, operation, "room changed"))
}

/// Validates and trims text that will be sent to occupants. Control characters are rejected because XML forbids them.
pub(crate) fn validate_text(text: &str) -> Result<&str, OpsError> {
    let is_control = |character: char| character.is_control() && !matches!(character, '\n' | '\t');
    let is_forbidden = |character: char| is_control(character) || matches!(character, '\u{fffe}' | '\u{ffff}');
    if text.len() > MAX_TEXT_BYTES {
        return Err(OpsError::InvalidInput(text!(
            "the text must be at most {max} bytes long",
            max = MAX_TEXT_BYTES
        )));
    }
    if text.contains(is_forbidden) {
        return Err(OpsError::InvalidInput(text!(
            "the text contains characters that are not allowed in a message"
        )));
    }
    Ok(text.trim())
}

/// Validates a reason shown to occupants. Returns `None` if it is empty.
fn parse_reason(text: &str) -> Result<Option<String>, OpsError> {
    let text = validate_text(text)?;
    Ok((!text.is_empty()).then(|| text.to_owned()))
}
