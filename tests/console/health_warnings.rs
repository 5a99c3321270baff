//! Warnings on the overview page, which come from running the `hearth check` checks in the background.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use tests::support::process::DOMAIN;

use crate::{
    api::client::ApiClient,
    browser::Browser,
    cluster::until,
    fixture::{self, Fixture, PASSWORD, POLL_INTERVAL, TIMEOUT},
    test_ca::TestCa,
};

/// Returns the HTML of the overview's warnings section.
fn warnings(browser: &mut Browser) -> String {
    let page = browser.get("/").body;
    let warnings = page.split("id=\"warnings\"").nth(1).unwrap_or_default();
    warnings.split("</section>").next().unwrap_or_default().to_owned()
}

/// Waits until the warnings section satisfies `condition`, and returns it.
pub(crate) fn until_warnings(browser: &mut Browser, condition: impl Fn(&str) -> bool) -> Result<String> {
    let start_time = Instant::now();
    loop {
        let shown = warnings(browser);
        if condition(&shown) {
            return Ok(shown);
        }
        ensure!(start_time.elapsed() < TIMEOUT, "{shown}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until no checks are running and returns the time of the last run.
fn last_checked_at(api_client: &ApiClient) -> Result<Value> {
    let start_time = Instant::now();
    loop {
        let list = api_client.get("/warnings").is(200).json();
        if list["is_checking"] == false {
            return Ok(list["checked_at"].clone());
        }
        ensure!(start_time.elapsed() < TIMEOUT, "{list}");
        std::thread::sleep(POLL_INTERVAL);
    }
}

#[test]
fn overview_lists_warnings_without_waiting_for_checks() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    until(&mut owner, "/", "Last checked: just now", TIMEOUT)?;
    let page = owner.get("/");
    page.says(200, " is self-signed.")
        .says(200, "href=\"/certificates\">Get a certificate</a>");
    // Private names cannot have public DNS records, so a warning about them would not be actionable.
    ensure!(!page.body.contains("is a private name"), "{}", page.body);
    fixture.logged_in("reader").get("/").says(200, "id=\"warnings\"");
    let host_only = fixture.logged_in("chief").get("/");
    ensure!(!host_only.body.contains("id=\"warnings\""), "{}", host_only.body);

    // Checking an unreachable domain takes seconds, which must not delay the page.
    owner
        .post("/", "/hosts/add", &[("domain", "chat.example.org")])
        .confirms(
            "/hosts",
            "The host was added. It will be available on all running nodes within seconds.",
        );
    let start_time = Instant::now();
    owner.get("/").says(200, "id=\"warnings\"");
    ensure!(
        start_time.elapsed() < Duration::from_secs(2),
        "the page took {:.1?}",
        start_time.elapsed()
    );
    // Search only the warnings, because the host also appears elsewhere on the page.
    let shown = until_warnings(&mut owner, |shown| shown.contains(">View DNS records</a>"))?;
    ensure!(shown.contains("chat.example.org"), "{shown}");
    ensure!(shown.matches("Get a certificate").count() > 2, "{shown}");
    Ok(())
}

#[test]
fn warnings_are_dismissed_per_administrator() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let mut reader = fixture.logged_in("reader");
    let message = format!("certificate for {DOMAIN} is self-signed");
    let shown = until_warnings(&mut owner, |shown| shown.contains(&message))?;
    let (_, rest) = shown
        .split_once("name=\"warning\" value=\"")
        .context("no dismiss button")?;
    let id = rest.split('"').next().unwrap_or_default();
    let dismiss = [("warning", id)];
    owner
        .post("/", "/warnings/dismiss", &dismiss)
        .confirms("/", "The warning is hidden from you until it changes.");
    let (open, dismissed) = warnings(&mut owner)
        .split_once("id=\"dismissed\"")
        .map(|(open, dismissed)| (open.to_owned(), dismissed.to_owned()))
        .context("no list of dismissed warnings")?;
    ensure!(!open.contains(id) && dismissed.contains(id), "{open} {dismissed}");
    ensure!(
        !warnings(&mut reader).contains("id=\"dismissed\""),
        "the dismissal must not affect other administrators"
    );
    owner
        .post("/", "/warnings/restore", &dismiss)
        .confirms("/", "The warning was restored.");
    ensure!(!warnings(&mut owner).contains("id=\"dismissed\""));
    owner
        .post("/", "/warnings/dismiss", &[("warning", "x")])
        .says(422, "This warning has changed or been resolved");
    Ok(())
}

#[test]
fn warnings_track_certificate_changes_and_checks_can_be_rerun() -> Result<()> {
    let fixture = Fixture::start()?;
    let ca = TestCa::new()?;
    let mut owner = fixture.logged_in("owner");
    let message = format!("certificate for {DOMAIN} is self-signed");
    until_warnings(&mut owner, |shown| shown.contains(&message))?;
    let issued = ca.issue(&[DOMAIN])?;
    let fields = [("chain", issued.chain.as_str()), ("key", &issued.key)];
    owner.post("/certificates", "/certificates/import", &fields).confirms(
        "/certificates",
        "The certificate was installed and applies to new connections.",
    );
    until_warnings(&mut owner, |shown| !shown.contains(&message))?;
    let api_client = fixture.api_client("reader", &["read-only"]);
    let before = last_checked_at(&api_client)?;
    let mut reader = fixture.logged_in("reader");
    reader
        .post("/", "/warnings/check", &[])
        .confirms("/", "The checks have started. Results will appear here within seconds.");
    ensure!(
        last_checked_at(&api_client)? != before,
        "no checks have run since {before}"
    );
    Ok(())
}

#[test]
fn overview_reports_failed_backup() -> Result<()> {
    let home = fixture::home()?
        .with("HEARTH_PROPERTIES__BACKUP__INTERVAL_DAYS", "1")
        .with("HEARTH_PROPERTIES__BACKUP__DIRECTORY", "/proc/none");
    let fixture = Fixture::from_home(home, None)?;
    let mut owner = fixture.logged_in("owner");
    until(
        &mut owner,
        "/",
        "the last backup failed: failed to create /proc/none",
        TIMEOUT,
    )?;
    Ok(())
}

#[test]
fn backups_are_recommended_above_five_accounts() -> Result<()> {
    const ADVICE: &str = "Automatic backups are disabled";
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    until_warnings(&mut owner, |shown| shown.contains("Last checked"))?;
    ensure!(
        !warnings(&mut owner).contains(ADVICE),
        "five accounts must still count as a trial installation"
    );
    let fields = [("name", "sixth"), ("host", DOMAIN), ("password", PASSWORD)];
    owner
        .post("/", "/accounts/new", &fields)
        .confirms(&format!("/accounts/sixth@{DOMAIN}"), "The account was created.");
    until_warnings(&mut owner, |shown| shown.contains(ADVICE))?;
    fixture.hearth(&["property", "set", "backup.interval_days", "1"])?;
    until_warnings(&mut owner, |shown| !shown.contains(ADVICE))?;
    Ok(())
}
