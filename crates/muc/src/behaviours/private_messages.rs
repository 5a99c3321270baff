//! Private messages between two occupants (XEP-0045 §7.5).

use protocol::{
    Condition, Stanza, StanzaError,
    xep::muc::{Role, user_element},
};

use crate::{
    act::Act,
    notice::{occupant_id, strip},
    rights::Right,
};

/// Sends the sender's message to all devices of the occupant with this nickname.
pub(super) fn send(act: &mut Act<'_>, nick: &str) -> Result<(), StanzaError> {
    let sender = act.occupant()?;
    let recipient = act.room.occupants.named(nick).cloned();
    let recipient = recipient
        .ok_or_else(|| StanzaError::with_text(Condition::ItemNotFound, "nobody in this room has this nickname"))?;
    let may_visitor = act.room.config.visitors_may_write_to.includes(recipient.role);
    if !act.may(Right::WritePrivately) || (sender.role == Role::Visitor && !may_visitor) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "you may not send this occupant private messages",
        ));
    }
    // The sender does not learn of it.
    if act.facts.is_blocked {
        return Ok(());
    }
    let mut message = Stanza {
        to: None,
        from: Some(sender.address.clone()),
        ..act.stanza.clone()
    };
    strip(&mut message.children);
    let message = message.child(&user_element(None, &[])).child(&occupant_id(&sender.id));
    act.pass_on(recipient.jids(), message);
    Ok(())
}
