//! The extractor used by every console page, which bundles the user, path, query and form.

use std::collections::HashMap;

use axum::{
    extract::{FromRequestParts, RawPathParams, rejection::RawPathParamsRejection},
    http::{StatusCode, request::Parts},
    response::{IntoResponse, Redirect, Response},
};
use futures_util::future::BoxFuture;
use ops::{Actor, Operation, OpsError, Page, Services, hosts::ListDomains};

use crate::{
    Console,
    auth::CurrentUser,
    cookies::{self, Cookie},
    error_page::{self, PlainError},
    fields::{Fields, with_query},
    frame::PageLayout,
    language::{Label, t, translate_message},
    paging::{self, Paging},
    request_checks,
};

/// The return type of page handlers.
pub(crate) type PageResult = Result<Response, Rejection>;

/// An early exit from a page handler. Operation errors convert into this type, so `?` produces an error page.
pub(crate) enum Rejection {
    /// An error page with the given status and message.
    Error(StatusCode, String),
    /// A page that prompts for confirmation before the action proceeds.
    Confirmation(Box<Response>),
}

impl Rejection {
    /// Creates a rejection that renders an error page.
    pub(crate) fn new(status: StatusCode, message: &str) -> Self {
        Self::Error(status, message.to_owned())
    }
}

impl From<OpsError> for Rejection {
    fn from(error: OpsError) -> Self {
        Self::Error(error_page::status(&error), translate_message(&error))
    }
}

/// An authenticated page request or form submission.
#[derive(Clone)]
pub(crate) struct PageRequest {
    pub(crate) console: Console,
    pub(crate) user: CurrentUser,
    pub(crate) query: Fields,
    /// Submitted form fields. Empty for GET requests.
    pub(crate) form: Fields,
    /// The console's scheme, hostname and port, as seen by the browser.
    pub(crate) origin: String,
    /// The token of the invitation that initial setup created. It comes from a cookie, so it is only available in the
    /// browser that ran the setup.
    pub(crate) first_invitation: Option<String>,
    path: String,
    params: HashMap<String, String>,
}

impl FromRequestParts<Console> for PageRequest {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, console: &Console) -> Result<Self, Response> {
        let Some(user) = parts.extensions.get::<CurrentUser>().cloned() else {
            return Err(PlainError(StatusCode::UNAUTHORIZED, t("You are not logged in.")).into_response());
        };
        let invalid_url = || PlainError(StatusCode::BAD_REQUEST, t("Invalid URL.")).into_response();
        let params = match RawPathParams::from_request_parts(parts, console).await {
            Ok(params) => params
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            // Requests that match no route have no path parameters.
            Err(RawPathParamsRejection::MissingPathParams(_)) => HashMap::new(),
            Err(_) => return Err(invalid_url()),
        };
        Ok(Self {
            console: console.clone(),
            user,
            query: Fields::parse(parts.uri.query().unwrap_or_default().as_bytes()),
            form: parts.extensions.get::<Fields>().cloned().unwrap_or_default(),
            origin: request_checks::origin(console.scheme, parts),
            first_invitation: Cookie::Invitation
                .read(&parts.headers, console.scheme)
                .map(str::to_owned),
            path: parts.uri.path().to_owned(),
            params,
        })
    }
}

impl PageRequest {
    pub(crate) fn services(&self) -> &Services {
        &self.console.services
    }

    /// Runs an operation on behalf of the logged-in user.
    pub(crate) fn call<O: Operation>(&self, request: O) -> BoxFuture<'_, Result<O::Output, OpsError>> {
        self.services().call(self.actor(), request)
    }

    /// Returns whether the user's role permits operation `O`.
    pub(crate) fn can_call<O: Operation>(&self) -> bool {
        O::PERMISSION.allows(self.actor().role())
    }

    /// Returns the user's identity and role, which are used to authorize operations.
    pub(crate) fn actor(&self) -> &Actor {
        &self.user.actor
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// Returns a named path parameter, or an empty string if the route does not declare it.
    pub(crate) fn param(&self, name: &str) -> &str {
        self.params.get(name).map_or("", String::as_str)
    }

    /// Returns the hosts visible to the user, and the selected host, which defaults to the first.
    pub(crate) async fn hosts(&self) -> Result<(Vec<String>, String), OpsError> {
        let hosts = self.call(ListDomains).await?;
        let requested = [self.form.get("host"), self.query.get("host")];
        let requested = requested.into_iter().find(|host| !host.is_empty());
        let host = requested.or_else(|| hosts.first().cloned()).unwrap_or_default();
        Ok((hosts, host))
    }

    /// Returns the cursor and page size to pass to a list operation.
    ///
    /// The cursor is read from the query parameter named by `cursor_param`. `default_size` applies unless the user has chosen another
    /// page size.
    pub(crate) fn page(&self, cursor_param: &str, default_size: u32) -> Page {
        Page::after(self.query.raw(cursor_param), paging::size(&self.query, default_size))
    }

    /// Builds the pagination links; see [`Paging::new`].
    pub(crate) fn paging(
        &self,
        cursor_param: &str,
        default_size: u32,
        next: Option<impl ToString>,
        url: impl Fn(&str) -> String,
    ) -> Paging {
        Paging::new(
            &self.query,
            cursor_param,
            default_size,
            next.map(|next| next.to_string()),
            url,
        )
    }

    /// Builds the shared layout for a page with the given title.
    pub(crate) async fn layout(&self, title: &str) -> PageLayout {
        let summary = self.services().clustering.summary().await;
        let mut layout = PageLayout::new(title, &self.path, &self.user, &summary);
        layout.notice = self.notice();
        layout
    }

    /// Redirects to `path` after a successful change, showing `notice` as a flash message.
    pub(crate) fn redirect_with_notice(&self, path: &str, notice: Label) -> Response {
        self.redirect_with_message(path, notice.translate())
    }

    /// Like [`PageRequest::redirect_with_notice`], but takes an already translated notice.
    pub(crate) fn redirect_with_message(&self, path: &str, notice: &str) -> Response {
        let signature = self.user.token.sign(notice);
        Redirect::to(&with_query(path, &[("done", notice), ("signature", &signature)])).into_response()
    }

    /// Returns the flash message from the query string. Its signature proves that it came from [`PageRequest::redirect_with_notice`]
    /// rather than a crafted link.
    fn notice(&self) -> Option<String> {
        let notice = self.query.raw_opt("done")?;
        let signature = self.user.token.sign(notice);
        cookies::constant_time_eq(&signature, self.query.raw("signature")).then(|| notice.to_owned())
    }

    /// Converts a rejection into a response.
    pub(crate) async fn reject(&self, rejection: Rejection) -> Response {
        match rejection {
            Rejection::Error(status, message) => error_page::with_layout(self.layout("").await, status, &message),
            Rejection::Confirmation(page) => *page,
        }
    }
}
