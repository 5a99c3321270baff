//! The routes of all endpoints.

use std::sync::Arc;

use axum::{
    Router,
    body::to_bytes,
    extract::{FromRequestParts as _, RawPathParams, Request, State},
    http::{StatusCode, header::CONTENT_TYPE},
    response::Response,
    routing::{MethodFilter, get, on},
};
use ops::{Actor, Method};

use crate::{
    Api,
    description::description,
    endpoint::{Endpoint, Endpoints},
    problem::Problem,
};

/// Path of this API version below [`crate::PREFIX`].
const BASE: &str = "/v1";
/// Path of the API description. It needs no token, because it is the same on every server of this version.
pub const PUBLIC: &str = "/openapi.json";

/// All endpoints that need a known caller.
#[must_use]
pub fn table() -> Vec<Endpoint> {
    Endpoints::new().all
}

/// Router for all endpoints of the table.
pub(crate) fn protected() -> Router<Api> {
    let router = table().into_iter().fold(Router::new(), |router, endpoint| {
        let method = match endpoint.route.method {
            Method::Get => MethodFilter::GET,
            Method::Post => MethodFilter::POST,
            Method::Put => MethodFilter::PUT,
            Method::Delete => MethodFilter::DELETE,
        };
        let (path, endpoint) = (format!("{BASE}{}", endpoint.route.path), Arc::new(endpoint));
        let handler =
            move |State(api): State<Api>, request: Request| async move { handle(&api, &endpoint, request).await };
        router.route(&path, on(method, handler))
    });
    router
        .fallback(async || Problem::not_found())
        .method_not_allowed_fallback(async || Problem::method_not_allowed())
}

/// Router for the route that needs no token.
pub(crate) fn public() -> Router {
    let describe = async || ([(CONTENT_TYPE, "application/json")], description().to_string());
    Router::new()
        .route(&format!("{BASE}{PUBLIC}"), get(describe))
        .method_not_allowed_fallback(async || Problem::method_not_allowed())
}

async fn handle(api: &Api, endpoint: &Endpoint, request: Request) -> Result<Response, Problem> {
    let (mut parts, body) = request.into_parts();
    let actor = parts.extensions.remove::<Actor>();
    let actor = actor.ok_or_else(|| Problem::failed(StatusCode::INTERNAL_SERVER_ERROR))?;
    // The operation checks its role, too. But nothing is read for a caller who lacks it.
    if !endpoint.needs.allows(actor.role()) {
        let why = format!("{actor} ({}) may not do this.", actor.role());
        return Err(Problem::new(StatusCode::FORBIDDEN, &why));
    }
    if endpoint.route.is_local && !matches!(actor, Actor::Local { .. }) {
        let why = format!("{actor} may not do this over the network. Use the command `hearth` on the server.");
        return Err(Problem::new(StatusCode::FORBIDDEN, &why));
    }
    let path = RawPathParams::from_request_parts(&mut parts, &()).await;
    let path = path.map_err(|_| Problem::new(StatusCode::BAD_REQUEST, "The path is not percent-encoded UTF-8."))?;
    let mut values = endpoint.read_path(path.iter())?;
    values.extend(endpoint.read_query(parts.uri.query().unwrap_or_default())?);
    if endpoint.route.body.is_some() {
        let bytes = to_bytes(body, api.scope.body_bytes_max()).await.unwrap_or_default();
        values.extend(endpoint.read_body(&parts.headers, &bytes)?);
    }
    if let Some((name, field)) = endpoint.route.header
        && let Some(value) = parts.headers.get(name)
    {
        values.retain(|(other, _)| other != field);
        values.push((field.to_owned(), String::from_utf8_lossy(value.as_bytes()).into()));
    }
    Ok(endpoint
        .content
        .label((endpoint.run)(&api.services, &actor, values).await?))
}
