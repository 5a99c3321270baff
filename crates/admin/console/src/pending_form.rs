//! Preserves forms submitted after the login expired. The login form carries the original fields as hidden inputs, and
//! the user can resubmit them after logging in.

use askama::Template;
use axum::{
    http::{HeaderMap, HeaderName, StatusCode, header::ORIGIN, request::Parts},
    response::{IntoResponse, Response},
};
use ops::access::Token;

use crate::{assets, error_page::render_html, fields::Fields, language::filters, pages::login::safe_path};

/// A form submission that is waiting for the user to log in again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PendingForm {
    /// The path that the form was posted to.
    path: String,
    fields: Vec<(String, String)>,
}

#[derive(Template)]
#[template(path = "continue.html")]
struct ContinuePage<'a> {
    style: &'static str,
    icon: &'static str,
    csrf: String,
    form: &'a PendingForm,
}

/// Name of the hidden field that carries the original path.
const PATH_FIELD: &str = "kept-path";
/// Prefix added to the name of each preserved field.
const FIELD_PREFIX: &str = "kept:";
/// Logout forms, which are pointless to resubmit.
const LOGOUT_PATHS: [&str; 2] = ["/logout", "/me/logout-everywhere"];

impl PendingForm {
    /// Captures a submitted form. Returns `None` unless the browser confirms that it came from a console page, so that
    /// an attacker cannot trick an administrator into resubmitting a cross-site form.
    pub(crate) fn capture(request: &Parts, fields: &Fields) -> Option<Self> {
        let path = safe_path(request.uri.path());
        let should_preserve = path != "/" && !LOGOUT_PATHS.contains(&path) && is_same_origin(&request.headers);
        should_preserve.then(|| Self {
            path: path.to_owned(),
            fields: owned(fields.iter().filter(|(name, _)| *name != "csrf")),
        })
    }

    /// Recovers the original form from a login form's hidden fields.
    pub(crate) fn from_login_form(login: &Fields) -> Option<Self> {
        let path = safe_path(login.raw(PATH_FIELD));
        let preserved = login.iter();
        let preserved = preserved.filter_map(|(name, value)| Some((name.strip_prefix(FIELD_PREFIX)?, value)));
        (path != "/").then(|| Self {
            path: path.to_owned(),
            fields: owned(preserved),
        })
    }

    /// Encodes the form as hidden fields for the login form.
    pub(crate) fn hidden_fields(&self) -> Vec<(String, String)> {
        let path = (PATH_FIELD.to_owned(), self.path.clone());
        let fields = self.fields.iter();
        let fields = fields.map(|(name, value)| (format!("{FIELD_PREFIX}{name}"), value.clone()));
        [path].into_iter().chain(fields).collect()
    }

    /// Renders a page that offers to resubmit the form with the current login's CSRF token.
    pub(crate) fn prompt(&self, status: StatusCode, login: &Token) -> Response {
        let page = ContinuePage {
            style: assets::style(),
            icon: assets::icon(),
            csrf: login.csrf(),
            form: self,
        };
        (status, render_html(&page)).into_response()
    }
}

/// Returns whether the browser confirms a same-origin submission. Cross-site requests have already been rejected, so
/// any `Origin` header is ours.
fn is_same_origin(headers: &HeaderMap) -> bool {
    const SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
    headers.contains_key(ORIGIN) || headers.get(SITE).is_some_and(|site| site == "same-origin")
}

fn owned<'a>(fields: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(String, String)> {
    fields
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

#[cfg(test)]
mod tests {
    use axum::{body::Body, http::Request};

    use super::*;

    fn submit(path: &str, header: (&'static str, &'static str)) -> Option<PendingForm> {
        let request = Request::post(path).header(header.0, header.1).body(Body::empty());
        let (parts, _) = request.expect("valid request").into_parts();
        PendingForm::capture(&parts, &Fields::parse(b"csrf=x&body=Hello&jid=a&jid=b"))
    }

    #[test]
    fn form_round_trips_through_login_form() {
        let form =
            submit("/sessions/announce", ("origin", "https://chat.example.org")).expect("form should be preserved");
        let hidden = form.hidden_fields();
        let names: Vec<&str> = hidden.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["kept-path", "kept:body", "kept:jid", "kept:jid"]);
        let mut body = form_urlencoded::Serializer::new("address=juliet&password=secret".to_owned());
        body.extend_pairs(hidden);
        assert_eq!(
            PendingForm::from_login_form(&Fields::parse(body.finish().as_bytes())),
            Some(form)
        );
    }

    #[test]
    fn only_same_origin_forms_are_preserved() {
        for (path, header, is_preserved) in [
            ("/accounts/new", ("sec-fetch-site", "same-origin"), true),
            ("/accounts/new", ("sec-fetch-site", "none"), false),
            ("/accounts/new", ("accept", "text/html"), false),
            ("/logout", ("sec-fetch-site", "same-origin"), false),
            ("/", ("sec-fetch-site", "same-origin"), false),
        ] {
            assert_eq!(submit(path, header).is_some(), is_preserved, "{path} {header:?}");
        }
        for login in [
            "",
            "kept:a=b",
            "kept-path=//evil.example",
            "kept-path=https://evil.example",
        ] {
            assert_eq!(
                PendingForm::from_login_form(&Fields::parse(login.as_bytes())),
                None,
                "{login}"
            );
        }
    }
}
