//! `/welcome`: the end of the setup, with the next steps. `/chat`: the way from the console to the chat page.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect},
};
use ops::{
    Actor, Needs, Operation as _, Services,
    invitations::CreateInvitation,
    server::{Listener, ShowServer},
};

use super::invitations::NewLink;
use crate::{
    chat,
    error_page::rendered,
    format,
    frame::Frame,
    language::{filters, t},
    page_request::{Answer, PageRequest, Refusal},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/welcome", ShowServer::NEEDS, page),
        Route::get("/chat", Needs::Login, open_chat),
    ]
}

#[derive(Template)]
#[template(path = "welcome.html")]
struct Page {
    frame: Frame,
    /// Domain of the user.
    host: String,
    /// The invitation that the setup has made, while it is valid.
    made: Option<NewLink>,
    has_chat: bool,
    /// Whether there would be a chat page if its files were installed.
    is_chat_missing: bool,
    /// Listeners for clients.
    listeners: Vec<Listener>,
    /// Whether only clients on this machine can connect.
    is_local: bool,
    is_self_signed: bool,
}

async fn page(request: PageRequest) -> Answer {
    let mut server = request.call(ShowServer {}).await?;
    server.listeners.retain(|listener| listener.is_for_clients);
    let is_loopback = |listener: &Listener| {
        let address = listener.address.parse::<std::net::SocketAddr>();
        address.is_ok_and(|address| address.ip().is_loopback())
    };
    let frame = request.frame(t("The server is set up. Welcome.")).await;
    let host = frame.who.rsplit('@').next().unwrap_or_default().to_owned();
    let chat_page = &request.services().chat_page;
    let has_chat = chat_page.package().await.is_some();
    let made = match &request.first_invitation {
        Some(token) => request.services().invitations.links(token).await.ok(),
        None => None,
    };
    Ok(rendered(&Page {
        made: made.map(NewLink::from),
        has_chat,
        is_chat_missing: chat_page.is_enabled() && !has_chat,
        host,
        frame,
        is_local: server.listeners.iter().all(is_loopback),
        is_self_signed: server.certificates.iter().any(|certificate| certificate.is_self_signed),
        listeners: server.listeners,
    }))
}

/// Makes an invitation for a first contact of the new owner, and returns its token. If that fails, the welcome page has
/// a button for one.
pub(super) async fn invite(services: &Services, owner: &Actor) -> Option<String> {
    let contact = owner.to_string();
    let new = CreateInvitation {
        host: contact.rsplit('@').next()?.to_owned(),
        contact,
        ..CreateInvitation::default()
    };
    let links = services.call(owner, new).await.ok()?;
    links.page.rsplit('/').next().map(str::to_owned)
}

/// Leads to the chat page. An administrator who has typed the password a moment ago is logged in there.
async fn open_chat(request: PageRequest) -> Answer {
    let (services, address) = (request.services(), request.actor().to_string());
    if services.chat_page.package().await.is_none() {
        let why = t("The chat page is turned off, or its files are not installed.");
        return Err(Refusal::new(StatusCode::NOT_FOUND, why));
    }
    let ticket = if request.user.is_proven {
        logins::chat_ticket(services, request.actor(), &request.user.token)
            .await?
            .reveal()
    } else {
        String::new()
    };
    let origin = services
        .chat_page
        .origin(address.rsplit('@').next().unwrap_or_default());
    // Browsers send a fragment to no server, so it is in no log and no referrer.
    let url = format!("{origin}{}#ticket={ticket}", chat::path(&address, None));
    Ok(Redirect::to(&url).into_response())
}
