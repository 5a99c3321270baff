//! Middleware for all pages: validates the client network, hostname and origin, enforces a timeout, and sets security
//! headers.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use axum::{
    Router,
    extract::{ConnectInfo, Request, State},
    http::{
        HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri,
        header::{
            ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_SECURITY_POLICY, HOST, ORIGIN, REFERRER_POLICY,
            STRICT_TRANSPORT_SECURITY, TRANSFER_ENCODING, X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
        },
        request::Parts,
        uri::Authority,
    },
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Redirect, Response},
};

use crate::{Console, Scheme, error_page, language::t, pages::login::safe_path};

/// Long enough for the slowest pages, which wait for other nodes or the database.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
// Blocking a JID waits up to `REMOVAL_TIMEOUT` for its pending messages to be removed, and then reports that the rest
// will be removed in the background. The request must not time out before that.
const _: () = assert!(2 * ops::abuse::REMOVAL_TIMEOUT.as_secs() < REQUEST_TIMEOUT.as_secs());

/// Content security policy that allows only same-origin scripts, styles, images and form targets, and forbids framing.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

/// `Strict-Transport-Security` (RFC 6797) for 180 days, excluding subdomains.
const HSTS: &str = "max-age=15552000";

/// Applies this middleware to the console's router.
pub(crate) fn wrap(pages: Router, console: &Console) -> Router {
    pages.layer(from_fn_with_state(console.clone(), handle))
}

async fn handle(State(console): State<Console>, request: Request, next: Next) -> Response {
    let host = hostname(&request);
    let host = host.as_deref();
    let mut response = match rejection(&console, &request) {
        Some(response) => response,
        None if !is_known_host(&console, host).await => error_page::without_layout(
            StatusCode::MISDIRECTED_REQUEST,
            t(
                "The console does not accept this hostname, to protect against DNS rebinding. Use the server’s IP \
                 address instead, or allow the hostname by running this on the server: hearth property set \
                 console.hosts <name>",
            ),
        ),
        None => match strip_trailing_slash(&request) {
            Some(url) => Redirect::permanent(&url).into_response(),
            None => run_with_timeout(request, next).await,
        },
    };

    set_security_headers(response.headers_mut());
    if needs_hsts(console.scheme, host) {
        response
            .headers_mut()
            .insert(STRICT_TRANSPORT_SECURITY, HeaderValue::from_static(HSTS));
    }
    response
}

async fn run_with_timeout(request: Request, next: Next) -> Response {
    match tokio::time::timeout(REQUEST_TIMEOUT, next.run(request)).await {
        Ok(response) => response,
        Err(_) => error_page::without_layout(StatusCode::GATEWAY_TIMEOUT, t("The request timed out. Try again.")),
    }
}

/// Applies the checks, timeout and security headers for end-user pages on the public HTTP listeners.
pub(crate) async fn serve_public(
    scheme: Scheme,
    render_error: fn(StatusCode, &str) -> Response,
    request: Request,
    next: Next,
) -> Response {
    let mut response = if request.method() == Method::POST && is_cross_site(request.headers()) {
        render_error(
            StatusCode::FORBIDDEN,
            t("This form was submitted from another site. No changes were made."),
        )
    } else if !is_secure_transport(scheme, &request) {
        render_error(
            StatusCode::FORBIDDEN,
            t("This page requires an encrypted connection. Use a link that begins with https."),
        )
    } else {
        let response = tokio::time::timeout(REQUEST_TIMEOUT, next.run(request)).await;
        response.unwrap_or_else(|_| render_error(StatusCode::GATEWAY_TIMEOUT, t("The request timed out. Try again.")))
    };
    set_security_headers(response.headers_mut());
    response
}

/// Returns the console's origin as seen by the browser. The middleware has already validated the hostname.
pub(crate) fn origin(scheme: Scheme, parts: &Parts) -> String {
    let header = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let peer = parts
        .extensions
        .get::<ConnectInfo<SocketAddr>>()
        .map(|peer| peer.ip().to_canonical());
    let is_forwarded = parts
        .extensions
        .get::<ConnectInfo<IpAddr>>()
        .map(|client| client.to_canonical())
        != peer;
    let has_tls = scheme == Scheme::Https
        || header("x-forwarded-proto").map_or(is_forwarded, |forwarded_proto| forwarded_proto == "https");
    let host = parts
        .uri
        .authority()
        .map(Authority::as_str)
        .or(header("host"))
        .unwrap_or_default();
    format!("{}://{host}", if has_tls { "https" } else { "http" })
}

/// Returns the canonical URL to redirect to if the request path has a trailing slash.
fn strip_trailing_slash(request: &Request) -> Option<String> {
    let path = request.uri().path();
    let query = request.uri().query();
    let page = path.trim_end_matches('/');
    let should_redirect = request.method() != Method::POST && page != path && safe_path(page) == page;
    should_redirect.then(|| match query {
        Some(query) => format!("{page}?{query}"),
        None => page.to_owned(),
    })
}

