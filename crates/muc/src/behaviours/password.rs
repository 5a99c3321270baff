//! Rooms with a password (XEP-0045 §7.2.5).

use std::sync::Arc;

use protocol::{Condition, StanzaError};

use crate::{act::Act, request::Join, rights::Right};

/// Checks the password of somebody who enters. Owners can read the password in the configuration, so they need not send
/// it.
pub(super) fn check(act: &Act<'_>, join: &Join) -> Result<(), StanzaError> {
    let Some(password) = act.room.config.required_password() else {
        return Ok(());
    };
    if join.password.as_deref() == Some(password) || act.may(Right::Configure) {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::NotAuthorized,
        "the password of the room is missing or wrong",
    ))
}

/// A creator who enters with a password expects that others need it, too. Prosody does the same.
pub(super) fn protect_new_room(act: &mut Act<'_>, join: &Join) -> Result<(), StanzaError> {
    if let Some(password) = join.password.as_deref().filter(|_| act.facts.is_new_room) {
        act.room.config = Arc::new(act.room.config.with_password(password)?);
    }
    Ok(())
}
