//! Private messages between two occupants (XEP-0045 §7.5).

use protocol::{
    Condition, ErrorType, MessageType, Stanza, StanzaError,
    xep::muc::{Role, user_element},
};

use crate::{
    notification::{occupant_id, strip_reserved},
    permissions::Permission,
    room_request::RoomRequest,
};

/// Forwards the sender's message to every session of the occupant named `nick`.
pub(super) fn send(request: &mut RoomRequest<'_>, nick: &str) -> Result<(), StanzaError> {
    let sender = request.occupant()?;
    let recipient = request.room.occupants.by_nick(nick).cloned();
    let recipient =
        recipient.ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "no occupant has this nickname"))?;
    let accepts_visitors = request.room.config.visitor_private_messages_to.includes(recipient.role);
    if !request.may(Permission::SendPrivateMessages) || (sender.role == Role::Visitor && !accepts_visitors) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you may not send private messages to this occupant",
        ));
    }
    // Drop the message silently so that the sender cannot detect the block.
    if request.inputs.is_blocked {
        return Ok(());
    }

    let mut message = Stanza {
        to: None,
        from: Some(sender.occupant_jid.clone()),
        ..request.stanza.clone()
    };
    strip_reserved(&mut message.children);
    let message = message.child(&user_element(None, &[])).child(&occupant_id(&sender.id));
    request.forward(recipient.jids(), message);
    Ok(())
}

/// Handles the bounce of a private message by notifying its author, the occupant named `nick`. The sender of this
/// request is the intended recipient, who does not accept messages from strangers or has exceeded a quota.
///
/// The room builds a new error instead of forwarding the original, which a client could forge to smuggle text through.
pub(super) fn forward_rejection(request: &mut RoomRequest<'_>, nick: &str) {
    let occupants = &request.room.occupants;
    let (Some(recipient), Some(author)) = (
        occupants.by_session(request.sender).cloned(),
        occupants.by_nick(nick).cloned(),
    ) else {
        return;
    };
    let privileges = request.room.privileges(&author.primary_session().jid);
    // Each of the recipient's sessions bounces the message, but one error is enough.
    if recipient.primary_session().jid != *request.sender
        || !privileges.may(Permission::SendPrivateMessages, &request.room.config)
    {
        return;
    }

    let text = "this occupant only accepts private messages from users they have messaged first";
    let error = match StanzaError::from_stanza(request.stanza).is_some_and(|error| router::is_over_quota(&error)) {
        true => router::over_quota_error(),
        false => StanzaError::with_text(Condition::PolicyViolation, text).with_type(ErrorType::Cancel),
    };
    let error = error.generated_by(request.room.jid.clone());
    let mut response = Stanza::message(MessageType::Error).from(recipient.occupant_jid.clone());
    response.id.clone_from(&request.stanza.id);
    request.send_to_occupant(&author, response.child(&error.to_element()));
}
