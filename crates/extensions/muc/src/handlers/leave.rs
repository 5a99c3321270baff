//! Leaving a room, voluntarily or not (XEP-0045 §7.14).

use protocol::{
    Children, Jid, PresenceType, Stanza,
    xep::muc::{Affiliation, Item, Role, user_element},
};

use super::{destruction, join};
use crate::{
    notification::{Cause, status},
    occupants::Occupant,
    room_request::RoomRequest,
};

/// Maximum payload size of an exit presence. Larger payloads are dropped, because leaving is not rate limited.
const MAX_EXIT_PAYLOAD_BYTES: usize = 1024;

/// Removes the sender's session. A room that is still locked is destroyed when its creator's last session leaves
/// (§10.1.3).
pub(super) fn leave(request: &mut RoomRequest<'_>) {
    let has_others = request
        .room
        .occupants
        .sessions()
        .any(|(_, session)| session.jid != *request.sender);
    if request.room.is_locked && !has_others && !request.room.occupants.is_empty() {
        return destruction::abandon(request);
    }

    let sender = request.sender;
    let mut presence = join::sanitized_presence(request, request.privileges());
    if presence.iter().map(|child| child.bytes().len()).sum::<usize>() > MAX_EXIT_PAYLOAD_BYTES {
        presence.clear();
    }
    remove_session(request, sender, &presence, &Cause::default());
}

/// Removes one session from the room. The occupant remains if it has other sessions.
pub(crate) fn remove_session(request: &mut RoomRequest<'_>, jid: &Jid, presence: &Children, cause: &Cause) {
    let Some(occupant) = request.room.occupants.by_session(jid).cloned() else {
        return;
    };
    let (mut leaving, staying): (Vec<_>, Vec<_>) = occupant
        .sessions
        .iter()
        .cloned()
        .partition(|session| session.jid == *jid);
    leaving
        .iter_mut()
        .for_each(|session| session.presence.clone_from(presence));
    let departing_occupant = Occupant {
        sessions: leaving,
        ..Occupant::clone(&occupant)
    };

    if staying.is_empty() {
        request.remove_occupant(&occupant);
        request.notify_self(&departing_occupant, PresenceType::Unavailable, cause, &[]);
        return request.notify_others(&departing_occupant, PresenceType::Unavailable, cause);
    }
    request.notify_self(&departing_occupant, PresenceType::Unavailable, cause, &[]);
    let remaining_occupant = request.upsert_occupant(Occupant {
        sessions: staying,
        ..Occupant::clone(&occupant)
    });
    request.notify_others(&remaining_occupant, PresenceType::Available, &Cause::default());
}

/// Removes an occupant along with all its sessions, and announces the removal.
pub(super) fn remove(request: &mut RoomRequest<'_>, occupant: &Occupant, cause: &Cause) {
    let mut departing_occupant = occupant.clone();
    departing_occupant
        .sessions
        .iter_mut()
        .for_each(|session| session.presence = Children::new());
    request.remove_occupant(occupant);
    request.notify_self(&departing_occupant, PresenceType::Unavailable, cause, &[]);
    request.notify_others(&departing_occupant, PresenceType::Unavailable, cause);
}

/// Sends a kick presence to a client that wrongly believes it is still in the room (§7.2.18).
pub(super) fn kick_non_occupant(request: &mut RoomRequest<'_>) {
    let item = Item {
        affiliation: Some(Affiliation::None),
        role: Some(Role::None),
        ..Item::default()
    };
    let codes = [status::SELF, status::KICKED, status::TECHNICAL_PROBLEM];
    let jid = request.stanza.to.clone().unwrap_or_else(|| request.room.jid.clone());
    let mut presence = Stanza::presence(PresenceType::Unavailable)
        .from(jid)
        .child(&user_element(Some(&item), &codes));
    presence.id.clone_from(&request.stanza.id);
    request.send_to(request.sender, presence);
}
