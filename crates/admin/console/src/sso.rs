//! Single sign-on (SSO) with OpenID Connect, for the console and the account portal.
//!
//! The state of a login attempt lives in a browser cookie, so any node can handle the callback.

use std::{net::IpAddr, time::Duration};

use askama::Template;
use axum::{
    extract::ConnectInfo,
    http::{StatusCode, request::Parts},
    response::{Redirect, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ops::{
    Services,
    auth_backends::{BackendError, SsoAttempt, SsoLogin},
};

use crate::{
    Scheme, assets,
    cookies::{self, Cookie},
    error_page::{self, render_html},
    fields::{Fields, with_query},
    language::{filters, t, t1, translate_message},
    pages::login::safe_path,
};

/// The path that starts a login by redirecting to the identity provider.
///
/// Pages use a link to it rather than a form, because the content security policy does not allow a form submission to
/// be redirected to another site.
pub(crate) const PATH: &str = "/sign-on";
/// Path of the redirect URI.
pub(crate) const CALLBACK: &str = "/sign-on/callback";

/// How long the user has to log in at the identity provider.
const ATTEMPT_TTL_SECS: u32 = 1800;
/// Query parameter that marks a callback request as a retry from `ContinuePage`.
const RETRY_PARAM: &str = "repeated";

/// A "Log in with …" link for one identity provider.
pub(crate) struct Link {
    pub(crate) label: String,
    pub(crate) url: String,
}

/// The site that a user is logging in to: the console or the account portal.
pub(crate) struct Site<'a> {
    pub(crate) services: &'a Services,
    pub(crate) scheme: Scheme,
    /// The console's origin. `None` for the account portal, which uses the host's public URL.
    pub(crate) origin: Option<String>,
}

/// The result of a successful callback.
pub(crate) struct CompletedSso {
    pub(crate) identity: SsoLogin,
    pub(crate) client_ip: IpAddr,
    /// Name of the authentication backend.
    pub(crate) backend: String,
    /// The path to redirect to after login.
    pub(crate) next: String,
}

/// An intermediate page that requests the callback URL a second time.
///
/// The redirect from the identity provider is cross-site, so the browser does not send the `SameSite=Strict` cookie
/// that holds the login state. The second request starts from this site and does include the cookie.
#[derive(Template)]
#[template(path = "sso_redirect.html")]
struct ContinuePage {
    style: &'static str,
    icon: &'static str,
    url: String,
}

/// Returns the console's login links for the identity providers of `host`, or of all hosts if it is `None`. After
/// logging in, the user is redirected to `next`.
pub(crate) fn console_links(services: &Services, host: Option<&str>, next: &str) -> Vec<Link> {
    let providers = services.backends.providers();
    let link = |provider: &ops::auth_backends::SsoProviderInfo| {
        let is_ambiguous = host.is_none() && providers.iter().any(|other| other.host != provider.host);
        Link {
            label: if is_ambiguous {
                format!("{} ({})", provider.label, provider.host)
            } else {
                provider.label.clone()
            },
            url: with_query(
                PATH,
                &[("host", &provider.host), ("source", &provider.backend), ("next", next)],
            ),
        }
    };
    providers
        .iter()
        .filter(|provider| host.is_none_or(|host| provider.host == host))
        .map(link)
        .collect()
}

/// Returns the login links for a host's end users. The links use the host's public URL, because the identity provider
/// accepts only the redirect URIs that are registered with it.
pub(crate) fn user_links(services: &Services, host: &str, next: &str) -> Vec<Link> {
    let origin = services.web_client.origin(host);
    let links = console_links(services, Some(host), next).into_iter();
    links
        .map(|link| Link {
            url: format!("{origin}{}", link.url),
            ..link
        })
        .collect()
}

impl Site<'_> {
    /// Redirects to the provider named in `query`. An existing session there is accepted if it is no older than
    /// `max_age`.
    pub(crate) async fn begin(&self, query: &Fields, max_age: Option<Duration>) -> Response {
        let attempt = self.attempt(query, cookies::new_secret());
        match self
            .services
            .backends
            .begin_sso(&attempt, max_age.map(|age| age.as_secs()))
            .await
        {
            Ok(url) => {
                let state = [
                    ("host", &*attempt.host),
                    ("source", &attempt.backend),
                    ("secret", &attempt.secret),
                    ("next", safe_path(query.raw("next"))),
                ];
                let state = URL_SAFE_NO_PAD.encode(with_query("", &state).trim_start_matches('?'));
                let cookie = Cookie::Sso.set(&format!("{state}; Max-Age={ATTEMPT_TTL_SECS}"), self.scheme);
                cookies::with_cookie(cookie, Redirect::to(&url))
            }
            Err(error) => error_response(&attempt, &error),
        }
    }

    /// Validates the provider's callback. On failure, returns the response to send instead.
    pub(crate) async fn finish(&self, parts: &Parts) -> Result<CompletedSso, Response> {
        let decoded = Cookie::Sso
            .read(&parts.headers, self.scheme)
            .and_then(|text| URL_SAFE_NO_PAD.decode(text).ok());
        let state = decoded
            .map(|bytes| Fields::parse(&bytes))
            .filter(|state| !state.raw("secret").is_empty());
        let query = parts.uri.query().unwrap_or_default();
        let Some((state, &ConnectInfo(client_ip))) = state.zip(parts.extensions.get::<ConnectInfo<IpAddr>>()) else {
            return Err(handle_missing_cookie(query));
        };

        let attempt = self.attempt(&state, state.raw("secret").to_owned());
        match logins::finish_sso(self.services, &attempt, query, client_ip).await {
            Ok(identity) => Ok(CompletedSso {
                identity,
                client_ip,
                backend: attempt.backend,
                next: safe_path(state.raw("next")).to_owned(),
            }),
            Err(error) => Err(error_response(&attempt, &error)),
        }
    }

    fn attempt(&self, fields: &Fields, secret: String) -> SsoAttempt {
        let host = fields.get("host");
        let origin = self
            .origin
            .clone()
            .unwrap_or_else(|| self.services.web_client.origin(&host));
        SsoAttempt {
            redirect_uri: origin + CALLBACK,
            host,
            backend: fields.get("source"),
            secret,
        }
    }
}

/// Retries the callback once as a same-site request, and fails if the cookie is still missing.
fn handle_missing_cookie(query: &str) -> Response {
    if Fields::parse(query.as_bytes()).is_set(RETRY_PARAM) {
        return error_page::without_layout(
            StatusCode::BAD_REQUEST,
            t("This login has expired or was started in another browser. Log in again."),
        );
    }
    render_html(&ContinuePage {
        style: assets::style(),
        icon: assets::icon(),
        url: format!("{CALLBACK}?{RETRY_PARAM}=yes&{query}"),
    })
}

fn error_response(SsoAttempt { host, backend, .. }: &SsoAttempt, error: &BackendError) -> Response {
    match error {
        BackendError::UserSpecific(_) => {
            tracing::info!(target: "sources", ?host, source = ?backend, %error, "single sign-on rejected");
            error_page::without_layout(
                StatusCode::FORBIDDEN,
                &t1("Login failed: {0}.", translate_message(error)),
            )
        }
        // The details are for administrators, who can find them in the log and in the console's warnings.
        BackendError::Failed(_) => {
            tracing::warn!(target: "sources", ?host, source = ?backend, %error, "single sign-on failed");
            error_page::without_layout(
                StatusCode::BAD_GATEWAY,
                t(
                    "The login provider did not send a valid response. Try again later, or contact an \
                     administrator.",
                ),
            )
        }
    }
}
