//! Commands that let server and group administrators add and remove group members.
//!
//! XEP-0133 does not cover groups, so these use Openfire's command nodes and fields, which clients already support.

use i18n::text;
use ops::{
    Actor, MAX_PAGE_SIZE, OpsError, Page, Role,
    groups::{AddMembers, ListGroups, RemoveMember},
};
use protocol::xep::{
    commands::Note,
    data_forms::{Field, FieldKind, Form},
};

use super::{
    Caller,
    fields::{empty_form, last_form, per_account_report},
    table::Report,
};

type SubmittedForms = Vec<Form>;

/// Maximum number of members in one form.
const MAX_MEMBERS: usize = 100;

pub(super) async fn add_form(caller: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    let form = members_form(&caller, "Add members to a group").await?;
    if *caller.actor.role() != Role::GroupAdmin {
        return Ok(form);
    }
    Ok(form.instruction("You can add a contact to the group if the two of you can see each other's online status."))
}

pub(super) async fn remove_form(caller: Caller, _: SubmittedForms) -> Result<Form, OpsError> {
    members_form(&caller, "Remove members from a group").await
}

pub(super) async fn add(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let group = submitted_group(&forms)?;
    let members = submitted_members(&forms)?;
    let added = caller
        .call(AddMembers::from_lines(&caller.host, &group, &members.join("\n")))
        .await?;
    let mut notes = vec![Note::info(format!(
        "added: {}; already members: {}",
        added.added, added.already_members
    ))];
    let rejected = added.rejected.into_iter();
    notes.extend(rejected.map(|line| Note::error(format!("{}: {}", line.jid, line.reason))));
    Ok(Report { notes, form: None })
}

pub(super) async fn remove(caller: Caller, forms: SubmittedForms) -> Result<Report, OpsError> {
    let group = submitted_group(&forms)?;
    let members = submitted_members(&forms)?;
    let mut results = Vec::new();
    for member in members {
        let removed = caller
            .call(RemoveMember {
                host: caller.host.clone(),
                group: group.clone(),
                jid: member.clone(),
            })
            .await;
        results.push((member, removed.map(|()| "removed".to_owned())));
    }
    per_account_report(results)
}

async fn members_form(caller: &Caller, title: &str) -> Result<Form, OpsError> {
    let group_field = Field::new("group", FieldKind::ListSingle).label("Group").required();
    let group_field = editable_groups(caller)
        .await?
        .iter()
        .fold(group_field, |field, name| field.option(name, name));
    let users = Field::new("users", FieldKind::JidMulti).label("JIDs").required();
    Ok(empty_form(title).field(group_field).field(users))
}

/// Returns the names of the groups whose membership the caller may edit.
async fn editable_groups(caller: &Caller) -> Result<Vec<String>, OpsError> {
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
        page: Page::first(MAX_PAGE_SIZE),
    };
    let found = caller.call(request).await?.groups;
    Ok(found.into_iter().map(|group| group.name).collect())
}

fn submitted_group(forms: &[Form]) -> Result<String, OpsError> {
    match last_form(forms)?.get("group").unwrap_or_default() {
        "" => Err(OpsError::InvalidInput(text!("choose a group"))),
        name => Ok(name.to_owned()),
    }
}

fn submitted_members(forms: &[Form]) -> Result<Vec<String>, OpsError> {
    let values = last_form(forms)?
        .values("users")
        .iter()
        .map(|jid| jid.trim().to_owned());
    // The JIDs are later joined with newlines, so an embedded line break must invalidate a JID rather than split it.
    let members: Vec<String> = values
        .filter(|jid| !jid.is_empty())
        .map(|jid| jid.replace(['\r', '\n'], "\u{fffd}"))
        .collect();
    match members.len() {
        0 => Err(OpsError::InvalidInput(text!("enter at least one JID"))),
        1..=MAX_MEMBERS => Ok(members),
        _ => Err(OpsError::InvalidInput(text!("enter at most 100 JIDs at a time"))),
    }
}
