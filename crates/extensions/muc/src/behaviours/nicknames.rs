//! Nicknames: conflicts, reserved ones, and changes (XEP-0045 §7.2.8, §7.6).

use protocol::{Children, Condition, Jid, PresenceType, StanzaError};

use crate::{
    nickname::Nickname,
    notification::{Announcement, Cause, status},
    occupants::{Occupant, OccupantSession},
    rights::Right,
    room_request::RoomRequest,
    state::RoomState,
};

/// The nickname for somebody who enters: the wanted one, unless the room demands the reserved one. Then the second
/// value is true.
pub(super) fn choose(request: &RoomRequest<'_>, wanted: &Nickname) -> Result<(Nickname, bool), StanzaError> {
    if let Some(reserved) = demanded(request.room, request.sender)
        && reserved != wanted
    {
        return Ok((reserved.clone(), true));
    }
    check_free(request.room, wanted, request.sender)?;
    Ok((wanted.clone(), false))
}

/// The reserved nickname of a user, if the room demands it.
pub(super) fn demanded<'a>(room: &'a RoomState, user: &Jid) -> Option<&'a Nickname> {
    let reserved = room.affiliations.nick_of(user);
    reserved.filter(|_| room.config.requires_reserved_nickname)
}

/// Checks that nobody else has a nickname, in the room or reserved.
pub(super) fn check_free(room: &RoomState, nick: &Nickname, user: &Jid) -> Result<(), StanzaError> {
    if room.occupants.is_taken(nick, user) || room.affiliations.is_reserved(nick, user) {
        return Err(StanzaError::with_text(
            Condition::Conflict,
            "somebody else has this nickname, or one that looks like it",
        ));
    }
    Ok(())
}

/// Moves the sender's session to another nickname. Other sessions of the user keep theirs, so the old nickname stays as
/// long as one of them has it.
pub(super) fn change(
    request: &mut RoomRequest<'_>,
    old: &Occupant,
    new: &Nickname,
    presence: Children,
) -> Result<(), StanzaError> {
    check_change(request, new)?;
    let session = OccupantSession {
        jid: request.sender.clone(),
        node: request.facts.node,
        presence,
    };
    let left = Occupant {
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
    let is_gone = left.sessions.is_empty();
    match is_gone {
        true => request.remove(old),
        false => _ = request.put(left),
    }
    announce_new_nickname(request, &moved, new, is_gone);

    let mut renamed = match request.room.occupants.named(new.as_str()) {
        Some(present) => Occupant::clone(present),
        None => Occupant {
            nick: new.clone(),
            address: address(request.room, new)?,
            sessions: Vec::new(),
            ..old.clone()
        },
    };
    renamed.sessions.push(session);
    let renamed = request.put(renamed);
    request.tell_others(&renamed, PresenceType::Available, &Cause::default());
    request.tell_self(&renamed, PresenceType::Available, &Cause::default(), &[]);
    Ok(())
}

fn check_change(request: &RoomRequest<'_>, new: &Nickname) -> Result<(), StanzaError> {
    let is_locked_down = demanded(request.room, request.sender).is_some_and(|reserved| reserved != new);
    if is_locked_down || !request.may(Right::ChangeNickname) {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "you may not change your nickname in this room",
        ));
    }
    check_free(request.room, new, request.sender)
}

/// Tells the session, and the others if the nickname is gone, that it has another one now.
fn announce_new_nickname(request: &mut RoomRequest<'_>, moved: &Occupant, new: &Nickname, is_gone: bool) {
    let cause = Cause {
        new_nick: Some(new.clone()),
        ..Cause::code(status::NICKNAME_CHANGED)
    };
    request.tell_self(moved, PresenceType::Unavailable, &cause, &[]);
    if is_gone {
        return request.tell_others(moved, PresenceType::Unavailable, &cause);
    }
    // The nickname stays for the user's other sessions, which this one sees like anybody else.
    let Some(rest) = request.room.occupants.named(moved.nick.as_str()).cloned() else {
        return;
    };
    let announcement = Announcement {
        occupant: &rest,
        kind: PresenceType::Available,
        cause: &Cause::default(),
    };
    let notification = announcement.to_one(request.room, moved, request.sender);
    request.output.notifications.extend(notification);
    request.tell_others(&rest, PresenceType::Available, &Cause::default());
}

/// Address of an occupant with this nickname.
pub(super) fn address(room: &RoomState, nick: &Nickname) -> Result<Jid, StanzaError> {
    let address = room.address.with_resource(nick.as_str());
    address.map_err(|_| Condition::JidMalformed.into())
}
