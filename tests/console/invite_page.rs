//! The public invitation page. Its visitors are not logged in and must not be able to reach anything else.

use anyhow::{Context as _, Result};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    browser::Browser,
    chromium::{Chromium, PHONE, SCREENS, https},
    fixture::{Fixture, PASSWORD},
};

const ANDROID: (&str, &str) = (
    "User-Agent",
    "Mozilla/5.0 (Android 15; Mobile; rv:140.0) Gecko/140.0 Firefox/140.0",
);

impl Fixture {
    /// Runs a CLI command that creates a link, and returns the link's path.
    pub(crate) fn link(&self, arguments: &[&str]) -> Result<String> {
        let links = self.hearth(arguments)?;
        let (_, token) = links.split_once("/invite/").context("no link in the command output")?;
        let token = token.lines().next().unwrap_or_default();
        Ok(format!("/invite/{token}"))
    }

    /// Returns a browser for the public HTTP listener.
    pub(crate) fn guest(&self) -> Result<Browser> {
        Ok(Browser::new(self.server.addresses().http.context("no HTTP listener")?))
    }
}

/// Returns the fields of the sign-up form.
pub(crate) fn signup_form<'a>(name: &'a str, password: &'a str) -> [(&'a str, &'a str); 2] {
    [("name", name), ("password", password)]
}

#[test]
fn invitation_creates_one_account() -> Result<()> {
    let fixture = Fixture::start()?;
    let path = fixture.link(&["invite", "--contact", &format!("alice@{DOMAIN}")])?;
    let mut guest = fixture.guest()?;
    let page = guest.get(&path);
    page.says(200, "alice@localhost invites you to chat").says(200, "Gajim");
    assert!(
        page.body.contains("href=\"xmpp:alice@localhost?roster;preauth="),
        "{}",
        page.body
    );
    assert!(
        page.header("content-security-policy")
            .contains("frame-ancestors 'none'")
    );
    let on_phone = guest.send("GET", &path, &[ANDROID], "");
    on_phone.says(200, "Conversations").says(200, "name=\"password\"");
    assert!(!on_phone.body.contains("<details"), "{}", on_phone.body);
    guest
        .send("GET", &path, &[("Accept-Language", "de")], "")
        .says(200, "lädt Sie zum Chatten ein");

    for (fields, needle) in [
        (signup_form("juliet", ""), "aria-describedby=\"password-error\""),
        (signup_form("bob", PASSWORD), "This name is taken"),
        (
            signup_form("<b>", PASSWORD),
            "Choose a username that contains only letters and digits",
        ),
    ] {
        guest.post_raw(&path, &fields).says(422, needle);
    }
    let long_name = "J".repeat(101);
    let too_long = [
        ("name", "juliet"),
        ("full_name", long_name.as_str()),
        ("password", PASSWORD),
    ];
    guest.post_raw(&path, &too_long).says(422, "as a single line");
    let foreign = [
        ("Origin", "https://evil.test"),
        ("Content-Type", "application/x-www-form-urlencoded"),
    ];
    guest
        .send("POST", &path, &foreign, "name=eve&password=x")
        .says(403, "another site");
    let done = guest.post_raw(&path, &signup_form("Juliet", PASSWORD));
    done.says(200, "Your account is ready").says(200, "juliet@localhost");
    guest.get(&path).says(404, "has already been used");
    guest
        .post_raw(&path, &signup_form("eve", PASSWORD))
        .says(404, "has already been used");
    let accounts = fixture.hearth(&["account", "list", "--host", DOMAIN])?;
    assert!(accounts.contains("juliet@") && !accounts.contains("eve@"), "{accounts}");
    Ok(())
}

#[test]
fn password_reset_link_is_single_use() -> Result<()> {
    let fixture = Fixture::start()?;
    let path = fixture.link(&["account", "password-link", &format!("owner@{DOMAIN}")])?;
    let mut guest = fixture.guest()?;
    guest.get(&path).says(200, "New password for owner@localhost");
    let fields = [("password", "Mir wölle bleiwe")];
    guest
        .post_raw(&path, &fields)
        .says(200, "Your password has been changed");
    let used = guest.post_raw(&path, &fields);
    used.says(404, "This link no longer works");
    assert!(!used.body.contains("Invitation"), "{}", used.body);
    let owner = format!("owner@{DOMAIN}");
    assert_eq!(fixture.anonymous().log_in(&owner, PASSWORD).status, 401);
    fixture.anonymous().log_in(&owner, "Mir wölle bleiwe").redirects_to("/");
    Ok(())
}

#[test]
fn public_listener_does_not_expose_console() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut guest = fixture.guest()?;
    for path in [
        "/",
        "/login",
        "/setup",
        "/accounts",
        "/api/v1/openapi.json",
        "/metrics",
        "/invite",
        "/invite/",
    ] {
        assert_eq!(guest.get(path).status, 404, "{path}");
    }
    for token in ["x", "%00", "..%2f..%2flogin", "00000000000000000000000000000000"] {
        let response = guest.get(&format!("/invite/{token}"));
        response.says(404, "is no longer valid");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_fits_every_screen_and_creates_account() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let path = block_in_place(|| fixture.link(&["invite", "--contact", &format!("alice@{DOMAIN}"), "--uses", "2"]))?;
    let origin = https(fixture.server.addresses().http_tls.context("no HTTPS listener")?);
    let browser = Chromium::start_trusting(&fixture.server).await?;
    browser.open(&format!("{origin}{path}")).await?;
    browser.until("invites you to chat").await?;
    browser.check_layout(SCREENS, "invite.en").await?;
    browser.type_into("#name", "juliet").await?;
    browser.type_into("#password", PASSWORD).await?;
    browser.click("[data-show-password]").await?;
    browser.until_selector("#password[type=text]").await?;
    browser.click("#create").await?;
    browser.until("Your account is ready").await?;
    browser.check_layout(SCREENS, "invite-done.en").await?;
    browser.open(&format!("{origin}{path}")).await?;
    browser.click("button[value=de]").await?;
    browser.until("lädt Sie zum Chatten ein").await?;
    browser.check_layout(&[PHONE], "invite.de").await?;
    browser.close().await
}
