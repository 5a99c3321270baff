//! Affiliation changes: bans, members, admins and owners (XEP-0045 §9.1–§9.5, §10.3–§10.8).

use std::{collections::BTreeSet, sync::Arc};

use protocol::{
    Condition, Jid, MessageType, Stanza, StanzaError,
    xep::{
        hints::Hint,
        muc::{Affiliation, Item, Role, user_element},
    },
};
use storage::RoomAffiliation;

use super::{leave, nicknames, roles};
use crate::{
    affiliations::{AFFILIATION_LISTS, AffiliationEntry, Affiliations},
    nickname::Nickname,
    notification::{Cause, Notification, status},
    occupants::Occupant,
    permissions::check_affiliation_change,
    request::MAX_CHANGES,
    room_request::RoomRequest,
};

/// Applies affiliation and role changes atomically: if one is rejected, none takes effect.
pub(super) fn change_lists(request: &mut RoomRequest<'_>, items: &[Item]) -> Result<(), StanzaError> {
    // Check privileges first, because the other errors would reveal who is in the room.
    let privileges = request.privileges();
    if privileges.affiliation < Affiliation::Admin && privileges.role < Role::Moderator {
        return Err(Condition::Forbidden.into());
    }

    let before = Arc::clone(&request.room.affiliations);
    for item in items {
        match (item.affiliation, item.role) {
            (Some(affiliation), None) => change_affiliation(request, item, affiliation)?,
            (Some(affiliation), Some(role)) => change_affiliation_and_role(request, item, affiliation, role)?,
            (None, Some(role)) => roles::change_item(request, item, role)?,
            (None, None) => return Err(Condition::BadRequest.into()),
        }
    }
    check_owners(request, &before)
}

/// Rejects a change that removes the room's last owner (§10.4). Only account deletion can leave a room ownerless.
pub(super) fn check_owners(request: &RoomRequest<'_>, before: &Affiliations) -> Result<(), StanzaError> {
    let has_owner = |affiliations: &Affiliations| affiliations.list(Affiliation::Owner).next().is_some();
    if has_owner(&request.room.affiliations) || !has_owner(before) {
        return Ok(());
    }
    Err(StanzaError::with_text(
        Condition::Conflict,
        "the room must have at least one owner",
    ))
}

/// Applies an item that has both an affiliation and a role.
///
/// Clients echo the roles when they resubmit a list, so the role is ignored unless it is a demotion, such as a kick or
/// a revocation of voice.
fn change_affiliation_and_role(
    request: &mut RoomRequest<'_>,
    item: &Item,
    affiliation: Affiliation,
    role: Role,
) -> Result<(), StanzaError> {
    let nick = item.nick.as_deref().unwrap_or_default();
    let is_demotion = |request: &RoomRequest<'_>| {
        request
            .room
            .occupants
            .by_nick(nick)
            .is_some_and(|occupant| role < occupant.role)
    };
    let was_demotion = is_demotion(request);
    change_affiliation(request, item, affiliation)?;
    match was_demotion && is_demotion(request) {
        true => roles::change(request, nick, role, item.reason.as_deref()),
        false => Ok(()),
    }
}

fn change_affiliation(request: &mut RoomRequest<'_>, item: &Item, affiliation: Affiliation) -> Result<(), StanzaError> {
    let jid = target_jid(request, item)?;
    let before = request.room.affiliations.effective(&jid);
    // §9.1: admins and owners cannot ban themselves.
    if affiliation == Affiliation::Outcast && before >= Affiliation::Admin && jid.as_str() == request.sender.bare_str()
    {
        return Err(StanzaError::with_text(Condition::Conflict, "you cannot ban yourself"));
    }
    check_affiliation_change(request.privileges().affiliation, before, affiliation)?;
    if jid.local().is_none() && affiliation > Affiliation::None {
        return Err(StanzaError::with_text(
            Condition::NotAcceptable,
            "a whole domain can only be banned",
        ));
    }
    // An affiliation that is only inherited from a group cannot be revoked here. Without this error, the request would
    // appear to succeed but change nothing.
    if affiliation == Affiliation::None && before > affiliation && request.room.affiliations.direct(&jid) == affiliation
    {
        return Err(StanzaError::with_text(
            Condition::Conflict,
            "this user's affiliation is inherited from a group",
        ));
    }
    if affiliation == Affiliation::Outcast && request.room.affiliations.is_owner_by_group(&jid) {
        return Err(StanzaError::with_text(
            Condition::NotAllowed,
            "this user is a room owner through a group",
        ));
    }

    let entry = AffiliationEntry {
        affiliation,
        nick: reserved_nick(request, &jid, item, affiliation)?,
        reason: if affiliation == Affiliation::None {
            None
        } else {
            item.reason.clone()
        },
        is_granted: true,
        wants_offline_delivery: affiliation >= Affiliation::Member
            && request.room.affiliations.wants_offline_delivery(&jid),
    };
    let cause = Cause {
        reason: item.reason.clone(),
        actor: request.sender_nick(),
        ..Cause::default()
    };
    request.output.assigned_affiliations.push(jid.clone());
    // §9.3 recommends inviting a new member, but clients such as Gajim and Dino already do, so the room does not.
    set(request, &jid, entry, &cause)
}

