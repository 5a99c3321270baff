//! Middleware for all pages: checks of network, host name and origin, timeout, response headers.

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

use crate::{Channel, Console, error_page, language::t, pages::login::safe_path};

/// Longer than any page needs; the slowest ones wait for other nodes or for the database.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
// A block must have time to say that its removal goes on.
const _: () = assert!(2 * ops::abuse::REMOVAL_TIMEOUT.as_secs() < REQUEST_TIMEOUT.as_secs());

/// Content security policy: only the console's own scripts, styles and images are loaded, other sites cannot embed it,
/// and forms are sent only to it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

/// `Strict-Transport-Security` (RFC 6797) for half a year, without subdomains.
const HSTS: &str = "max-age=15552000";

/// Adds the middleware to these pages.
pub(crate) fn wrap(pages: Router, console: &Console) -> Router {
    pages.layer(from_fn_with_state(console.clone(), handle))
}

async fn handle(State(console): State<Console>, request: Request, next: Next) -> Response {
    let host = host_of(&request);
    let host = host.as_deref();
    let mut response = match rejection(&console, &request) {
        Some(response) => response,
        None if !is_known_host(&console, host).await => error_page::bare(
            StatusCode::MISDIRECTED_REQUEST,
            t(
                "The console does not accept this host name. This protects against DNS rebinding. Use the server’s \
                 address instead, or allow the name by running this on the server: hearth property set console.hosts \
                 <name>",
            ),
        ),
        None => match without_last_slash(&request) {
            Some(address) => Redirect::permanent(&address).into_response(),
            None => respond(request, next).await,
        },
    };
    set_security_headers(response.headers_mut());
    if needs_hsts(console.channel, host) {
        response
            .headers_mut()
            .insert(STRICT_TRANSPORT_SECURITY, HeaderValue::from_static(HSTS));
    }
    response
}

async fn respond(request: Request, next: Next) -> Response {
    match tokio::time::timeout(REQUEST_TIMEOUT, next.run(request)).await {
        Ok(response) => response,
        Err(_) => error_page::bare(StatusCode::GATEWAY_TIMEOUT, t("This took too long. Try again.")),
    }
}

/// The checks, the timeout and the headers of pages at the address for web clients. `refuse` makes the error page.
pub(crate) async fn serve_public(
    channel: Channel,
    refuse: fn(StatusCode, &str) -> Response,
    request: Request,
    next: Next,
) -> Response {
    let mut response = if request.method() == Method::POST && is_cross_site(request.headers()) {
        refuse(
            StatusCode::FORBIDDEN,
            t("This form was sent by another site. Nothing was done."),
        )
    } else if !is_private(channel, &request) {
        refuse(
            StatusCode::FORBIDDEN,
            t("This page needs an encrypted connection: use an address that begins with https."),
        )
    } else {
        let response = tokio::time::timeout(REQUEST_TIMEOUT, next.run(request)).await;
        response.unwrap_or_else(|_| refuse(StatusCode::GATEWAY_TIMEOUT, t("This took too long. Try again.")))
    };
    set_security_headers(response.headers_mut());
    response
}

/// Scheme, host and port at which a browser has reached the console. The host name has been checked.
pub(crate) fn origin(channel: Channel, parts: &Parts) -> String {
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
    let has_tls =
        channel == Channel::Tls || header("x-forwarded-proto").map_or(is_forwarded, |scheme| scheme == "https");
    let host = parts
        .uri
        .authority()
        .map(Authority::as_str)
        .or(header("host"))
        .unwrap_or_default();
    format!("{}://{host}", if has_tls { "https" } else { "http" })
}

/// The address of the page that somebody means who has added a slash at its end.
fn without_last_slash(request: &Request) -> Option<String> {
    let (path, query) = (request.uri().path(), request.uri().query());
    let page = path.trim_end_matches('/');
    let is_meant = request.method() != Method::POST && page != path && safe_path(page) == page;
    is_meant.then(|| match query {
        Some(query) => format!("{page}?{query}"),
        None => page.to_owned(),
    })
}

