//! `/rooms`: lists and creates rooms.

use askama::Template;
use axum::{http::StatusCode, response::IntoResponse};
use ops::{
    Operation as _, OpsError,
    hosts::ListDomains,
    rooms::{CreateRoom, ListRoomDomains, ListRooms, Room, RoomOrder, RoomPage},
};

use super::{
    accounts::{Column, aria_sort},
    room,
};
use crate::{
    error_page::{self, render_html},
    fields::with_query,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    paging::Paging,
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/rooms", ListRooms::PERMISSION, page),
        Route::get("/rooms/new", CreateRoom::PERMISSION, new),
        Route::post("/rooms/new", CreateRoom::PERMISSION, add),
    ]
}

#[derive(Template)]
#[template(path = "rooms.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    params: ListQuery,
    columns: Vec<Column>,
    rooms: Vec<Room>,
    /// Whether MUC is disabled on this server.
    is_muc_disabled: bool,
    paging: Paging,
}

/// The list's filters and sort order, parsed from the query string.
struct ListQuery {
    /// A substring of the room's name or title. If empty, all rooms match.
    text: String,
    /// The host whose rooms are listed. If empty, the rooms of all hosts are listed.
    host: String,
    is_without_owner: bool,
    is_without_archive: bool,
    /// The value of the `order` parameter that corresponds to `sort_by`.
    order: &'static str,
    sort_by: RoomOrder,
    is_descending: bool,
}

#[derive(Template)]
#[template(path = "room_new.html")]
struct NewPage {
    layout: PageLayout,
    domains: Vec<String>,
    domain: String,
    name: String,
    name_error: Option<String>,
    title: String,
    owner: String,
    owner_error: Option<String>,
    error: Option<String>,
}

const PAGE_SIZE: u32 = 50;
/// The sortable columns, as `(value of the order parameter, sort order, header)`. The first is the default.
const ORDERS: [(&str, RoomOrder, Label); 4] = [
    ("name", RoomOrder::Name, Label("Room")),
    ("people", RoomOrder::Occupants, Label("Occupants")),
    ("message", RoomOrder::LastMessage, Label("Last message")),
    ("made", RoomOrder::Created, Label("Created")),
];
/// Value of the `owner` parameter that selects rooms without an owner.
const WITHOUT_OWNER: &str = "none";
/// Value of the `archive` parameter that selects rooms without an archive.
const WITHOUT_ARCHIVE: &str = "off";

async fn page(request: PageRequest) -> PageResult {
    let params = ListQuery::from_request(&request);
    let RoomPage { rooms, next } = request
        .call(params.to_operation(request.page("after", PAGE_SIZE)))
        .await?;
    Ok(render_html(&Page {
        layout: request.layout(t("Chat rooms")).await,
        hosts: request.call(ListDomains).await?,
        columns: ORDERS.into_iter().map(|column| params.column(column)).collect(),
        rooms,
        is_muc_disabled: request.call(ListRoomDomains { host: None }).await?.is_empty(),
        paging: request.paging("after", PAGE_SIZE, next, |after| {
            params.url(params.order, params.is_descending, after)
        }),
        params,
    }))
}

impl ListQuery {
    fn from_request(request: &PageRequest) -> Self {
        let query = &request.query;
        let requested = query.raw("order");
        let order = ORDERS.into_iter().find(|(name, ..)| *name == requested);
        let (order, sort_by, _) = order.unwrap_or(ORDERS[0]);
        Self {
            text: query.get("text"),
            host: query.get("host"),
            is_without_owner: query.raw("owner") == WITHOUT_OWNER,
            is_without_archive: query.raw("archive") == WITHOUT_ARCHIVE,
            order,
            sort_by,
            is_descending: query.raw("direction") == "down",
        }
    }

    fn to_operation(&self, page: ops::Page) -> ListRooms {
        ListRooms {
            host: Some(self.host.clone()).filter(|host| !host.is_empty()),
            text: self.text.clone(),
            without_owner: self.is_without_owner,
            without_archive: self.is_without_archive,
            order: self.sort_by,
            descending: self.is_descending,
            page,
        }
    }

    fn url(&self, order: &str, is_descending: bool, after: &str) -> String {
        let fields = [
            ("text", self.text.as_str()),
            ("host", &self.host),
            ("owner", if self.is_without_owner { WITHOUT_OWNER } else { "" }),
            ("archive", if self.is_without_archive { WITHOUT_ARCHIVE } else { "" }),
            ("order", order),
            ("direction", if is_descending { "down" } else { "" }),
            ("after", after),
        ];
        with_query("/rooms", &fields)
    }

    fn column(&self, (name, sort_by, label): (&'static str, RoomOrder, Label)) -> Column {
        let is_sorted = name == self.order;
        // Sorting by occupants is always descending.
        let always_descending = sort_by == RoomOrder::Occupants;
        Column {
            label,
            sort_url: self.url(name, is_sorted && !self.is_descending && !always_descending, ""),
            sort: aria_sort(is_sorted, self.is_descending || always_descending),
        }
    }
}

async fn new(request: PageRequest) -> PageResult {
    show_new(&request, None).await
}

async fn add(request: PageRequest) -> PageResult {
    let form = &request.form;
    let title = Some(form.get("title")).filter(|title| !title.is_empty());
    let settings = title.map(|title| ("muc#roomconfig_roomname".to_owned(), vec![title]));
    let room = CreateRoom {
        jid: format!("{}@{}", form.get("name"), form.get("domain")),
        owner: form.get("owner"),
        settings: settings.into_iter().collect(),
    };
    match request.call(room).await {
        Ok(room) => Ok(request.redirect_with_notice(&room::path(&room.jid), Label("The room was created."))),
        Err(error) => show_new(&request, Some(error)).await,
    }
}

async fn show_new(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let domains = request.call(ListRoomDomains { host: None }).await?;
    let mut name_error = None;
    let mut owner_error = None;
    let mut error = None;
    let mut status = StatusCode::OK;
    if let Some(failure) = failure {
        let message = Some(translate_message(&failure));
        status = StatusCode::UNPROCESSABLE_ENTITY;
        match failure {
            OpsError::RoomExists(_) | OpsError::RoomNotFound(_) | OpsError::InvalidRoomJid(_) => name_error = message,
            OpsError::AccountNotFound(_) | OpsError::InvalidAccountJid(_) => owner_error = message,
            failure => {
                status = error_page::status(&failure);
                error = message;
            }
        }
    }

    let owner = request.form.raw_opt("owner").map(str::to_owned);
    let page = NewPage {
        layout: request.layout(t("New room")).await,
        domains,
        domain: request.form.get("domain"),
        name: request.form.get("name"),
        name_error,
        title: request.form.get("title"),
        owner: owner.unwrap_or_else(|| request.actor().to_string()),
        owner_error,
        error,
    };
    Ok((status, render_html(&page)).into_response())
}