/// Returns the bare JID that `item` refers to. Affiliations are keyed by JID, so a nickname works only for a current
/// occupant (§9.1).
fn target_jid(request: &RoomRequest<'_>, item: &Item) -> Result<Jid, StanzaError> {
    if let Some(jid) = &item.jid {
        return Ok(jid.to_bare());
    }
    let occupant = item
        .nick
        .as_deref()
        .and_then(|nick| request.room.occupants.by_nick(nick));
    let user = occupant.map(|occupant| occupant.user.clone());
    user.ok_or_else(|| {
        let text = "no occupant has this nickname; use the user's chat address instead";
        StanzaError::with_text(Condition::ItemNotFound, text)
    })
}

/// Returns the user's reserved nickname after the change. Only members and above can reserve one.
fn reserved_nick(
    request: &RoomRequest<'_>,
    jid: &Jid,
    item: &Item,
    affiliation: Affiliation,
) -> Result<Option<Nickname>, StanzaError> {
    if affiliation <= Affiliation::None {
        return Ok(None);
    }
    // Without a JID, the nickname only identifies the occupant.
    let requested = if item.jid.is_some() { item.nick.as_deref() } else { None };
    match requested {
        None => Ok(request.room.affiliations.reserved_nick(jid).cloned()),
        // §9.5: an empty nickname clears the reservation.
        Some("") => Ok(None),
        Some(nick) => {
            let nick = Nickname::parse(nick, &request.room.jid)?;
            nicknames::check_available(request.room, &nick, jid)?;
            Ok(Some(nick))
        }
    }
}

/// Sets the affiliation of a user or domain and updates the affected occupants. Does not check the sender's privileges.
pub(super) fn set(
    request: &mut RoomRequest<'_>,
    jid: &Jid,
    entry: AffiliationEntry,
    cause: &Cause,
) -> Result<(), StanzaError> {
    let affiliations = &request.room.affiliations;
    if !affiliations.has_space(jid, &entry, request.inputs.settings.max_affiliations) {
        AFFILIATION_LISTS.count_rejection();
        return Err(StanzaError::with_text(
            Condition::ResourceConstraint,
            "this room's affiliation lists are full; a server administrator can raise muc.max_affiliations",
        ));
    }

    let affected = request.room.occupants.matching(jid).into_iter();
    let affected: Vec<_> = affected
        .map(|occupant| (affiliations.effective(&occupant.user), occupant))
        .collect();
    let before = affiliations.effective(jid);
    Arc::make_mut(&mut request.room.affiliations).set(jid, entry);
    if request.room.affiliations.effective(jid) != before {
        announce_non_occupant_change(request, jid);
    }

    // A domain ban can hit hundreds of occupants. Remove them all first so that they do not see each other leave.
    for (_, occupant) in &affected {
        if request.room.affiliations.effective(&occupant.user) == Affiliation::Outcast {
            request.remove_occupant(occupant);
        }
    }
    for (before, occupant) in affected {
        apply_affiliation_change(request, &occupant, before, cause);
    }
    Ok(())
}

/// Announces an affiliation change for a user who is not in the room (§10.3, §10.6, §10.7).
///
/// Clients need a private room's member list for end-to-end encryption. Only occupants who can see real JIDs are
/// notified. A bulk change announces only its first entries, or it would overflow the occupants' inboxes.
fn announce_non_occupant_change(request: &mut RoomRequest<'_>, user: &Jid) {
    let room = &*request.room;
    let is_bulk = request.output.notifications.len() >= MAX_CHANGES;
    if room.is_locked || is_bulk || !room.occupants.by_user(user).is_empty() {
        return;
    }
    let item = Item {
        affiliation: Some(room.affiliations.effective(user)),
        jid: Some(user.to_bare()),
        ..Item::default()
    };
    let should_notify = |viewer: &&Arc<Occupant>| room.sees_real_jids(viewer);
    let viewers = room.occupants.iter().filter(should_notify);
    let to: Vec<Jid> = viewers.flat_map(|viewer| viewer.jids()).collect();
    if to.is_empty() {
        return;
    }
    // No need to store the message: clients that join later fetch the lists.
    let message = Stanza::message(MessageType::Normal)
        .from(room.jid.clone())
        .child(&user_element(Some(&item), &[]))
        .child(&Hint::NoStore.to_element());
    request.output.notifications.push(Notification::directed(message, to));
}

