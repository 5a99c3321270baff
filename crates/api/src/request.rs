//! Extractors: the caller, and the fields of path, query and body. Errors name the wrong field.

use std::sync::Arc;

use axum::{
    body::{Bytes, HttpBody, to_bytes},
    extract::{FromRequest, FromRequestParts, RawPathParams, Request},
    http::{HeaderMap, StatusCode, header::CONTENT_TYPE, request::Parts},
};
use ops::{Actor, PAGE_MAX};
use serde::de::DeserializeOwned;
use utoipa::IntoParams;

use crate::{Api, Services, problem::Problem};

/// The authenticated caller, and the services.
pub(crate) struct Caller {
    pub(crate) services: Arc<Services>,
    pub(crate) actor: Actor,
}

/// A caller on the control socket, for what no token may do.
pub(crate) struct LocalCaller(pub(crate) Caller);

/// `{jid}` in a path.
#[derive(IntoParams)]
#[into_params(names("jid"), parameter_in = Path)]
pub(crate) struct Jid(
    /// Bare JID of the account.
    pub(crate) String,
);

/// `{host}` in a path.
#[derive(IntoParams)]
#[into_params(names("host"), parameter_in = Path)]
pub(crate) struct HostName(
    /// The host.
    pub(crate) String,
);

/// `{room}` in a path.
#[derive(IntoParams)]
#[into_params(names("room"), parameter_in = Path)]
pub(crate) struct RoomAddress(
    /// Address of the chat room.
    pub(crate) String,
);

/// `{host}/{group}` in a path.
#[derive(IntoParams)]
#[into_params(names("host", "group"), parameter_in = Path)]
pub(crate) struct GroupPath(
    /// Host of the group.
    pub(crate) String,
    /// Name of the group.
    pub(crate) String,
);

/// The only parameter of another path.
pub(crate) struct PathParam(pub(crate) String);

/// The parameters of a path with several, in their order.
pub(crate) struct PathParams<const N: usize>(pub(crate) [String; N]);

/// The query parameters.
pub(crate) struct Query<T>(pub(crate) T);

/// The JSON body.
pub(crate) struct JsonBody<T>(pub(crate) T);

/// A JSON body that has only optional fields, and may be left out.
pub(crate) struct OptionalBody<T>(pub(crate) T);

/// Default number of entries on a page.
const DEFAULT_LIMIT: u32 = 50;
/// Maximum number of entries on a page. One less than `ops` allows: handlers read one more to know whether there is
/// another page.
const LIMIT_MAX: u32 = PAGE_MAX - 1;

/// The number of entries for a page.
///
/// # Errors
/// If the number is out of range.
pub(crate) fn limit(requested: Option<u32>) -> Result<u32, Problem> {
    match requested.unwrap_or(DEFAULT_LIMIT) {
        limit @ 1..=LIMIT_MAX => Ok(limit),
        other => {
            let why = format!("A page has 1 to {LIMIT_MAX} entries, not {other}.");
            Err(Problem::new(StatusCode::BAD_REQUEST, &why).at("limit"))
        }
    }
}

impl Caller {
    /// The requested host; by default the first one that the caller may access.
    pub(crate) async fn host_or_first(&self, requested: Option<String>) -> Result<String, Problem> {
        if let Some(host) = requested {
            return Ok(host);
        }
        let hosts = self.services.accounts.hosts(&self.actor).await?;
        Ok(hosts.into_iter().next().unwrap_or_default())
    }
}

impl FromRequestParts<Api> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let actor = parts.extensions.get::<Actor>().cloned();
        Ok(Self {
            services: Arc::clone(&api.services),
            actor: actor.ok_or_else(|| Problem::failed(StatusCode::INTERNAL_SERVER_ERROR))?,
        })
    }
}

impl FromRequestParts<Api> for LocalCaller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let caller = Caller::from_request_parts(parts, api).await?;
        if matches!(caller.actor, Actor::Local { .. }) {
            return Ok(Self(caller));
        }
        let why = format!(
            "{} may not do this over the network. Use the command `hearth` on the server.",
            caller.actor
        );
        Err(Problem::new(StatusCode::FORBIDDEN, &why))
    }
}

