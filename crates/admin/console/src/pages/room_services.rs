//! `/rooms/services`: a host's MUC services, each on its own subdomain.

use askama::Template;
use ops::{
    Operation as _, OpsError,
    rooms::{ListRoomServices, RemoveRoomService, RoomServiceInfo, SetRoomService},
};

use crate::{
    error_page::render_with_status,
    fields::with_query,
    frame::PageLayout,
    language::{Label, filters, t, translate_message},
    page_request::{PageRequest, PageResult},
    routes::Route,
};

const PATH: &str = "/rooms/services";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, ListRoomServices::PERMISSION, page),
        Route::post(PATH, SetRoomService::PERMISSION, change),
    ]
}

#[derive(Template)]
#[template(path = "room_services.html")]
struct Page {
    layout: PageLayout,
    hosts: Vec<String>,
    host: String,
    services: Vec<RoomServiceInfo>,
    /// Values that prefill the form.
    form: SetRoomService,
    error: Option<String>,
}

async fn page(request: PageRequest) -> PageResult {
    show(&request, None).await
}

/// Adds, updates or removes a service.
async fn change(request: PageRequest) -> PageResult {
    let (_, host) = request.hosts().await?;
    let path = with_query(PATH, &[("host", &host)]);
    let subdomain = request.form.get("subdomain");
    let changed = match request.form.raw("act") {
        "remove" => request.call(RemoveRoomService { host, subdomain }).await,
        _ => request.call(read_form(&request, host)).await,
    };
    match changed {
        Ok(()) => Ok(request.redirect_with_notice(&path, Label("The chat room services were updated."))),
        Err(error) => show(&request, Some(error)).await,
    }
}

fn read_form(request: &PageRequest, host: String) -> SetRoomService {
    let form = &request.form;
    SetRoomService {
        host,
        subdomain: form.get("subdomain"),
        title: form.get("title"),
        hidden: form.is_set("hidden"),
        restricted: form.is_set("restricted"),
    }
}

async fn show(request: &PageRequest, failure: Option<OpsError>) -> PageResult {
    let (hosts, host) = request.hosts().await?;
    let services = request.call(ListRoomServices { host: host.clone() }).await?.services;
    let edited_service = services
        .iter()
        .find(|service| service.subdomain == request.query.raw("change"));
    let form = match edited_service {
        Some(service) => SetRoomService {
            host: host.clone(),
            subdomain: service.subdomain.clone(),
            title: service.title.clone(),
            hidden: service.is_hidden,
            restricted: service.is_restricted,
        },
        None => read_form(request, host.clone()),
    };
    let page = Page {
        layout: request.layout(t("Chat room services")).await,
        error: failure.as_ref().map(translate_message),
        hosts,
        host,
        services,
        form,
    };
    Ok(render_with_status(&page, failure.as_ref()))
}
