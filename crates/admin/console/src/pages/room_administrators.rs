//! `/rooms/administrators`: groups whose members have owner rights in all of a host's rooms.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    rooms::{AddRoomAdministrators, ListRoomAdministrators, RemoveRoomAdministrators},
};

use super::groups;
use crate::{
    error_page::render_with_status,
    fields::with_query,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/rooms/administrators", ListRoomAdministrators::PERMISSION, page),
        Route::post("/rooms/administrators", AddRoomAdministrators::PERMISSION, change),
    ]
}

#[derive(Template)]
#[template(path = "room_administrators.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    /// The groups that currently administer the host's rooms.
    groups: Vec<String>,
    /// Groups that can still be added.
    available_groups: Vec<String>,
    /// The selected group.
    group: String,
    error: Option<String>,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Adds or removes a group.
async fn change(request: PageRequest) -> PageResult {
    let (_, host) = request.hosts().await?;
    let form = &request.form;
    let group = form.get("group");
    let domain = host.clone();
    let changed = match form.raw("act") {
        "add" => request.call(AddRoomAdministrators { host: domain, group }).await,
        _ => request.call(RemoveRoomAdministrators { host: domain, group }).await,
    };
    match changed {
        Ok(()) => {
            let path = with_query("/rooms/administrators", &[("host", &host)]);
            Ok(request.redirect_with_notice(&path, Label("The room administrators were updated.")))
        }
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let (hosts, host) = request.hosts().await?;
    let (groups, available_groups) = partition_groups(request, &host).await?;
    let page = Page {
        layout: request.layout(t("Room administrators")).await,
        hosts,
        host,
        groups,
        available_groups,
        group: request.form.get("group"),
        error: failure.as_ref().map(translate_message),
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

/// Splits a host's groups into those that administer its rooms and the rest.
async fn partition_groups(request: &PageRequest, host: &str) -> Result<(Vec<String>, Vec<String>), OpsError> {
    let administrators = request
        .call(ListRoomAdministrators { host: host.to_owned() })
        .await?
        .groups;
    let mut others = groups::names(request, host).await?;
    others.retain(|name| !administrators.contains(name));
    Ok((administrators, others))
}
