//! `/chat`: the web client. Converse.js is installed separately; this page loads it from its installation directory and
//! passes it the host, the WebSocket URL and the language.
//!
//! This module renders the page and sets its content security policy, and `files` serves the client's files.
//! `/web/assets/chat.js` configures the client and its start screen, `/web/assets/contacts.js` handles large rosters,
//! and `/web/assets/people.js` finds people by name and shows their real names.

mod files;

use std::{net::IpAddr, sync::Arc};

use askama::Template;
use axum::{
    Router,
    extract::{Request, State},
    http::{
        HeaderMap, StatusCode,
        header::{CONTENT_SECURITY_POLICY, HOST},
        request::Parts,
        uri::Authority,
    },
    middleware::from_fn_with_state,
    response::{IntoResponse, Response},
    routing::get,
};
use logins::self_service::SelfService;
use ops::{OpsError, web_client::WebClient};

use crate::{
    Scheme, assets,
    brand::Brand,
    cookies::Cookie,
    error_page::{self, render_html},
    fields::{self, Fields},
    language::{self, filters, t, translate_message},
    request_checks, self_service,
    sso::{self, Link},
};
use files::InstalledClient;

/// State shared by the handlers.
#[derive(Clone)]
struct ChatPages {
    web_client: WebClient,
    self_service: Arc<SelfService>,
    scheme: Scheme,
}

#[derive(Template)]
#[template(path = "chat.html")]
struct Page<'a> {
    brand: Brand,
    style: &'static str,
    script: &'static str,
    domain: &'a str,
    /// URL path prefix of the client's files.
    files_prefix: &'a str,
    /// URL prefix of uploaded files.
    uploads_prefix: &'a str,
    /// The language explicitly selected on one of this server's pages. If empty, the client follows the browser's
    /// preference, since it supports more languages than these pages do.
    language: &'a str,
    has_account_portal: bool,
    /// Whether regular users can send invitations that create accounts.
    users_may_invite: bool,
    /// Links for logging in through single sign-on (SSO) providers.
    providers: Vec<Link>,
    auto_login: Option<AutoLogin>,
}

/// Auto-login credentials for a user who has already logged in through SSO or on another of this server's pages.
struct AutoLogin {
    jid: String,
    password: String,
    /// CSRF token for logging out.
    csrf: String,
}

pub(crate) const PATH: &str = "/chat";

/// Content security policy template, with `{uploads}` and `{sockets}` placeholders.
///
/// Scripts and connections are restricted to this server. The client needs WebAssembly for OMEMO encryption, and
/// inline styles. Third-party images are blocked because they would reveal the reader's IP address to the sender.
const CSP: &str = "default-src 'none'; script-src 'self' 'wasm-unsafe-eval'; style-src 'self' 'unsafe-inline'; \
                      font-src 'self'; img-src 'self' data: blob: {uploads}; media-src 'self' blob: {uploads}; \
                      connect-src 'self' {uploads} {sockets}; form-action 'self'; frame-ancestors 'none'; \
                      base-uri 'none'";

/// Builds the web client's router for the public HTTP listeners. It relies on [`invite_router`] serving the shared
/// assets on the same origin.
///
/// [`invite_router`]: crate::invite_router
pub fn web_client_router(self_service: Arc<SelfService>, scheme: Scheme) -> Router {
    let state = ChatPages {
        web_client: self_service.services().web_client.clone(),
        self_service,
        scheme,
    };
    Router::new()
        .route(PATH, get(show))
        .route(&format!("{PATH}/"), get(show))
        .route(&format!("{PATH}/{{version}}/{{*path}}"), get(files::serve))
        .route_layer(from_fn_with_state(scheme, self_service::validate_request))
        .route_layer(from_fn_with_state(scheme, language::set_language))
        .with_state(state)
}

/// Returns a web client link that prefills `user`'s JID and opens a chat with `contact` after login.
pub(crate) fn path(user: &str, contact: Option<&str>) -> String {
    fields::with_query(PATH, &[("user", user), ("with", contact.unwrap_or_default())])
}

