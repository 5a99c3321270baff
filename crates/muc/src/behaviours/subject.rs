//! The subject of a room (XEP-0045 §7.2.15, §8.1).

use protocol::{Condition, Element, MessageType, Stanza, StanzaError, ns, xep::stanza_id};

use super::messages;
use crate::{act::Act, rights::Right};

/// Maximum size of the message that sets a subject, in bytes. The room keeps it in memory.
const MESSAGE_BYTES_MAX: usize = 16 * 1024;

/// Changes the subject. Everybody gets the message that does it.
pub(super) fn change(act: &mut Act<'_>) -> Result<(), StanzaError> {
    let occupant = act.occupant()?;
    if !act.may(Right::ChangeSubject) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you may not change the subject of this room",
        ));
    }
    if act.stanza.size() > MESSAGE_BYTES_MAX {
        let text = format!("a subject may have at most {} KiB", MESSAGE_BYTES_MAX / 1024);
        return Err(StanzaError::with_text(Condition::NotAcceptable, text));
    }
    messages::send_to_all(act, &occupant, &[]);
    Ok(())
}

/// Sends the subject to the sender, who has just entered. A room without one sends an empty subject.
pub(super) fn send(act: &mut Act<'_>) {
    let message = match &act.room.subject {
        // Without its IDs: a client would drop it as a repetition, or take it for the end of the archive.
        Some(subject) => {
            let mut message = subject.old(&act.room.address);
            stanza_id::strip(&mut message, &act.room.address);
            Stanza { id: None, ..message }
        }
        None => Stanza::message(MessageType::Groupchat)
            .from(act.room.address.clone())
            .child(&Element::new("subject", ns::CLIENT)),
    };
    act.tell(act.sender, message);
}
