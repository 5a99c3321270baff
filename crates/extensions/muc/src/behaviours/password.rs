//! Rooms with a password (XEP-0045 §7.2.5).

use std::sync::Arc;

use protocol::{Condition, StanzaError};

use crate::{request::Join, rights::Right, room_request::RoomRequest};

/// Checks the password of somebody who enters. Owners can read the password in the configuration, so they need not send
/// it.
pub(super) fn check(request: &RoomRequest<'_>, join: &Join) -> Result<(), StanzaError> {
    let Some(password) = request.room.config.required_password() else {
        return Ok(());
    };
    if join.password.as_deref() == Some(password) || request.may(Right::Configure) {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::NotAuthorized,
        "the password of the room is missing or wrong",
    ))
}

/// A creator who enters with a password expects that others need it, too. Prosody does the same.
pub(super) fn protect_new_room(request: &mut RoomRequest<'_>, join: &Join) -> Result<(), StanzaError> {
    if let Some(password) = join.password.as_deref().filter(|_| request.facts.is_new_room) {
        request.room.config = Arc::new(request.room.config.with_password(password)?);
    }
    Ok(())
}
