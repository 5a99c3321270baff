//! Builds room events for integrations such as webhooks. Each function returns nothing if its event type has no
//! subscriber.

use std::collections::BTreeMap;

use protocol::Jid;
use router::{Context, extract_content, warrants_event};
use storage::{
    NewEvent,
    events::{AffiliationData, EventData, EventType, OccupantData, RoomData, RoomMessageData},
};

use crate::{message_log::LoggedMessage, state::RoomState};

fn create(cx: &Context, room: &Jid, data: &EventData) -> Option<NewEvent> {
    cx.storage().events().create(cx.owning_host(room), data)
}

/// Builds a `room.created` event.
pub(crate) fn room_created(cx: &Context, room: &Jid, creator: &Jid) -> Option<NewEvent> {
    let data = RoomData {
        room: room.to_string(),
        creator: Some(creator.bare_str().to_owned()),
    };
    create(cx, room, &EventData::RoomCreated(data))
}

/// Builds a `room.destroyed` event.
pub(crate) fn room_destroyed(cx: &Context, room: &Jid) -> Option<NewEvent> {
    let data = RoomData {
        room: room.to_string(),
        creator: None,
    };
    create(cx, room, &EventData::RoomDestroyed(data))
}

/// Builds a `room.message` event. The event includes a stanza ID only if `is_stored` is set.
pub(crate) fn message(cx: &Context, room: &Jid, message: &LoggedMessage, is_stored: bool) -> Option<NewEvent> {
    let events = cx.storage().events();
    let stanza = &message.stanza;
    if !events.has_subscribers(EventType::RoomMessage) || !warrants_event(stanza) {
        return None;
    }
    let data = EventData::RoomMessage(RoomMessageData {
        room: room.to_string(),
        from: message.sender.to_string(),
        nickname: stanza.from.as_ref().and_then(Jid::resource).map(str::to_owned),
        id: stanza.id.as_deref().map(str::to_owned),
        stanza_id: is_stored.then(|| message.id.to_string()),
    });
    events.create_for_message(message.id, [cx.owning_host(room), ""], &data, || {
        Some(extract_content(stanza))
    })
}

/// Builds a `room.affiliation_changed` event for each given JID whose affiliation differs between the two states.
pub(crate) fn affiliation_changes<'a>(
    cx: &Context,
    (before, after): (&RoomState, &RoomState),
    jids: impl Iterator<Item = &'a String>,
) -> Vec<NewEvent> {
    if !cx.storage().events().has_subscribers(EventType::RoomAffiliation) {
        return Vec::new();
    }

    let event = |jid_text: &String| {
        let jid: Jid = jid_text.parse().ok()?;
        let affiliation = after.affiliations.effective(&jid);
        let data = EventData::RoomAffiliation(AffiliationData {
            room: after.jid.to_string(),
            jid: jid_text.clone(),
            affiliation: affiliation.as_str(),
        });
        (affiliation != before.affiliations.effective(&jid)).then(|| create(cx, &after.jid, &data))?
    };
    jids.filter_map(event).collect()
}

/// Builds `room.entered` and `room.left` events. Additional sessions and nickname changes produce neither.
pub(crate) fn joins_and_leaves(cx: &Context, before: &RoomState, after: &RoomState) -> Vec<NewEvent> {
    let events = cx.storage().events();
    let mut visits = Vec::new();
    if !events.has_subscribers(EventType::RoomJoined) && !events.has_subscribers(EventType::RoomLeft) {
        return visits;
    }
    let changes = after.occupants.changes_since(&before.occupants);
    let changed = changes.into_iter().flat_map(|(old, new)| old.into_iter().chain(new));
    let nicknames: BTreeMap<_, _> = changed.map(|occupant| (&occupant.user, &occupant.nick)).collect();
    for (user, nickname) in nicknames {
        let event = match [before, after].map(|state| state.occupants.by_user(user).is_empty()) {
            [true, false] => EventData::RoomJoined,
            [false, true] => EventData::RoomLeft,
            _ => continue,
        };
        let data = event(OccupantData {
            room: after.jid.to_string(),
            jid: user.to_string(),
            nickname: nickname.as_str().to_owned(),
        });
        visits.extend(create(cx, &after.jid, &data));
    }
    visits
}