/// The host name that the browser used, without the port.
pub(crate) fn host_of(request: &Request) -> Option<String> {
    let mut lines = request.headers().get_all(HOST).iter();
    let authority = match (request.uri().authority(), lines.next()) {
        // RFC 9112 §3.2.2: a host in the request line takes precedence.
        (Some(authority), _) => authority.as_str(),
        (None, Some(line)) => line.to_str().ok()?,
        (None, None) => return None,
    };
    let authority: Authority = authority.parse().ok()?;
    (lines.next().is_none() && !authority.as_str().contains('@')).then(|| authority.host().to_owned())
}

async fn is_known_host(console: &Console, host: Option<&str>) -> bool {
    match host {
        // Without an answer from the database, an unknown name is not trusted.
        Some(host) => console.services.server.is_named(host).await.unwrap_or(false),
        None => false,
    }
}

/// Whether to tell the browser to use only TLS for this name.
fn needs_hsts(channel: Channel, host: Option<&str>) -> bool {
    channel == Channel::Tls && host.is_some_and(|host| !is_loopback(host))
}

/// Loopback names. HSTS for them would also affect all other servers on this machine.
fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

fn rejection(console: &Console, request: &Request) -> Option<Response> {
    if ![Method::GET, Method::HEAD, Method::POST].contains(request.method()) {
        let mut response = error_page::bare(
            StatusCode::METHOD_NOT_ALLOWED,
            t("This method is not supported; only GET, HEAD and POST are."),
        );
        response
            .headers_mut()
            .insert(ALLOW, HeaderValue::from_static("GET, HEAD, POST"));
        return Some(response);
    }
    // RFC 9112 §6.1: a request with both `Transfer-Encoding` and `Content-Length` could be smuggled past a proxy.
    // Browsers never send forms in chunks.
    if request.headers().contains_key(TRANSFER_ENCODING) {
        let mut response = error_page::bare(
            StatusCode::BAD_REQUEST,
            t("A form needs a Content-Length header; chunked requests are not accepted."),
        );
        response
            .headers_mut()
            .insert(CONNECTION, HeaderValue::from_static("close"));
        return Some(response);
    }
    if console.channel == Channel::Plain && !is_local(request) {
        return Some(error_page::bare(
            StatusCode::FORBIDDEN,
            t(
                "Unencrypted access to the console is only allowed from the server’s own machine. Use the HTTPS \
                 address (admin.tls_listen), or connect through a tunnel.",
            ),
        ));
    }
    let Some(client) = client(request) else {
        return Some(error_page::bare(
            StatusCode::FORBIDDEN,
            t(
                "This request came through a proxy that is not listed or does not pass on your address. Run on the \
                 server: hearth property set http.proxies <addresses>. The proxy must send X-Forwarded-For or \
                 Forwarded, not both.",
            ),
        ));
    };
    if !console
        .services
        .authenticator
        .is_network_allowed(ops::EntryPoint::ConsoleCookie, client)
    {
        return Some(error_page::bare(
            StatusCode::FORBIDDEN,
            t(
                "Access to this console is not allowed from your network. To allow it, run on the server: hearth \
                 property set console.allowed <networks>",
            ),
        ));
    }
    (request.method() == Method::POST && is_cross_site(request.headers())).then(|| {
        error_page::bare(
            StatusCode::FORBIDDEN,
            t("This form was sent by another site. Nothing was done."),
        )
    })
}

/// The client's address, also behind a proxy. The listener provides it. `None`: a proxy does not say whose request it is.
pub(crate) fn client(request: &Request) -> Option<IpAddr> {
    let client = request.extensions().get::<ConnectInfo<IpAddr>>();
    client.map(|ConnectInfo(address)| *address)
}

/// Whether the connection comes from this machine: from a browser here, or from a proxy.
fn is_local(request: &Request) -> bool {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    peer.is_some_and(|ConnectInfo(address)| address.ip().to_canonical().is_loopback())
}

/// Whether nobody can read the passwords that this page asks for on their way to this machine. Without TLS, only
/// browsers on this machine and listed proxies can send them. Proxies use TLS with the browser, unless they say no.
fn is_private(channel: Channel, request: &Request) -> bool {
    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let peer = peer.map(|ConnectInfo(address)| address.ip().to_canonical());
    let is_forwarded = client(request).is_some_and(|client| Some(client.to_canonical()) != peer);
    let is_trusted = is_forwarded || peer.is_some_and(|peer| peer.is_loopback());
    let scheme = request.headers().get("x-forwarded-proto");
    channel == Channel::Tls || (is_trusted && scheme.is_none_or(|scheme| scheme != "http"))
}

