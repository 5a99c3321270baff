//! Endpoints for a room's owner, admin, member and outcast lists.

use ops::rooms::{
    Affiliation, AffiliationChange, AffiliationEntry, ChangeAffiliations, ListAffiliations, ListRoomGroups,
    SetRoomGroup,
};
use serde_json::Value;

use super::{
    Call,
    format::{ApiError, ApiResult, Reply, string_list_field},
    groups,
    rooms::invite,
    success_reply,
};

/// An affiliation and the names that Openfire uses for it: `(affiliation, JID list, entry in that list, group list)`.
type ListNames = (Affiliation, &'static str, &'static str, &'static str);
/// The affiliation lists. If a request puts a user on several, the last one applies.
const LISTS: [ListNames; 4] = [
    (Affiliation::Owner, "owners", "owner", "ownerGroups"),
    (Affiliation::Admin, "admins", "admin", "adminGroups"),
    (Affiliation::Member, "members", "member", "memberGroups"),
    (Affiliation::Outcast, "outcasts", "outcast", "outcastGroups"),
];

/// Handles a request for the affiliation list `name`. `path` holds the remaining path segments.
pub(super) async fn handle(call: &Call, method: &str, room: &str, name: &str, path: &[&str]) -> ApiResult {
    let list = LISTS.into_iter().find(|list| list.1 == name);
    let (affiliation, list, entry, _) = list.ok_or_else(ApiError::unknown_route)?;
    match (method, path) {
        ("GET", []) => {
            let users = fetch_all(call, room)
                .await?
                .into_iter()
                .filter(|user| user.affiliation == affiliation);
            return Ok(Reply::List(
                [list, list, entry],
                users.map(|user| user.jid.into()).collect(),
            ));
        }
        ("POST" | "PUT", []) => {
            let names = string_list_field(&call.body, list).unwrap_or_default();
            set_users(call, room, &[(affiliation, names)], method == "PUT").await?;
            return Ok(success_reply("POST"));
        }
        ("POST", ["group", group]) => set_group(call, room, group, affiliation).await?,
        ("DELETE", ["group", group]) => set_group(call, room, group, Affiliation::None).await?,
        ("POST", [name]) => set_users(call, room, &[(affiliation, vec![(*name).to_owned()])], false).await?,
        ("DELETE", [name]) => {
            let address = call.to_jid(name);
            let mut users = fetch_all(call, room).await?.into_iter();
            if users.any(|user| user.affiliation == affiliation && user.jid.eq_ignore_ascii_case(&address)) {
                let affiliation = Affiliation::None;
                change_users(call, room, vec![AffiliationChange { address, affiliation }], Vec::new()).await?;
            }
        }
        _ => return Err(ApiError::unknown_route()),
    }
    Ok(success_reply(method))
}

pub(super) async fn fetch_all(call: &Call, room: &str) -> Result<Vec<AffiliationEntry>, ApiError> {
    let request = |page| ListAffiliations {
        room: room.to_owned(),
        affiliation: None,
        text: String::new(),
        page,
    };
    call.collect_pages(request, |page| (page.affiliations, page.next)).await
}

/// Adds the affiliation lists to a room's JSON representation.
pub(super) async fn add_to_room_json(call: &Call, room: &str, room_json: &mut Value) -> Result<(), ApiError> {
    let users = fetch_all(call, room).await?;
    let groups = call.run(ListRoomGroups { room: room.to_owned() }).await?.groups;
    for (affiliation, list, _, group_list) in LISTS {
        let mut jids: Vec<_> = users
            .iter()
            .filter(|entry| entry.affiliation == affiliation)
            .map(|entry| entry.jid.clone())
            .collect();
        let names: Vec<_> = groups
            .iter()
            .filter(|entry| entry.affiliation == affiliation)
            .map(|entry| entry.name.as_str())
            .collect();
        if call.query_flag("expandGroups") {
            for group in &names {
                jids.extend(groups::members(call, group).await?.into_iter().map(|member| member.jid));
            }
        }
        (room_json[list], room_json[group_list]) = (jids.into(), names.into());
    }
    Ok(())
}

/// Replaces each affiliation list present in `fields`. An empty owner list is ignored.
pub(super) async fn replace(call: &Call, room: &str, fields: &Value) -> Result<(), ApiError> {
    let lists: Vec<_> = LISTS
        .into_iter()
        .filter_map(|(affiliation, list, ..)| Some((affiliation, string_list_field(fields, list)?)))
        .filter(|(affiliation, names)| *affiliation != Affiliation::Owner || !names.is_empty())
        .collect();
    set_users(call, room, &lists, true).await?;

    for (affiliation, _, _, group_list) in LISTS {
        let Some(requested) = string_list_field(fields, group_list) else {
            continue;
        };
        let groups = call
            .run(ListRoomGroups { room: room.to_owned() })
            .await?
            .groups
            .into_iter();
        for group in groups.filter(|entry| entry.affiliation == affiliation && !requested.contains(&entry.name)) {
            set_group(call, room, &group.name, Affiliation::None).await?;
        }
        for group in &requested {
            set_group(call, room, group, affiliation).await?;
        }
    }
    Ok(())
}

/// Grants each affiliation to its list of names, in one transaction. If `revoke_others` is set, also revokes these
/// affiliations from all other holders.
async fn set_users(
    call: &Call,
    room: &str,
    lists: &[(Affiliation, Vec<String>)],
    revoke_others: bool,
) -> Result<(), ApiError> {
    if lists.is_empty() {
        return Ok(());
    }

    // An existing entry may be a bare domain, which has no `@` and would be mistaken for a username. Leave existing
    // entries as they are when the client sends them back.
    let mut all_names = lists.iter().flat_map(|(_, names)| names);
    let mut domains = Vec::new();
    if all_names.any(|name| !name.contains('@')) {
        domains = fetch_all(call, room).await?;
        domains.retain(|entry| !entry.jid.contains('@'));
    }
    let mut changes = Vec::new();
    for (affiliation, names) in lists {
        for name in names {
            let is_domain = domains
                .iter()
                .any(|entry| entry.affiliation == *affiliation && entry.jid == *name);
            changes.push(AffiliationChange {
                address: if is_domain { name.clone() } else { call.to_jid(name) },
                affiliation: *affiliation,
            });
        }
    }

    let mut replace = Vec::new();
    if revoke_others {
        replace.extend(lists.iter().map(|(affiliation, _)| *affiliation));
    }
    let changed = change_users(call, room, changes, replace).await?;
    if !call.query_flag("sendInvitations") {
        return Ok(());
    }
    let invitees = changed
        .into_iter()
        .filter(|change| !matches!(change.affiliation, Affiliation::None | Affiliation::Outcast));
    invite(call, room, invitees.map(|change| change.address).collect()).await
}

/// Applies `changes` in one transaction, and returns those that had an effect.
pub(super) async fn change_users(
    call: &Call,
    room: &str,
    changes: Vec<AffiliationChange>,
    replace: Vec<Affiliation>,
) -> Result<Vec<AffiliationChange>, ApiError> {
    let request = ChangeAffiliations {
        room: room.to_owned(),
        changes,
        replace,
        reason: String::new(),
    };
    Ok(call.run(request).await?.changed)
}

async fn set_group(call: &Call, room: &str, group: &str, affiliation: Affiliation) -> Result<(), ApiError> {
    call.run(SetRoomGroup {
        room: room.to_owned(),
        group: group.to_owned(),
        affiliation,
    })
    .await
}
