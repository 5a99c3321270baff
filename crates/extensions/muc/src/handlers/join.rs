//! Joining a room (XEP-0045 §7.2).

use std::sync::Arc;

use protocol::{Child, Children, Element, PresenceType, StanzaError, ns};

use super::{admission, availability, avatar, history, nicknames, password, slots, subject};
use crate::{
    affiliation_versions::{is_subscribed, set_subscribed},
    notification::{Cause, Notification, PresenceAnnouncement, status, strip_reserved},
    occupants::{Occupant, OccupantSession},
    permissions::{Permission, Privileges},
    request::Join,
    room_request::RoomRequest,
};

/// Handles a join. If the user is already in the room under this nickname, the session is added to that occupant.
pub(super) fn handle(request: &mut RoomRequest<'_>, join: &Join) -> Result<(), StanzaError> {
    if let Some(existing) = request.room.occupants.by_session(request.sender).cloned() {
        return rejoin(request, &existing, join);
    }

    admission::check(request)?;
    password::check(request, join)?;
    password::protect_new_room(request, join)?;
    slots::acquire(request)?;
    if request.inputs.is_new_room && (join.is_legacy || request.inputs.settings.lock_secs == 0) {
        admission::unlock(request);
    }

    let (nick, is_nick_assigned) = nicknames::choose(request, &join.nick)?;
    let mut occupant = match request.room.occupants.by_nick(nick.as_str()) {
        Some(existing) => Occupant::clone(existing),
        None => Occupant {
            occupant_jid: nicknames::occupant_jid(request.room, &nick)?,
            nick,
            user: request.sender.to_bare(),
            id: request.occupant_id(request.sender),
            role: request.room.default_role(request.privileges().affiliation),
            version: 0,
            sessions: Vec::new(),
        },
    };
    let mut presence = sanitized_presence(request, request.room.occupant_privileges(&occupant));
    set_subscribed(&mut presence, join.subscription.is_some());
    slots::check_quota(request, &presence)?;
    occupant.sessions.push(OccupantSession {
        jid: request.sender.clone(),
        id: request.inputs.session_id,
        node: request.inputs.node,
        presence,
    });

    let occupant = request.upsert_occupant(occupant);
    request.notify_others(&occupant, PresenceType::Available, &Cause::default());
    send_initial_state(request, &occupant, join, is_nick_assigned);
    Ok(())
}

/// Handles a join from a session that is already in the room. The client has lost sync, so it receives the full room
/// state again (§7.2.1).
fn rejoin(request: &mut RoomRequest<'_>, existing: &Arc<Occupant>, join: &Join) -> Result<(), StanzaError> {
    let mut presence = sanitized_presence(request, request.privileges());
    set_subscribed(&mut presence, join.subscription.is_some());
    slots::check_quota(request, &presence)?;
    let required = nicknames::required_nick(request.room, request.sender).cloned();
    let nick = required.as_ref().unwrap_or(&join.nick);
    let is_unchanged = |session: &OccupantSession| session.jid == *request.sender && session.presence == presence;
    if existing.nick != *nick {
        nicknames::change(request, existing, nick, presence)?;
    } else if !existing.sessions.iter().any(is_unchanged) {
        availability::set_presence(request, existing, presence);
    }
    let occupant = request.occupant()?;
    send_initial_state(request, &occupant, join, *nick != join.nick);
    Ok(())
}

/// Returns the presence payloads to store for a sender with the given privileges.
pub(super) fn sanitized_presence(request: &RoomRequest<'_>, privileges: Privileges) -> Children {
    let mut children = request.stanza.children.clone();
    strip_reserved(&mut children);
    if !privileges.may(Permission::ShowStatus, &request.room.config) {
        children.retain(|child| !child.is("status", ns::CLIENT));
    }
    let session = request.room.occupants.session(request.sender);
    set_subscribed(&mut children, session.is_some_and(is_subscribed));
    children
}

/// Sends the join sequence (§7.1): other occupants' presence, self-presence, history, and finally the subject.
///
/// `is_nick_assigned` is set if the room replaced the requested nickname with the user's reserved one.
fn send_initial_state(request: &mut RoomRequest<'_>, occupant: &Arc<Occupant>, join: &Join, is_nick_assigned: bool) {
    // XEP-0463 §5.2.1: the affiliations precede all presence.
    let subscription = join.subscription.as_ref();
    let list_version = subscription.and_then(|subscription| subscription.respond(request, occupant));

    let cause = Cause::default();
    let others = request
        .room
        .occupants
        .iter()
        .filter(|other| other.nick != occupant.nick);
    let roster = others.filter_map(|other| {
        let announcement = PresenceAnnouncement {
            occupant: other,
            kind: PresenceType::Available,
            cause: &cause,
        };
        announcement.to_one(request.room, occupant, request.sender)
    });
    request.output.notifications.extend(roster);

    // Status 170 is omitted: an archive is not a public log that clients must warn about (§7.2.12).
    let codes = [
        (request.room.config.is_non_anonymous(), status::NON_ANONYMOUS),
        (request.inputs.is_new_room, status::CREATED),
        (is_nick_assigned, status::NICKNAME_ASSIGNED),
    ];
    let codes = codes.into_iter().filter_map(|(applies, code)| applies.then_some(code));
    let codes: Vec<u16> = codes.collect();
    match list_version {
        Some(version) => notify_self_with_version(request, occupant, &codes, &version),
        None => request.notify_self(occupant, PresenceType::Available, &cause, &codes),
    }
    avatar::send(request);
    history::send(request, join.history);
    subject::send(request);
}

/// Sends the self-presence, stating the affiliations `version` only to the joining session. The occupant's other
/// sessions may not have that version.
fn notify_self_with_version(request: &mut RoomRequest<'_>, occupant: &Occupant, codes: &[u16], version: &Element) {
    let announcement = PresenceAnnouncement {
        occupant,
        kind: PresenceType::Available,
        cause: &Cause::default(),
    };
    let mut presence = announcement.for_self(request.room, codes);
    request.reflect_id(occupant, &mut presence);

    let mut others = occupant.jids();
    others.retain(|session| session != request.sender);
    if !others.is_empty() {
        let notification = Notification::directed(presence.clone(), others);
        request.output.notifications.push(notification);
    }

    for x in presence.children.iter_mut().filter(|child| child.is("x", ns::MUC_USER)) {
        *x = Child::from_element(&x.to_element().child(version.clone()));
    }
    request.send_to(request.sender, presence);
}
