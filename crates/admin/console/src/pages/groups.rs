//! `/groups`: lists a host's groups and creates new ones.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    MAX_PAGE_SIZE, Operation as _, OpsError,
    groups::{CreateGroup, Group, GroupPage, ListGroups, RosterVisibility, Sharing},
    hosts::ListDomains,
};

use crate::{
    error_page::{self, render_html},
    fields::{Fields, encode_segment, with_query},
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/groups", ListGroups::PERMISSION, page),
        Route::get("/groups/new", CreateGroup::PERMISSION, new),
        Route::post("/groups/new", CreateGroup::PERMISSION, add),
    ]
}

#[derive(Template)]
#[template(path = "groups.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    /// The search filter.
    filter: String,
    groups: Vec<Group>,
    paging: Paging,
}

#[derive(Template)]
#[template(path = "group_new.html")]
struct NewPage {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    name: String,
    name_error: Option<String>,
    form: GroupForm,
    /// The groups that the new group is shared with, one per line.
    viewers: String,
    viewers_error: Option<String>,
    error: Option<String>,
}

/// A group's editable settings.
pub(crate) struct GroupForm {
    pub(crate) display_name: String,
    pub(crate) description: String,
    pub(crate) sharing: Sharing,
}

const PAGE_SIZE: u32 = 50;

/// The choices for which users see a group in their rosters, as `(form value, setting, label)`.
pub(crate) const VISIBILITY_CHOICES: [(&str, RosterVisibility, Label); 5] = [
    ("nobody", RosterVisibility::Nobody, Label("no one")),
    ("members", RosterVisibility::Members, Label("its members")),
    ("host", RosterVisibility::Host, Label("all users on the host")),
    (
        "groups",
        RosterVisibility::Groups,
        Label("its members and selected groups"),
    ),
    (
        "other-groups",
        RosterVisibility::OtherGroups,
        Label("selected groups only"),
    ),
];

/// Returns the path of a group's page.
pub(crate) fn path(host: &str, name: &str) -> String {
    format!("/groups/{}/{}", encode_segment(host), encode_segment(name))
}

/// Describes which users see a group in their rosters.
pub(crate) fn describe_visibility(sharing: &Sharing) -> String {
    match sharing.shown_to {
        RosterVisibility::Groups if sharing.viewers.is_empty() => t("its members").to_owned(),
        RosterVisibility::Groups => t1("its members and {0}", sharing.viewers.join(", ")),
        RosterVisibility::OtherGroups if !sharing.viewers.is_empty() => sharing.viewers.join(", "),
        other => VISIBILITY_CHOICES
            .iter()
            .find(|(_, shown, _)| *shown == other)
            .map_or("", |(.., label)| label.translate())
            .to_owned(),
    }
}

/// Parses a group's settings from a submitted form.
pub(crate) fn parse_form(fields: &Fields) -> GroupForm {
    let value = fields.raw("shown_to");
    let shown = VISIBILITY_CHOICES.iter().find(|(name, ..)| *name == value);
    let shown_to = shown.map_or_default(|(_, shown, _)| *shown);
    // The form hides the list of viewer groups when it does not apply, but the browser still submits it.
    let viewers = if shown_to.has_viewers() {
        non_empty_lines(fields.raw("viewers"))
    } else {
        Vec::new()
    };
    GroupForm {
        display_name: fields.get("display_name"),
        description: fields.get("description"),
        sharing: Sharing { shown_to, viewers },
    }
}

fn non_empty_lines(text: &str) -> Vec<String> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
    lines.map(str::to_owned).collect()
}

/// Returns the names of all of a host's groups, for use in select boxes.
pub(super) async fn names(request: &PageRequest, host: &str) -> Result<Vec<String>, OpsError> {
    let mut list = ListGroups {
        host: Some(host.to_owned()),
        text: String::new(),
        page: ops::Page::first(MAX_PAGE_SIZE),
    };
    let mut names = Vec::new();
    loop {
        let GroupPage { groups, next } = request.call(list.clone()).await?;
        names.extend(groups.into_iter().map(|group| group.name));
        match next {
            Some(after) => list.page.after = after,
            None => return Ok(names),
        }
    }
}

async fn page(request: PageRequest) -> PageResult {
    let (hosts, host) = request.hosts().await?;
    let filter = request.query.get("text");
    let list = ListGroups {
        host: Some(host.clone()),
        text: filter.clone(),
        page: request.page("after", PAGE_SIZE),
    };
    let GroupPage { groups, next } = request.call(list).await?;
    let url = |after: &str| {
        let fields = [("host", host.as_str()), ("text", filter.as_str()), ("after", after)];
        with_query("/groups", &fields)
    };
    Ok(render_html(&Page {
        layout: request.layout(t("Groups")).await,
        paging: request.paging("after", PAGE_SIZE, next, url),
        groups,
        hosts,
        filter,
        host: host.clone(),
    }))
}

async fn new(request: PageRequest) -> PageResult {
    show_new(&request, None).await
}

async fn add(request: PageRequest) -> PageResult {
    let (_, host) = request.hosts().await?;
    let name = request.form.get("name");
    let GroupForm {
        display_name,
        description,
        sharing,
    } = parse_form(&request.form);
    match request
        .call(CreateGroup {
            host: host.clone(),
            name: name.clone(),
            display_name,
            description,
            sharing,
        })
        .await
        .map(drop)
    {
        Ok(()) => Ok(request.redirect_with_notice(&path(&host, &name), Label("The group was created."))),
        Err(error) => show_new(&request, Some(error)).await,
    }
}

async fn show_new(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let hosts = request.call(ListDomains).await?;
    let mut name_error = None;
    let mut viewers_error = None;
    let mut error = None;
    let status = match &failure {
        None => StatusCode::OK,
        Some(error) => error_page::status(error),
    };
    match failure {
        None => {}
        Some(cause @ (OpsError::GroupExists(_) | OpsError::BadGroupName | OpsError::HostNotFound { .. })) => {
            name_error = Some(translate_message(&cause));
        }
        Some(
            cause @ OpsError::InvalidField {
                field: "sharing.viewers",
                ..
            },
        ) => viewers_error = Some(translate_message(&cause)),
        Some(cause) => error = Some(translate_message(&cause)),
    }

    let page = NewPage {
        layout: request.layout(t("New group")).await,
        hosts,
        host: request.form.get("host"),
        name: request.form.get("name"),
        name_error,
        form: parse_form(&request.form),
        viewers: request.form.raw("viewers").to_owned(),
        viewers_error,
        error,
    };
    Ok((status, render_html(&page)).into_response())
}
