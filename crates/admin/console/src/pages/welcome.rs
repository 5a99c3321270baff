//! `/welcome`: suggested next steps after setup. `/chat`: opens the web client from the console.

use askama::Template;
use axum::{
    http::StatusCode,
    response::{IntoResponse, Redirect},
};
use ops::{
    Actor, Operation as _, Permission, Services,
    invitations::CreateInvitation,
    server::{Listener, ShowServer},
};

use super::invitations::NewLink;
use crate::{
    chat,
    error_page::render_html,
    format,
    frame::PageLayout,
    language::{filters, t},
    page_request::{PageRequest, PageResult, Rejection},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/welcome", ShowServer::PERMISSION, page),
        Route::get("/chat", Permission::AnyAdmin, open_chat),
    ]
}

#[derive(Template)]
#[template(path = "welcome.html")]
struct Page {
    layout: PageLayout,
    /// The current user's domain.
    host: String,
    /// The invitation created during setup, if it is still valid.
    new_link: Option<NewLink>,
    /// Whether the web client is available.
    has_web_client: bool,
    /// Whether the web client is enabled but not installed.
    is_web_client_missing: bool,
    /// The listeners that clients connect to.
    listeners: Vec<Listener>,
    /// Whether only clients on this machine can connect.
    is_local: bool,
    is_self_signed: bool,
}

async fn page(request: PageRequest) -> PageResult {
    let mut server = request.call(ShowServer {}).await?;
    server.listeners.retain(|listener| listener.is_for_clients);
    let is_loopback = |listener: &Listener| {
        let address = listener.address.parse::<std::net::SocketAddr>();
        address.is_ok_and(|address| address.ip().is_loopback())
    };

    let layout = request.layout(t("Welcome! Your server is ready.")).await;
    let host = layout.user_jid.rsplit('@').next().unwrap_or_default().to_owned();
    let web_client = &request.services().web_client;
    let has_web_client = web_client.find_package().await.is_some();
    let links = match &request.first_invitation {
        Some(token) => request.services().invitations.links(token).await.ok(),
        None => None,
    };

    Ok(render_html(&Page {
        new_link: links.map(NewLink::from),
        has_web_client,
        is_web_client_missing: web_client.is_enabled() && !has_web_client,
        host,
        layout,
        is_local: server.listeners.iter().all(is_loopback),
        is_self_signed: server.certificates.iter().any(|certificate| certificate.is_self_signed),
        listeners: server.listeners,
    }))
}

/// Creates an invitation that the first administrator can send to their first contact, and returns its token.
///
/// Returns `None` on failure, in which case the welcome page shows a button for creating one.
pub(super) async fn invite(services: &Services, owner: &Actor) -> Option<String> {
    let contact = owner.to_string();
    let invitation = CreateInvitation {
        host: contact.rsplit('@').next()?.to_owned(),
        contact,
        ..CreateInvitation::default()
    };
    let links = services.call(owner, invitation).await.ok()?;
    links.page.rsplit('/').next().map(str::to_owned)
}

/// Redirects to the web client. An administrator who authenticated recently is logged in automatically.
async fn open_chat(request: PageRequest) -> PageResult {
    let services = request.services();
    let jid = request.actor().to_string();
    if services.web_client.find_package().await.is_none() {
        let message = t("The web client is disabled or not installed.");
        return Err(Rejection::new(StatusCode::NOT_FOUND, message));
    }

    let ticket = if request.user.is_recently_authenticated {
        logins::issue_web_client_ticket(services, request.actor(), &request.user.token)
            .await?
            .reveal()
    } else {
        String::new()
    };
    let origin = services.web_client.origin(jid.rsplit('@').next().unwrap_or_default());
    // Browsers never send the fragment to a server, which keeps the ticket out of logs and `Referer` headers.
    let url = format!("{origin}{}#ticket={ticket}", chat::path(&jid, None));
    Ok(Redirect::to(&url).into_response())
}
