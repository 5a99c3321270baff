//! Role changes: kicking, and granting or revoking voice and moderator status (XEP-0045 §8.2–§8.4, §9.6, §9.7).

use protocol::{
    Condition, StanzaError,
    xep::muc::{Item, Role},
};

use super::leave;
use crate::{
    notification::{Cause, status},
    permissions::check_role_change,
    room_request::RoomRequest,
};

/// Changes the role of the occupant that `item` names. Openfire's clients may give a real JID instead of a nickname.
pub(super) fn change_item(request: &mut RoomRequest<'_>, item: &Item, role: Role) -> Result<(), StanzaError> {
    let reason = item.reason.as_deref();
    if let Some(nick) = &item.nick {
        return change(request, nick, role, reason);
    }

    let user = item.jid.as_ref().ok_or(Condition::BadRequest)?;
    let occupants = request.room.occupants.by_user(user);
    if occupants.is_empty() {
        return Err(StanzaError::with_text(
            Condition::ItemNotFound,
            "this user is not in the room",
        ));
    }
    occupants
        .iter()
        .try_for_each(|occupant| change(request, occupant.nick.as_str(), role, reason))
}

/// Changes an occupant's role. `Role::None` kicks the occupant.
pub(super) fn change(
    request: &mut RoomRequest<'_>,
    nick: &str,
    role: Role,
    reason: Option<&str>,
) -> Result<(), StanzaError> {
    let target = request.room.occupants.by_nick(nick).cloned();
    let target =
        target.ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "no occupant has this nickname"))?;
    check_role_change(request.privileges(), request.room.occupant_privileges(&target), role)?;
    if role == Role::None && target.sessions.iter().any(|session| session.jid == *request.sender) {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "you cannot kick yourself",
        ));
    }

    if role < target.role {
        request.output.demoted_sessions.extend(target.jids());
    }
    let cause = Cause {
        reason: reason.map(str::to_owned),
        actor: request.sender_nick(),
        ..Cause::default()
    };
    if role == Role::None {
        let codes = vec![status::KICKED];
        leave::remove(request, &target, &Cause { codes, ..cause });
    } else if role != target.role {
        request.set_role(&target, role, &cause);
    }
    Ok(())
}
