//! Admission checks for joining a room (XEP-0045 §7.2). The password and the occupant limit are checked separately.

use protocol::{Condition, StanzaError, xep::muc::Affiliation};

use crate::{permissions::Permission, room_request::RoomRequest};

/// Checks that the sender is not kept out by a ban, a locked room or a members-only room.
pub(super) fn check(request: &RoomRequest<'_>) -> Result<(), StanzaError> {
    let affiliation = request.privileges().affiliation;
    // §7.2.7: banned users may not join.
    if affiliation == Affiliation::Outcast {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you are banned from this room",
        ));
    }
    check_unlocked(request)?;
    // §7.2.6: a members-only room requires membership or a higher affiliation.
    if request.room.config.is_members_only && affiliation < Affiliation::Member {
        return Err(StanzaError::with_text(
            Condition::RegistrationRequired,
            "only members may join this room",
        ));
    }
    Ok(())
}

/// Unlocks a new room. Some clients never configure the rooms they create, so the first message or invitation counts as
/// accepting the default configuration.
pub(super) fn unlock(request: &mut RoomRequest<'_>) {
    request.room.is_locked = false;
}

/// Rejects anyone but an owner with `item-not-found` while the room is locked (§7.2.10).
pub(super) fn check_unlocked(request: &RoomRequest<'_>) -> Result<(), StanzaError> {
    if !request.room.is_locked || request.may(Permission::Configure) {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::ItemNotFound,
        "this room is locked until its creator configures it",
    ))
}
