//! `/setup/database`: selects and tests the database.

use std::fmt::Write as _;

use askama::Template;
use axum::{
    extract::{Request, State},
    http::StatusCode,
    response::Response,
};
use ops::server::Finding;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, PercentEncode, utf8_percent_encode};

use super::{FORM_EXPIRED, Step, apply::apply};
use crate::{
    Console, assets, error_page,
    fields::Fields,
    language::{filters, t, translate_message},
};

#[derive(Template)]
#[template(path = "setup_database.html")]
struct Page<'a> {
    style: &'static str,
    icon: &'static str,
    csrf_token: &'a str,
    /// Describes the current database.
    current_database: String,
    /// Number of accounts in the current database.
    accounts: u64,
    /// Whether the user has agreed to switch to another database and leave those accounts behind.
    leaves_accounts: bool,
    /// The configuration file line, environment variable or flag that already fixes the choice of database, if any.
    pinned_by: Option<String>,
    kind: &'a str,
    server: &'a str,
    name: &'a str,
    user: &'a str,
    password: &'a str,
    /// The results of the database test.
    findings: Vec<Finding>,
    error: Option<String>,
}

pub(crate) async fn page(State(console): State<Console>, request: Request) -> Response {
    match Step::read(&console, request).await {
        Ok(step) => show(&step, StatusCode::OK, Vec::new(), None).await,
        Err(response) => response,
    }
}

/// Tests the selected database. If the test passes, applies all of the wizard's choices, unless the user asked only for
/// the test.
pub(crate) async fn choose(State(console): State<Console>, request: Request) -> Response {
    let step = match Step::read(&console, request).await {
        Ok(step) => step,
        Err(response) => return response,
    };
    if !step.has_valid_csrf() {
        return show(&step, StatusCode::FORBIDDEN, Vec::new(), Some(FORM_EXPIRED.to_string())).await;
    }

    let setup = &console.setup;
    let is_test = step.form.raw("do") == "check";
    let url = match url(&step.form) {
        Ok(url) => url,
        Err(message) => {
            return show(
                &step,
                StatusCode::UNPROCESSABLE_ENTITY,
                Vec::new(),
                Some(message.to_owned()),
            )
            .await;
        }
    };
    if let Some(url) = &url {
        let findings = setup.test_database(&step.grant, url).await;
        let has_failed = findings.iter().any(|finding| finding.severity == "bad");
        if is_test || has_failed {
            let status = if has_failed {
                StatusCode::UNPROCESSABLE_ENTITY
            } else {
                StatusCode::OK
            };
            return show(&step, status, findings, None).await;
        }
    } else if is_test {
        return show(&step, StatusCode::OK, Vec::new(), None).await;
    }

    let leaves_accounts = step.form.is_set("leave");
    let chosen = setup
        .choose_database(&step.grant, url.as_deref(), leaves_accounts)
        .await;
    let applied = match chosen {
        Ok(()) => apply(&step).await,
        Err(error) => Err(error),
    };
    match applied {
        Ok(response) => response,
        Err(error) => {
            show(
                &step,
                error_page::status(&error),
                Vec::new(),
                Some(translate_message(&error)),
            )
            .await
        }
    }
}

/// Builds the database URL from the form. Returns `None` if the current database should be kept.
fn url(form: &Fields) -> Result<Option<String>, &'static str> {
    let scheme = match form.raw("kind") {
        "postgres" => "postgres",
        "mysql" => "mysql",
        _ => return Ok(None),
    };
    let server = form.get("server");
    let name = form.get("name");
    let user = form.get("user");
    if let Some((url_scheme, _)) = server.split_once("://") {
        let is_same_kind =
            url_scheme == scheme || [("postgresql", "postgres"), ("mariadb", "mysql")].contains(&(url_scheme, scheme));
        return if is_same_kind {
            Ok(Some(server))
        } else {
            Err(t("this URL does not match the database type selected above"))
        };
    }

    if server.is_empty() || server.contains(['/', '?', '#', '@', ' ']) {
        return Err(t("enter the database server, such as db.example.org or 192.0.2.7:5432"));
    }
    if name.is_empty() || user.is_empty() {
        return Err(t("enter the database name and user"));
    }

    let mut url = format!("{scheme}://{}", percent_encode(&user));
    if !form.raw("password").is_empty() {
        let _ = write!(url, ":{}", percent_encode(form.raw("password")));
    }
    let _ = write!(url, "@{server}/{}", percent_encode(&name));
    Ok(Some(url))
}

fn percent_encode(text: &str) -> PercentEncode<'_> {
    const ESCAPED_CHARS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, ESCAPED_CHARS)
}

async fn show(step: &Step, status: StatusCode, findings: Vec<Finding>, error: Option<String>) -> Response {
    let info = match step.console.setup.info().await {
        Ok(info) => info,
        Err(error) => return error_page::without_layout(error_page::status(&error), &translate_message(&error)),
    };
    let form = &step.form;
    let page = Page {
        style: assets::style(),
        icon: assets::icon(),
        csrf_token: &step.csrf_token,
        current_database: info.current_config.database,
        accounts: info.accounts,
        leaves_accounts: form.is_set("leave"),
        pinned_by: info.current_config.database_pinned_by,
        kind: form.raw("kind"),
        server: &form.get("server"),
        name: &form.get("name"),
        user: &form.get("user"),
        // Echo the password so that it need not be retyped after a test.
        password: form.raw("password"),
        findings,
        error,
    };
    step.show(status, &page)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(form: &str, expected: Result<Option<&str>, ()>) {
        let url = url(&Fields::parse(form.as_bytes())).ok();
        assert_eq!(url.as_ref().map(Option::as_deref), expected.ok(), "{form}");
    }

    #[test]
    fn builds_database_url_from_form() {
        check("kind=keep&server=x", Ok(None));
        check("", Ok(None));
        check(
            "kind=postgres&server=db:5433&name=hearth&user=h&password=a%40b%2Fc",
            Ok(Some("postgres://h:a%40b%2Fc@db:5433/hearth")),
        );
        check(
            "kind=mysql&server=db&name=hearth&user=h",
            Ok(Some("mysql://h@db/hearth")),
        );
        let full_url = "mysql://h@db/hearth?socket=/run/x.sock";
        check(&format!("kind=mysql&server={full_url}"), Ok(Some(full_url)));
        check(&format!("kind=postgres&server={full_url}"), Err(()));
        check("kind=mysql&server=&name=hearth&user=h", Err(()));
        check("kind=mysql&server=a%40b&name=hearth&user=h", Err(()));
        check("kind=postgres&server=db&name=&user=h", Err(()));
    }
}