async fn show(State(pages): State<ChatPages>, request: Request) -> Response {
    let ChatPages {
        web_client,
        self_service,
        scheme,
    } = &pages;
    let client_ip = request_checks::client_ip(&request);
    let (Parts { headers, uri, .. }, _) = request.into_parts();
    let query = Fields::parse(uri.query().unwrap_or_default().as_bytes());

    if !web_client.is_enabled() {
        return error_page::without_layout(StatusCode::NOT_FOUND, t("Page not found."));
    }
    let Some(client) = InstalledClient::find(web_client).await else {
        return error_page::without_layout(
            StatusCode::NOT_FOUND,
            t(
                "The web client (Converse.js) is not installed. To download it, run this in Hearth’s source \
                 directory: cargo xtask web-client",
            ),
        );
    };

    let requested = requested_host(&headers);
    // Several virtual hosts may share one hostname, so prefer the domain of the JID in the link.
    let user_domain = query.raw("user").split_once('@').map(|(_, host)| host);
    let user_domain = user_domain.filter(|host| web_client.login_domain(host) == *host);
    let domain = web_client.login_domain(
        user_domain
            .or(requested.as_ref().map(Authority::host))
            .unwrap_or_default(),
    );
    let uploads = web_client.origin(&domain);

    let has_account_portal =
        self_service.is_enabled() && client_ip.is_some_and(|client_ip| self_service.is_ip_allowed(client_ip));
    let auto_login = match client_ip {
        Some(ip) if has_account_portal => pages.auto_login(&headers, query.raw("user"), ip).await,
        _ => Ok(None),
    };
    let auto_login = match auto_login {
        Ok(auto_login) => auto_login,
        Err(error) if error.is_unavailable() => None,
        Err(error) => return error_page::without_layout(error_page::status(&error), &translate_message(&error)),
    };
    let mut providers = sso::user_links(
        self_service.services(),
        &domain,
        &fields::with_query(PATH, &[("with", query.raw("with"))]),
    );
    providers.retain(|_| has_account_portal);

    let html = render_html(&Page {
        brand: Brand::for_host(web_client, &domain),
        style: assets::chat_style(),
        script: assets::chat_script(),
        domain: &domain,
        files_prefix: &format!("{PATH}/{}", client.version),
        uploads_prefix: &uploads,
        language: Cookie::Language.read(&headers, *scheme).unwrap_or_default(),
        has_account_portal,
        users_may_invite: self_service.services().invitations.settings.load().users_may_invite,
        providers,
        auto_login,
    });
    let policy = policy(requested.as_ref(), &web_client.upload_origins(&domain).join(" "));
    ([(CONTENT_SECURITY_POLICY, policy)], html).into_response()
}

impl ChatPages {
    /// Returns chat credentials for the user who is logged in to the account portal in this browser. Returns `None` if
    /// there is no such user, or if `requested_jid` names a different one.
    async fn auto_login(
        &self,
        headers: &HeaderMap,
        requested_jid: &str,
        client: IpAddr,
    ) -> Result<Option<AutoLogin>, OpsError> {
        let user = self_service::user(&self.self_service, self.scheme, headers, client).await?;
        let Some(user) = user.filter(|user| ["", user.jid.as_str()].contains(&requested_jid)) else {
            return Ok(None);
        };
        let password = self.self_service.web_client_password(&user, t("Web client")).await?;
        Ok(password.map(|password| AutoLogin {
            jid: user.jid.to_string(),
            password,
            csrf: user.token.csrf(),
        }))
    }
}

/// Parses the `Host` header. Returns `None` if it contains characters that could alter the content security policy.
fn requested_host(headers: &HeaderMap) -> Option<Authority> {
    let host = headers.get(HOST)?.to_str().ok()?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:[]".contains(&byte);
    if !host.bytes().all(is_plain) {
        return None;
    }
    host.parse().ok()
}

fn policy(host: Option<&Authority>, uploads: &str) -> String {
    // COMPAT(Safari, 15): 'self' does not match WebSocket URLs.
    let sockets = host.map(|host| format!("ws://{host} wss://{host}"));
    CSP.replace("{uploads}", uploads)
        .replace("{sockets}", &sockets.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn link_encodes_user_and_contact() {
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
    fn policy_allows_only_this_server() {
        let policy_for = |host: &'static str| {
            let headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static(host))]);
            policy(requested_host(&headers).as_ref(), "https://example.org:7443")
        };
        let csp = policy_for("example.org:7443");
        let sockets = "connect-src 'self' https://example.org:7443 ws://example.org:7443 wss://example.org:7443;";
        assert!(csp.contains(sockets), "{csp}");
        assert!(!csp.contains('{'), "{csp}");
        for host in ["x;script-src", "x,*", "a@b", "*", ""] {
            let csp = policy_for(host);
            assert!(csp.contains("connect-src 'self' https://example.org:7443 ;"), "{csp}");
        }
    }
}