/// Parses an ID from a path or query.
///
/// # Errors
/// If it is not a number. The problem names the field.
pub(crate) fn parse_id(text: &str, field: &str) -> Result<i64, Problem> {
    let why = "This ID is not valid. Get it from the list.";
    text.parse()
        .map_err(|_| Problem::new(StatusCode::BAD_REQUEST, why).at(field))
}

impl FromRequestParts<Api> for Jid {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let PathParams([jid]) = PathParams::from_request_parts(parts, api).await?;
        Ok(Self(jid))
    }
}

impl FromRequestParts<Api> for HostName {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let PathParams([host]) = PathParams::from_request_parts(parts, api).await?;
        Ok(Self(host))
    }
}

impl FromRequestParts<Api> for RoomAddress {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let PathParams([room]) = PathParams::from_request_parts(parts, api).await?;
        Ok(Self(room))
    }
}

impl FromRequestParts<Api> for GroupPath {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let PathParams([host, group]) = PathParams::from_request_parts(parts, api).await?;
        Ok(Self(host, group))
    }
}

impl FromRequestParts<Api> for PathParam {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let PathParams([name]) = PathParams::from_request_parts(parts, api).await?;
        Ok(Self(name))
    }
}

impl<const N: usize> FromRequestParts<Api> for PathParams<N> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, api: &Api) -> Result<Self, Problem> {
        let unreadable = || Problem::new(StatusCode::BAD_REQUEST, "The path is not percent-encoded UTF-8.");
        let names = RawPathParams::from_request_parts(parts, api)
            .await
            .map_err(|_| unreadable())?;
        let names: Vec<String> = names.iter().map(|(_, value)| value.to_owned()).collect();
        names.try_into().map(Self).map_err(|_| unreadable())
    }
}

impl<T: DeserializeOwned> FromRequestParts<Api> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &Api) -> Result<Self, Problem> {
        let pairs = form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes());
        let fields = serde_urlencoded::Deserializer::new(pairs);
        serde_path_to_error::deserialize(fields)
            .map(Self)
            .map_err(|error| parse_error("query", &error))
    }
}

impl<T: DeserializeOwned> FromRequest<Api> for JsonBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, api: &Api) -> Result<Self, Problem> {
        if !is_json(request.headers()) {
            let why = "The body must be JSON, and say so: Content-Type: application/json. Nothing was done.";
            return Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
        }
        let bytes = to_bytes(request.into_body(), api.scope.body_bytes_max())
            .await
            .unwrap_or_default();
        parse_body(&bytes).map(Self)
    }
}

impl<T: DeserializeOwned + Default> FromRequest<Api> for OptionalBody<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, api: &Api) -> Result<Self, Problem> {
        if request.body().size_hint().exact() == Some(0) {
            return Ok(Self(T::default()));
        }
        Ok(Self(JsonBody::from_request(request, api).await?.0))
    }
}

fn parse_body<T: DeserializeOwned>(bytes: &Bytes) -> Result<T, Problem> {
    let mut json = serde_json::Deserializer::from_slice(bytes);
    let value = serde_path_to_error::deserialize(&mut json).map_err(|error| parse_error("body", &error))?;
    json.end().map_err(|error| {
        Problem::new(
            StatusCode::BAD_REQUEST,
            &format!("After the JSON, there is more in the body: {error}."),
        )
    })?;
    Ok(value)
}

/// The problem for a part that could not be parsed, with the wrong field.
fn parse_error(part: &str, error: &serde_path_to_error::Error<impl std::fmt::Display>) -> Problem {
    let problem = Problem::new(
        StatusCode::BAD_REQUEST,
        &format!("The {part} cannot be read: {}.", error.inner()),
    );
    // There is no field if the whole value is wrong, or if the text ends in the middle of a field name.
    match error.path().to_string() {
        path if path == "." || path.contains('?') => problem,
        path => problem.at(&path),
    }
}

fn is_json(headers: &HeaderMap) -> bool {
    let text = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let essence = text.and_then(|text| text.split(';').next()).unwrap_or_default();
    essence.trim().eq_ignore_ascii_case("application/json")
}
