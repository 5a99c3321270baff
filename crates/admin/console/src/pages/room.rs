//! `/rooms/{room}`: a room's occupants, and its user and group affiliations.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use i18n::text;
use ops::{
    Operation as _, OpsError,
    hosts::ListDomains,
    rooms::{
        Affiliation, AffiliationEntry, AffiliationPage, DestroyRoom, KickOccupant, ListAffiliations, ListOccupants,
        ListRoomGroups, Occupant, RoomGroup, SetAffiliation, SetRoomGroup,
    },
};

use super::{groups, room_nav::RoomNav};
use crate::{
    error_page::{self, render_html, render_with_status},
    fields::{encode_segment, with_query},
    format,
    frame::PageLayout,
    language::{Label, filters, t, t1, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/rooms/{room}", ListAffiliations::PERMISSION, page),
        Route::post("/rooms/{room}/kick", KickOccupant::PERMISSION, kick),
        Route::post(
            "/rooms/{room}/affiliations",
            SetAffiliation::PERMISSION,
            set_affiliation,
        ),
        Route::post("/rooms/{room}/groups", SetRoomGroup::PERMISSION, set_group),
        Route::get("/rooms/{room}/delete", DestroyRoom::PERMISSION, confirm_delete),
        Route::post("/rooms/{room}/delete", DestroyRoom::PERMISSION, delete),
    ]
}

#[derive(Template)]
#[template(path = "room.html")]
struct Page {
    layout: PageLayout,
    nav: RoomNav,
    occupants: Vec<Occupant>,
    /// The error to show if the occupant list could not be loaded.
    occupants_error: Option<String>,
    affiliations: Vec<AffiliationEntry>,
    /// JID substring that filters the affiliations.
    filter: String,
    paging: Paging,
    /// The JID entered in the affiliation form.
    submitted_jid: String,
    /// The affiliation selected in the form.
    selected_affiliation: Affiliation,
    /// The reason entered in the form.
    reason: String,
    groups: Vec<RoomGroup>,
    /// The host that the room belongs to.
    host: String,
    /// The host's groups, offered in the group selector.
    available_groups: Vec<String>,
    /// The selected group.
    group: String,
    error: Option<String>,
}

#[derive(Template)]
#[template(path = "room_delete.html")]
struct DeletePage {
    layout: PageLayout,
    nav: RoomNav,
    /// The reason given to the room's occupants.
    reason: String,
    /// The JID of a room that occupants should join instead.
    alternate: String,
    error: Option<String>,
}

const PAGE_SIZE: u32 = 100;
/// Affiliations that can be assigned to a user.
const USER_AFFILIATIONS: [Affiliation; 4] = [
    Affiliation::Member,
    Affiliation::Admin,
    Affiliation::Owner,
    Affiliation::Outcast,
];
/// Affiliations that can be assigned to a group.
const GROUP_AFFILIATIONS: [Affiliation; 3] = [Affiliation::Member, Affiliation::Admin, Affiliation::Owner];

/// Returns the path of a room's page.
pub(crate) fn path(jid: &str) -> String {
    format!("/rooms/{}", encode_segment(jid))
}

/// Returns the label for an affiliation.
fn affiliation(affiliation: &Affiliation) -> &'static str {
    match affiliation {
        Affiliation::Outcast => t("banned"),
        Affiliation::None => t("none##affiliation"),
        Affiliation::Member => t("member"),
        Affiliation::Admin => t("administrator"),
        Affiliation::Owner => t("owner##a room"),
    }
}

/// Returns the label for an occupant's role.
fn role(role: &str) -> &'static str {
    match role {
        "visitor" => t("visitor"),
        "participant" => t("participant"),
        "moderator" => t("moderator"),
        _ => t("none##affiliation"),
    }
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

async fn kick(request: PageRequest) -> PageResult {
    let nick = request.form.raw("nick");
    let kicked = request
        .call(KickOccupant {
            room: request.param("room").to_owned(),
            nick: nick.to_owned(),
            reason: String::new(),
        })
        .await;
    redirect_or_show(&request, kicked, Label("The occupant was removed from the room.")).await
}

async fn set_affiliation(request: PageRequest) -> PageResult {
    let form = &request.form;
    let jid = form.get("person");
    let reason = form.get("why");
    let room = request.param("room");
    let result = match submitted_affiliation(&request) {
        Ok(affiliation) => {
            request
                .call(SetAffiliation {
                    room: room.to_owned(),
                    address: jid.clone(),
                    affiliation,
                    reason: reason.clone(),
                })
                .await
        }
        Err(error) => Err(error),
    };
    redirect_or_show(&request, result, Label("The affiliation was saved.")).await
}