/// Whether, according to the browser, another site sent this form. Older browsers only name the address of the page.
/// That is compared with the `Host` header, which a proxy may have replaced.
fn is_cross_site(headers: &HeaderMap) -> bool {
    const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
    let text = |name: &HeaderName| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    if let Some(site) = text(&SITE) {
        return !["same-origin", "none"].contains(&site);
    }
    let host = text(&HOST).unwrap_or_default();
    text(&ORIGIN).is_some_and(|origin| {
        let origin = origin.parse::<Uri>().ok();
        origin
            .and_then(|origin| origin.authority().map(ToString::to_string))
            .as_deref()
            != Some(host)
    })
}

/// Adds the security headers that the response does not have yet. The referrer policy is `same-origin`, because with a
/// stricter one browsers omit the `Origin` of forms.
pub(crate) fn set_security_headers(headers: &mut HeaderMap) {
    for (name, value) in [
        (CONTENT_SECURITY_POLICY, POLICY),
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
    fn a_slash_at_the_end_of_an_address_leads_to_the_page() {
        for (address, expected) in [
            ("/accounts/", Some("/accounts")),
            ("/accounts//?host=a.example", Some("/accounts?host=a.example")),
            ("/accounts", None),
            ("/", None),
            ("//", None),
            ("//evil.example/", None),
        ] {
            let request = Request::get(address).body(Body::empty()).expect("it is valid");
            assert_eq!(without_last_slash(&request).as_deref(), expected, "{address}");
        }
        let form = Request::post("/accounts/new/")
            .body(Body::empty())
            .expect("it is valid");
        assert_eq!(without_last_slash(&form), None, "a redirect would lose the form");
    }

    #[test]
    fn hsts_is_sent_only_over_tls_and_not_for_loopback_names() {
        for (channel, host, expected) in [
            (Channel::Tls, Some("chat.example.org"), true),
            (Channel::Tls, Some("192.0.2.7"), true),
            (Channel::Tls, Some("localhost"), false),
            (Channel::Tls, Some("127.0.0.2"), false),
            (Channel::Tls, Some("[::1]"), false),
            (Channel::Tls, None, false),
            (Channel::Plain, Some("chat.example.org"), false),
        ] {
            assert_eq!(needs_hsts(channel, host), expected, "{host:?}");
        }
    }

    #[test]
    fn forms_of_other_sites_are_recognised_by_their_headers() {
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
        // A proxy has replaced the host.
        check(&[("host", "b:1"), origin, ("sec-fetch-site", "same-origin")], false);
    }

    #[test]
    fn passwords_must_be_unreadable_on_their_way() {
        for (channel, peer, browser, scheme, expected) in [
            (Channel::Tls, "192.0.2.1", "192.0.2.1", "", true),
            (Channel::Plain, "192.0.2.1", "192.0.2.1", "", false),
            (Channel::Plain, "192.0.2.1", "192.0.2.1", "https", false),
            (Channel::Plain, "127.0.0.1", "127.0.0.1", "", true),
            (Channel::Plain, "10.0.0.1", "192.0.2.1", "", true),
            (Channel::Plain, "10.0.0.1", "192.0.2.1", "https", true),
            (Channel::Plain, "10.0.0.1", "192.0.2.1", "http", false),
            (Channel::Plain, "127.0.0.1", "192.0.2.1", "http", false),
        ] {
            let request = Request::get("/").header("x-forwarded-proto", scheme);
            let mut request = request.body(Body::empty()).expect("it is valid");
            let [peer, browser]: [IpAddr; 2] = [peer, browser].map(|text| text.parse().expect("an address"));
            request
                .extensions_mut()
                .insert(ConnectInfo(SocketAddr::new(peer, 4711)));
            request.extensions_mut().insert(ConnectInfo(browser));
            assert_eq!(is_private(channel, &request), expected, "{peer} {browser} {scheme}");
        }
    }
}
