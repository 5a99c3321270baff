//! `/groups/{host}/{name}`: a group's members and shared roster settings.

use std::collections::HashMap;

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    accounts::{Account, LookUpAccounts},
    groups::{
        AddMembers, ChangeGroup, DeleteGroup, GrantGroupAdmin, Group, ListMembers, Member, RejectedMember,
        RemoveMember, RevokeGroupAdmin, ShowGroup,
    },
};

use super::{
    avatar,
    groups::{GroupForm, VISIBILITY_CHOICES, describe_visibility, parse_form, path},
};
use crate::{
    error_page::{self, render_html},
    fields::with_query,
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, t2, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/groups/{host}/{name}", ShowGroup::PERMISSION, page),
        Route::post("/groups/{host}/{name}", ChangeGroup::PERMISSION, change),
        Route::post("/groups/{host}/{name}/members", AddMembers::PERMISSION, add_members),
        Route::post(
            "/groups/{host}/{name}/members/remove",
            RemoveMember::PERMISSION,
            remove_member,
        ),
        Route::post("/groups/{host}/{name}/admins", GrantGroupAdmin::PERMISSION, set_admin),
        Route::get("/groups/{host}/{name}/delete", DeleteGroup::PERMISSION, confirm_delete),
        Route::post("/groups/{host}/{name}/delete", DeleteGroup::PERMISSION, delete),
    ]
}

#[derive(Template)]
#[template(path = "group.html")]
struct Page {
    layout: PageLayout,
    group: Group,
    path: String,
    /// Describes which users see the group in their rosters.
    visibility: String,
    form: GroupForm,
    /// The groups that this group is shared with, one per line.
    viewers: String,
    viewers_error: Option<String>,
    members: Vec<Member>,
    /// The members' accounts, by JID.
    accounts: HashMap<String, Account>,
    /// The prefix that the member list is filtered by.
    prefix: String,
    /// The contents of the text area for adding members, one account per line.
    new_members: String,
    new_members_error: Option<String>,
    /// The submitted accounts that could not be added.
    rejected: Vec<RejectedMember>,
    /// A summary of how many members were added, shown if some were rejected.
    added_summary: Option<String>,
    error: Option<String>,
    paging: Paging,
}

#[derive(Template)]
#[template(path = "group_delete.html")]
struct DeletePage {
    layout: PageLayout,
    group: Group,
    path: String,
    error: Option<String>,
}

const PAGE_SIZE: u32 = 50;

/// A form error. The variant determines where on the page it appears.
enum FormError {
    Settings(OpsError),
    AddMembers(OpsError),
    /// Only some of the accounts were added. Holds a summary message and the rejected accounts.
    PartiallyAdded(String, Vec<RejectedMember>),
    Other(OpsError),
}

fn host(request: &PageRequest) -> &str {
    request.param("host")
}

fn name(request: &PageRequest) -> &str {
    request.param("name")
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn change(request: PageRequest) -> PageResult {
    let form = parse_form(&request.form);
    match request
        .call(ChangeGroup {
            host: host(&request).to_owned(),
            group: name(&request).to_owned(),
            display_name: form.display_name,
            description: form.description,
            sharing: form.sharing,
        })
        .await
        .map(drop)
    {
        Ok(()) => {
            Ok(request.redirect_with_notice(&path(host(&request), name(&request)), Label("The group was updated.")))
        }
        Err(error) => show(&request, Some(FormError::Settings(error))).await,
    }
}

/// Adds the accounts listed in the text area, one per line.
async fn add_members(request: PageRequest) -> PageResult {
    let lines = request.form.raw("lines");
    let added = request
        .call(AddMembers::from_lines(host(&request), name(&request), lines))
        .await;
    match added {
        Ok(added) if added.rejected.is_empty() => {
            Ok(request.redirect_with_notice(&path(host(&request), name(&request)), Label("The members were added.")))
        }
        Ok(added) => {
            let summary = t2("Added: {0}. Already members: {1}.", added.added, added.already_members);
            show(&request, Some(FormError::PartiallyAdded(summary, added.rejected))).await
        }
        Err(error) => show(&request, Some(FormError::AddMembers(error))).await,
    }
}

async fn remove_member(request: PageRequest) -> PageResult {
    let member = request.form.get("member");
    let removed = request
        .call(RemoveMember {
            host: host(&request).to_owned(),
            group: name(&request).to_owned(),
            jid: member.clone(),
        })
        .await;
    redirect_or_show(&request, removed, Label("The member was removed.")).await
}

async fn set_admin(request: PageRequest) -> PageResult {
    let host = host(&request).to_owned();
    let group = name(&request).to_owned();
    let jid = request.form.get("member");
    let result = match request.form.is_set("admin") {
        true => request.call(GrantGroupAdmin { host, group, jid }).await,
        false => request.call(RevokeGroupAdmin { host, group, jid }).await,
    };
    redirect_or_show(&request, result, Label("The group was updated.")).await
}

async fn confirm_delete(request: PageRequest) -> PageResult {
    show_delete(&request, None, StatusCode::OK).await
}

/// Deletes the group, provided the user typed its name as confirmation.
async fn delete(request: PageRequest) -> PageResult {
    if request.form.get("confirm") != name(&request) {
        let message = t1("type {0} to confirm", name(&request));
        return show_delete(&request, Some(message), StatusCode::UNPROCESSABLE_ENTITY).await;
    }
    match request
        .call(DeleteGroup {
            host: host(&request).to_owned(),
            group: name(&request).to_owned(),
        })
        .await
    {
        Ok(()) => {
            let groups = with_query("/groups", &[("host", host(&request))]);
            Ok(request.redirect_with_notice(&groups, Label("The group was deleted.")))
        }
        Err(error) => show_delete(&request, Some(translate_message(&error)), error_page::status(&error)).await,
    }
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => Ok(request.redirect_with_notice(&path(host(request), name(request)), notice)),
        Err(error) => show(request, Some(FormError::Other(error))).await,
    }
}

