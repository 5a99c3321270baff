//! `/welcome`: the end of the setup, with the next steps.

use askama::Template;
use ops::{
    Operation as _,
    server::{Listener, ShowServer},
};

use crate::{
    chat,
    error_page::rendered,
    frame::Frame,
    language::{filters, t},
    page_request::{Answer, PageRequest},
    routes::Route,
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/welcome", ShowServer::NEEDS, page)]
}

#[derive(Template)]
#[template(path = "welcome.html")]
struct Page {
    frame: Frame,
    /// Domain of the user.
    host: String,
    /// Address of the chat page, with the user's name filled in.
    chat: Option<String>,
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
    Ok(rendered(&Page {
        chat: has_chat.then(|| chat_page.origin(&host) + &chat::path(&frame.who, None)),
        is_chat_missing: chat_page.is_enabled() && !has_chat,
        host,
        frame,
        is_local: server.listeners.iter().all(is_loopback),
        is_self_signed: server.certificates.iter().any(|certificate| certificate.is_self_signed),
        listeners: server.listeners,
    }))
}
