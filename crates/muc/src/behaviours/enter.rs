//! Entering a room (XEP-0045 §7.2).

use std::sync::Arc;

use protocol::{Children, PresenceType, StanzaError, ns};

use super::{admission, availability, avatar, history, nicknames, password, places, subject};
use crate::{
    act::Act,
    notice::{Announcement, Cause, status, strip},
    occupants::{Device, Occupant},
    request::Join,
    rights::{Privileges, Right},
};

/// Lets the sender enter, with one more device if the user is in the room already.
pub(super) fn enter(act: &mut Act<'_>, join: &Join) -> Result<(), StanzaError> {
    if let Some(present) = act.room.occupants.of(act.sender).cloned() {
        return synchronize(act, &present, join);
    }
    admission::check(act)?;
    password::check(act, join)?;
    password::protect_new_room(act, join)?;
    places::take(act)?;
    let (nick, is_assigned) = nicknames::choose(act, &join.nick)?;
    let mut occupant = match act.room.occupants.named(nick.as_str()) {
        Some(present) => Occupant::clone(present),
        None => Occupant {
            address: nicknames::address(act.room, &nick)?,
            nick,
            user: act.sender.to_bare(),
            id: act.occupant_id(act.sender),
            role: act.room.default_role(act.privileges().affiliation),
            version: 0,
            devices: Vec::new(),
        },
    };
    let presence = presence(act, act.room.privileges_of(&occupant));
    places::check_share(act, &presence)?;
    occupant.devices.push(Device {
        jid: act.sender.clone(),
        node: act.facts.node,
        presence,
    });
    let occupant = act.put(occupant);
    act.tell_others(&occupant, PresenceType::Available, &Cause::default());
    welcome(act, &occupant, join, is_assigned);
    Ok(())
}

/// §7.2.1: a client that enters although it is in the room has lost its synchronization. It gets everything again.
fn synchronize(act: &mut Act<'_>, present: &Arc<Occupant>, join: &Join) -> Result<(), StanzaError> {
    let presence = presence(act, act.privileges());
    places::check_share(act, &presence)?;
    let demanded = nicknames::demanded(act.room, act.sender).cloned();
    let nick = demanded.as_ref().unwrap_or(&join.nick);
    let is_known = |device: &Device| device.jid == *act.sender && device.presence == presence;
    if present.nick != *nick {
        nicknames::change(act, present, nick, presence)?;
    } else if !present.devices.iter().any(is_known) {
        availability::show(act, present, presence);
    }
    let occupant = act.occupant()?;
    welcome(act, &occupant, join, *nick != join.nick);
    Ok(())
}

/// Payloads of the stanza that the others may see in the presence of somebody in this position.
pub(super) fn presence(act: &Act<'_>, privileges: Privileges) -> Children {
    let mut children = act.stanza.children.clone();
    strip(&mut children);
    if !privileges.may(Right::ShowStatus, &act.room.config) {
        children.retain(|child| !child.is("status", ns::CLIENT));
    }
    children
}

/// §7.1: presence of the others, then that of the new occupant, old messages, and the subject.
fn welcome(act: &mut Act<'_>, occupant: &Arc<Occupant>, join: &Join, is_assigned: bool) {
    let cause = Cause::default();
    let others = act.room.occupants.iter().filter(|other| other.nick != occupant.nick);
    let roster = others.filter_map(|other| {
        let announcement = Announcement {
            occupant: other,
            kind: PresenceType::Available,
            cause: &cause,
        };
        announcement.to_one(act.room, occupant, act.sender)
    });
    act.output.notices.extend(roster);
    // An archive is no public log (§7.2.12), of which clients would have to warn with status 170.
    let codes = [
        (act.room.config.is_non_anonymous(), status::NON_ANONYMOUS),
        (act.facts.is_new_room, status::CREATED),
        (is_assigned, status::NICKNAME_ASSIGNED),
    ];
    let codes = codes.into_iter().filter_map(|(applies, code)| applies.then_some(code));
    act.tell_self(occupant, PresenceType::Available, &cause, &codes.collect::<Vec<_>>());
    avatar::send(act);
    history::send(act, join.history);
    subject::send(act);
}