/// Kicks occupants who are on the server's blocklist, and removes blocked users' affiliations unless an admin granted
/// them.
pub(crate) fn remove_blocked(request: &mut RoomRequest<'_>, is_blocked: impl Fn(&Jid) -> bool) {
    let entries = request.room.affiliations.ungranted_jids().filter(|jid| is_blocked(jid));
    for jid in entries.cloned().collect::<Vec<_>>() {
        Arc::make_mut(&mut request.room.affiliations).set(&jid, AffiliationEntry::default());
    }

    let occupants = request
        .room
        .occupants
        .iter()
        .filter(|occupant| is_blocked(&occupant.user));
    let occupants: Vec<_> = occupants.cloned().collect();
    for occupant in &occupants {
        request.remove_occupant(occupant);
    }
    let cause = Cause {
        reason: Some("This chat address has been blocked by the server.".to_owned()),
        ..Cause::with_code(status::KICKED)
    };
    for occupant in &occupants {
        leave::remove(request, occupant, &cause);
    }
}

/// Replaces the affiliations inherited from groups and updates the affected occupants.
pub(crate) fn change_groups(request: &mut RoomRequest<'_>, members: &[RoomAffiliation]) {
    let occupants = request.room.occupants.iter().cloned();
    let occupants: Vec<_> = occupants
        .map(|occupant| (request.room.affiliations.effective(&occupant.user), occupant))
        .collect();
    let before = Arc::clone(&request.room.affiliations);
    Arc::make_mut(&mut request.room.affiliations).set_group_members(members);
    let after = Arc::clone(&request.room.affiliations);
    let members: BTreeSet<&Jid> = before.group_members().chain(after.group_members()).collect();
    let changed = members
        .into_iter()
        .filter(|user| before.effective(user) != after.effective(user));
    for user in changed.take(MAX_CHANGES) {
        announce_non_occupant_change(request, user);
    }
    for (before, occupant) in occupants {
        apply_affiliation_change(request, &occupant, before, &Cause::default());
    }
}

/// Updates an occupant's role after an affiliation change, or removes the occupant if no longer admitted.
fn apply_affiliation_change(request: &mut RoomRequest<'_>, occupant: &Occupant, old: Affiliation, cause: &Cause) {
    let new = request.room.affiliations.effective(&occupant.user);
    if old == new {
        return;
    }
    let cause_with_code = |code| Cause {
        codes: vec![code],
        ..cause.clone()
    };
    if new == Affiliation::Outcast {
        leave::remove(request, occupant, &cause_with_code(status::BANNED));
    } else if new < Affiliation::Member && request.room.config.is_members_only {
        leave::remove(request, occupant, &cause_with_code(status::NO_LONGER_AFFILIATED));
    } else {
        let role = request.room.role_after(occupant.role, old, new);
        request.set_role(occupant, role, cause);
    }
}

/// Replaces an entire affiliation list with one submitted in a form (§10.5). Users dropped from the list become
/// members.
pub(super) fn replace_list(
    request: &mut RoomRequest<'_>,
    affiliation: Affiliation,
    jids: &BTreeSet<Jid>,
) -> Result<(), StanzaError> {
    let current: Vec<Jid> = request
        .room
        .affiliations
        .list(affiliation)
        .map(|(jid, _)| jid.clone())
        .collect();
    // An owner who is also listed as an admin remains an owner.
    let added = jids
        .iter()
        .filter(|jid| request.room.affiliations.direct(jid) < affiliation);
    let added = added.map(|jid| (jid, affiliation));
    let removed = current.iter().filter(|jid| !jids.contains(*jid));
    let removed = removed.map(|jid| (jid, Affiliation::Member));
    for (jid, affiliation) in added.chain(removed).collect::<Vec<_>>() {
        let entry = AffiliationEntry {
            nick: request.room.affiliations.reserved_nick(jid).cloned(),
            wants_offline_delivery: request.room.affiliations.wants_offline_delivery(jid),
            ..AffiliationEntry::new(affiliation)
        };
        set(request, jid, entry, &Cause::default())?;
    }
    Ok(())
}
