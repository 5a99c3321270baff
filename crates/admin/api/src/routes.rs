//! Mounts the endpoints on a router and dispatches their requests.

use std::sync::Arc;

use axum::{
    Router,
    body::to_bytes,
    extract::{FromRequestParts as _, RawPathParams, Request, State},
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse as _, Response},
    routing::{MethodFilter, get, on},
};
use ops::{
    Actor, Method,
    aliases::{Alias, NameKind},
};

use crate::{
    Api, aliases,
    endpoint::{Content, Endpoint, Endpoints},
    openapi::openapi_document,
    problem::Problem,
};

/// Version prefix, relative to [`crate::PREFIX`].
const VERSION_PREFIX: &str = "/v1";
/// Path of the OpenAPI document. No token is required, because the document is identical on every server of this
/// version.
pub const OPENAPI_PATH: &str = "/openapi.json";

/// Returns all endpoints that require authentication.
#[must_use]
pub fn all_endpoints() -> Vec<Endpoint> {
    Endpoints::new().all
}

/// Builds the router for authenticated endpoints, including their deprecated paths.
pub(crate) fn protected() -> Router<Api> {
    let router = all_endpoints().into_iter().fold(Router::new(), |mut router, endpoint| {
        let method = match endpoint.route.method {
            Method::Get => MethodFilter::GET,
            Method::Post => MethodFilter::POST,
            Method::Put => MethodFilter::PUT,
            Method::Delete => MethodFilter::DELETE,
        };
        let current = endpoint.route.path;
        let endpoint = Arc::new(endpoint);
        let old_paths = NameKind::RestPath.aliases().filter(|alias| alias.new == current);
        for alias in old_paths.map(Some).chain([None]) {
            let path = alias.map_or(current, |alias| alias.old);
            let endpoint = Arc::clone(&endpoint);
            let handler = move |State(api): State<Api>, request: Request| async move {
                respond(&api, &endpoint, alias, request).await
            };
            router = router.route(&format!("{VERSION_PREFIX}{path}"), on(method, handler));
        }
        router
    });
    router
        .fallback(async || Problem::not_found())
        .method_not_allowed_fallback(async || Problem::method_not_allowed())
}

/// Builds the unauthenticated router, which serves only the OpenAPI document.
pub(crate) fn public() -> Router {
    let describe = async || ([(CONTENT_TYPE, "application/json")], openapi_document().to_string());
    Router::new()
        .route(&format!("{VERSION_PREFIX}{OPENAPI_PATH}"), get(describe))
        .method_not_allowed_fallback(async || Problem::method_not_allowed())
}

/// Handles a request and reports the deprecated names that it used, even if it fails.
async fn respond(api: &Api, endpoint: &Endpoint, path_alias: Option<&'static Alias>, request: Request) -> Response {
    let mut used_aliases = Vec::from_iter(path_alias);
    let result = match handle(api, endpoint, request, &mut used_aliases).await {
        Ok(response) if path_alias.is_some() && matches!(endpoint.content, Content::Json(_)) => {
            aliases::with_original_names(endpoint.route, response).await
        }
        result => result,
    };
    let mut response = result.into_response();
    aliases::add_deprecation_headers(response.headers_mut(), &used_aliases);
    response
}

async fn handle(
    api: &Api,
    endpoint: &Endpoint,
    request: Request,
    used_aliases: &mut Vec<&'static Alias>,
) -> Result<Response, Problem> {
    let (mut parts, body) = request.into_parts();
    let actor = parts.extensions.remove::<Actor>();
    let actor = actor.ok_or_else(|| Problem::server_error(StatusCode::INTERNAL_SERVER_ERROR))?;

    // The operation also checks the role, but checking early avoids parsing input from unauthorized callers.
    if !endpoint.permission.allows(actor.role()) {
        let detail = format!("{actor} ({}) is not allowed to do this.", actor.role());
        return Err(Problem::new(StatusCode::FORBIDDEN, &detail));
    }
    if endpoint.route.is_local && !matches!(actor, Actor::Local { .. }) {
        let detail =
            format!("{actor} is not allowed to do this over the network. Run the `hearth` command on the server.");
        return Err(Problem::new(StatusCode::FORBIDDEN, &detail));
    }

    let path = RawPathParams::from_request_parts(&mut parts, &()).await;
    let path = path.map_err(|_| Problem::new(StatusCode::BAD_REQUEST, "The path is not percent-encoded UTF-8."))?;
    let mut values = endpoint.read_path(path.iter())?;
    values.extend(endpoint.read_query(parts.uri.query().unwrap_or_default())?);
    if endpoint.route.body.is_some() {
        let bytes = to_bytes(body, api.scope.max_body_bytes()).await.unwrap_or_default();
        values.extend(endpoint.read_body(&parts.headers, &bytes)?);
    }
    if let Some((name, field)) = endpoint.route.header
        && let Some(value) = parts.headers.get(name)
    {
        values.retain(|(other, _)| other != field);
        values.push((field.to_owned(), String::from_utf8_lossy(value.as_bytes()).into()));
    }
    used_aliases.extend(aliases::resolve(endpoint.route, &mut values)?);

    Ok(endpoint
        .content
        .set_headers((endpoint.run)(&api.services, &actor, values).await?))
}
