//! Places in a room (XEP-0045 §7.2.9), and the part of them that strangers may take.
//!
//! Strangers together have three quarters of the places. One domain may have as many as it leaves free, so a few
//! hostile domains cannot keep the others out. Each session of a stranger takes a place, and a long presence takes
//! several: everybody who enters gets it.

use std::{collections::BTreeMap, sync::Arc};

use base::limits::{Bound, Limit, Unit};
use protocol::{Children, Condition, ErrorType, Jid, StanzaError};
use router::Context;

use super::leave;
use crate::{
    notification::{Cause, status},
    occupants::Occupant,
    rights::Right,
    room_request::RoomRequest,
    settings::Settings,
    standing::Standing,
    state::RoomState,
};

/// Maximum number of sessions with which one user is in a room. Other servers may let their users have any number.
const SESSIONS_MAX: usize = 100;
/// Size of the address and the presence of a session for which it needs another place, in bytes.
const PLACE_BYTES: usize = 1024;

pub(crate) const PLACES: Limit = Limit {
    name: "muc_places",
    subject: "Occupants of a room",
    unit: Unit::Count,
    bounds: &[
        ("room", Bound::Property("muc.max_occupants")),
        ("devices of a user", Bound::Fixed(SESSIONS_MAX)),
    ],
    excess: "Entering is refused. Strangers have three quarters of the places, and one remote domain as many as it \
             leaves free. In a full room, members and local users take the places of strangers.",
};

/// The strangers in a room, as far as a request needs them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Strangers {
    /// Places of all of them.
    places: usize,
    /// Places of those at the sender's domain.
    places_of_domain: usize,
    /// An occupant of the domain that has the most, unless no domain has more than one.
    displaceable: Option<Arc<Occupant>>,
}

impl Strangers {
    /// Counts them for a presence of this sender, unless that needs no count.
    pub(crate) fn count(cx: &Context, room: &RoomState, settings: &Settings, sender: &Jid, standing: Standing) -> Self {
        let is_full_for_sender =
            room.occupants.len() >= capacity(room, settings) && room.occupants.of(sender).is_none();
        if standing != Standing::Stranger && !is_full_for_sender {
            return Self::default();
        }
        let mut domains: BTreeMap<&str, Vec<&Arc<Occupant>>> = BTreeMap::new();
        for occupant in room.occupants.iter() {
            if Standing::of(cx, room, &occupant.shown().jid) == Standing::Stranger {
                domains
                    .entry(cx.trust_policy().origin(&occupant.user))
                    .or_default()
                    .push(occupant);
            }
        }
        let places = |occupants: &Vec<&Arc<Occupant>>| -> usize {
            let sessions = occupants.iter().flat_map(|occupant| &occupant.sessions);
            sessions
                .map(|session| places_for(&session.jid, &session.presence))
                .sum()
        };
        let largest = domains.values().max_by_key(|occupants| occupants.len());
        let candidates = largest.filter(|occupants| occupants.len() > 1).into_iter().flatten();
        Self {
            places: domains.values().map(places).sum(),
            places_of_domain: domains.get(cx.trust_policy().origin(sender)).map_or(0, places),
            displaceable: candidates.max_by_key(|occupant| occupant.version).copied().cloned(),
        }
    }
}

/// Finds a place for a further session of the sender. Administrators may enter a full room.
pub(super) fn take(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    let own = request.room.occupants.of_user(request.sender);
    if own.iter().map(|occupant| occupant.sessions.len()).sum::<usize>() >= SESSIONS_MAX {
        return Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "you are in this room with too many devices",
        ));
    }
    let is_full = request.room.occupants.len() >= capacity(request.room, &request.facts.settings);
    if !is_full || request.may(Right::EnterFullRoom) || !own.is_empty() {
        return Ok(());
    }
    let displaceable = request.facts.strangers.displaceable.as_ref();
    let Some(stranger) = displaceable.filter(|_| request.facts.standing != Standing::Stranger) else {
        return Err(full("the room is full"));
    };
    let cause = Cause {
        reason: Some("The room is full, and its members come first.".to_owned()),
        ..Cause::code(status::KICKED)
    };
    leave::remove(request, stranger, &cause);
    Ok(())
}

/// Checks that the sender's session may have this presence within the part of the strangers.
pub(super) fn check_share(request: &RoomRequest<'_>, presence: &Children) -> Result<(), StanzaError> {
    let sessions = request.room.occupants.of(request.sender).into_iter();
    let mut sessions = sessions.flat_map(|occupant| &occupant.sessions);
    let present = sessions.find(|session| session.jid == *request.sender);
    let taken = present.map_or(0, |session| places_for(&session.jid, &session.presence));
    let more = places_for(request.sender, presence).saturating_sub(taken);
    let (capacity, strangers) = (
        capacity(request.room, &request.facts.settings),
        &request.facts.strangers,
    );
    let part = capacity - capacity / 4;
    let free = part.saturating_sub(strangers.places);
    if request.facts.standing != Standing::Stranger || more == 0 || strangers.places_of_domain + more <= free {
        return Ok(());
    }
    PLACES.count_refusal();
    // The domain is to blame only if it would be refused without any other strangers, too.
    if 2 * strangers.places_of_domain + more > part {
        let _ = request.facts.exceeded.set(&PLACES);
    }
    Err(full(
        "the room has no more places for your server; ask an owner of the room to make you a member",
    ))
}

fn capacity(room: &RoomState, settings: &Settings) -> usize {
    let max = room.config.occupants_max.unwrap_or(u32::MAX).min(settings.occupants);
    usize::try_from(max).unwrap_or(usize::MAX)
}

fn places_for(session: &Jid, presence: &Children) -> usize {
    let bytes: usize = presence.iter().map(|child| child.bytes().len()).sum();
    1 + (session.as_str().len() + bytes) / PLACE_BYTES
}

fn full(text: &'static str) -> StanzaError {
    StanzaError::with_text(Condition::ServiceUnavailable, text).of_type(ErrorType::Wait)
}
