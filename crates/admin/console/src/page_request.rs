//! The extractor for all pages: user, path, query and form.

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
    fields::{Fields, address},
    frame::Frame,
    language::{Label, t, translate_message},
    paging::{self, Paging},
    request_checks,
};

/// What the handler of a page returns.
pub(crate) type Answer = Result<Response, Refusal>;

/// A response instead of the page. With `?`, the error of an operation becomes an error page.
pub(crate) enum Refusal {
    /// An error page with this status and text.
    Error(StatusCode, String),
    /// A page that asks for a confirmation first.
    Question(Box<Response>),
}

impl Refusal {
    /// An error page with this text.
    pub(crate) fn new(status: StatusCode, why: &str) -> Self {
        Self::Error(status, why.to_owned())
    }
}

impl From<OpsError> for Refusal {
    fn from(error: OpsError) -> Self {
        Self::Error(error_page::status(&error), translate_message(&error))
    }
}

/// A request for a page, or a submitted form.
#[derive(Clone)]
pub(crate) struct PageRequest {
    pub(crate) console: Console,
    pub(crate) user: CurrentUser,
    /// Fields of the query string.
    pub(crate) query: Fields,
    /// Fields of the form; empty for a GET request.
    pub(crate) form: Fields,
    /// Scheme, host and port of the console, as the browser has them.
    pub(crate) origin: String,
    /// Token of the invitation that the setup has made in this browser.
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
        let unreadable = || PlainError(StatusCode::BAD_REQUEST, t("This address is not valid.")).into_response();
        let params = match RawPathParams::from_request_parts(parts, console).await {
            Ok(params) => params
                .iter()
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            // A path without a page has no parameters.
            Err(RawPathParamsRejection::MissingPathParams(_)) => HashMap::new(),
            Err(_) => return Err(unreadable()),
        };
        Ok(Self {
            console: console.clone(),
            user,
            query: Fields::parse(parts.uri.query().unwrap_or_default().as_bytes()),
            form: parts.extensions.get::<Fields>().cloned().unwrap_or_default(),
            origin: request_checks::origin(console.channel, parts),
            first_invitation: Cookie::Invitation
                .read(&parts.headers, console.channel)
                .map(str::to_owned),
            path: parts.uri.path().to_owned(),
            params,
        })
    }
}

impl PageRequest {
    /// The services of `ops`.
    pub(crate) fn services(&self) -> &Services {
        &self.console.services
    }

    /// Runs an operation for the user.
    pub(crate) fn call<O: Operation>(&self, request: O) -> BoxFuture<'_, Result<O::Output, OpsError>> {
        self.services().call(self.actor(), request)
    }

    /// Whether the user's role is sufficient for this operation.
    pub(crate) fn may<O: Operation>(&self) -> bool {
        O::NEEDS.allows(self.actor().role())
    }

    /// The user, as `ops` checks permissions.
    pub(crate) fn actor(&self) -> &Actor {
        &self.user.actor
    }

    /// The path.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// A parameter of the path, by its name in the table of routes.
    pub(crate) fn param(&self, name: &str) -> &str {
        self.params.get(name).map_or("", String::as_str)
    }

    /// Hosts that the user may see, and the one that the request is about. By default that is the first.
    pub(crate) async fn hosts(&self) -> Result<(Vec<String>, String), OpsError> {
        let hosts = self.call(ListDomains).await?;
        let named = [self.form.get("host"), self.query.get("host")];
        let named = named.into_iter().find(|host| !host.is_empty());
        let host = named.or_else(|| hosts.first().cloned()).unwrap_or_default();
        Ok((hosts, host))
    }

    /// The page of a list that begins after this field of the query. The user can choose another size.
    pub(crate) fn page(&self, field: &str, size: u32) -> Page {
        Page::after(self.query.raw(field), paging::size(&self.query, size))
    }

    /// The links of that page: see [`Paging::new`].
    pub(crate) fn paging(
        &self,
        field: &str,
        size: u32,
        next: Option<impl ToString>,
        url: impl Fn(&str) -> String,
    ) -> Paging {
        Paging::new(&self.query, field, size, next.map(|next| next.to_string()), url)
    }

    /// The common parts of a page with this title.
    pub(crate) async fn frame(&self, title: &str) -> Frame {
        let summary = self.services().clustering.summary().await;
        let mut frame = Frame::new(title, &self.path, &self.user, &summary);
        frame.notice = self.notice();
        frame
    }

    /// Answers a successful change: redirects to a page that shows this notice.
    pub(crate) fn done(&self, path: &str, notice: Label) -> Response {
        self.done_saying(path, notice.translate())
    }

    /// Like [`PageRequest::done`], with a notice that is translated already.
    pub(crate) fn done_saying(&self, path: &str, notice: &str) -> Response {
        let signature = self.user.token.sign(notice);
        Redirect::to(&address(path, &[("done", notice), ("signature", &signature)])).into_response()
    }

    /// The notice of the previous change. Its signature proves that it comes from [`PageRequest::done`], not from a
    /// link on another site.
    fn notice(&self) -> Option<String> {
        let notice = self.query.sent("done")?;
        let signature = self.user.token.sign(notice);
        cookies::is_same(&signature, self.query.raw("signature")).then(|| notice.to_owned())
    }

    /// The response for a refusal.
    pub(crate) async fn refuse(&self, refusal: Refusal) -> Response {
        match refusal {
            Refusal::Error(status, why) => error_page::framed(self.frame("").await, status, &why),
            Refusal::Question(page) => *page,
        }
    }
}
