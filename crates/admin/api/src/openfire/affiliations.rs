//! Endpoints for a room's owner, admin, member and outcast lists.

use ops::rooms::{Affiliation, AffiliationEntry, ListAffiliations, ListRoomGroups, SetAffiliation, SetRoomGroup};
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
/// The affiliation lists, in the order in which they are updated. Owners come first, because a room must always have an
/// owner.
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
            set_users(
                call,
                room,
                affiliation,
                &string_list_field(&call.body, list).unwrap_or_default(),
                method == "PUT",
            )
            .await?;
            return Ok(success_reply("POST"));
        }
        ("POST", ["group", group]) => set_group(call, room, group, affiliation).await?,
        ("DELETE", ["group", group]) => set_group(call, room, group, Affiliation::None).await?,
        ("POST", [name]) => set_users(call, room, affiliation, &[(*name).to_owned()], false).await?,
        ("DELETE", [name]) => {
            let address = call.to_jid(name);
            let mut users = fetch_all(call, room).await?.into_iter();
            if users.any(|user| user.affiliation == affiliation && user.jid.eq_ignore_ascii_case(&address)) {
                set_user(call, room, address, Affiliation::None).await?;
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
    for (affiliation, list, _, group_list) in LISTS {
        if let Some(names) =
            string_list_field(fields, list).filter(|names| affiliation != Affiliation::Owner || !names.is_empty())
        {
            set_users(call, room, affiliation, &names, true).await?;
        }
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

/// Grants `affiliation` to `names`. If `revoke_others` is set, also revokes it from all other holders.
async fn set_users(
    call: &Call,
    room: &str,
    affiliation: Affiliation,
    names: &[String],
    revoke_others: bool,
) -> Result<(), ApiError> {
    let current = fetch_all(call, room)
        .await?
        .into_iter()
        .filter(|entry| entry.affiliation == affiliation);
    let current: Vec<String> = current.map(|entry| entry.jid).collect();
    // An existing entry may be a bare domain, which has no `@` and would be mistaken for a username. Leave existing
    // entries as they are when the client sends them back.
    let resolve_jid = |name: &String| {
        if current.contains(name) {
            name.clone()
        } else {
            call.to_jid(name).to_lowercase()
        }
    };
    let requested: Vec<String> = names.iter().map(resolve_jid).collect();
    for jid in requested.iter().filter(|jid| !current.contains(jid)) {
        set_user(call, room, jid.clone(), affiliation).await?;
        if call.query_flag("sendInvitations") && affiliation != Affiliation::Outcast {
            invite(call, room, jid).await?;
        }
    }
    for jid in current.iter().filter(|jid| revoke_others && !requested.contains(jid)) {
        set_user(call, room, jid.clone(), Affiliation::None).await?;
    }
    Ok(())
}

pub(super) async fn set_user(
    call: &Call,
    room: &str,
    address: String,
    affiliation: Affiliation,
) -> Result<(), ApiError> {
    call.run(SetAffiliation {
        room: room.to_owned(),
        address,
        affiliation,
        reason: String::new(),
    })
    .await
}

async fn set_group(call: &Call, room: &str, group: &str, affiliation: Affiliation) -> Result<(), ApiError> {
    call.run(SetRoomGroup {
        room: room.to_owned(),
        group: group.to_owned(),
        affiliation,
    })
    .await
}
