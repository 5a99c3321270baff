//! The occupant limit (XEP-0045 §7.2.9) and the quota that keeps strangers from filling a room.
//!
//! A *stranger* is a remote user or guest whom no admin has made a member. A room has as many *slots* as its occupant
//! limit, and strangers share three quarters of them. Each stranger's session takes one slot, or several if its
//! presence is large, because that presence is sent to every user who joins.
//!
//! A domain may use only as many of these slots as it leaves free, so that a few hostile domains cannot lock out the
//! rest. For example, out of 120 slots, the first domain can take 60, the second 30 and the third 15.

use std::{collections::BTreeMap, sync::Arc};

use base::limits::{Bound, Limit, Unit};
use protocol::{Children, Condition, ErrorType, Jid, StanzaError};
use router::Context;

use super::leave;
use crate::{
    notification::{Cause, status},
    occupants::Occupant,
    permissions::Permission,
    room_request::RoomRequest,
    settings::Settings,
    state::RoomState,
    trust_level::TrustLevel,
};

/// Maximum number of sessions per user in a room. Remote servers may not limit their users' sessions at all.
const MAX_SESSIONS: usize = 100;
/// Size of JID and presence that one slot covers. A session takes an additional slot for each multiple of this size.
const SLOT_BYTES: usize = 1024;

pub(crate) const OCCUPANT_SLOTS: Limit = Limit {
    name: "muc_places",
    subject: "Room occupants",
    unit: Unit::Count,
    bounds: &[
        ("room", Bound::Property("muc.max_occupants")),
        ("sessions per user", Bound::Fixed(MAX_SESSIONS)),
    ],
    when_exceeded: "The join is rejected. Strangers share three quarters of the slots, and a remote domain may use only as \
         many as it leaves free. In a full room, members and local users displace strangers.",
};

/// Slot usage by strangers, computed for one request.
#[derive(Debug, Clone, Default)]
pub(crate) struct StrangerSlots {
    /// Slots used by all strangers.
    used: usize,
    /// Slots used by strangers from the sender's domain.
    used_by_domain: usize,
    /// Occupant to kick if the room is full, taken from the domain with the most strangers. `None` if no domain has
    /// more than one.
    eviction_candidate: Option<Arc<Occupant>>,
}

impl StrangerSlots {
    /// Computes the usage for a presence from `sender`. Skips the scan unless the sender is a stranger or is joining a
    /// full room.
    pub(crate) fn count(
        cx: &Context,
        room: &RoomState,
        settings: &Settings,
        sender: &Jid,
        trust_level: TrustLevel,
    ) -> Self {
        let is_full_for_sender =
            room.occupants.len() >= capacity(room, settings) && room.occupants.by_session(sender).is_none();
        if trust_level != TrustLevel::Stranger && !is_full_for_sender {
            return Self::default();
        }

        let mut domains: BTreeMap<&str, Vec<&Arc<Occupant>>> = BTreeMap::new();
        for occupant in room.occupants.iter() {
            if TrustLevel::for_sender(cx, room, &occupant.primary_session().jid) == TrustLevel::Stranger {
                domains
                    .entry(cx.trust_policy().origin(&occupant.user))
                    .or_default()
                    .push(occupant);
            }
        }

        let slots = |occupants: &Vec<&Arc<Occupant>>| -> usize {
            let sessions = occupants.iter().flat_map(|occupant| &occupant.sessions);
            sessions.map(|session| slots_for(&session.jid, &session.presence)).sum()
        };
        let largest = domains.values().max_by_key(|occupants| occupants.len());
        let candidates = largest.filter(|occupants| occupants.len() > 1).into_iter().flatten();
        Self {
            used: domains.values().map(slots).sum(),
            used_by_domain: domains.get(cx.trust_policy().origin(sender)).map_or(0, slots),
            eviction_candidate: candidates.max_by_key(|occupant| occupant.version).copied().cloned(),
        }
    }
}

/// Makes room for the sender's new session, displacing a stranger if necessary. Admins may join a full room.
pub(super) fn acquire(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    let sender_occupants = request.room.occupants.by_user(request.sender);
    if sender_occupants
        .iter()
        .map(|occupant| occupant.sessions.len())
        .sum::<usize>()
        >= MAX_SESSIONS
    {
        return Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "you have joined this room from too many devices",
        ));
    }
    let is_full = request.room.occupants.len() >= capacity(request.room, &request.inputs.settings);
    if !is_full || request.may(Permission::JoinFullRoom) || !sender_occupants.is_empty() {
        return Ok(());
    }
    let stranger = match request.inputs.stranger_slots.eviction_candidate.as_ref() {
        Some(stranger) if request.inputs.trust_level != TrustLevel::Stranger => stranger,
        _ => return Err(room_full("the room is full")),
    };
    let cause = Cause {
        reason: Some("The room is full, and members have priority.".to_owned()),
        ..Cause::with_code(status::KICKED)
    };
    leave::remove(request, stranger, &cause);
    Ok(())
}

/// Checks that giving the sender's session this presence stays within the strangers' slot quota.
pub(super) fn check_quota(request: &RoomRequest<'_>, presence: &Children) -> Result<(), StanzaError> {
    let sessions = request.room.occupants.by_session(request.sender).into_iter();
    let mut sessions = sessions.flat_map(|occupant| &occupant.sessions);
    let current_session = sessions.find(|session| session.jid == *request.sender);
    let current_slots = current_session.map_or(0, |session| slots_for(&session.jid, &session.presence));
    let additional = slots_for(request.sender, presence).saturating_sub(current_slots);
    let capacity = capacity(request.room, &request.inputs.settings);
    let strangers = &request.inputs.stranger_slots;
    let quota = capacity - capacity / 4;
    let free = quota.saturating_sub(strangers.used);
    if request.inputs.trust_level != TrustLevel::Stranger
        || additional == 0
        || strangers.used_by_domain + additional <= free
    {
        return Ok(());
    }

    OCCUPANT_SLOTS.count_rejection();
    // Record an abuse signal against the domain only if it would be over quota even with no other strangers in the
    // room. A domain must leave as many slots free as it uses, so its usage counts twice.
    if 2 * strangers.used_by_domain + additional > quota {
        let _ = request.inputs.exceeded_limit.set(&OCCUPANT_SLOTS);
    }
    Err(room_full(
        "the room cannot admit more users from your server; ask a room owner to make you a member",
    ))
}

fn capacity(room: &RoomState, settings: &Settings) -> usize {
    let max = room
        .config
        .max_occupants
        .unwrap_or(u32::MAX)
        .min(settings.max_occupants);
    usize::try_from(max).unwrap_or(usize::MAX)
}

fn slots_for(session: &Jid, presence: &Children) -> usize {
    let bytes: usize = presence.iter().map(|child| child.bytes().len()).sum();
    1 + (session.as_str().len() + bytes) / SLOT_BYTES
}

fn room_full(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::ServiceUnavailable, text).with_type(ErrorType::Wait)
}
