//! Lets clients of an Openfire-compatible host join rooms without the MUC `<x/>` element.
//!
//! XEP-0045 §7.2.18 answers such a presence with a kick, because it usually comes from a client that does not know that
//! it has left the room. Openfire treats it as a join.

use std::sync::Arc;

use protocol::{Kind, PresenceType, ns};
use router::{JoinState, Router, RoutingState, Verdict};

/// Adds the element to presence for a local room that the session has not joined.
pub(super) fn mark<'a>(router: &'a Arc<Router>, flow: &'a mut RoutingState<'_>) -> Verdict<'a> {
    let (Kind::Presence(PresenceType::Available), Some(to), Some(session)) =
        (flow.stanza.kind, &flow.stanza.to, flow.sender_session)
    else {
        return Verdict::Continue;
    };
    let is_for_occupant = to.local().is_some() && !to.is_bare() && router.trust_policy().is_relay(to);
    if !is_for_occupant || !router.hosts().is_openfire_compatible(to.domain()) || flow.stanza.has("x", ns::MUC) {
        return Verdict::Continue;
    }

    let has_joined = session
        .joined_rooms()
        .iter()
        .any(|room| room.occupant.bare_str() == to.bare_str() && room.standing != JoinState::Dropped);
    if !has_joined {
        muc::mark_as_join(&mut flow.stanza);
    }
    Verdict::Continue
}
