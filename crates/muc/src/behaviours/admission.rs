//! Conditions for entering a room, apart from its password and its places.

use protocol::{Condition, StanzaError, xep::muc::Affiliation};

use crate::{act::Act, rights::Right};

/// Checks whether the sender may enter.
pub(super) fn check(act: &Act<'_>) -> Result<(), StanzaError> {
    let affiliation = act.privileges().affiliation;
    // §7.2.7.
    if affiliation == Affiliation::Outcast {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you are banned from this room",
        ));
    }
    check_open(act)?;
    // §7.2.6.
    if act.room.config.is_members_only && affiliation < Affiliation::Member {
        return Err(StanzaError::with_text(
            Condition::RegistrationRequired,
            "only members may enter this room",
        ));
    }
    Ok(())
}

/// Opens a new room to others. Some clients never configure a room: they accept the default configuration with the first
/// message or invitation.
pub(super) fn open(act: &mut Act<'_>) {
    act.room.is_locked = false;
}

/// §7.2.10: for others than its creator, a new room does not exist yet.
pub(super) fn check_open(act: &Act<'_>) -> Result<(), StanzaError> {
    if !act.room.is_locked || act.may(Right::Configure) {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::ItemNotFound,
        "the creator has not opened this room yet",
    ))
}
