//! Messages to everybody in the room (XEP-0045 §7.4).

use std::sync::Arc;

use protocol::{Child, Condition, Kind, Stanza, StanzaError, xep::retraction::is_retraction};

use super::{admission, slow_mode};
use crate::{
    act::Act,
    logged::{Logged, is_kept},
    notice::{Notice, occupant_id, strip},
    occupants::Occupant,
    rights::Right,
};

/// Sends the sender's message to everybody. `retractions` replace those in the message: see [`send_to_all`].
pub(super) fn speak(act: &mut Act<'_>, retractions: &[Child]) -> Result<(), StanzaError> {
    let occupant = act.occupant()?;
    if !act.may(Right::Speak) {
        return Err(StanzaError::with_text(
            Condition::Forbidden,
            "visitors may not speak in this room",
        ));
    }
    slow_mode::check(act)?;
    admission::open(act);
    send_to_all(act, &occupant, retractions);
    Ok(())
}

/// Sends the message in the name of an occupant, without further checks. `retractions` are those whose author the room
/// has checked. Others are removed.
pub(super) fn send_to_all(act: &mut Act<'_>, occupant: &Occupant, retractions: &[Child]) {
    let mut stanza = Stanza {
        to: None,
        from: Some(occupant.address.clone()),
        ..act.stanza.clone()
    };
    stanza.children.retain(|child| !is_retraction(child));
    stanza.children.extend(retractions.iter().cloned());
    strip(&mut stanza.children);
    publish(act, stanza.child(&occupant_id(&occupant.id)));
}

/// Sends a message to everybody. Stores it if [`is_kept`] says so.
pub(super) fn publish(act: &mut Act<'_>, stanza: Stanza) {
    let is_message = matches!(act.stanza.kind, Kind::Message(_));
    let origin = act.facts.origin.filter(|_| is_message);
    act.output.public = origin;
    if !is_kept(&stanza) {
        return act.output.notices.push(Notice::to_everybody(stanza));
    }
    let message = Arc::new(Logged {
        id: act.now,
        stanza,
        sender: act.sender.clone(),
        origin,
    });
    let stanza = message.live(&act.room.address);
    act.output.notices.push(Notice::to_everybody(stanza));
    act.room.remember(message.clone());
    act.output.message = Some(message);
}
