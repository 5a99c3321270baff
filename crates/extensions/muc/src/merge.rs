//! Rebuilds a room after a failover, and computes what each node's occupants have missed.
//!
//! Every node with occupants keeps a *record* of its own sessions in the room and of what they have seen. When the node
//! that ran the room fails, the new owner node merges these records. See `room::takeover` for the protocol.

use std::{collections::BTreeSet, sync::Arc};

use protocol::{
    Jid, PresenceType, Stanza,
    xep::muc::{Affiliation, Item, Role, user_element},
};

use crate::{
    message_log::LoggedMessage,
    nickname::Nickname,
    notification::{Cause, Notification, PresenceAnnouncement, Recipients, status},
    occupants::{Occupant, OccupantSession},
    record::Record,
    room_request::occupant_id,
    state::RoomState,
    wire::SessionRecord,
};

/// Adds a session from a node's record, unless it is already in the room, it is no longer admitted or its nickname is
/// taken. `hmac_key` is the secret for deriving occupant IDs.
pub(crate) fn add_session(state: &mut RoomState, node: u64, session: &SessionRecord, hmac_key: &[u8]) {
    if let Some(occupant) = merged_occupant(state, node, session, hmac_key) {
        Arc::make_mut(&mut state.occupants).upsert(occupant);
    }
}

/// Returns the occupant with `session` added, or `None` if the session cannot be restored.
fn merged_occupant(state: &RoomState, node: u64, session: &SessionRecord, hmac_key: &[u8]) -> Option<Occupant> {
    let affiliation = state.affiliations.effective(&session.jid);
    let may_stay = match state.config.is_members_only {
        true => affiliation >= Affiliation::Member,
        false => affiliation > Affiliation::Outcast,
    };
    let nick = Nickname::new(&session.nick);
    if !may_stay || state.occupants.by_session(&session.jid).is_some() || state.occupants.is_taken(&nick, &session.jid)
    {
        return None;
    }

    let (role, version) = role_and_version(state, session, affiliation)?;
    let mut occupant = match state.occupants.by_nick(&session.nick) {
        Some(existing) => Occupant::clone(existing),
        None => Occupant {
            occupant_jid: state.jid.with_resource(&session.nick).ok()?,
            nick,
            user: session.jid.to_bare(),
            id: occupant_id(hmac_key, &state.jid, &session.jid),
            role,
            version,
            sessions: Vec::new(),
        },
    };
    // If the occupant has sessions on several nodes, their records may disagree. The newest version wins.
    if version > occupant.version {
        (occupant.role, occupant.version) = (role, version);
    }
    occupant.sessions.push(OccupantSession {
        jid: session.jid.clone(),
        id: session.id,
        node,
        presence: session.presence.children.clone(),
    });
    Some(occupant)
}

/// Returns a restored occupant's role and presence version.
///
/// The previous owner node may have stored an affiliation change without announcing it. In that case the version is
/// bumped so that the presence is rebroadcast.
fn role_and_version(state: &RoomState, session: &SessionRecord, affiliation: Affiliation) -> Option<(Role, i64)> {
    let role = Role::parse(&session.role)?;
    let announced_affiliation = Affiliation::parse(&session.affiliation)?;
    Some(match announced_affiliation == affiliation {
        true => (role, session.version),
        false => (
            state.role_after(role, announced_affiliation, affiliation),
            session.version + 1,
        ),
    })
}

/// Returns the presence broadcasts for visible occupants who are in `after` but not in `before`.
pub(crate) fn announce_new_occupants(before: &RoomState, after: &RoomState) -> Vec<Notification> {
    let is_new = |occupant: &&Arc<Occupant>| {
        let existing = before.occupants.by_nick(occupant.nick.as_str());
        existing.is_none() && after.is_visible(occupant.role)
    };
    let new = after.occupants.iter().filter(is_new);
    new.flat_map(|occupant| presence(occupant, &Cause::default()).to_others(after))
        .collect()
}