async fn show(request: &PageRequest, failure: Option<FormError>) -> PageResult {
    let prefix = request.query.get("prefix");
    let group = request
        .call(ShowGroup {
            host: host(request).to_owned(),
            group: name(request).to_owned(),
        })
        .await?;
    let member_page = request
        .call(ListMembers {
            host: host(request).to_owned(),
            group: name(request).to_owned(),
            prefix: prefix.clone(),
            page: request.page("after", PAGE_SIZE),
        })
        .await
        .map(|list| (list.members, list.next));
    let (members, next) = member_page?;

    let path = path(host(request), name(request));
    let url = |after: &str| with_query(&path, &[("prefix", prefix.as_str()), ("after", after)]);
    let mut paging = request.paging("after", PAGE_SIZE, next, url);
    if prefix.is_empty() {
        paging = paging.with_total(members.len(), group.members, false);
    }

    let jids = members.iter().map(|member| member.jid.clone()).collect();
    let mut page = Page {
        accounts: request.call(LookUpAccounts { jids }).await?,
        layout: request.layout(&group.name).await,
        visibility: describe_visibility(&group.sharing),
        form: GroupForm {
            display_name: group.display_name.clone(),
            description: group.description.clone(),
            sharing: group.sharing.clone(),
        },
        viewers: group.sharing.viewers.join("\n"),
        viewers_error: None,
        members,
        new_members: String::new(),
        new_members_error: None,
        rejected: Vec::new(),
        added_summary: None,
        error: None,
        paging,
        prefix: prefix.clone(),
        path: path.clone(),
        group,
    };
    let status = failure.map_or(StatusCode::OK, |failure| page.show_error(request, failure));
    Ok((status, render_html(&page)).into_response())
}

impl Page {
    /// Attaches an error to the page, preserves the submitted values, and returns the HTTP status.
    fn show_error(&mut self, request: &PageRequest, failure: FormError) -> StatusCode {
        match failure {
            FormError::Settings(error) => {
                self.form = parse_form(&request.form);
                self.viewers = request.form.raw("viewers").to_owned();
                let (slot, status) = match error {
                    OpsError::InvalidField {
                        field: "sharing.viewers",
                        ..
                    } => (&mut self.viewers_error, StatusCode::UNPROCESSABLE_ENTITY),
                    _ => (&mut self.error, error_page::status(&error)),
                };
                *slot = Some(translate_message(&error));
                status
            }
            FormError::AddMembers(error) => {
                self.new_members = request.form.raw("lines").to_owned();
                self.new_members_error = Some(translate_message(&error));
                error_page::status(&error)
            }
            FormError::PartiallyAdded(added, rejected) => {
                let lines: Vec<&str> = rejected.iter().map(|line| line.jid.as_str()).collect();
                self.new_members = lines.join("\n");
                self.added_summary = Some(added);
                self.rejected = rejected;
                StatusCode::UNPROCESSABLE_ENTITY
            }
            FormError::Other(error) => {
                self.error = Some(translate_message(&error));
                error_page::status(&error)
            }
        }
    }
}

async fn show_delete(request: &PageRequest, error: Option<String>, status: StatusCode) -> PageResult {
    let group = request
        .call(ShowGroup {
            host: host(request).to_owned(),
            group: name(request).to_owned(),
        })
        .await?;
    let page = DeletePage {
        layout: request.layout(t("Delete a group")).await,
        path: path(host(request), name(request)),
        group,
        error,
    };
    Ok((status, render_html(&page)).into_response())
}
