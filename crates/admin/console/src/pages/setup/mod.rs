//! `/setup`: the first-run wizard, from entering the setup token to creating the first administrator.
//!
//! Every step can be reloaded or revisited. Once an administrator exists, these pages redirect to the login page.

pub(crate) mod account;
mod apply;
pub(crate) mod database;
pub(crate) mod domain;
pub(crate) mod start;

use std::net::IpAddr;

use askama::Template;
use axum::{
    extract::Request,
    http::{HeaderMap, StatusCode, header::SET_COOKIE},
    response::{IntoResponse, Redirect, Response},
};
use logins::SetupToken;
use ops::Grant;

use crate::{
    Console, auth,
    cookies::{self, Cookie},
    error_page::{self, render_html},
    fields::Fields,
    language::{Label, t, translate_message},
    request_checks,
};

/// A request for one step of the wizard.
pub(super) struct Step<G = Grant<SetupToken>> {
    pub(super) console: Console,
    pub(super) headers: HeaderMap,
    client_ip: IpAddr,
    /// Proof that the setup token was verified, or `()` on the page that asks for it.
    grant: G,
    pub(super) form: Fields,
    /// CSRF token for the form.
    pub(super) csrf_token: String,
}

impl Step {
    /// Parses a request and verifies its setup token. If the token is invalid, redirects to the page that asks for it.
    async fn read(console: &Console, request: Request) -> Result<Self, Response> {
        let step = Step::<()>::read_unverified(console, request).await?;
        let token = Cookie::Setup.read(&step.headers, console.scheme).unwrap_or_default();
        let Ok(grant) = console.setup.admit(token, step.client_ip).await else {
            return Err(Redirect::to("/setup").into_response());
        };
        Ok(Self {
            console: step.console,
            headers: step.headers,
            client_ip: step.client_ip,
            grant,
            form: step.form,
            csrf_token: step.csrf_token,
        })
    }
}

impl Step<()> {
    /// Parses a request without verifying the setup token. Fails if an administrator already exists.
    async fn read_unverified(console: &Console, request: Request) -> Result<Self, Response> {
        match console.setup.is_open().await {
            Ok(true) => {}
            Ok(false) => return Err(Redirect::to("/login").into_response()),
            Err(error) => {
                return Err(error_page::without_layout(
                    error_page::status(&error),
                    &translate_message(&error),
                ));
            }
        }
        let Some(client_ip) = request_checks::client_ip(&request) else {
            return Err(error_page::without_layout(
                StatusCode::FORBIDDEN,
                t("Could not determine your IP address."),
            ));
        };
        let (parts, form) = auth::read_form(request).await?;
        let headers = parts.headers;
        let scheme = console.scheme;
        Ok(Self {
            console: console.clone(),
            client_ip,
            grant: (),
            form,
            csrf_token: cookies::csrf_token(&headers, scheme),
            headers,
        })
    }
}

impl<G> Step<G> {
    /// Returns the domain from the submitted form or, failing that, the one chosen earlier in the domain step. Returns
    /// an empty string if there is neither.
    ///
    /// The earlier choice is stored in a cookie so that it survives a server restart.
    fn domain(&self) -> String {
        let submitted = self.form.get("domain");
        if !submitted.is_empty() {
            return submitted;
        }
        let cookie = Cookie::SetupDomain.read(&self.headers, self.console.scheme);
        Fields::parse(format!("domain={}", cookie.unwrap_or_default()).as_bytes()).get("domain")
    }

    /// Returns whether the form's CSRF token matches this browser's cookie.
    fn has_valid_csrf(&self) -> bool {
        cookies::csrf_token_matches(&self.headers, self.console.scheme, self.form.raw("csrf"))
    }

    fn show(&self, status: StatusCode, page: &impl Template) -> Response {
        let mut response = (status, render_html(page)).into_response();
        if let Some(cookie) = Cookie::Csrf.set(&self.csrf_token, self.console.scheme) {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
        response
    }
}

const FORM_EXPIRED: Label = Label("This form has expired, or your browser does not accept cookies. Try again.");
