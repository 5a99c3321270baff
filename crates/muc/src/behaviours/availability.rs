//! Presence of people who are in the room (XEP-0045 §7.7).

use std::sync::Arc;

use protocol::{Children, PresenceType, StanzaError};

use super::{enter, leave, nicknames, places};
use crate::{act::Act, nickname::Nickname, notice::Cause, occupants::Occupant};

/// Changes the availability of the sender, or the nickname, or both.
pub(super) fn update(act: &mut Act<'_>, nick: &Nickname) -> Result<(), StanzaError> {
    let Some(occupant) = act.room.occupants.of(act.sender).cloned() else {
        leave::remove_stranger(act);
        return Ok(());
    };
    let presence = enter::presence(act, act.privileges());
    places::check_share(act, &presence)?;
    if occupant.nick != *nick {
        return nicknames::change(act, &occupant, nick, presence);
    }
    let updated = show(act, &occupant, presence);
    act.tell_self(&updated, PresenceType::Available, &Cause::default(), &[]);
    Ok(())
}

/// Gives the sender's device another presence, and shows it to the others.
pub(super) fn show(act: &mut Act<'_>, occupant: &Occupant, presence: Children) -> Arc<Occupant> {
    let mut updated = occupant.clone();
    let position = updated.devices.iter().position(|device| device.jid == *act.sender);
    let mut device = updated
        .devices
        .remove(position.expect("the occupant was found by this device"));
    device.presence = presence;
    updated.devices.push(device);
    let updated = act.put(updated);
    act.tell_others(&updated, PresenceType::Available, &Cause::default());
    updated
}
