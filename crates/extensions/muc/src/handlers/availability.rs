//! Occupant presence updates (XEP-0045 §7.7).

use std::sync::Arc;

use protocol::{Children, PresenceType, StanzaError};

use super::{join, leave, nicknames, slots};
use crate::{
    nickname::Nickname, notification::Cause, occupants::Occupant, request::nickname_required, room_request::RoomRequest,
};

/// Updates the sender's availability, nickname, or both.
// COMPAT(Spark, 3.0.2): sends status changes to the room's bare JID, in which case `nick` is `None`.
pub(super) fn update(request: &mut RoomRequest<'_>, nick: Option<&Nickname>) -> Result<(), StanzaError> {
    let Some(occupant) = request.room.occupants.by_session(request.sender).cloned() else {
        if nick.is_none() {
            return Err(nickname_required());
        }
        leave::kick_non_occupant(request);
        return Ok(());
    };
    let presence = join::sanitized_presence(request, request.privileges());
    slots::check_quota(request, &presence)?;
    if let Some(nick) = nick
        && occupant.nick != *nick
    {
        return nicknames::change(request, &occupant, nick, presence);
    }
    let updated = set_presence(request, &occupant, presence);
    request.notify_self(&updated, PresenceType::Available, &Cause::default(), &[]);
    Ok(())
}

/// Sets the presence of the sender's session and broadcasts it to the other occupants.
pub(super) fn set_presence(request: &mut RoomRequest<'_>, occupant: &Occupant, presence: Children) -> Arc<Occupant> {
    let mut updated = occupant.clone();
    let position = updated
        .sessions
        .iter()
        .position(|session| session.jid == *request.sender);
    let mut session = updated
        .sessions
        .remove(position.expect("occupant was looked up by this session"));
    session.presence = presence;
    updated.sessions.push(session);
    let updated = request.upsert_occupant(updated);
    request.notify_others(&updated, PresenceType::Available, &Cause::default());
    updated
}
