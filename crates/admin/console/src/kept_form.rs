//! Forms whose login had ended when they were sent. Nothing that was typed gets lost: the login form keeps their fields,
//! and after the login they can be sent again.

use askama::Template;
use axum::{
    http::{HeaderMap, HeaderName, StatusCode, header::ORIGIN, request::Parts},
    response::{IntoResponse, Response},
};
use ops::access::Token;

use crate::{assets, error_page::rendered, fields::Fields, language::filters, pages::login::safe_path};

/// A form that was not handled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeptForm {
    /// Path that it was sent to.
    path: String,
    fields: Vec<(String, String)>,
}

#[derive(Template)]
#[template(path = "continue.html")]
struct ContinuePage<'a> {
    style: &'static str,
    icon: &'static str,
    csrf: String,
    form: &'a KeptForm,
}

/// Name of the login form's field for the path, and prefix of the names of all kept fields.
const PATH: &str = "kept-path";
const PREFIX: &str = "kept:";
/// Forms that end a login. There is nothing to continue.
const ENDS_LOGIN: [&str; 2] = ["/logout", "/me/logout-everywhere"];

impl KeptForm {
    /// Keeps a form. None if the browser does not say that a page of the console has sent it: nobody must be able to
    /// make an administrator continue with the form of another site.
    pub(crate) fn of(request: &Parts, fields: &Fields) -> Option<Self> {
        let path = safe_path(request.uri.path());
        let is_kept = path != "/" && !ENDS_LOGIN.contains(&path) && is_own_page(&request.headers);
        is_kept.then(|| Self {
            path: path.to_owned(),
            fields: owned(fields.iter().filter(|(name, _)| *name != "csrf")),
        })
    }

    /// Reads the form that a login form has kept.
    pub(crate) fn read(login: &Fields) -> Option<Self> {
        let path = safe_path(login.raw(PATH));
        let kept = login.iter();
        let kept = kept.filter_map(|(name, value)| Some((name.strip_prefix(PREFIX)?, value)));
        (path != "/").then(|| Self {
            path: path.to_owned(),
            fields: owned(kept),
        })
    }

    /// Hidden fields for the login form.
    pub(crate) fn hidden(&self) -> Vec<(String, String)> {
        let path = (PATH.to_owned(), self.path.clone());
        let fields = self.fields.iter();
        let fields = fields.map(|(name, value)| (format!("{PREFIX}{name}"), value.clone()));
        [path].into_iter().chain(fields).collect()
    }

    /// Asks whether to send the form now, with the token of this login.
    pub(crate) fn ask(&self, status: StatusCode, login: &Token) -> Response {
        let page = ContinuePage {
            style: assets::style(),
            icon: assets::icon(),
            csrf: login.csrf(),
            form: self,
        };
        (status, rendered(&page)).into_response()
    }
}

/// Whether the browser says that a page of the console has sent the form. Forms of other sites are refused before.
fn is_own_page(headers: &HeaderMap) -> bool {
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

    fn sent(path: &str, header: (&'static str, &'static str)) -> Option<KeptForm> {
        let request = Request::post(path).header(header.0, header.1).body(Body::empty());
        let (parts, _) = request.expect("it is valid").into_parts();
        KeptForm::of(&parts, &Fields::parse(b"csrf=x&body=Hello&jid=a&jid=b"))
    }

    #[test]
    fn a_form_comes_back_from_the_login_form_unchanged() {
        let form = sent("/sessions/announce", ("origin", "https://chat.example.org")).expect("it is kept");
        let hidden = form.hidden();
        let names: Vec<&str> = hidden.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["kept-path", "kept:body", "kept:jid", "kept:jid"]);
        let mut body = form_urlencoded::Serializer::new("address=juliet&password=secret".to_owned());
        body.extend_pairs(hidden);
        assert_eq!(KeptForm::read(&Fields::parse(body.finish().as_bytes())), Some(form));
    }

    #[test]
    fn only_forms_of_the_console_itself_are_kept() {
        for (path, header, is_kept) in [
            ("/accounts/new", ("sec-fetch-site", "same-origin"), true),
            ("/accounts/new", ("sec-fetch-site", "none"), false),
            ("/accounts/new", ("accept", "text/html"), false),
            ("/logout", ("sec-fetch-site", "same-origin"), false),
            ("/", ("sec-fetch-site", "same-origin"), false),
        ] {
            assert_eq!(sent(path, header).is_some(), is_kept, "{path} {header:?}");
        }
        for login in [
            "",
            "kept:a=b",
            "kept-path=//evil.example",
            "kept-path=https://evil.example",
        ] {
            assert_eq!(KeptForm::read(&Fields::parse(login.as_bytes())), None, "{login}");
        }
    }
}
