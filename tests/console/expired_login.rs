//! Form input must survive when an administrator's login expires mid-task.

use anyhow::{Result, ensure};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    browser::{Browser, Response, form_encode},
    chromium::Chromium,
    fixture::{Fixture, PASSWORD},
};

const LOGIN_COOKIE: &str = "hearth-console";
const FORM: &str = "/sessions/announce";

/// Submits a form with a same-origin `Origin` header, as a browser would.
fn submit(browser: &mut Browser, path: &str, fields: &[(&str, &str)]) -> Response {
    let origin = format!("http://{}", browser.address);
    let headers = [
        ("Origin", origin.as_str()),
        ("Content-Type", "application/x-www-form-urlencoded"),
    ];
    browser.send("POST", path, &headers, &form_encode(fields))
}

#[test]
fn form_can_be_resubmitted_after_logging_in_again() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let old = owner.get(FORM).field("csrf");
    let first = owner.clone();
    owner.post("/", "/logout", &[]).redirects_to("/login");
    owner
        .cookies
        .insert(LOGIN_COOKIE.to_owned(), first.cookies[LOGIN_COOKIE].clone());

    let announcement = [
        ("csrf", old.as_str()),
        ("to", "everybody"),
        ("body", "Tea & <cake> at 4"),
    ];
    let prompt = submit(&mut owner, FORM, &announcement);
    prompt
        .says(401, "Your login has expired")
        .says(401, "name=\"kept:body\" value=\"Tea &#38; &#60;cake&#62; at 4\"");
    let login = [
        ("csrf", prompt.field("csrf")),
        ("address", format!("owner@{DOMAIN}")),
        ("password", "wrong".to_owned()),
        ("kept-path", prompt.field("kept-path")),
        ("kept:to", "everybody".to_owned()),
        ("kept:body", "Tea & <cake> at 4".to_owned()),
    ];
    let mut login: Vec<(&str, &str)> = login.iter().map(|(name, value)| (*name, value.as_str())).collect();
    submit(&mut owner, "/login", &login)
        .says(401, "do not belong to an administrator")
        .says(401, "name=\"kept:body\"");
    login[2].1 = PASSWORD;
    let restored = submit(&mut owner, "/login", &login);
    restored
        .says(200, "You are logged in again")
        .says(200, &format!("action=\"{FORM}\""));
    let announcement = [
        ("csrf", restored.field("csrf")),
        ("to", restored.field("to")),
        ("body", "Tea & <cake> at 4".to_owned()),
    ];
    let announcement = announcement.each_ref().map(|(name, value)| (*name, value.as_str()));
    submit(&mut owner, FORM, &announcement).redirects_to("/sessions/announce?reached=0&silent=0");
    Ok(())
}

#[test]
fn form_from_earlier_login_can_be_resubmitted() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let old = owner.get(FORM).field("csrf");
    owner.log_in(&format!("owner@{DOMAIN}"), PASSWORD).redirects_to("/");
    let fields = [("csrf", old.as_str()), ("to", "everybody"), ("body", "Tea at 4")];
    let prompt = submit(&mut owner, FORM, &fields);
    prompt
        .says(403, "has not been submitted yet")
        .says(403, "value=\"Tea at 4\"");
    assert_ne!(prompt.field("csrf"), old);
    // Without an `Origin` header, the request could be cross-site.
    owner.post_raw(FORM, &fields).says(403, "belongs to a different login");
    Ok(())
}

#[test]
fn trailing_slash_redirects_to_page() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    for (path, page) in [("/accounts/", "/accounts"), ("/audit/?actor=x", "/audit?actor=x")] {
        let response = owner.get(path);
        assert_eq!((response.status, response.header("location")), (308, page));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_page_reports_expired_login() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let console = format!("http://{}", fixture.console());
    let browser = Chromium::start().await?;
    browser.log_in(&console, &format!("owner@{DOMAIN}")).await?;
    browser.open(&format!("{console}{FORM}")).await?;
    browser.type_into("#body", "Tea at 4").await?;
    let input = format!("{PASSWORD}, changed\n");
    let jid = format!("owner@{DOMAIN}");
    let change = ["account", "password", &jid, "--password-stdin"];
    block_in_place(|| fixture.server.home().hearth(&change, &input))?;
    browser.until("Your login has expired. Log in").await?;
    let text = browser.text().await?;
    ensure!(!text.contains("No connection to the server"), "{text}");
    // The link opens in a new window so that this one keeps its input.
    browser.until_selector("#login-ended a[target=_blank]").await?;
    browser.click("main form button").await?;
    browser.until("Log in to continue without losing your input").await?;
    browser.type_into("#address", "owner").await?;
    browser.type_into("#password", input.trim_end()).await?;
    browser.click(".panel button").await?;
    browser.until("You are logged in again").await?;
    browser.click(".panel button").await?;
    browser.until("Sent to 0 sessions").await?;
    browser.close().await
}
