//! Groupchat messages (XEP-0045 §7.4).

use std::sync::Arc;

use protocol::{Child, Condition, Jid, Kind, Stanza, StanzaError, xep::retraction::is_retraction};

use super::{admission, slow_mode};
use crate::{
    logged::{Logged, is_kept},
    notification::{Notification, occupant_id, strip},
    occupants::Occupant,
    rights::Right,
    room_request::RoomRequest,
};

/// Checks voice and slow mode, then broadcasts the sender's message. See [`send_to_all`] for `retractions`.
pub(super) fn speak(request: &mut RoomRequest<'_>, retractions: &[Child]) -> Result<(), StanzaError> {
    let occupant = request.occupant()?;
    if !request.may(Right::Speak) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "visitors may not speak in this room",
        ));
    }
    slow_mode::check(request)?;
    admission::open(request);
    send_to_all(request, &occupant, retractions);
    Ok(())
}

/// Broadcasts the message from `occupant` without further checks.
///
/// Any retraction elements in the message are replaced by `retractions`, whose authorship the caller has verified.
pub(super) fn send_to_all(request: &mut RoomRequest<'_>, occupant: &Occupant, retractions: &[Child]) {
    send_from(request, occupant.address.clone(), &occupant.id, retractions);
}

/// Broadcasts the message like [`send_to_all`], but from an explicit occupant JID and occupant ID.
pub(super) fn send_from(request: &mut RoomRequest<'_>, address: Jid, id: &str, retractions: &[Child]) {
    let mut stanza = Stanza {
        to: None,
        from: Some(address),
        ..request.stanza.clone()
    };
    stanza.children.retain(|child| !is_retraction(child));
    stanza.children.extend(retractions.iter().cloned());
    strip(&mut stanza.children);
    publish(request, stanza.child(&occupant_id(id)));
}

/// Broadcasts `stanza`, and adds it to the room's log if it satisfies [`is_kept`].
pub(super) fn publish(request: &mut RoomRequest<'_>, stanza: Stanza) {
    let is_message = matches!(request.stanza.kind, Kind::Message(_));
    let origin = if is_message { request.facts.origin } else { None };
    request.output.public = origin;
    let logged = |stanza| Logged {
        id: request.now,
        stanza,
        sender: request.sender.clone(),
        origin,
    };
    if !is_kept(&stanza) {
        request.output.unstored = router::is_news(&stanza).then(|| Box::new(logged(stanza.clone())));
        return request.output.notifications.push(Notification::to_everybody(stanza));
    }

    let message = Arc::new(logged(stanza));
    let stanza = message.live(&request.room.address);
    request.output.notifications.push(Notification::to_everybody(stanza));
    request.room.remember(message.clone());
    request.output.message = Some(message);
}