async fn set_group(request: PageRequest) -> PageResult {
    let group = request.form.get("group");
    let room = request.param("room");
    let result = match submitted_affiliation(&request) {
        Ok(affiliation) => {
            request
                .call(SetRoomGroup {
                    room: room.to_owned(),
                    group: group.clone(),
                    affiliation,
                })
                .await
        }
        Err(error) => Err(error),
    };
    redirect_or_show(&request, result, Label("The affiliation was saved.")).await
}

/// Parses the submitted affiliation. An unknown value must be an error, because defaulting to `none` would remove the
/// current affiliation.
fn submitted_affiliation(request: &PageRequest) -> Result<Affiliation, OpsError> {
    let affiliation = Affiliation::parse(request.form.raw("affiliation"));
    affiliation.ok_or_else(|| OpsError::InvalidInput(text!("choose an affiliation")))
}

async fn redirect_or_show(request: &PageRequest, result: Result<(), OpsError>, notice: Label) -> PageResult {
    match result {
        Ok(()) => Ok(request.redirect_with_notice(&path(request.param("room")), notice)),
        Err(error) => show(request, Some(error)).await,
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let nav = RoomNav::find(request, "").await?;
    let filter = request.query.get("text");
    let AffiliationPage { affiliations, next } = request
        .call(ListAffiliations {
            room: nav.room.jid.clone(),
            affiliation: None,
            text: filter.clone(),
            page: request.page("after", PAGE_SIZE),
        })
        .await?;
    let groups = request
        .call(ListRoomGroups {
            room: nav.room.jid.clone(),
        })
        .await?
        .groups;
    let (host, available_groups) = host_groups(request, &nav.room.jid).await?;
    let (occupants, occupants_error) = match request
        .call(ListOccupants {
            room: nav.room.jid.clone(),
        })
        .await
        .map(|list| list.occupants)
    {
        Ok(occupants) => (occupants, None),
        Err(error) => (Vec::new(), Some(translate_message(&error))),
    };

    let url = |after: &str| with_query(&nav.path, &[("text", filter.as_str()), ("after", after)]);
    let page = Page {
        layout: request.layout(&nav.room.jid).await,
        occupants,
        occupants_error,
        affiliations,
        paging: request.paging("after", PAGE_SIZE, next, url),
        submitted_jid: request.form.get("person"),
        selected_affiliation: Affiliation::parse(request.form.raw("affiliation")).unwrap_or(Affiliation::Member),
        reason: request.form.get("why"),
        groups,
        host,
        available_groups,
        group: request.form.get("group"),
        error: failure.as_ref().map(translate_message),
        nav,
        filter,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}

/// Returns the host that the room belongs to and the names of that host's groups. Only these groups can be affiliated
/// with the room.
async fn host_groups(request: &PageRequest, room: &str) -> Result<(String, Vec<String>), OpsError> {
    let hosts = request.call(ListDomains).await?;
    let hosts = hosts.iter().filter(|host| room.ends_with(&format!(".{host}")));
    match hosts.max_by_key(|host| host.len()) {
        Some(host) => Ok((host.clone(), groups::names(request, host).await?)),
        None => Ok((String::new(), Vec::new())),
    }
}

async fn confirm_delete(request: PageRequest) -> PageResult {
    show_delete(&request, None, StatusCode::OK).await
}

/// Destroys the room, provided the user typed its JID as confirmation.
async fn delete(request: PageRequest) -> PageResult {
    let form = &request.form;
    let room = request.param("room");
    if form.get("confirm") != room {
        let message = t1("type {0} to confirm", room);
        return show_delete(&request, Some(message), StatusCode::UNPROCESSABLE_ENTITY).await;
    }
    let message = form.get("why");
    let alternate = form.get("alternate");
    match request
        .call(DestroyRoom {
            room: room.to_owned(),
            reason: message.clone(),
            alternate: alternate.clone(),
        })
        .await
    {
        Ok(()) => Ok(request.redirect_with_notice("/rooms", Label("The room was deleted."))),
        Err(error) => show_delete(&request, Some(translate_message(&error)), error_page::status(&error)).await,
    }
}

async fn show_delete(request: &PageRequest, error: Option<String>, status: StatusCode) -> PageResult {
    let nav = RoomNav::find(request, "/delete").await?;
    let page = DeletePage {
        layout: request.layout(t("Delete a chat room")).await,
        nav,
        reason: request.form.get("why"),
        alternate: request.form.get("alternate"),
        error,
    };
    Ok((status, render_html(&page)).into_response())
}
