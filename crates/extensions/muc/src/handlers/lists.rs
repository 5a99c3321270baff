//! Retrieving affiliation and role lists (XEP-0045 §8.5, §9.2, §9.5, §9.8, §10.5, §10.8).

use std::collections::{BTreeMap, BTreeSet};

use protocol::{
    Element, Jid, StanzaError, ns,
    xep::muc::{Affiliation, Item, Role},
};

use crate::{
    permissions::Permission,
    room_request::{Reply, RoomRequest},
};

/// Responds with the lists for the requested affiliations and roles. Openfire's clients may request several at once.
pub(super) fn read(request: &RoomRequest<'_>, requested: &[Item]) -> Result<Reply, StanzaError> {
    let without_affiliation = requested.iter().filter(|item| item.affiliation.is_none());
    let roles: BTreeSet<Role> = without_affiliation.filter_map(|item| item.role).collect();
    let affiliations: BTreeSet<Affiliation> = requested.iter().filter_map(|item| item.affiliation).collect();

    let mut items = Vec::new();
    for affiliation in affiliations {
        items.extend(list_by_affiliation(request, affiliation)?);
    }
    for role in roles {
        items.extend(list_by_role(request, role)?);
    }
    let items = items.iter().map(|item| item.to_element(ns::MUC_ADMIN));
    Ok(Reply::Result(Element::new("query", ns::MUC_ADMIN).children_from(items)))
}

fn list_by_affiliation(request: &RoomRequest<'_>, affiliation: Affiliation) -> Result<Vec<Item>, StanzaError> {
    match affiliation {
        // There is no list of unaffiliated users, but some clients request the list for every affiliation.
        Affiliation::None => return request.require(Permission::ReadBans).map(|()| Vec::new()),
        Affiliation::Outcast => request.require(Permission::ReadBans)?,
        _ => request.require(Permission::ReadMembers)?,
    }
    let occupants = request.room.occupants.iter();
    let occupants: BTreeMap<&Jid, _> = occupants.map(|occupant| (&occupant.user, occupant)).collect();
    let list = request.room.affiliations.list_with_groups(affiliation);
    let items = list.map(|(address, entry)| {
        let joined_occupant = occupants.get(address);
        let nick = entry.nick.as_ref().or(joined_occupant.map(|occupant| &occupant.nick));
        Item {
            affiliation: Some(affiliation),
            // COMPAT(Converse.js, 14): omit the optional role, which this client misreads so that it stops treating
            // owners as moderators.
            role: None,
            jid: Some(address.clone()),
            nick: nick.map(|nick| nick.as_str().to_owned()),
            reason: entry.reason.clone(),
            actor: None,
        }
    });
    Ok(items.collect())
}

fn list_by_role(request: &RoomRequest<'_>, role: Role) -> Result<Vec<Item>, StanzaError> {
    request.require(Permission::ReadRoles)?;
    let occupants = request.room.occupants.iter().filter(|occupant| occupant.role == role);
    let items = occupants.map(|occupant| Item {
        affiliation: Some(request.room.affiliations.effective(&occupant.user)),
        role: Some(role),
        jid: Some(occupant.primary_session().jid.clone()),
        nick: Some(occupant.nick.as_str().to_owned()),
        ..Item::default()
    });
    Ok(items.collect())
}
