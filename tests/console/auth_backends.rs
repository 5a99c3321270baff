//! Managing authentication backends through the admin console and the CLI, using a sample shop's SQLite database.

use std::path::Path;

use anyhow::Result;
use tests::support::{
    child,
    process::{DOMAIN, Home},
};

use crate::fixture::{Fixture, OTHER, TIMEOUT, eventually, home};

const QUERY: &str = "SELECT password FROM users WHERE name = ?";

/// Creates the shop database and returns its URL. Each password is the username reversed.
pub(crate) fn shop(directory: &Path) -> Result<String> {
    const SCRIPT: &str = r#"
import sqlite3, sys
with sqlite3.connect(sys.argv[1]) as shop:
    shop.execute("CREATE TABLE users (name, password)")
    shop.executemany("INSERT INTO users VALUES (?, ?)", [(it, it[::-1]) for it in ["o'brien", "alice", " <b>"]])
"#;
    let file = directory.join("shop.db");
    child::run(
        child::bounded(tests::support::tools::python()?, TIMEOUT)
            .arg("-")
            .arg(&file),
        SCRIPT,
    )?;
    Ok(format!("sqlite:{}", file.display()))
}

/// Returns a configuration that allows backends to open the shop database in `directory` and one nonexistent file.
pub(crate) fn home_with_shop(directory: &Path) -> Result<Home> {
    let files = format!("{},/nowhere/shop.db", directory.join("shop.db").display());
    Ok(home()?.with("HEARTH_DATABASE__BACKEND_FILES", &files))
}

#[test]
fn owner_tests_saves_and_removes_backend() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let fixture = Fixture::from_home(home_with_shop(directory.path())?, None)?;
    let url = shop(directory.path())?;
    let mut owner = fixture.logged_in("owner");
    let list = format!("/sources?host={DOMAIN}");
    owner
        .get(&list)
        .says(200, "on localhost are stored on this server")
        .says(200, "kind=sql");
    owner.get("/sources/edit?kind=sql").says(200, "Password query");
    let mut send = |path: &str, more: &[(&str, &str)]| {
        let form = [
            ("host", DOMAIN),
            ("kind", "sql"),
            ("name", "shop"),
            ("url", &url),
            ("password_query", QUERY),
            ("password_type", "plain"),
            ("users_query", "SELECT name FROM users"),
        ];
        owner.post("/", path, &[more, &form].concat())
    };

    send("/sources/test", &[])
        .says(200, "1 user")
        .says(200, "2 entries skipped")
        .says(
            200,
            "<code>alice</code>: the name belongs to the backend local, which takes precedence",
        )
        .says(
            200,
            "<code>&#60;b&#62;</code>: the name cannot be used in a chat address",
        )
        .says(200, "SELECT name FROM users</textarea>");
    send("/sources/test", &[("position", "1")]).says(200, "This backend takes ownership of 1 existing account");
    send("/sources/test", &[("test-person", "o'brien"), ("test-password", "x")]).says(200, "Wrong password");
    send(
        "/sources/test",
        &[("password_query", "SELECT secret FROM users WHERE name = ?")],
    )
    .says(200, "no such column");
    send("/sources/edit", &[("password_query", "")]).says(422, "the setting password_query is missing");
    send("/sources/edit", &[("name", "My shop")]).says(422, "lowercase letters");
    assert!(
        !fixture.hearth(&["auth-backend", "list"])?.contains("shop"),
        "connection tests and failed saves must not change anything"
    );

    send("/sources/edit", &[]).confirms(&list, "The authentication backend was saved.");
    send("/sources/edit", &[]).says(422, "another backend already has this name");
    let backend = [("host", DOMAIN), ("name", "shop")];
    owner
        .post("/", "/sources/compare", &backend)
        .confirms(&list, "The sync is complete. See the result below.");
    owner.get(&list).says(200, "2. shop").says(200, "1 user");
    owner
        .get("/accounts?text=brien")
        .says(200, "<span class=\"chip calm optional\">shop</span>");

    fixture.hearth(&["auth-backend", "set", DOMAIN, "shop", "url=sqlite:/nowhere/shop.db"])?;
    eventually(|| {
        fixture
            .hearth(&["warning", "list"])
            .is_ok_and(|list| list.contains("the authentication backend shop on localhost is not responding"))
    })?;
    owner.get(&list).says(200, "The backend is not responding to this node");
    owner
        .post("/", "/sources/remove", &backend)
        .confirms(&list, "The authentication backend was removed.");
    eventually(|| {
        fixture
            .hearth(&["warning", "list"])
            .is_ok_and(|list| !list.contains("shop"))
    })
}

#[test]
fn backend_secret_is_redacted_and_not_reused_for_new_url() -> Result<()> {
    const SECRET: &str = "hush-hush";
    let fixture = Fixture::start()?;
    let set = |more: &[&str]| {
        fixture
            .server
            .home()
            .hearth(&[&["auth-backend", "set", OTHER, "http"], more].concat(), SECRET)
    };
    let rejection = |more: &[&str]| set(more).unwrap_err().to_string();
    assert!(rejection(&["url=http://127.0.0.1:9/", "token=x"]).contains("--file token=FILE"));
    assert!(rejection(&[&format!("url=https://me:{SECRET}@a.example/")]).contains("without a password"));
    set(&["url=http://127.0.0.1:9/", "--file", "token=-"])?;
    set(&["timeout_secs=3"])?;
    assert!(rejection(&["url=http://127.0.0.1:10/"]).contains("enter the setting token again"));

    let mut owner = fixture.logged_in("owner");
    let form = owner.get(&format!("/sources/edit?host={OTHER}&name=http"));
    let redacted = form.field("token");
    let backend = [("host", OTHER), ("name", "http")];
    let sent = |url| [&backend[..], &[("url", url), ("token", &redacted)]].concat();
    owner
        .post("/", "/sources/test", &sent("http://127.0.0.1:10/"))
        .says(422, "enter the setting token again");
    assert_eq!(
        owner.post("/", "/sources/edit", &sent("http://127.0.0.1:9/")).status,
        303
    );
    let shown = fixture.hearth(&["auth-backend", "show", OTHER, "http"])?;
    assert!(
        shown.contains("timeout_secs=3") && shown.contains(&format!("token={redacted}")),
        "{shown}"
    );
    let pages = ["/audit", "/history", "/settings/sources"].map(|path| owner.get(path).body);
    for text in pages.into_iter().chain([form.body, shown, fixture.server.home().log()]) {
        assert!(!text.contains(SECRET), "{text}");
    }

    fixture.hearth(&["host", "delete", OTHER, "--confirm", OTHER])?;
    assert!(
        !fixture.hearth(&["auth-backend", "list"])?.contains(OTHER),
        "deleting a host must delete its backends"
    );
    Ok(())
}
