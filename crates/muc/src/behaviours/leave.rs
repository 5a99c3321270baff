//! Leaving a room, voluntarily or not (XEP-0045 §7.14).

use protocol::{
    Children, Jid, PresenceType, Stanza,
    xep::muc::{Affiliation, Item, Role, user_element},
};

use super::{destruction, enter};
use crate::{
    act::Act,
    notice::{Cause, status},
    occupants::Occupant,
};

/// Longest presence of somebody who leaves whose content the others get, in bytes. No rate limits leaving.
const LAST_WORDS_BYTES_MAX: usize = 1024;

/// The sender's device leaves. If the creator's last device leaves a room that is not open yet, the room is destroyed
/// (§10.1.3).
pub(super) fn leave(act: &mut Act<'_>) {
    let has_others = act
        .room
        .occupants
        .devices()
        .any(|(_, device)| device.jid != *act.sender);
    if act.room.is_locked && !has_others && !act.room.occupants.is_empty() {
        return destruction::abandon(act);
    }
    let (sender, mut presence) = (act.sender, enter::presence(act, act.privileges()));
    if presence.iter().map(|child| child.bytes().len()).sum::<usize>() > LAST_WORDS_BYTES_MAX {
        presence.clear();
    }
    remove_device(act, sender, &presence, &Cause::default());
}

/// Removes a device from the room. The occupant stays as long as there is another one.
pub(crate) fn remove_device(act: &mut Act<'_>, jid: &Jid, presence: &Children, cause: &Cause) {
    let Some(occupant) = act.room.occupants.of(jid).cloned() else {
        return;
    };
    let (mut leaving, staying): (Vec<_>, Vec<_>) =
        occupant.devices.iter().cloned().partition(|device| device.jid == *jid);
    leaving
        .iter_mut()
        .for_each(|device| device.presence.clone_from(presence));
    let left = Occupant {
        devices: leaving,
        ..Occupant::clone(&occupant)
    };
    if staying.is_empty() {
        act.remove(&occupant);
        act.tell_self(&left, PresenceType::Unavailable, cause, &[]);
        return act.tell_others(&left, PresenceType::Unavailable, cause);
    }
    act.tell_self(&left, PresenceType::Unavailable, cause, &[]);
    let rest = act.put(Occupant {
        devices: staying,
        ..Occupant::clone(&occupant)
    });
    act.tell_others(&rest, PresenceType::Available, &Cause::default());
}

/// Removes an occupant with all devices.
pub(super) fn remove(act: &mut Act<'_>, occupant: &Occupant, cause: &Cause) {
    let mut left = occupant.clone();
    left.devices
        .iter_mut()
        .for_each(|device| device.presence = Children::new());
    act.remove(occupant);
    act.tell_self(&left, PresenceType::Unavailable, cause, &[]);
    act.tell_others(&left, PresenceType::Unavailable, cause);
}

/// §7.2.18: tells a client that it is no longer in the room, which it does not know yet.
pub(super) fn remove_stranger(act: &mut Act<'_>) {
    let item = Item {
        affiliation: Some(Affiliation::None),
        role: Some(Role::None),
        ..Item::default()
    };
    let codes = [status::SELF, status::KICKED, status::TECHNICAL_PROBLEM];
    let address = act.stanza.to.clone().unwrap_or_else(|| act.room.address.clone());
    let mut presence = Stanza::presence(PresenceType::Unavailable)
        .from(address)
        .child(&user_element(Some(&item), &codes));
    presence.id.clone_from(&act.stanza.id);
    act.tell(act.sender, presence);
}
