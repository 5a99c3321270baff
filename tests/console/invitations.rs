//! Creating invitations and password reset links in the admin console and through the API.

use anyhow::{Context as _, Result};
use serde_json::json;
use tests::support::process::DOMAIN;

use crate::{
    browser::Response,
    fixture::{Fixture, PASSWORD},
};

/// Extracts the token from the link shown on a page.
#[track_caller]
fn shown_token(page: &Response) -> String {
    let (_, rest) = page.says(200, "/invite/").body.split_once("/invite/").unwrap();
    let token = rest.split('"').next().unwrap();
    assert_eq!(token.len(), 32, "{token}");
    token.to_owned()
}

#[test]
fn invitee_can_change_name_and_keeps_email_address() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let invitee = [
        ("host", DOMAIN),
        ("uses", "1"),
        ("days", "1"),
        ("full_name", "E. Adams"),
        ("email", "eve@home.example"),
    ];
    let path = format!("/invite/{}", shown_token(&owner.post("/", "/invitations", &invitee)));
    let fields = [("name", "eve"), ("password", PASSWORD), ("full_name", "Eve Adams")];
    fixture.guest()?.post_raw(&path, &fields);
    let account = owner.get(&format!("/accounts/eve@{DOMAIN}"));
    account.says(200, "Eve Adams").says(200, "eve@home.example");
    Ok(())
}

#[test]
fn administrator_creates_and_revokes_invitation() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut chief = fixture.logged_in("chief");
    let contact = format!("alice@{DOMAIN}");
    let fields = [("contact", contact.as_str()), ("uses", "5"), ("days", "3")];
    let page = chief.post("/", "/invitations", &fields);
    let token = shown_token(&page);
    page.says(200, "QR code of the link");
    page.says(200, "data-copy=\"link\"")
        .says(200, "This link works only in browsers on the server");

    let list = chief.get("/invitations");
    list.says(200, "a new account").says(200, "becomes a contact of alice@");
    assert!(!list.body.contains(&token), "the link must be shown only once");
    let reader = fixture.logged_in("reader").get("/invitations");
    assert!(!reader.says(200, "a new account").body.contains("Revoke"));
    let owner = fixture.api_client("owner", &["owner"]);
    let listed = owner.get("/invitations").is(200).json();
    assert_eq!(listed["invitations"][0]["uses"], 5);
    assert_eq!(listed["invitations"][0]["made_by"], format!("chief@{DOMAIN}"));

    let id = listed["invitations"][0]["id"]
        .as_str()
        .context("invitation has no ID")?;
    chief
        .post("/", "/invitations/revoke", &[("id", id)])
        .confirms("/invitations", "The invitation was revoked.");
    assert_eq!(owner.get("/invitations").json()["invitations"], json!([]));
    chief
        .post("/", "/invitations/revoke", &[("id", id)])
        .says(404, "Action failed");
    chief
        .post("/", "/invitations", &[("uses", "many"), ("days", "3")])
        .says(422, "0 is not a number from 1 to 1000");
    Ok(())
}

#[test]
fn password_reset_link_can_be_created_in_console_and_api() -> Result<()> {
    let fixture = Fixture::start()?;
    let path = format!("/accounts/alice@{DOMAIN}/password-link");
    let mut chief = fixture.logged_in("chief");
    let token = shown_token(&chief.post("/", &path, &[]));
    let owner = fixture.api_client("owner", &["owner"]);
    let created = owner.post(&path, &json!({})).is(201).json();
    let page = created["page"].as_str().context("response has no link")?;
    assert!(page.contains("/invite/") && !page.ends_with(&token), "{page}");
    let audit = owner.get("/audit?act=invitation.password").json();
    assert_eq!(audit["acts"].as_array().map(Vec::len), Some(2), "{audit}");
    assert!(!audit.to_string().contains(&token), "{audit}");
    // A reset link for an administrator's account would grant that administrator's privileges.
    let path = format!("/accounts/owner@{DOMAIN}/password-link");
    fixture
        .api_client("chief", &["host", "--host", DOMAIN])
        .post(&path, &json!({}))
        .is(403);
    Ok(())
}
