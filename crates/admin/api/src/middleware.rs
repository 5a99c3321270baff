//! Middleware for all routes: allowed networks and methods, timeout, response headers.

use std::net::{IpAddr, SocketAddr};

use axum::{
    Router,
    extract::{ConnectInfo, Request, State},
    http::{
        HeaderMap, HeaderValue, Method, StatusCode,
        header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS},
    },
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
};

use crate::{Api, ListenerScope, problem::Problem};

pub(crate) fn wrap(routes: Router, api: &Api) -> Router {
    routes.layer(from_fn_with_state(api.clone(), handle))
}

async fn handle(State(api): State<Api>, request: Request, next: Next) -> Response {
    let mut response = match check_request(&api, &request) {
        Some(problem) => problem.into_response(),
        None => match tokio::time::timeout(api.scope.request_timeout(), next.run(request)).await {
            Ok(response) => response,
            Err(_) => Problem::server_error(StatusCode::GATEWAY_TIMEOUT).into_response(),
        },
    };
    set_security_headers(response.headers_mut());
    response
}

/// Returns the error response if the request's method or source is not allowed.
fn check_request(api: &Api, request: &Request) -> Option<Problem> {
    const METHODS: [Method; 5] = [Method::GET, Method::HEAD, Method::POST, Method::PUT, Method::DELETE];
    if !METHODS.contains(request.method()) {
        return Some(Problem::method_not_allowed());
    }
    if api.scope == ListenerScope::ControlSocket {
        return None;
    }

    let Some(client) = client_ip(request) else {
        return Some(Problem::new(
            StatusCode::FORBIDDEN,
            "This request came through a proxy that is untrusted or did not forward your IP address. Run on the \
             server: hearth property set http.proxies <addresses>. The proxy must send X-Forwarded-For or \
             Forwarded, not both.",
        ));
    };
    if !api
        .services
        .authenticator
        .is_network_allowed(ops::EntryPoint::Rest, client)
    {
        return Some(Problem::new(
            StatusCode::FORBIDDEN,
            "Your network is not allowed to use this API. To allow it, run on the server: hearth property set \
             console.allowed <networks>",
        ));
    }

    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let is_local = peer.is_some_and(|ConnectInfo(peer)| peer.ip().to_canonical().is_loopback());
    (api.scope == ListenerScope::Loopback && !is_local).then(|| {
        Problem::new(
            StatusCode::FORBIDDEN,
            "Without TLS, the API accepts only clients on the same machine. Use the HTTPS listener \
             (admin.tls_listen), or connect through a tunnel.",
        )
    })
}

/// Returns the client's IP address, resolved through proxies, or `None` if a proxy did not identify the client.
pub(crate) fn client_ip(request: &Request) -> Option<IpAddr> {
    let client = request.extensions().get::<ConnectInfo<IpAddr>>();
    client.map(|ConnectInfo(address)| *address)
}

/// Prevents browsers from caching, framing or MIME-sniffing responses.
fn set_security_headers(headers: &mut HeaderMap) {
    for (name, value) in [
        (CACHE_CONTROL, "no-store"),
        (CONTENT_SECURITY_POLICY, "default-src 'none'; frame-ancestors 'none'"),
        (X_FRAME_OPTIONS, "DENY"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
}
