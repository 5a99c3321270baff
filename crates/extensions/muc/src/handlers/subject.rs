//! The room subject (XEP-0045 §7.2.15, §8.1).

use std::sync::Arc;

use protocol::{Child, Condition, Element, Jid, MessageType, Stanza, StanzaError, ns, xep::stanza_id};

use super::messages;
use crate::{message_log::LoggedMessage, permissions::Permission, room_request::RoomRequest};

/// Maximum size of a subject change message, which the room keeps in memory.
const MAX_MESSAGE_BYTES: usize = 16 * 1024;

/// Changes the subject by broadcasting the sender's message.
pub(super) fn change(request: &mut RoomRequest<'_>) -> Result<(), StanzaError> {
    let occupant = request.occupant()?;
    if !request.may(Permission::ChangeSubject) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you may not change the subject of this room",
        ));
    }
    if request.stanza.size() > MAX_MESSAGE_BYTES {
        let text = format!("the subject must not exceed {} KiB", MAX_MESSAGE_BYTES / 1024);
        return Err(StanzaError::with_text(Condition::NotAcceptable, text));
    }
    messages::send_to_all(request, &occupant, &[]);
    Ok(())
}

/// Sets the subject on behalf of a server administrator, who is not an occupant.
pub(super) fn set(request: &mut RoomRequest<'_>, text: &str) {
    let message = Stanza::message(MessageType::Groupchat).from(request.room.jid.clone());
    messages::publish(request, message.child(&Element::new("subject", ns::CLIENT).text(text)));
}

/// Clears the subject if it was set by `retracted`, and announces the change once the retraction is committed.
pub(super) fn clear_if_set_by(request: &mut RoomRequest<'_>, retracted: &LoggedMessage) {
    let Some(current) = &request.room.subject else { return };
    let text = |message: &LoggedMessage| message.stanza.find("subject", ns::CLIENT).map(Child::text);
    // An imported subject does not have the ID of the archived message that set it.
    let is_imported = retracted.request_id.is_none();
    let is_current = retracted.id == current.id || (is_imported && text(retracted) == text(current));
    if !is_current {
        return;
    }

    // Keep the ID, or an earlier subject from the history would take precedence when the room is loaded.
    let cleared = LoggedMessage {
        id: current.id,
        stanza: empty(&request.room.jid),
        sender: request.room.jid.clone(),
        request_id: None,
    };
    request.output.follow_ups.push(cleared.stanza.clone());
    request.room.subject = Some(Arc::new(cleared));
}

/// Sends the subject to an occupant who has just joined, or an empty `<subject/>` if none is set.
pub(super) fn send(request: &mut RoomRequest<'_>) {
    let message = match &request.room.subject {
        // Strip the IDs, or clients would drop the message as a duplicate or mistake it for the end of the archive.
        Some(subject) => {
            let mut message = subject.to_delayed(&request.room.jid, &request.inputs.clock);
            stanza_id::strip(&mut message, &request.room.jid);
            Stanza { id: None, ..message }
        }
        None => empty(&request.room.jid),
    };
    request.send_to(request.sender, message);
}

fn empty(room: &Jid) -> Stanza {
    Stanza::message(MessageType::Groupchat)
        .from(room.clone())
        .child(&Element::new("subject", ns::CLIENT))
}