fn presence<'a>(occupant: &'a Occupant, cause: &'a Cause) -> PresenceAnnouncement<'a> {
    PresenceAnnouncement {
        occupant,
        kind: PresenceType::Available,
        cause,
    }
}

/// Returns the stanzas that bring a node's occupants from the view in `record` up to date. `older_messages`
/// holds missed messages that precede the history cache.
pub(crate) fn catch_up_notifications(
    state: &RoomState,
    node: u64,
    record: &Record,
    older_messages: &[Arc<LoggedMessage>],
) -> Vec<Notification> {
    let node_sessions = state.occupants.sessions().filter(|(_, session)| session.node == node);
    let node_sessions: BTreeSet<Jid> = node_sessions.map(|(_, session)| session.jid.clone()).collect();
    let mut notifications = Vec::new();

    // Notify sessions that were not restored. Sessions that merely moved to another node are still in the room.
    let is_removed = |session: &&SessionRecord| state.occupants.by_session(&session.jid).is_none();
    for session in record.sessions.values().map(Box::as_ref).filter(is_removed) {
        let codes = [status::SELF, status::TECHNICAL_PROBLEM];
        notifications.extend(unavailable(state, &session.nick, &codes, vec![session.jid.clone()]));
    }
    if node_sessions.is_empty() {
        return notifications;
    }

    let is_visible = |nick: &str| {
        let occupant = state.occupants.by_nick(nick);
        occupant.is_some_and(|occupant| state.is_visible(occupant.role))
    };
    for nick in record.visible_occupants.keys().filter(|nick| !is_visible(nick)) {
        let viewers = node_sessions.iter().cloned().collect();
        notifications.extend(unavailable(state, nick, &[status::TECHNICAL_PROBLEM], viewers));
    }
    let cause = Cause::default();
    for occupant in state
        .occupants
        .iter()
        .filter(|occupant| is_visible(occupant.nick.as_str()))
    {
        if record.visible_occupants.get(occupant.nick.as_str()) != Some(&occupant.version) {
            let announcement = presence(occupant, &cause);
            notifications.extend(
                announcement
                    .to_others(state)
                    .into_iter()
                    .filter_map(|notification| restrict_to(notification, &node_sessions)),
            );
            let self_presence = Notification::directed(announcement.for_self(state, &[]), occupant.jids());
            notifications.extend(restrict_to(self_presence, &node_sessions));
        }
    }

    // Replay missed messages. If the record has no sequence number yet, its occupants have just joined and receive the
    // join history instead.
    let missed = older_messages
        .iter()
        .chain(state.messages.iter())
        .filter(|message| record.has_missed(message));
    notifications.extend(missed.map(|message| Notification::broadcast(message.to_live(&state.jid))));
    notifications
}

/// Builds the unavailable presence for an occupant who was lost along with a node.
pub(crate) fn unavailable(state: &RoomState, nick: &str, codes: &[u16], to: Vec<Jid>) -> Option<Notification> {
    let presence = unavailable_from(state.jid.with_resource(nick).ok()?, codes);
    Some(Notification::directed(presence, to))
}

/// Like [`unavailable`], for callers that do not have the room's state.
pub(crate) fn unavailable_from(occupant: Jid, codes: &[u16]) -> Stanza {
    let item = Item {
        affiliation: Some(Affiliation::None),
        role: Some(Role::None),
        ..Item::default()
    };
    Stanza::presence(PresenceType::Unavailable)
        .from(occupant)
        .child(&user_element(Some(&item), codes))
}

/// Restricts a notification's explicit recipients to the given set. Returns `None` if none remain.
fn restrict_to(notification: Notification, jids: &BTreeSet<Jid>) -> Option<Notification> {
    match notification.to {
        Recipients::All => Some(Notification::broadcast(notification.stanza)),
        Recipients::Only(mut to) => {
            to.retain(|jid| jids.contains(jid));
            (!to.is_empty()).then(|| Notification::directed(notification.stanza, to))
        }
    }
}
