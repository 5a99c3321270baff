//! Cookie names, attributes and parsing, plus CSRF protection for pre-login forms.

use axum::{
    http::{
        HeaderMap, HeaderValue,
        header::{COOKIE, SET_COOKIE},
    },
    response::{AppendHeaders, IntoResponse, Response},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use ops::access::Token;
use subtle::ConstantTimeEq;

use crate::Scheme;

/// The cookies used by the console and the end-user pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cookie {
    /// Console login token.
    Login,
    /// Token for a login that is awaiting its 2FA code.
    PendingLogin,
    /// Setup token, as printed to the server's terminal.
    Setup,
    /// Domain chosen during setup, encoded.
    SetupDomain,
    /// Token for the invitation created during setup, which the welcome page displays.
    Invitation,
    /// The selected language.
    Language,
    /// The browser's IANA time zone name, set by JavaScript.
    TimeZone,
    /// CSRF token for pre-login forms (double-submit cookie).
    Csrf,
    /// Encoded state of an SSO login in progress.
    Sso,
    /// Account portal login token.
    User,
}

impl Cookie {
    /// Returns the cookie's name.
    ///
    /// The `__Host-` prefix guarantees that the cookie was set by this hostname over TLS (RFC 6265bis §4.1.3.2).
    /// Browsers reject the prefix over plain HTTP, which is allowed only from the local machine.
    fn name(self, scheme: Scheme) -> &'static str {
        match (self, scheme) {
            (Self::Login, Scheme::Https) => "__Host-hearth",
            (Self::Login, Scheme::Http) => "hearth-console",
            (Self::PendingLogin, Scheme::Https) => "__Host-hearth-code",
            (Self::PendingLogin, Scheme::Http) => "hearth-console-code",
            (Self::Setup, Scheme::Https) => "__Host-hearth-setup",
            (Self::Setup, Scheme::Http) => "hearth-console-setup",
            (Self::SetupDomain, Scheme::Https) => "__Host-hearth-setup-domain",
            (Self::SetupDomain, Scheme::Http) => "hearth-console-setup-domain",
            (Self::Invitation, Scheme::Https) => "__Host-hearth-invitation",
            (Self::Invitation, Scheme::Http) => "hearth-console-invitation",
            (Self::Language, Scheme::Https) => "__Host-hearth-language",
            (Self::Language, Scheme::Http) => "hearth-console-language",
            (Self::TimeZone, _) => "hearth-time-zone",
            (Self::Csrf, Scheme::Https) => "__Host-hearth-form",
            (Self::Csrf, Scheme::Http) => "hearth-console-form",
            (Self::Sso, Scheme::Https) => "__Host-hearth-sign-on",
            (Self::Sso, Scheme::Http) => "hearth-sign-on",
            (Self::User, Scheme::Https) => "__Host-hearth-user",
            (Self::User, Scheme::Http) => "hearth-user",
        }
    }

    /// Reads the cookie's value from request headers.
    pub(crate) fn read(self, headers: &HeaderMap, scheme: Scheme) -> Option<&str> {
        let name = self.name(scheme);
        let lines = headers.get_all(COOKIE).iter().filter_map(|line| line.to_str().ok());
        lines
            .flat_map(|line| line.split(';'))
            .find_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='))
    }

    /// Builds a `Set-Cookie` value that expires when the browser closes.
    pub(crate) fn set(self, value: &str, scheme: Scheme) -> Option<HeaderValue> {
        let secure = match scheme {
            Scheme::Https => "; Secure",
            Scheme::Http => "",
        };
        let name = self.name(scheme);
        format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict{secure}")
            .parse()
            .ok()
    }

    /// Builds a `Set-Cookie` value that deletes the cookie.
    pub(crate) fn unset(self, scheme: Scheme) -> Option<HeaderValue> {
        self.set("; Max-Age=0", scheme)
    }
}

/// Adds a `Set-Cookie` value to a response.
pub(crate) fn with_cookie(cookie: Option<HeaderValue>, response: impl IntoResponse) -> Response {
    (AppendHeaders(cookie.map(|cookie| (SET_COOKIE, cookie))), response).into_response()
}

/// Returns the request's login token, without validating it.
pub(crate) fn login_token(headers: &HeaderMap, scheme: Scheme) -> Option<Token> {
    Token::parse(Cookie::Login.read(headers, scheme)?)
}

/// Returns the token for a login that is awaiting its 2FA code.
pub(crate) fn pending_login_token(headers: &HeaderMap, scheme: Scheme) -> Option<Token> {
    Token::parse(Cookie::PendingLogin.read(headers, scheme)?)
}

/// Returns the pre-login CSRF token from the browser's cookie, or generates a new one.
pub(crate) fn csrf_token(headers: &HeaderMap, scheme: Scheme) -> String {
    let existing = Cookie::Csrf.read(headers, scheme).filter(|text| is_csrf_token(text));
    existing.map_or_else(new_secret, str::to_owned)
}

/// Returns whether the submitted CSRF token matches the browser's cookie.
pub(crate) fn csrf_token_matches(headers: &HeaderMap, scheme: Scheme, sent: &str) -> bool {
    let expected = Cookie::Csrf.read(headers, scheme).filter(|text| is_csrf_token(text));
    expected.is_some_and(|expected| constant_time_eq(expected, sent))
}

/// Compares two secrets in constant time.
pub(crate) fn constant_time_eq(one: &str, other: &str) -> bool {
    one.as_bytes().ct_eq(other.as_bytes()).into()
}

fn is_csrf_token(text: &str) -> bool {
    URL_SAFE_NO_PAD.decode(text).is_ok_and(|bytes| bytes.len() == 32)
}

/// Generates 256 random bits, encoded as base64url.
pub(crate) fn new_secret() -> String {
    URL_SAFE_NO_PAD.encode(base::random::bytes::<32>())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(header: &str, scheme: Scheme, expected: Option<&str>) {
        let mut headers = HeaderMap::new();
        headers.insert(COOKIE, header.parse().expect("valid header value"));
        assert_eq!(Cookie::Login.read(&headers, scheme), expected, "{header}");
    }

    #[test]
    fn cookie_name_must_match_channel() {
        check("a=b; __Host-hearth=x; c=d", Scheme::Https, Some("x"));
        check("a=b; hearth-console=x", Scheme::Http, Some("x"));
        check("hearth-console=x", Scheme::Https, None);
        check("__Host-hearth-form=x", Scheme::Https, None);
        check("not__Host-hearth=x", Scheme::Https, None);
    }

    #[test]
    fn cookies_are_host_only_and_http_only() {
        let text = |value: Option<HeaderValue>| value.and_then(|value| value.to_str().ok().map(str::to_owned));
        assert_eq!(
            text(Cookie::Login.set("x", Scheme::Https)).as_deref(),
            Some("__Host-hearth=x; Path=/; HttpOnly; SameSite=Strict; Secure")
        );
        assert_eq!(
            text(Cookie::Login.set("x", Scheme::Http)).as_deref(),
            Some("hearth-console=x; Path=/; HttpOnly; SameSite=Strict")
        );
        let unset = text(Cookie::Login.unset(Scheme::Https));
        assert!(unset.is_some_and(|text| text.contains("=; Max-Age=0;")));
    }
}
