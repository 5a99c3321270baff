//! Nickname conflicts, reservations and changes (XEP-0045 §7.2.8, §7.6).

use protocol::{Children, Condition, Jid, PresenceType, StanzaError};

use crate::{
    nickname::Nickname,
    notification::{Cause, PresenceAnnouncement, status},
    occupants::{Occupant, OccupantSession},
    permissions::Permission,
    room_request::RoomRequest,
    state::RoomState,
};

/// Returns the nickname for a joining user, and whether the room overrode the requested nickname with the reserved one.
pub(super) fn choose(request: &RoomRequest<'_>, requested: &Nickname) -> Result<(Nickname, bool), StanzaError> {
    if let Some(reserved) = required_nick(request.room, request.sender)
        && reserved != requested
    {
        return Ok((reserved.clone(), true));
    }
    check_available(request.room, requested, request.sender)?;
    Ok((requested.clone(), false))
}

/// Returns the user's reserved nickname if the room requires its use.
pub(super) fn required_nick<'a>(room: &'a RoomState, user: &Jid) -> Option<&'a Nickname> {
    if room.config.requires_reserved_nickname {
        room.affiliations.reserved_nick(user)
    } else {
        None
    }
}

/// Checks that `nick` is neither in use by nor reserved for anyone other than `user`.
pub(super) fn check_available(room: &RoomState, nick: &Nickname, user: &Jid) -> Result<(), StanzaError> {
    if room.occupants.is_taken(nick, user) || room.affiliations.is_reserved(nick, user) {
        return Err(StanzaError::with_text(
            Condition::Conflict,
            "this nickname, or one that looks like it, is already taken",
        ));
    }
    Ok(())
}

/// Changes the nickname of the sender's session. Any other sessions of the same occupant keep the old nickname.
pub(super) fn change(
    request: &mut RoomRequest<'_>,
    old: &Occupant,
    new: &Nickname,
    presence: Children,
) -> Result<(), StanzaError> {
    check_change(request, new)?;
    let session = OccupantSession {
        jid: request.sender.clone(),
        id: request.room.occupants.session_id(request.sender),
        node: request.inputs.node,
        presence,
    };
    let remaining = Occupant {
        sessions: old
            .sessions
            .iter()
            .filter(|other| other.jid != session.jid)
            .cloned()
            .collect(),
        ..old.clone()
    };
    let moved = Occupant {
        sessions: vec![session.clone()],
        ..old.clone()
    };
    let is_vacated = remaining.sessions.is_empty();
    match is_vacated {
        true => request.remove_occupant(old),
        false => _ = request.upsert_occupant(remaining),
    }
    announce_new_nickname(request, &moved, new, is_vacated);

    let mut renamed = match request.room.occupants.by_nick(new.as_str()) {
        Some(existing) => Occupant::clone(existing),
        None => Occupant {
            nick: new.clone(),
            occupant_jid: occupant_jid(request.room, new)?,
            sessions: Vec::new(),
            ..old.clone()
        },
    };
    renamed.sessions.push(session);
    let renamed = request.upsert_occupant(renamed);
    request.notify_others(&renamed, PresenceType::Available, &Cause::default());
    request.notify_self(&renamed, PresenceType::Available, &Cause::default(), &[]);
    Ok(())
}

fn check_change(request: &RoomRequest<'_>, new: &Nickname) -> Result<(), StanzaError> {
    let violates_reservation = required_nick(request.room, request.sender).is_some_and(|reserved| reserved != new);
    if violates_reservation || !request.may(Permission::ChangeNickname) {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "you may not change your nickname in this room",
        ));
    }
    check_available(request.room, new, request.sender)
}

/// Announces the nickname change to the session itself and, if the old nickname was vacated, to the other occupants.
fn announce_new_nickname(request: &mut RoomRequest<'_>, moved: &Occupant, new: &Nickname, is_vacated: bool) {
    let cause = Cause {
        new_nick: Some(new.clone()),
        ..Cause::with_code(status::NICKNAME_CHANGED)
    };
    request.notify_self(moved, PresenceType::Unavailable, &cause, &[]);
    if is_vacated {
        return request.notify_others(moved, PresenceType::Unavailable, &cause);
    }
    // The user's other sessions keep the old nickname, so this session now sees them as a separate occupant.
    let Some(remaining) = request.room.occupants.by_nick(moved.nick.as_str()).cloned() else {
        return;
    };
    let announcement = PresenceAnnouncement {
        occupant: &remaining,
        kind: PresenceType::Available,
        cause: &Cause::default(),
    };
    let notification = announcement.to_one(request.room, moved, request.sender);
    request.output.notifications.extend(notification);
    request.notify_others(&remaining, PresenceType::Available, &Cause::default());
}

/// Returns the occupant JID (`room@service/nick`) for a nickname.
pub(super) fn occupant_jid(room: &RoomState, nick: &Nickname) -> Result<Jid, StanzaError> {
    let jid = room.jid.with_resource(nick.as_str());
    jid.map_err(|_| Condition::JidMalformed.into())
}
