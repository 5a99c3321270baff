//! `/rooms/administrators`: groups whose members have owner rights in all of a host's rooms.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    rooms::{AddRoomAdministrators, ListRoomAdministrators, RemoveRoomAdministrators},
};

use super::groups;
use crate::{
    error_page::rendered_with,
    fields::address,
    frame::Frame,
    language::{Label, filters, t, translate_message},
    page_request::{Answer, PageRequest},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/rooms/administrators", ListRoomAdministrators::NEEDS, page),
        Route::post("/rooms/administrators", AddRoomAdministrators::NEEDS, change),
    ]
}

#[derive(Template)]
#[template(path = "room_administrators.html")]
struct Page {
    frame: Frame,
    hosts: Vec<String>,
    host: String,
    groups: Vec<String>,
    /// Groups that can still be added.
    offered: Vec<String>,
    /// The selected group.
    group: String,
    error: Option<String>,
}

async fn page(request: PageRequest) -> Answer {
    show(&request, None).await
}

/// Adds or removes a group.
async fn change(request: PageRequest) -> Answer {
    let (_, host) = request.hosts().await?;
    let form = &request.form;
    let (group, of) = (form.get("group"), host.clone());
    let changed = match form.raw("act") {
        "add" => request.call(AddRoomAdministrators { host: of, group }).await,
        _ => request.call(RemoveRoomAdministrators { host: of, group }).await,
    };
    match changed {
        Ok(()) => {
            let path = address("/rooms/administrators", &[("host", &host)]);
            Ok(request.done(&path, Label("The room administrators were updated.")))
        }
        Err(error) => show(&request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, wrong: Option<OpsError>) -> Answer {
    let (hosts, host) = request.hosts().await?;
    let (groups, offered) = find(request, &host).await?;
    let page = Page {
        frame: request.frame(t("Room administrators")).await,
        hosts,
        host,
        groups,
        offered,
        group: request.form.get("group"),
        error: wrong.as_ref().map(translate_message),
    };
    Ok(rendered_with(&page, wrong.as_ref()))
}

/// Splits a host's groups into those that administer its rooms and the rest.
async fn find(request: &PageRequest, host: &str) -> Result<(Vec<String>, Vec<String>), OpsError> {
    let administrators = request
        .call(ListRoomAdministrators { host: host.to_owned() })
        .await?
        .groups;
    let mut others = groups::names(request, host).await?;
    others.retain(|name| !administrators.contains(name));
    Ok((administrators, others))
}
