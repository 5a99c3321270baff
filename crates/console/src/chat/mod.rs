//! `/chat`: a chat client for browsers, which is Converse.js. It is a program of its own: this page loads it from the
//! directory in which it is installed, and tells it the host, the address for WebSocket and the language.
//!
//! | to find | look in |
//! |---|---|
//! | the page, and what its scripts may do | here |
//! | the files of the client | `files` |
//! | settings of the client | `/web/assets/chat.js` |

mod files;

use askama::Template;
use axum::{
    Router,
    extract::{Request, State},
    http::{
        HeaderMap, StatusCode,
        header::{CONTENT_SECURITY_POLICY, HOST},
        uri::Authority,
    },
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::get,
};
use ops::chat_page::ChatPage;

use crate::{
    Channel, assets,
    cookies::Cookie,
    error_page::{self, rendered},
    fields,
    language::{self, filters, t},
    request_checks,
};
use files::Client;

/// State shared by the handlers.
#[derive(Clone)]
struct ChatPages {
    page: ChatPage,
    channel: Channel,
}

#[derive(Template)]
#[template(path = "chat.html")]
struct Page<'a> {
    icon: &'static str,
    style: &'static str,
    script: &'static str,
    domain: &'a str,
    /// Path of the client's files.
    files: &'a str,
    /// Beginning of the addresses of uploaded files.
    uploads: &'a str,
    /// Language that the user has chosen on a page of this server. Empty: the client asks the browser, because it
    /// speaks more languages than these pages.
    language: &'a str,
}

/// Path of the page.
pub(crate) const PATH: &str = "/chat";

/// Content security policy. The client's scripts are those of this server, and it connects to no other one. It needs
/// WebAssembly for encryption (OMEMO), and sets the style of single elements. Pictures on other servers are not loaded:
/// their senders would learn the reader's address. `{uploads}` and `{sockets}` are replaced.
const POLICY: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self' 'unsafe-inline'; \
                      font-src 'self'; img-src 'self' data: blob: {uploads}; media-src 'self' blob: {uploads}; \
                      connect-src 'self' {uploads} {sockets}; form-action 'self'; frame-ancestors 'none'; \
                      base-uri 'none'";

/// Builds the router of the chat page, for the listeners for web clients. It needs the files of [`invite_pages`] at the
/// same address.
///
/// [`invite_pages`]: crate::invite_pages
pub fn chat_pages(page: ChatPage, channel: Channel) -> Router {
    let state = ChatPages { page, channel };
    Router::new()
        .route(PATH, get(show))
        .route(&format!("{PATH}/"), get(show))
        .route(&format!("{PATH}/{{version}}/{{*path}}"), get(files::send))
        .route_layer(from_fn_with_state(channel, check))
        .route_layer(from_fn_with_state(channel, language::set_language))
        .with_state(state)
}

/// Path of the page for a user, with their address filled in. After the login, the chat with `contact` is open.
pub(crate) fn path(user: &str, contact: Option<&str>) -> String {
    fields::address(PATH, &[("user", user), ("with", contact.unwrap_or_default())])
}

/// Checks a request, and adds the security headers to its response.
async fn check(State(channel): State<Channel>, request: Request, next: Next) -> Response {
    let mut response = if request_checks::is_private(channel, &request) {
        next.run(request).await
    } else {
        error_page::bare(
            StatusCode::FORBIDDEN,
            t("This page needs an encrypted connection: use an address that begins with https."),
        )
    };
    request_checks::set_security_headers(response.headers_mut());
    response
}

async fn show(State(pages): State<ChatPages>, headers: HeaderMap) -> Response {
    let ChatPages { page, channel } = pages;
    if !page.is_enabled() {
        return error_page::bare(StatusCode::NOT_FOUND, t("There is no page at this address."));
    }
    let Some(client) = Client::find(&page).await else {
        return error_page::bare(
            StatusCode::NOT_FOUND,
            t(
                "The chat client (Converse.js) is not installed yet. To fetch it, run in the source code of Hearth: \
                 cargo xtask web-client",
            ),
        );
    };
    let requested = requested_host(&headers);
    let domain = page.domain_at(requested.as_ref().map_or("", Authority::host));
    let uploads = page.origin(&domain);
    let html = rendered(&Page {
        icon: assets::icon(),
        style: assets::chat_style(),
        script: assets::chat_script(),
        domain: &domain,
        files: &format!("{PATH}/{}", client.version),
        uploads: &uploads,
        language: Cookie::Language.read(&headers, channel).unwrap_or_default(),
    });
    let policy = policy(requested.as_ref(), &page.upload_origins(&domain).join(" "));
    ([(CONTENT_SECURITY_POLICY, policy)], html).into_response()
}

/// Host and port in the `Host` header. `None` if they have signs that could change the policy.
fn requested_host(headers: &HeaderMap) -> Option<Authority> {
    let host = headers.get(HOST)?.to_str().ok()?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:[]".contains(&byte);
    host.parse().ok().filter(|_| host.bytes().all(is_plain))
}

fn policy(host: Option<&Authority>, uploads: &str) -> String {
    // COMPAT(Safari, 15): for it, 'self' has no WebSockets.
    let sockets = host.map(|host| format!("ws://{host} wss://{host}"));
    POLICY
        .replace("{uploads}", uploads)
        .replace("{sockets}", &sockets.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn a_link_has_the_user_and_the_contact() {
        for (contact, expected) in [
            (None, "/chat?user=juliet%40example.org"),
            (
                Some("o'neill&co@example.org"),
                "/chat?user=juliet%40example.org&with=o%27neill%26co%40example.org",
            ),
        ] {
            assert_eq!(path("juliet@example.org", contact), expected);
        }
    }

    #[test]
    fn the_policy_names_this_server_only() {
        let policy_for = |host: &'static str| {
            let headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static(host))]);
            policy(requested_host(&headers).as_ref(), "https://example.org:7443")
        };
        let found = policy_for("example.org:7443");
        let sockets = "connect-src 'self' https://example.org:7443 ws://example.org:7443 wss://example.org:7443;";
        assert!(found.contains(sockets), "{found}");
        assert!(!found.contains('{'), "{found}");
        for host in ["x;script-src", "x,*", "a@b", "*", ""] {
            let found = policy_for(host);
            assert!(
                found.contains("connect-src 'self' https://example.org:7443 ;"),
                "{found}"
            );
        }
    }
}
