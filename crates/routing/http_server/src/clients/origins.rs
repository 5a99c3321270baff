//! Origin checks (RFC 6454) and CORS headers for browser clients.

use std::net::IpAddr;

use axum::{
    http::{
        HeaderMap, HeaderName, HeaderValue, StatusCode,
        header::{
            ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
            ACCESS_CONTROL_MAX_AGE, HOST, ORIGIN, VARY,
        },
        uri::Authority,
    },
    response::{IntoResponse, Response},
};
use c2s::{ConnectionAttempt, LoginFailure};

use super::host_meta;
use crate::WebOrigin;

/// Number of seconds for which browsers may cache a preflight response.
const MAX_AGE: &str = "86400";
/// Maximum length of a hostname and port.
const MAX_AUTHORITY_BYTES: usize = 253 + ":65535".len();

/// Returns whether the request's origin is in `allowed`, a list of origins such as `https://chat.example.org`.
/// Non-browser clients send no origin and are always accepted.
///
/// An empty list allows every origin, as other XMPP servers do. This is safe because the requests carry no ambient
/// credentials, so a web page can do no more than any other client.
pub(super) fn is_allowed(headers: &HeaderMap, allowed: &[WebOrigin]) -> bool {
    let Some(origin) = headers.get(ORIGIN) else { return true };
    allowed.is_empty()
        || allowed
            .iter()
            .any(|allowed| origin.as_bytes().eq_ignore_ascii_case(allowed.as_bytes()))
}

/// Returns whether the request comes from one of this server's own pages, such as the web client.
///
/// `is_served` identifies the server's domains. Other names are not trusted, because they could resolve to this server
/// without the operator's knowledge (DNS rebinding).
pub(super) fn is_own_origin(headers: &HeaderMap, public_url: &str, is_served: impl Fn(&str) -> bool) -> bool {
    let Some(origin) = header_str(headers, &ORIGIN) else {
        return false;
    };
    if !public_url.is_empty() && origin.eq_ignore_ascii_case(public_url.trim_end_matches('/')) {
        return true;
    }
    let Some(authority) = shared_authority(headers) else {
        return false;
    };
    let host = authority.host();
    host == "localhost"
        || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        || host_meta::authority_to_domain(&authority).is_some_and(|domain| is_served(&domain))
}

/// Returns the request's `Origin` if it matches the `Host` header. The browser can evidently reach this server at that
/// origin, even through a tunnel or proxy, so it is a working base for URLs sent to this client.
///
/// Non-browser clients can claim any origin, so use the result only in responses to the same client.
pub(super) fn same_origin(headers: &HeaderMap) -> Option<Box<str>> {
    shared_authority(headers)
        .and(header_str(headers, &ORIGIN))
        .map(Box::from)
}

/// Returns the hostname and port from the `Origin` header if they match the `Host` header.
fn shared_authority(headers: &HeaderMap) -> Option<Authority> {
    let (scheme, authority) = header_str(headers, &ORIGIN)?.split_once("://")?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-.:[]".contains(&byte);
    let is_valid = ["http", "https"].contains(&scheme)
        && authority.len() <= MAX_AUTHORITY_BYTES
        && authority.bytes().all(is_plain);
    if !is_valid || header_str(headers, &HOST) != Some(authority) {
        return None;
    }
    authority.parse().ok()
}

fn header_str<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// Notes that the request's origin is not allowed.
pub(super) fn note_forbidden(attempt: &ConnectionAttempt, headers: &HeaderMap) {
    let origin = header_str(headers, &ORIGIN).unwrap_or_default();
    attempt.fail_with(LoginFailure::OriginNotAllowed, origin);
}

/// Builds the 403 response for a disallowed origin.
pub(super) fn forbidden() -> Response {
    let text = "Connections from this origin are not allowed. To allow them, run on the server: hearth property set \
         http.origins <origins>\n";
    (StatusCode::FORBIDDEN, text).into_response()
}

