//! Private messages between two occupants (XEP-0045 §7.5).

use protocol::{
    Condition, ErrorType, MessageType, Stanza, StanzaError,
    xep::muc::{Role, user_element},
};

use crate::{
    notification::{occupant_id, strip},
    rights::Right,
    room_request::RoomRequest,
};

/// Sends the sender's message to all sessions of the occupant with this nickname.
pub(super) fn send(request: &mut RoomRequest<'_>, nick: &str) -> Result<(), StanzaError> {
    let sender = request.occupant()?;
    let recipient = request.room.occupants.named(nick).cloned();
    let recipient = recipient
        .ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "nobody in this room has this nickname"))?;
    let may_visitor = request.room.config.visitors_may_write_to.includes(recipient.role);
    if !request.may(Right::WritePrivately) || (sender.role == Role::Visitor && !may_visitor) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you may not send this occupant private messages",
        ));
    }
    // The sender does not learn of it.
    if request.facts.is_blocked {
        return Ok(());
    }
    let mut message = Stanza {
        to: None,
        from: Some(sender.address.clone()),
        ..request.stanza.clone()
    };
    strip(&mut message.children);
    let message = message.child(&user_element(None, &[])).child(&occupant_id(&sender.id));
    request.pass_on(recipient.jids(), message);
    Ok(())
}

/// Tells the occupant with this nickname that the sender's policy for strangers or quota has refused a private message.
/// The room writes the error itself: a client could forge one to get a text through.
pub(super) fn return_refusal(request: &mut RoomRequest<'_>, nick: &str) {
    let occupants = &request.room.occupants;
    let (Some(refuser), Some(writer)) = (occupants.of(request.sender).cloned(), occupants.named(nick).cloned()) else {
        return;
    };
    let privileges = request.room.privileges(&writer.shown().jid);
    // The message is refused once for each session. One error is enough.
    if refuser.shown().jid != *request.sender || !privileges.may(Right::WritePrivately, &request.room.config) {
        return;
    }
    let text = "this occupant takes private messages only from those to whom they have written first";
    let error = match StanzaError::of(request.stanza).is_some_and(|error| router::is_over_quota(&error)) {
        true => router::over_quota(),
        false => StanzaError::with_text(Condition::PolicyViolation, text).of_type(ErrorType::Cancel),
    };
    let mut answer = Stanza::message(MessageType::Error).from(refuser.address.clone());
    answer.id.clone_from(&request.stanza.id);
    request.tell_occupant(&writer, answer.child(&error.to_element()));
}
