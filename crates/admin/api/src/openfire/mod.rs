//! The paths of Openfire's plugin REST API 1.12, for programs that were written for it. Each path calls operations.
//!
//! | subject | module |
//! |---|---|
//! | the caller, and the table of paths | here |
//! | bodies and errors in JSON and XML | `format` |
//! | the paths of one subject | `users`, `groups`, `rooms`, `affiliations`, `system` |
//! | the oldest interface, with everything in the query | `user_service` |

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
    openfire_api::{Proof, Refusal, localpart},
};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::{Api, auth::run_change, middleware};
use format::{Answer, Failure, Reply};

/// A request whose caller is known.
struct Call {
    services: Arc<Services>,
    actor: Actor,
    /// Domain of the host.
    host: String,
    query: Vec<(String, String)>,
    /// The body as it was sent, and its fields.
    raw: String,
    body: Value,
}

pub(crate) async fn handle(State(api): State<Api>, request: Request) -> Response {
    let accepted = request
        .headers()
        .get(ACCEPT)
        .and_then(|it| it.to_str().ok())
        .unwrap_or_default();
    // Without a wish, Openfire answers in XML.
    let is_json = accepted
        .find("json")
        .is_some_and(|json| accepted.find("xml").is_none_or(|xml| json < xml));
    let changes = api.changes.clone();
    let respond = async move {
        match Box::pin(answer(&api, request)).await {
            Ok(reply) => reply.response(is_json),
            Err(failure) => failure.response(is_json),
        }
        .into_response()
    };
    run_change(&changes, respond).await
}

async fn answer(api: &Api, request: Request) -> Answer {
    let from = middleware::client(&request).ok_or(Refusal::Off)?;
    let (parts, body) = request.into_parts();
    let segments = parts.uri.path().split('/').filter(|segment| !segment.is_empty());
    let segments: Vec<_> = segments.map(|it| percent_decode_str(it).decode_utf8_lossy()).collect();
    let path = match &segments.iter().map(AsRef::as_ref).collect::<Vec<&str>>()[..] {
        ["restapi", "v1", path @ ..] | ["restapi" | "userService", path @ ..] => path.to_vec(),
        _ => return Err(Failure::no_path()),
    };
    let settings = api.services.openfire_api(from).await?;
    if let ["system", kind @ ("liveness" | "readiness"), ..] = path[..] {
        return system::health(&api.services, kind).await;
    }
    if is_basic_from_browser(&parts.headers) {
        return Err(Refusal::Browser.into());
    }
    let bytes = to_bytes(body, api.scope.body_bytes_max()).await;
    let raw = String::from_utf8_lossy(&bytes.map_err(|_| Failure::invalid("The body is too long."))?).into_owned();
    let is_user_service = path == ["userservice"];
    let forms = [
        parts.uri.query().unwrap_or_default(),
        if is_user_service { &raw } else { "" },
    ];
    let query: Vec<_> = forms
        .into_iter()
        .flat_map(|it| form_urlencoded::parse(it.as_bytes()).into_owned())
        .collect();
    let proof = match query.iter().find(|(name, _)| is_user_service && name == "secret") {
        Some((_, secret)) => Proof::Secret(secret),
        None => Proof::Header(
            parts
                .headers
                .get(AUTHORIZATION)
                .and_then(|it| it.to_str().ok())
                .unwrap_or_default(),
        ),
    };
    let actor = logins::openfire_caller(&api.services, &settings, proof, from).await;
    let call = |actor, body| Call {
        services: Arc::clone(&api.services),
        actor,
        host: settings.host,
        query,
        raw: raw.clone(),
        body,
    };
    if is_user_service {
        return Ok(Box::pin(user_service::answer(actor.map(|actor| call(actor, Value::Null)))).await);
    }
    route(&call(actor?, format::parse(&raw)?), &parts.method, &path).await
}

/// Browsers attach stored Basic credentials to any request (CSRF). Even a direct navigation is unsafe, because
/// `/userservice` makes changes on `GET`.
fn is_basic_from_browser(headers: &HeaderMap) -> bool {
    let scheme = headers.get(AUTHORIZATION).and_then(|value| value.as_bytes().get(..6));
    scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"basic "))
        && (headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site"))
}

async fn route(call: &Call, method: &Method, path: &[&str]) -> Answer {
    let method = method.as_str();
    match path {
        ["users" | "lockouts", ..] => Box::pin(users::answer(call, method, path)).await,
        ["groups", rest @ ..] => Box::pin(groups::answer(call, method, rest)).await,
        ["chatrooms" | "chatservices", ..] => Box::pin(rooms::answer(call, method, path)).await,
        _ => Box::pin(system::answer(call, method, path)).await,
    }
}

impl Call {
    async fn run<O: Operation>(&self, request: O) -> Result<O::Output, Failure> {
        Ok(self.services.call(&self.actor, request).await?)
    }

    /// Reads server-wide data that is needed to translate a request. The caller's role may not cover it, so the result
    /// must not be returned as it is.
    async fn look_up<O: Operation>(&self, request: O) -> Result<O::Output, Failure> {
        Ok(self.services.call(&Actor::server(), request).await?)
    }

    /// Runs an operation for each page of a list. `entries` splits a page into its entries and its `next`.
    async fn all<O: Operation, T>(
        &self,
        request: impl Fn(ops::Page) -> O,
        entries: impl Fn(O::Output) -> (Vec<T>, Option<String>),
    ) -> Result<Vec<T>, Failure> {
        let (mut all, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = next {
            let page = entries(self.run(request(ops::Page::after(&after, ops::PAGE_MAX))).await?);
            all.extend(page.0);
            next = page.1;
        }
        Ok(all)
    }

    /// A parameter of the query that is not empty. Clients differ in upper and lower case.
    fn parameter(&self, name: &str) -> Option<&str> {
        let found = self
            .query
            .iter()
            .find(|(known, value)| known.eq_ignore_ascii_case(name) && !value.is_empty());
        found.map(|(_, value)| value.as_str())
    }

    fn is_set(&self, name: &str) -> bool {
        self.parameter(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The bare JID of the account with this user name.
    fn account(&self, name: &str) -> String {
        let name = name.strip_suffix(&format!("@{}", self.host)).unwrap_or(name);
        format!("{}@{}", localpart(name), self.host)
    }

    /// The address for a user name or an address.
    fn address(&self, name: &str) -> String {
        if name.contains('@') {
            name.to_owned()
        } else {
            self.account(name)
        }
    }
}

/// The answer to a change: 201 for `POST`, and 200 for the others. Some clients take 204 for a failure.
fn done(method: &str) -> Reply {
    Reply::Empty(if method == "POST" {
        StatusCode::CREATED
    } else {
        StatusCode::OK
    })
}

/// The user name in an address.
fn name_of(jid: &str) -> &str {
    jid.split('@').next().unwrap_or_default()
}
