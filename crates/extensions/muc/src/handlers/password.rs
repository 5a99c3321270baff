//! Password-protected rooms (XEP-0045 §7.2.5).

use std::sync::Arc;

use protocol::{Condition, StanzaError};

use crate::{permissions::Permission, request::Join, room_request::RoomRequest};

/// Checks a joining user's password. Owners are exempt, since they can read it from the configuration anyway.
pub(super) fn check(request: &RoomRequest<'_>, join: &Join) -> Result<(), StanzaError> {
    let Some(password) = request.room.config.required_password() else {
        return Ok(());
    };
    if join.password.as_deref() == Some(password) || request.may(Permission::Configure) {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::NotAuthorized,
        "the room password is missing or incorrect",
    ))
}

/// Protects a new room with the password that its creator joined with, as the creator would expect. Prosody does the
/// same.
pub(super) fn protect_new_room(request: &mut RoomRequest<'_>, join: &Join) -> Result<(), StanzaError> {
    if request.inputs.is_new_room
        && let Some(password) = join.password.as_deref()
    {
        request.room.config = Arc::new(request.room.config.with_password(password)?);
    }
    Ok(())
}
