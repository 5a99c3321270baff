//! Conditions for entering a room, apart from its password and its places.

use protocol::{Condition, StanzaError, xep::muc::Affiliation};

use crate::{rights::Right, room_request::RoomRequest};

/// Checks whether the sender may enter.
pub(super) fn check(request: &RoomRequest<'_>) -> Result<(), StanzaError> {
    let affiliation = request.privileges().affiliation;
    // §7.2.7.
    if affiliation == Affiliation::Outcast {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you are banned from this room",
        ));
    }
    check_open(request)?;
    // §7.2.6.
    if request.room.config.is_members_only && affiliation < Affiliation::Member {
        return Err(StanzaError::with_text(
            Condition::RegistrationRequired,
            "only members may enter this room",
        ));
    }
    Ok(())
}

/// Opens a new room to others. Some clients never configure a room: they accept the default configuration with the first
/// message or invitation.
pub(super) fn open(request: &mut RoomRequest<'_>) {
    request.room.is_locked = false;
}

/// §7.2.10: for others than its creator, a new room does not exist yet.
pub(super) fn check_open(request: &RoomRequest<'_>) -> Result<(), StanzaError> {
    if !request.room.is_locked || request.may(Right::Configure) {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::ItemNotFound,
        "the creator has not opened this room yet",
    ))
}
