//! Groupchat messages (XEP-0045 §7.4).

use std::sync::Arc;

use protocol::{Child, Condition, Jid, Kind, Stanza, StanzaError, xep::retraction::is_retraction};

use super::{admission, retraction, slow_mode};
use crate::{
    message_log::{LoggedMessage, RequestId, should_log},
    notification::{Notification, occupant_id, strip_reserved},
    occupants::Occupant,
    permissions::Permission,
    room_request::RoomRequest,
};

/// Checks voice and slow mode, then broadcasts the sender's message. See [`send_to_all`] for `retractions`.
pub(super) fn send_groupchat(request: &mut RoomRequest<'_>, retractions: &[Child]) -> Result<(), StanzaError> {
    let occupant = request.occupant()?;
    if !request.may(Permission::Speak) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "visitors may not speak in this room",
        ));
    }
    retraction::check_correction(request)?;
    slow_mode::check(request)?;
    admission::unlock(request);
    send_to_all(request, &occupant, retractions);
    Ok(())
}

/// Broadcasts the message from `occupant` without further checks.
///
/// Any retraction elements in the message are replaced by `retractions`, whose authorship the caller has verified.
pub(super) fn send_to_all(request: &mut RoomRequest<'_>, occupant: &Occupant, retractions: &[Child]) {
    send_from(request, occupant.occupant_jid.clone(), &occupant.id, retractions);
}

/// Broadcasts the message like [`send_to_all`], but from an explicit occupant JID and occupant ID.
pub(super) fn send_from(request: &mut RoomRequest<'_>, jid: Jid, id: &str, retractions: &[Child]) {
    let mut stanza = Stanza {
        to: None,
        from: Some(jid),
        ..request.stanza.clone()
    };
    stanza.children.retain(|child| !is_retraction(child));
    stanza.children.extend(retractions.iter().cloned());
    strip_reserved(&mut stanza.children);
    publish(request, stanza.child(&occupant_id(id)));
}

/// Broadcasts `stanza`, and adds it to the room's message log if it satisfies [`should_log`]. A message that is not
/// logged may still produce an event for integrations.
pub(super) fn publish(request: &mut RoomRequest<'_>, stanza: Stanza) {
    let is_message = matches!(request.stanza.kind, Kind::Message(_));
    let request_id = if is_message { request.inputs.request_id } else { None };
    request.output.broadcast_request_id = request_id;
    let to_logged_message = |stanza| LoggedMessage {
        id: request.sequence,
        stanza,
        sender: request.sender.clone(),
        request_id: Some(request_id.unwrap_or_else(|| RequestId::generated(request.sequence))),
    };
    if !should_log(&stanza) {
        request.output.ephemeral_message =
            router::warrants_event(&stanza).then(|| Box::new(to_logged_message(stanza.clone())));
        return request.output.notifications.push(Notification::broadcast(stanza));
    }

    let message = Arc::new(to_logged_message(stanza));
    let stanza = message.to_live(&request.room.jid);
    request.output.notifications.push(Notification::broadcast(stanza));
    request.room.add_message(message.clone());
    request.output.message = Some(message);
}
