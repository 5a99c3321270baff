//! Bearer token authentication. Only the OpenAPI document and the control socket are exempt. Handlers receive the
//! caller as an [`Actor`] request extension.

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Request, State},
    http::{
        HeaderMap, HeaderValue, Method, StatusCode,
        header::{AUTHORIZATION, RETRY_AFTER, WWW_AUTHENTICATE},
    },
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};
use ops::{Actor, access::TokenError};
use tokio_util::task::TaskTracker;

use crate::{Api, ListenerScope, middleware, problem::Problem};

/// `Retry-After` value for a locked-out IP address.
const BLOCKED_RETRY_SECS: &str = "3600";

/// Requires callers of `routes` to authenticate with a token or connect through the control socket.
pub(crate) fn require_caller(routes: Router<Api>, api: &Api) -> Router {
    routes
        .layer(from_fn_with_state(api.clone(), authenticate))
        .with_state(api.clone())
}

async fn authenticate(State(api): State<Api>, request: Request, next: Next) -> Response {
    if api.scope == ListenerScope::ControlSocket {
        return match request.extensions().get::<Actor>().cloned() {
            Some(actor) => run(&api, actor, request, next).await,
            None => Problem::server_error(StatusCode::INTERNAL_SERVER_ERROR).into_response(),
        };
    }

    let Some(client) = middleware::client_ip(&request) else {
        return Problem::new(StatusCode::FORBIDDEN, "The client's IP address is unknown.").into_response();
    };
    let Some(token) = bearer_token(request.headers()) else {
        return unauthorized(
            HeaderValue::from_static("Bearer realm=\"hearth\""),
            "A token is required: Authorization: Bearer …",
        );
    };

    match api.services.authenticate_token(token, client).await {
        Ok(actor) => run(&api, actor, request, next).await,
        Err(error @ TokenError::Invalid) => {
            let challenge = HeaderValue::from_static("Bearer realm=\"hearth\", error=\"invalid_token\"");
            unauthorized(challenge, &to_sentence(&error.to_string()))
        }
        Err(error @ TokenError::TooManyAttempts) => {
            let problem = Problem::new(StatusCode::TOO_MANY_REQUESTS, &to_sentence(&error.to_string()));
            ([(RETRY_AFTER, BLOCKED_RETRY_SECS)], problem).into_response()
        }
        Err(TokenError::Denied(denial)) => {
            let status = if denial.is_temporary() {
                StatusCode::TOO_MANY_REQUESTS
            } else {
                StatusCode::FORBIDDEN
            };
            Problem::new(status, &to_sentence(denial.to_string().trim_end_matches('.'))).into_response()
        }
        Err(TokenError::Failed(error)) => Problem::from(error).into_response(),
    }
}

/// Extracts the bearer token (RFC 6750 §2.1). Returns `None` if there are multiple `Authorization` headers, because a
/// proxy may have checked a different one.
fn bearer_token(headers: &HeaderMap) -> Option<&str> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    let (value, None) = (values.next()?.to_str().ok()?, values.next()) else {
        return None;
    };
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

fn unauthorized(challenge: HeaderValue, detail: &str) -> Response {
    let problem = Problem::new(StatusCode::UNAUTHORIZED, detail);
    ([(WWW_AUTHENTICATE, challenge)], problem).into_response()
}

/// Runs the handler as `actor`. Mutating requests are buffered and run in a separate task.
async fn run(api: &Api, actor: Actor, mut request: Request, next: Next) -> Response {
    request.extensions_mut().insert(actor);
    if matches!(*request.method(), Method::GET | Method::HEAD) {
        return next.run(request).await;
    }

    let (parts, body) = request.into_parts();
    let limit = api.scope.max_body_bytes();
    let Ok(body) = to_bytes(body, limit).await else {
        let detail = format!("The request body is incomplete or exceeds {limit} bytes. No changes were made.");
        return Problem::new(StatusCode::PAYLOAD_TOO_LARGE, &detail).into_response();
    };
    let request = Request::from_parts(parts, Body::from(body));
    run_mutation(&api.mutation_tasks, async move { next.run(request).await }).await
}

/// Runs a mutation in its own task so that it completes and is audited even if the client disconnects.
pub(crate) async fn run_mutation(
    mutation_tasks: &TaskTracker,
    change: impl Future<Output = Response> + Send + 'static,
) -> Response {
    let result = mutation_tasks.spawn(change).await;
    result.unwrap_or_else(|_| Problem::server_error(StatusCode::INTERNAL_SERVER_ERROR).into_response())
}

/// Capitalizes an error message and appends a period.
fn to_sentence(clause: &str) -> String {
    let mut characters = clause.chars();
    let first = characters.next().map(|first| first.to_uppercase().to_string());
    format!("{}{}.", first.unwrap_or_default(), characters.as_str())
}

#[cfg(test)]
mod tests {
    use std::{sync::Arc, time::Duration};

    use tokio::{sync::Notify, time::timeout};

    use super::*;

    fn check(values: &[&'static str], expected: Option<&str>) {
        let mut headers = HeaderMap::new();
        for value in values {
            headers.append(AUTHORIZATION, HeaderValue::from_static(value));
        }
        assert_eq!(bearer_token(&headers), expected, "{values:?}");
    }

    #[test]
    fn bearer_requires_single_well_formed_header() {
        check(&["Bearer x"], Some("x"));
        check(&["bearer  x "], Some("x"));
        check(&["Bearer x", "Bearer y"], None);
        check(&["Basic x"], None);
        check(&["Bearer"], None);
        check(&["Bearerx y"], None);
        check(&[], None);
    }

    #[tokio::test]
    async fn shutdown_waits_for_change_after_client_disconnects() {
        let mutation_tasks = TaskTracker::new();
        let may_end = Arc::new(Notify::new());
        let end = Arc::clone(&may_end);
        let change = async move {
            end.notified().await;
            StatusCode::NO_CONTENT.into_response()
        };
        let request = timeout(Duration::ZERO, run_mutation(&mutation_tasks, change)).await;
        assert!(request.is_err(), "the client disconnects first");
        assert_eq!(mutation_tasks.len(), 1);
        may_end.notify_one();
        mutation_tasks.close();
        mutation_tasks.wait().await;
    }
}
