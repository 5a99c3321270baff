//! Occupant presence updates (XEP-0045 §7.7).

use std::sync::Arc;

use protocol::{Children, PresenceType, StanzaError};

use super::{enter, leave, nicknames, places};
use crate::{nickname::Nickname, notification::Cause, occupants::Occupant, room_request::RoomRequest};

/// Updates the sender's availability, nickname, or both.
pub(super) fn update(request: &mut RoomRequest<'_>, nick: &Nickname) -> Result<(), StanzaError> {
    let Some(occupant) = request.room.occupants.of(request.sender).cloned() else {
        leave::remove_stranger(request);
        return Ok(());
    };
    let presence = enter::presence(request, request.privileges());
    places::check_share(request, &presence)?;
    if occupant.nick != *nick {
        return nicknames::change(request, &occupant, nick, presence);
    }
    let updated = show(request, &occupant, presence);
    request.tell_self(&updated, PresenceType::Available, &Cause::default(), &[]);
    Ok(())
}

/// Sets the presence of the sender's session and broadcasts it to the other occupants.
pub(super) fn show(request: &mut RoomRequest<'_>, occupant: &Occupant, presence: Children) -> Arc<Occupant> {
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
    let updated = request.put(updated);
    request.tell_others(&updated, PresenceType::Available, &Cause::default());
    updated
}