/// Returns the requested hostname without the port, or `None` if it is missing, malformed or ambiguous.
pub(crate) fn hostname(request: &Request) -> Option<String> {
    let mut host_headers = request.headers().get_all(HOST).iter();
    let authority = match (request.uri().authority(), host_headers.next()) {
        // RFC 9112 §3.2.2: a host in the request line takes precedence.
        (Some(authority), _) => authority.as_str(),
        (None, Some(value)) => value.to_str().ok()?,
        (None, None) => return None,
    };
    let authority: Authority = authority.parse().ok()?;
    (host_headers.next().is_none() && !authority.as_str().contains('@')).then(|| authority.host().to_owned())
}

async fn is_known_host(console: &Console, host: Option<&str>) -> bool {
    match host {
        // Fail closed if the database cannot be queried.
        Some(host) => console.services.server.is_known_hostname(host).await.unwrap_or(false),
        None => false,
    }
}

/// Returns whether to send the HSTS header for this hostname.
///
/// Loopback hosts are excluded, because HSTS applies to all ports and would affect every other local web server.
fn needs_hsts(scheme: Scheme, host: Option<&str>) -> bool {
    scheme == Scheme::Https && host.is_some_and(|host| !is_loopback(host))
}

/// Returns whether `host` is `localhost` or a loopback IP address.
fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

/// Returns an error response if the request's method, framing, transport, client network or origin is unacceptable.
fn rejection(console: &Console, request: &Request) -> Option<Response> {
    if ![Method::GET, Method::HEAD, Method::POST].contains(request.method()) {
        let mut response = error_page::without_layout(
            StatusCode::METHOD_NOT_ALLOWED,
            t("Unsupported request method. Only GET, HEAD and POST are allowed."),
        );
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET, HEAD, POST"));
        return Some(response);
    }

    // RFC 9112 §6.1: a request with both `Transfer-Encoding` and `Content-Length` could be smuggled past a proxy.
    // Browsers never use chunked encoding for forms.
    if request.headers().contains_key(TRANSFER_ENCODING) {
        let mut response = error_page::without_layout(
            StatusCode::BAD_REQUEST,
            t("Forms require a Content-Length header. Chunked requests are not accepted."),
        );
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
        return Some(response);
    }

    if console.scheme == Scheme::Http && !is_local(request) {
        return Some(error_page::without_layout(
            StatusCode::FORBIDDEN,
            t(
                "Unencrypted access to the console is only allowed from the server’s own machine. Use the HTTPS \
                 URL (admin.tls_listen), or connect through a tunnel.",
            ),
        ));
    }

    let Some(client) = client_ip(request) else {
        return Some(error_page::without_layout(
            StatusCode::FORBIDDEN,
            t(
                "This request came through a reverse proxy that is not trusted or does not forward your IP \
                 address. Run this on the server: hearth property set http.proxies <addresses>. The proxy must \
                 send either X-Forwarded-For or Forwarded, not both.",
            ),
        ));
    };
    if !console
        .services
        .authenticator
        .is_network_allowed(ops::EntryPoint::ConsoleCookie, client)
    {
        return Some(error_page::without_layout(
            StatusCode::FORBIDDEN,
            t(
                "Access to this console is not allowed from your network. To allow it, run this on the server: \
                 hearth property set console.allowed <networks>",
            ),
        ));
    }

    (request.method() == Method::POST && is_cross_site(request.headers())).then(|| {
        error_page::without_layout(
            StatusCode::FORBIDDEN,
            t("This form was submitted from another site. No changes were made."),
        )
    })
}

/// Returns the client's IP address as determined by the listener, which takes reverse proxies into account. Returns
/// `None` if a proxy did not identify the client.
pub(crate) fn client_ip(request: &Request) -> Option<IpAddr> {
    let client = request.extensions().get::<ConnectInfo<IpAddr>>();
    client.map(|ConnectInfo(address)| *address)
}

/// Returns whether the TCP peer, either a browser or a proxy, is on this machine.
fn is_local(request: &Request) -> bool {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    peer.is_some_and(|ConnectInfo(address)| address.ip().to_canonical().is_loopback())
}

/// Returns whether passwords are protected in transit.
///
/// Requests from this machine or from a trusted proxy count as secure even without TLS, since a proxy is assumed to
/// terminate TLS. The exception is a proxy that sends `X-Forwarded-Proto: http`: the browser's connection is then
/// unencrypted, even if the proxy connects to this server over TLS. All other requests must use TLS.
fn is_secure_transport(scheme: Scheme, request: &Request) -> bool {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let peer = peer.map(|ConnectInfo(address)| address.ip().to_canonical());
    let is_forwarded = client_ip(request).is_some_and(|client| Some(client.to_canonical()) != peer);
    let is_trusted = is_forwarded || peer.is_some_and(|peer| peer.is_loopback());
    let forwarded_proto = request.headers().get("x-forwarded-proto");
    if is_trusted {
        forwarded_proto.is_none_or(|forwarded_proto| forwarded_proto != "http")
    } else {
        scheme == Scheme::Https
    }
}