/// Returns the CORS headers that let an allowed origin read the response. Credentials are never allowed.
pub(super) fn response_headers(request: &HeaderMap, allowed: &[WebOrigin], methods: &'static str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let origin = match request.get(ORIGIN) {
        _ if allowed.is_empty() => HeaderValue::from_static("*"),
        Some(origin) if is_allowed(request, allowed) => {
            headers.insert(VARY, HeaderValue::from_static("Origin"));
            origin.clone()
        }
        _ => return headers,
    };
    headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
    headers.insert(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static(methods));
    headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, HeaderValue::from_static("Content-Type"));
    headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static(MAX_AGE));
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allowed_origins_can_connect_and_read_responses() {
        const LISTED: &str = "https://chat.example.org";
        const ALL: &[WebOrigin] = &[];
        let listed: &[WebOrigin] = &[LISTED.parse().expect("a valid origin")];
        for (origin, allowed, is_expected, header) in [
            (None, ALL, true, Some("*")),
            (Some("https://evil.example"), ALL, true, Some("*")),
            (Some("null"), ALL, true, Some("*")),
            (None, listed, true, None),
            (Some(LISTED), listed, true, Some(LISTED)),
            (
                Some("https://Chat.example.org"),
                listed,
                true,
                Some("https://Chat.example.org"),
            ),
            (Some("http://chat.example.org"), listed, false, None),
            (Some("https://chat.example.org.evil.example"), listed, false, None),
            (Some("null"), listed, false, None),
        ] {
            let mut request = HeaderMap::new();
            request.extend(origin.map(|origin| (ORIGIN, HeaderValue::from_static(origin))));
            assert_eq!(is_allowed(&request, allowed), is_expected, "{origin:?}");
            let headers = response_headers(&request, allowed, "POST");
            let allowed_origin = headers
                .get(ACCESS_CONTROL_ALLOW_ORIGIN)
                .and_then(|value| value.to_str().ok());
            assert_eq!(allowed_origin, header, "{origin:?}");
        }
    }

    #[test]
    fn same_origin_requires_matching_host_header() {
        let long = "x".repeat(MAX_AUTHORITY_BYTES + 1);
        for (origin, host, is_same) in [
            ("http://localhost:8080", "localhost:8080", true),
            ("http://[::1]:7070", "[::1]:7070", true),
            ("https://chat.example.org", "chat.example.org", true),
            ("http://localhost:3000", "localhost:7070", false),
            ("https://evil.example", "example.org", false),
            ("javascript://example.org", "example.org", false),
            ("https://example.org@evil.example", "example.org@evil.example", false),
            ("https://example.org/'", "example.org/'", false),
            (&format!("https://{long}"), &long, false),
            ("null", "null", false),
        ] {
            let [origin_value, host] = [origin, host].map(|text| text.parse().expect("a valid header"));
            let found = same_origin(&HeaderMap::from_iter([(ORIGIN, origin_value), (HOST, host)]));
            assert_eq!(found.as_deref(), is_same.then_some(origin), "{origin}");
        }
    }

    #[test]
    fn own_origin_requires_known_server_name() {
        const PUBLIC: &str = "https://chat.example.org";
        for (origin, host, public_url, expected) in [
            ("https://example.org:7443", "example.org:7443", "", true),
            ("http://localhost:7070", "localhost:7070", "", true),
            ("http://127.0.0.1:7070", "127.0.0.1:7070", "", true),
            ("http://[::1]:7070", "[::1]:7070", "", true),
            (PUBLIC, "backend:7070", PUBLIC, true),
            ("https://example.org", "example.org:7443", "", false),
            ("https://evil.example", "example.org", "", false),
            // DNS rebinding: the name resolves to this server but is not one of its domains.
            ("https://evil.example", "evil.example", "", false),
            ("https://evil.example", "evil.example", PUBLIC, false),
            ("null", "null", "", false),
            ("", "", "", false),
        ] {
            let request = HeaderMap::from_iter([
                (ORIGIN, HeaderValue::from_static(origin)),
                (HOST, HeaderValue::from_static(host)),
            ]);
            let is_served = |domain: &str| domain == "example.org";
            assert_eq!(
                is_own_origin(&request, public_url, is_served),
                expected,
                "{origin} {host}"
            );
        }
        assert!(!is_own_origin(&HeaderMap::new(), "", |_| true));
    }
}
