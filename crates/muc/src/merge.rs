//! Puts a room together from the records of its nodes, and finds what people have missed.

use std::{collections::BTreeSet, sync::Arc};

use protocol::{
    Jid, PresenceType, Stanza,
    xep::muc::{Affiliation, Item, Role, user_element},
};
use storage::LogId;

use crate::{
    act::occupant_id,
    nickname::Nickname,
    notice::{Announcement, Cause, Notice, Recipients, status},
    occupants::{Device, Occupant},
    record::Record,
    state::RoomState,
    wire::DeviceRecord,
};

/// Adds the people of a node. Those who may not be in the room any more, or whose nickname somebody else has, are left
/// out.
pub(crate) fn add_people(state: &mut RoomState, node: u64, record: &Record, key: &[u8]) {
    for device in record.devices.values() {
        add_device(state, node, device, key);
    }
}

/// Adds one device, as [`add_people`] does.
pub(crate) fn add_device(state: &mut RoomState, node: u64, device: &DeviceRecord, key: &[u8]) {
    if let Some(occupant) = adopted(state, node, device, key) {
        Arc::make_mut(&mut state.occupants).put(occupant);
    }
}

fn adopted(state: &RoomState, node: u64, device: &DeviceRecord, key: &[u8]) -> Option<Occupant> {
    let affiliation = state.affiliations.of(&device.jid);
    let may_stay = match state.config.is_members_only {
        true => affiliation >= Affiliation::Member,
        false => affiliation > Affiliation::Outcast,
    };
    let nick = Nickname::new(&device.nick);
    if !may_stay || state.occupants.of(&device.jid).is_some() || state.occupants.is_taken(&nick, &device.jid) {
        return None;
    }
    let (role, version) = role_and_version(state, device, affiliation)?;
    let mut occupant = match state.occupants.named(&device.nick) {
        Some(present) => Occupant::clone(present),
        None => Occupant {
            address: state.address.with_resource(&device.nick).ok()?,
            nick,
            user: device.jid.to_bare(),
            id: occupant_id(key, &state.address, &device.jid),
            role,
            version,
            devices: Vec::new(),
        },
    };
    // The node of another device may know less.
    if version > occupant.version {
        (occupant.role, occupant.version) = (role, version);
    }
    occupant.devices.push(Device {
        jid: device.jid.clone(),
        node,
        presence: device.presence.children.clone(),
    });
    Some(occupant)
}

/// Role of an occupant, and version of the presence. The former owner may have stored an affiliation and told nobody.
/// Then the version is a new one, so that everybody gets the presence.
fn role_and_version(state: &RoomState, device: &DeviceRecord, affiliation: Affiliation) -> Option<(Role, i64)> {
    let (role, known) = (Role::parse(&device.role)?, Affiliation::parse(&device.affiliation)?);
    Some(match known == affiliation {
        true => (role, device.version),
        false => (state.role_after(role, known, affiliation), device.version + 1),
    })
}

/// Presence of people who are new, for everybody else.
pub(crate) fn new_occupants(before: &RoomState, after: &RoomState) -> Vec<Notice> {
    let is_new = |occupant: &&Arc<Occupant>| {
        let known = before.occupants.named(occupant.nick.as_str());
        known.is_none() && after.is_visible(occupant.role)
    };
    let new = after.occupants.iter().filter(is_new);
    new.flat_map(|occupant| presence(occupant, &Cause::default()).to_others(after))
        .collect()
}

fn presence<'a>(occupant: &'a Occupant, cause: &'a Cause) -> Announcement<'a> {
    Announcement {
        occupant,
        kind: PresenceType::Available,
        cause,
    }
}

/// Stanzas that bring the people of a node up to date, who have seen what is in the record.
pub(crate) fn differences(state: &RoomState, node: u64, record: &Record) -> Vec<Notice> {
    let here = state.occupants.devices().filter(|(_, device)| device.node == node);
    let here: BTreeSet<Jid> = here.map(|(_, device)| device.jid.clone()).collect();
    let mut notices = Vec::new();
    // Devices that may not stay. Those that another node serves by now do stay.
    let is_out = |device: &&DeviceRecord| state.occupants.of(&device.jid).is_none();
    for device in record.devices.values().filter(is_out) {
        let codes = [status::SELF, status::TECHNICAL_PROBLEM];
        notices.extend(unavailable(state, &device.nick, &codes, vec![device.jid.clone()]));
    }
    if here.is_empty() {
        return notices;
    }
    let is_there = |nick: &str| {
        let occupant = state.occupants.named(nick);
        occupant.is_some_and(|occupant| state.is_visible(occupant.role))
    };
    for nick in record.visible.keys().filter(|nick| !is_there(nick)) {
        let viewers = here.iter().cloned().collect();
        notices.extend(unavailable(state, nick, &[status::TECHNICAL_PROBLEM], viewers));
    }
    let cause = Cause::default();
    for occupant in state
        .occupants
        .iter()
        .filter(|occupant| is_there(occupant.nick.as_str()))
    {
        if record.visible.get(occupant.nick.as_str()) != Some(&occupant.version) {
            let announcement = presence(occupant, &cause);
            notices.extend(
                announcement
                    .to_others(state)
                    .into_iter()
                    .filter_map(|notice| only(notice, &here)),
            );
            let own = Notice::to_these(announcement.for_self(state, &[]), occupant.jids());
            notices.extend(only(own, &here));
        }
    }
    // Whoever has just entered gets the history.
    let last_seen = LogId::from_raw(record.last_act);
    let missed = state
        .messages
        .iter()
        .filter(|message| record.last_act > 0 && message.id > last_seen);
    notices.extend(missed.map(|message| Notice::to_everybody(message.live(&state.address))));
    notices
}

/// Presence of somebody who has vanished with a node.
fn unavailable(state: &RoomState, nick: &str, codes: &[u16], to: Vec<Jid>) -> Option<Notice> {
    let item = Item {
        affiliation: Some(Affiliation::None),
        role: Some(Role::None),
        ..Item::default()
    };
    let presence = Stanza::presence(PresenceType::Unavailable)
        .from(state.address.with_resource(nick).ok()?)
        .child(&user_element(Some(&item), codes));
    Some(Notice::to_these(presence, to))
}

/// Keeps the recipients that are among these addresses; `None` if there are none.
fn only(notice: Notice, addresses: &BTreeSet<Jid>) -> Option<Notice> {
    match notice.to {
        Recipients::Everybody => Some(Notice::to_everybody(notice.stanza)),
        Recipients::These(mut to) => {
            to.retain(|jid| addresses.contains(jid));
            (!to.is_empty()).then(|| Notice::to_these(notice.stanza, to))
        }
    }
}