/// Returns whether the browser reports the request as cross-site.
///
/// Prefers `Sec-Fetch-Site`. Older browsers send only `Origin`, which has to be compared with a `Host` header that a
/// proxy may have rewritten.
fn is_cross_site(headers: &HeaderMap) -> bool {
    const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
    let header = |name: &HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    if let Some(site) = header(&SITE) {
        return !["same-origin", "none"].contains(&site);
    }
    let host = header(&HOST).unwrap_or_default();
    header(&ORIGIN).is_some_and(|origin| {
        let origin = origin.parse::<Uri>().ok();
        origin
            .and_then(|origin| origin.authority().map(ToString::to_string))
            .as_deref()
            != Some(host)
    })
}

/// Adds any security headers that the response lacks. The referrer policy is `same-origin` because a stricter one makes
/// browsers withhold `Origin` on form submissions.
pub(crate) fn set_security_headers(headers: &mut HeaderMap) {
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, CSP),
        (X_FRAME_OPTIONS, "DENY"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ] {
        headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn check(headers: &[(&'static str, &'static str)], expected: bool) {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.insert(*name, HeaderValue::from_static(value));
        }
        assert_eq!(is_cross_site(&map), expected, "{headers:?}");
    }

    #[test]
    fn trailing_slash_redirects_to_canonical_url() {
        for (url, expected) in [
            ("/accounts/", Some("/accounts")),
            ("/accounts//?host=a.example", Some("/accounts?host=a.example")),
            ("/accounts", None),
            ("/", None),
            ("//", None),
            ("//evil.example/", None),
        ] {
            let request = Request::get(url).body(Body::empty()).expect("valid request");
            assert_eq!(strip_trailing_slash(&request).as_deref(), expected, "{url}");
        }
        let form = Request::post("/accounts/new/")
            .body(Body::empty())
            .expect("valid request");
        assert_eq!(strip_trailing_slash(&form), None, "a redirect would drop the POST body");
    }

    #[test]
    fn hsts_requires_tls_and_non_loopback_host() {
        for (scheme, host, expected) in [
            (Scheme::Https, Some("chat.example.org"), true),
            (Scheme::Https, Some("192.0.2.7"), true),
            (Scheme::Https, Some("localhost"), false),
            (Scheme::Https, Some("127.0.0.2"), false),
            (Scheme::Https, Some("[::1]"), false),
            (Scheme::Https, None, false),
            (Scheme::Http, Some("chat.example.org"), false),
        ] {
            assert_eq!(needs_hsts(scheme, host), expected, "{host:?}");
        }
    }

    #[test]
    fn detects_cross_site_requests() {
        check(&[("host", "a:1")], false);
        check(&[("host", "a:1"), ("origin", "http://a:1")], false);
        check(&[("host", "a:1"), ("origin", "http://a:2")], true);
        check(&[("host", "a:1"), ("origin", "http://a")], true);
        check(&[("host", "a:1"), ("origin", "null")], true);
        check(&[("host", "a:1"), ("origin", "")], true);
        check(&[("host", "a:1"), ("sec-fetch-site", "same-origin")], false);
        check(&[("host", "a:1"), ("sec-fetch-site", "none")], false);
        check(&[("host", "a:1"), ("sec-fetch-site", "same-site")], true);
        check(&[("host", "a:1"), ("sec-fetch-site", "cross-site")], true);
        let origin = ("origin", "https://a");
        check(&[("host", "a"), origin, ("sec-fetch-site", "cross-site")], true);
        // A proxy rewrote the `Host` header.
        check(&[("host", "b:1"), origin, ("sec-fetch-site", "same-origin")], false);
    }

    #[test]
    fn secure_transport_requires_tls_loopback_or_trusted_proxy() {
        for (scheme, peer, browser, forwarded_proto, expected) in [
            (Scheme::Https, "192.0.2.1", "192.0.2.1", "", true),
            (Scheme::Https, "192.0.2.1", "192.0.2.1", "http", true),
            (Scheme::Https, "10.0.0.1", "192.0.2.1", "https", true),
            (Scheme::Https, "10.0.0.1", "192.0.2.1", "http", false),
            (Scheme::Http, "192.0.2.1", "192.0.2.1", "", false),
            (Scheme::Http, "192.0.2.1", "192.0.2.1", "https", false),
            (Scheme::Http, "127.0.0.1", "127.0.0.1", "", true),
            (Scheme::Http, "10.0.0.1", "192.0.2.1", "", true),
            (Scheme::Http, "10.0.0.1", "192.0.2.1", "https", true),
            (Scheme::Http, "10.0.0.1", "192.0.2.1", "http", false),
            (Scheme::Http, "127.0.0.1", "192.0.2.1", "http", false),
        ] {
            let request = Request::get("/").header("x-forwarded-proto", forwarded_proto);
            let mut request = request.body(Body::empty()).expect("valid request");
            let [peer, browser]: [IpAddr; 2] = [peer, browser].map(|text| text.parse().expect("valid IP address"));
            request
                .extensions_mut()
                .insert(ConnectInfo(SocketAddr::new(peer, 4711)));
            request.extensions_mut().insert(ConnectInfo(browser));
            assert_eq!(
                is_secure_transport(scheme, &request),
                expected,
                "{peer} {browser} {forwarded_proto}"
            );
        }
    }
}
