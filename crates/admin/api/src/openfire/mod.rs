//! Compatibility layer for clients of Openfire's REST API plugin, version 1.12. Each endpoint is translated into one or
//! more of Hearth's administrative operations (see the `ops` crate).
//!
//! This module authenticates and dispatches requests. `format` encodes bodies and errors as JSON or XML, and
//! `user_service` implements the legacy query-string interface. The other modules each handle a group of resources.

mod affiliations;
mod format;
mod groups;
mod rooms;
mod system;
mod user_service;
mod users;

use std::sync::Arc;

use axum::{
    body::to_bytes,
    extract::{Request, State},
    http::{
        HeaderMap, Method, StatusCode,
        header::{ACCEPT, AUTHORIZATION, ORIGIN},
    },
    response::{IntoResponse as _, Response},
};
use ops::{
    Actor, Operation, Services,
    openfire_api::{Credential, Rejection, localpart},
};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::{Api, auth::run_mutation, middleware};
use format::{ApiError, ApiResult, Reply};

/// An authenticated request.
struct Call {
    services: Arc<Services>,
    actor: Actor,
    /// The virtual host that the API manages.
    host: String,
    query: Vec<(String, String)>,
    /// The unparsed request body.
    raw_body: String,
    /// The parsed request body. XML is converted to the equivalent JSON.
    body: Value,
}

pub(crate) async fn handle(State(api): State<Api>, request: Request) -> Response {
    let accept_header = request
        .headers()
        .get(ACCEPT)
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    // Openfire defaults to XML when the client states no preference.
    let wants_json = accept_header
        .find("json")
        .is_some_and(|json| accept_header.find("xml").is_none_or(|xml| json < xml));
    let mutation_tasks = api.mutation_tasks.clone();
    let respond = async move {
        match Box::pin(process(&api, request)).await {
            Ok(reply) => reply.render(wants_json),
            Err(failure) => failure.render(wants_json),
        }
        .into_response()
    };
    run_mutation(&mutation_tasks, respond).await
}

async fn process(api: &Api, request: Request) -> ApiResult {
    let remote_ip = middleware::client_ip(&request).ok_or(Rejection::Disabled)?;
    let (parts, body) = request.into_parts();
    let segments = parts.uri.path().split('/').filter(|segment| !segment.is_empty());
    let segments: Vec<_> = segments
        .map(|segment| percent_decode_str(segment).decode_utf8_lossy())
        .collect();
    let path = match &segments.iter().map(AsRef::as_ref).collect::<Vec<&str>>()[..] {
        ["restapi", "v1", path @ ..] | ["restapi" | "userService", path @ ..] => path.to_vec(),
        _ => return Err(ApiError::unknown_route()),
    };

    let settings = api.services.openfire_api_settings(remote_ip).await?;
    if let ["system", kind @ ("liveness" | "readiness"), ..] = path[..] {
        return system::health(&api.services, kind).await;
    }
    if is_basic_from_browser(&parts.headers) {
        return Err(Rejection::Browser.into());
    }

    let bytes = to_bytes(body, api.scope.max_body_bytes()).await;
    let raw =
        String::from_utf8_lossy(&bytes.map_err(|_| ApiError::invalid("The request body is too large."))?).into_owned();
    let is_user_service = path == ["userservice"];
    let forms = [
        parts.uri.query().unwrap_or_default(),
        if is_user_service { &raw } else { "" },
    ];
    let query: Vec<_> = forms
        .into_iter()
        .flat_map(|form| form_urlencoded::parse(form.as_bytes()).into_owned())
        .collect();

    let credentials = match query.iter().find(|(name, _)| is_user_service && name == "secret") {
        Some((_, secret)) => Credential::Secret(secret),
        None => Credential::Header(
            parts
                .headers
                .get(AUTHORIZATION)
                .and_then(|value| value.to_str().ok())
                .unwrap_or_default(),
        ),
    };
    let actor = logins::authenticate_openfire_caller(&api.services, &settings, credentials, remote_ip).await;

    let call = |actor, body| Call {
        services: Arc::clone(&api.services),
        actor,
        host: settings.host,
        query,
        raw_body: raw.clone(),
        body,
    };
    if is_user_service {
        return Ok(Box::pin(user_service::handle(actor.map(|actor| call(actor, Value::Null)))).await);
    }
    route(&call(actor?, format::parse(&raw)?), &parts.method, &path).await
}

/// Returns whether a browser sent this request with Basic credentials.
///
/// Such requests are rejected to prevent CSRF: a browser attaches stored Basic credentials to every request, whichever
/// site triggered it. Even following a link is unsafe, because `/userservice` makes changes on `GET`.
fn is_basic_from_browser(headers: &HeaderMap) -> bool {
    let scheme = headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().get(..6));
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"basic "))
        && (headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site"))
}

async fn route(call: &Call, method: &Method, path: &[&str]) -> ApiResult {
    let method = method.as_str();
    match path {
        ["users" | "lockouts", ..] => Box::pin(users::handle(call, method, path)).await,
        ["groups", rest @ ..] => Box::pin(groups::handle(call, method, rest)).await,
        ["chatrooms" | "chatservices", ..] => Box::pin(rooms::handle(call, method, path)).await,
        _ => Box::pin(system::handle(call, method, path)).await,
    }
}

impl Call {
    async fn run<O: Operation>(&self, request: O) -> Result<O::Output, ApiError> {
        Ok(self.services.call(&self.actor, request).await?)
    }

    /// Runs a read-only operation with the server's own privileges, to look up data needed to translate a request. The
    /// API client might not be authorized to see that data, so never return the result unfiltered.
    async fn run_as_server<O: Operation>(&self, request: O) -> Result<O::Output, ApiError> {
        Ok(self.services.call(&Actor::server(), request).await?)
    }

    /// Fetches every page of a paginated list. `split_page` splits a page into its items and the next cursor.
    async fn collect_pages<O: Operation, T>(
        &self,
        request: impl Fn(ops::Page) -> O,
        split_page: impl Fn(O::Output) -> (Vec<T>, Option<String>),
    ) -> Result<Vec<T>, ApiError> {
        let mut all = Vec::new();
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = split_page(self.run(request(ops::Page::after(&after, ops::MAX_PAGE_SIZE))).await?);
            all.extend(page.0);
            next = page.1;
        }
        Ok(all)
    }

    /// Returns a non-empty query parameter. Names are matched case-insensitively, because clients vary.
    fn parameter(&self, name: &str) -> Option<&str> {
        let found = self
            .query
            .iter()
            .find(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_empty());
        found.map(|(_, value)| value.as_str())
    }

    fn query_flag(&self, name: &str) -> bool {
        self.parameter(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Converts a username to a bare JID on this host.
    fn account_jid(&self, name: &str) -> String {
        let name = name.strip_suffix(&format!("@{}", self.host)).unwrap_or(name);
        format!("{}@{}", localpart(name), self.host)
    }

    /// Normalizes a username or JID to a JID.
    fn to_jid(&self, name: &str) -> String {
        if name.contains('@') {
            name.to_owned()
        } else {
            self.account_jid(name)
        }
    }
}

/// Returns the reply to a successful mutation: 201 for `POST`, otherwise 200. Some clients treat 204 as a failure.
fn success_reply(method: &str) -> Reply {
    Reply::Empty(if method == "POST" {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    })
}

/// Returns the localpart of a JID.
fn jid_localpart(jid: &str) -> &str {
    jid.split('@').next().unwrap_or_default()
}
