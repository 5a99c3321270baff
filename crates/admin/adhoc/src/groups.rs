//! Commands that let server and group administrators add and remove group members.
//!
//! XEP-0133 does not cover groups, so these use Openfire's command nodes and fields, which clients already support.

use i18n::text;
use ops::{
    Actor, OpsError, PAGE_MAX, Page, Role,
    groups::{AddMembers, ListGroups, RemoveMember},
};
use protocol::xep::{
    commands::Note,
    data_forms::{Field, FieldKind, Form},
};

use super::{
    Caller,
    fields::{empty_form, last, report},
    table::Report,
};

type Filled = Vec<Form>;

/// Maximum number of members in one form.
const MEMBERS_MAX: usize = 100;

pub(super) async fn ask_added(caller: Caller, _: Filled) -> Result<Form, OpsError> {
    let form = ask(&caller, "Add members to a group").await?;
    if *caller.actor.role() != Role::GroupAdmin {
        return Ok(form);
    }
    Ok(form.instruction("You can add contacts if you can see each other's online status."))
}

pub(super) async fn ask_removed(caller: Caller, _: Filled) -> Result<Form, OpsError> {
    ask(&caller, "Remove members from a group").await
}

pub(super) async fn add(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    let (group, members) = (group(&filled)?, members(&filled)?);
    let added = caller
        .call(AddMembers::of_lines(&caller.host, &group, &members.join("\n")))
        .await?;
    let mut notes = vec![Note::info(format!(
        "added: {}; already members: {}",
        added.added, added.already
    ))];
    let refused = added.refused.into_iter();
    notes.extend(refused.map(|line| Note::error(format!("{}: {}", line.jid, line.reason))));
    Ok(Report { notes, form: None })
}

pub(super) async fn remove(caller: Caller, filled: Filled) -> Result<Report, OpsError> {
    let (group, members) = (group(&filled)?, members(&filled)?);
    let mut done = Vec::new();
    for member in members {
        let removed = caller
            .call(RemoveMember {
                host: caller.host.clone(),
                group: group.clone(),
                jid: member.clone(),
            })
            .await;
        done.push((member, removed.map(|()| "removed".to_owned())));
    }
    report(done)
}

async fn ask(caller: &Caller, title: &str) -> Result<Form, OpsError> {
    let which = Field::new("group", FieldKind::ListSingle).label("Group").required();
    let which = names(caller)
        .await?
        .iter()
        .fold(which, |field, name| field.option(name, name));
    let users = Field::new("users", FieldKind::JidMulti).label("JIDs").required();
    Ok(empty_form(title).field(which).field(users))
}

/// Returns the names of the groups whose membership the caller may edit.
async fn names(caller: &Caller) -> Result<Vec<String>, OpsError> {
    if let Actor::Account {
        jid,
        role: Role::GroupAdmin,
        ..
    } = &caller.actor
    {
        return caller.services.administered_groups(jid).await;
    }
    let request = ListGroups {
        host: Some(caller.host.clone()),
        text: String::new(),
        page: Page::first(PAGE_MAX),
    };
    let found = caller.call(request).await?.groups;
    Ok(found.into_iter().map(|group| group.name).collect())
}

fn group(filled: &[Form]) -> Result<String, OpsError> {
    match last(filled)?.get("group").unwrap_or_default() {
        "" => Err(OpsError::Field(text!("choose a group"))),
        name => Ok(name.to_owned()),
    }
}

fn members(filled: &[Form]) -> Result<Vec<String>, OpsError> {
    let named = last(filled)?.values("users").iter().map(|jid| jid.trim().to_owned());
    // The JIDs are later joined with newlines, so an embedded line break must invalidate a JID rather than split it.
    let members: Vec<String> = named
        .filter(|jid| !jid.is_empty())
        .map(|jid| jid.replace(['\r', '\n'], "\u{fffd}"))
        .collect();
    match members.len() {
        0 => Err(OpsError::Field(text!("enter at least one JID"))),
        1..=MEMBERS_MAX => Ok(members),
        _ => Err(OpsError::Field(text!("enter at most 100 JIDs at a time"))),
    }
}
