//! Changes of roles: kicks, voice, and the moderators of the moment (XEP-0045 §8.2–§8.4, §9.6, §9.7).

use protocol::{Condition, StanzaError, xep::muc::Role};

use super::leave;
use crate::{
    act::Act,
    notice::{Cause, status},
    rights::check_role_change,
};

/// Gives an occupant another role; `None` is a kick.
pub(super) fn change(act: &mut Act<'_>, nick: &str, role: Role, reason: Option<&str>) -> Result<(), StanzaError> {
    let target = act.room.occupants.named(nick).cloned();
    let target = target
        .ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "nobody in this room has this nickname"))?;
    check_role_change(act.privileges(), act.room.privileges_of(&target), role)?;
    if role == Role::None && target.devices.iter().any(|device| device.jid == *act.sender) {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "you cannot kick yourself",
        ));
    }
    let cause = Cause {
        reason: reason.map(str::to_owned),
        actor: act.actor(),
        ..Cause::default()
    };
    if role == Role::None {
        let codes = vec![status::KICKED];
        leave::remove(act, &target, &Cause { codes, ..cause });
    } else if role != target.role {
        act.set_role(&target, role, &cause);
    }
    Ok(())
}
