//! The `/groups` endpoints, and helpers for a user's group memberships.

use ops::{
    accounts::ShowAccount,
    groups::{
        AddMembers, ChangeGroup, CreateGroup, DeleteGroup, GrantGroupAdmin, Group, ListAccountGroups, ListGroups,
        ListMembers, Member, RemoveMember, RevokeGroupAdmin, RosterVisibility, ShowGroup,
    },
};
use serde_json::{Value, json};

use super::{
    Call,
    format::{ApiError, ApiResult, Reply, required_field, string_field, string_list_field},
    success_reply,
};

pub(super) async fn handle(call: &Call, method: &str, path: &[&str]) -> ApiResult {
    let host = call.host.clone();
    let group = path.first().copied().unwrap_or_default().to_owned();
    let body = &call.body;
    match (method, path) {
        ("GET", []) => {
            return Ok(Reply::List(
                ["groups", "groups", "group"],
                fetch_all(call).await?.iter().map(group_to_json).collect(),
            ));
        }
        ("GET", [_]) => {
            let mut group_json = group_to_json(
                &call
                    .run(ShowGroup {
                        host,
                        group: group.clone(),
                    })
                    .await?,
            );
            let members = members(call, &group).await?;
            for (list, is_admin) in [("admins", true), ("members", false)] {
                group_json[list] = members
                    .iter()
                    .filter(|member| member.is_admin == is_admin)
                    .map(|member| member.jid.as_str())
                    .collect();
            }
            return Ok(Reply::Object("group", group_json));
        }
        ("POST", []) => {
            let name = required_field(body, "name")?;
            let requested = requested_members(call).await?;
            let description = string_field(body, "description").unwrap_or_default();
            call.run(CreateGroup {
                host,
                name: name.clone(),
                description,
                ..CreateGroup::default()
            })
            .await?;
            replace_members(call, &name, &requested).await?;
        }
        ("PUT", [_]) => {
            let Group {
                display_name,
                description,
                sharing,
                ..
            } = call
                .run(ShowGroup {
                    host: host.clone(),
                    group: group.clone(),
                })
                .await?;
            if string_field(body, "name").is_some_and(|name| name != group) {
                return Err(ApiError::invalid("The name in the body does not match the path."));
            }
            let description = string_field(body, "description").unwrap_or(description);
            let requested = requested_members(call).await?;
            call.run(ChangeGroup {
                host,
                group: group.clone(),
                display_name,
                description,
                sharing,
            })
            .await?;
            // A request with neither list changes only the description.
            if ["admins", "members"]
                .iter()
                .any(|list| string_list_field(body, list).is_some())
            {
                replace_members(call, &group, &requested).await?;
            }
        }
        ("DELETE", [_]) => call.run(DeleteGroup { host, group }).await?,
        _ => return Err(ApiError::unknown_route()),
    }
    Ok(success_reply(method))
}

pub(super) async fn fetch_all(call: &Call) -> Result<Vec<Group>, ApiError> {
    let request = |page| ListGroups {
        host: Some(call.host.clone()),
        text: String::new(),
        page,
    };
    call.collect_pages(request, |page| (page.groups, page.next)).await
}

pub(super) async fn members(call: &Call, group: &str) -> Result<Vec<Member>, ApiError> {
    let request = |page| ListMembers {
        host: call.host.clone(),
        group: group.to_owned(),
        prefix: String::new(),
        page,
    };
    call.collect_pages(request, |page| (page.members, page.next)).await
}

fn group_to_json(group: &Group) -> Value {
    json!({ "name": group.name, "description": group.description, "shared": group.sharing.shown_to != RosterVisibility::Nobody })
}

/// Returns the `(jid, is_admin)` pairs in the request body. Verifies that each account exists, so that callers can fail
/// before changing anything.
async fn requested_members(call: &Call) -> Result<Vec<(String, bool)>, ApiError> {
    let mut requested: Vec<(String, bool)> = Vec::new();
    for (list, is_admin) in [("admins", true), ("members", false)] {
        for name in string_list_field(&call.body, list).unwrap_or_default() {
            let jid = call
                .run(ShowAccount {
                    jid: call.to_jid(&name),
                })
                .await?
                .jid;
            if requested.iter().all(|(existing, _)| *existing != jid) {
                requested.push((jid, is_admin));
            }
        }
    }
    Ok(requested)
}

async fn replace_members(call: &Call, group: &str, requested: &[(String, bool)]) -> Result<(), ApiError> {
    let current = members(call, group).await?;
    let host_and_group = || (call.host.clone(), group.to_owned());
    for member in current
        .iter()
        .filter(|member| requested.iter().all(|(jid, _)| *jid != member.jid))
    {
        let (host, group) = host_and_group();
        call.run(RemoveMember {
            host,
            group,
            jid: member.jid.clone(),
        })
        .await?;
    }

    for batch in requested.chunks(500) {
        add_members(call, group, batch.iter().map(|(jid, _)| jid.clone()).collect()).await?;
    }

    for (jid, is_admin) in requested.iter().cloned() {
        let (host, group) = host_and_group();
        match (
            current.iter().any(|existing| existing.jid == jid && existing.is_admin),
            is_admin,
        ) {
            (false, true) => call.run(GrantGroupAdmin { host, group, jid }).await?,
            (true, false) => call.run(RevokeGroupAdmin { host, group, jid }).await?,
            _ => {}
        }
    }
    Ok(())
}

async fn add_members(call: &Call, group: &str, members: Vec<String>) -> Result<(), ApiError> {
    let request = AddMembers {
        host: call.host.clone(),
        group: group.to_owned(),
        members,
        ..AddMembers::default()
    };
    match call.run(request).await?.rejected.first() {
        Some(rejected) => Err(ApiError::invalid(&format!("{}: {}", rejected.jid, rejected.reason))),
        None => Ok(()),
    }
}

/// Adds an account to `groups`, creating any that do not exist.
pub(super) async fn join(call: &Call, jid: &str, groups: &[String]) -> Result<(), ApiError> {
    call.run(ShowAccount { jid: jid.to_owned() }).await?;
    let existing = fetch_all(call).await?;
    for name in groups {
        if existing.iter().all(|group| group.name != *name) {
            call.run(CreateGroup {
                host: call.host.clone(),
                name: name.clone(),
                ..CreateGroup::default()
            })
            .await?;
        }
        add_members(call, name, vec![jid.to_owned()]).await?;
    }
    Ok(())
}

/// Removes an account from `groups`. Each group must exist, but the account need not be a member.
pub(super) async fn leave(call: &Call, jid: &str, groups: &[String]) -> Result<(), ApiError> {
    let memberships = call.run(ListAccountGroups { jid: jid.to_owned() }).await?;
    for name in groups {
        let host = call.host.clone();
        let group = name.clone();
        match memberships.contains(name) {
            true => {
                call.run(RemoveMember {
                    host,
                    group,
                    jid: jid.to_owned(),
                })
                .await?;
            }
            // There is nothing to remove, but an unknown group must still be reported as an error.
            false => drop(call.run(ShowGroup { host, group }).await?),
        }
    }
    Ok(())
}
