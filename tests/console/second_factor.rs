//! Two-factor authentication (2FA) and re-authentication in the admin console.

use anyhow::Result;
use testkit::authenticator_app::AuthenticatorApp;
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response},
    fixture::{Fixture, PASSWORD},
};

/// Enrolls in 2FA and returns the authenticator app and the recovery codes.
fn enroll(browser: &mut Browser) -> (AuthenticatorApp, Vec<String>) {
    browser
        .post("/me", "/me/second-factor", &[("proof-password", PASSWORD)])
        .redirects_to("/me/second-factor");
    let page = browser.get("/me/second-factor");
    let secret = between(&page.body, "Secret: <code>", "</code>").to_owned();
    assert!(page.body.contains("<svg class=\"code\"") && !page.body.contains("style="));
    let app = AuthenticatorApp::from_base32(&secret);
    browser
        .post("/me/second-factor", "/me/second-factor/confirm", &[("code", "000000x")])
        .says(422, "incorrect code");
    let done = browser.post(
        "/me/second-factor",
        "/me/second-factor/confirm",
        &[("code", &app.code())],
    );
    done.says(200, "Save these codes");
    let codes = done.body.split("<li><code>").skip(1);
    let codes: Vec<String> = codes.map(|rest| rest.split_once('<').unwrap().0.to_owned()).collect();
    assert_eq!(codes.len(), 10);
    browser.get("/me/second-factor").redirects_to("/me");
    (app, codes)
}

fn between<'a>(text: &'a str, before: &str, after: &str) -> &'a str {
    let rest = text.split_once(before).expect("start marker not found").1;
    rest.split_once(after).expect("end marker not found").0
}

fn submit_code(browser: &mut Browser, code: &str) -> Response {
    browser.post("/login/code", "/login/code", &[("code", code)])
}

#[test]
fn login_requires_single_use_code() -> Result<()> {
    let fixture = Fixture::start()?;
    let (app, codes) = enroll(&mut fixture.logged_in("owner"));
    let owner = format!("owner@{DOMAIN}");

    let mut browser = fixture.anonymous();
    browser.log_in(&owner, PASSWORD).redirects_to("/login/code?next=%2F");
    assert!(!browser.cookies.contains_key("hearth-console"));
    browser.get("/accounts").redirects_to("/login?next=%2Faccounts");
    // The intermediate cookie issued after the password step must not work as a session cookie.
    let mut forged = browser.clone();
    let intermediate = forged.cookies["hearth-console-code"].clone();
    forged.cookies.insert("hearth-console".to_owned(), intermediate);
    forged.get("/accounts").redirects_to("/login?next=%2Faccounts");

    submit_code(&mut browser, "000000").says(401, "the code is incorrect");
    submit_code(&mut browser, &app.code()).says(401, "has already been used");
    submit_code(&mut browser, &codes[0]).redirects_to("/");
    assert!(!browser.cookies.contains_key("hearth-console-code"));
    browser.get("/accounts").says(200, "alice@");

    let mut other = fixture.anonymous();
    other.log_in(&owner, PASSWORD);
    submit_code(&mut other, &codes[0]).says(401, "the code is incorrect");
    submit_code(&mut other, &codes[1]).redirects_to("/");
    fixture.anonymous().get("/login/code").redirects_to("/login");
    Ok(())
}

#[test]
fn five_wrong_codes_lock_second_factor() -> Result<()> {
    let fixture = Fixture::start()?;
    let (_, codes) = enroll(&mut fixture.logged_in("owner"));
    let owner = format!("owner@{DOMAIN}");
    let mut browser = fixture.anonymous();
    browser.log_in(&owner, PASSWORD);
    for _ in 0..5 {
        submit_code(&mut browser, "111111x").says(401, "the code is incorrect");
    }
    let mut other = fixture.anonymous();
    other.log_in(&owner, PASSWORD);
    submit_code(&mut other, &codes[0]).says(503, "too many incorrect codes");
    // An owner can remove a locked-out administrator's second factor, in this case through the CLI.
    fixture.hearth(&["admin", "remove-second-factor", &owner])?;
    fixture
        .logged_in("owner")
        .get("/me")
        .says(200, "Set up two-factor authentication");
    Ok(())
}

#[test]
fn mandatory_2fa_forces_enrollment() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__CONSOLE__SECOND_FACTOR", "required")?;
    let mut host_admin = fixture.logged_in("chief");
    for path in ["/", "/accounts", "/me", "/sessions", "/nowhere"] {
        host_admin.get(path).redirects_to("/me/second-factor");
    }
    let csrf = host_admin.get("/me/second-factor").field("csrf");
    let lock = format!("/accounts/alice@{DOMAIN}/lock");
    host_admin
        .post_raw(&lock, &[("csrf", &csrf)])
        .says(403, "Set it up first");
    host_admin.post("/me/second-factor", "/me/second-factor", &[]);
    let page = host_admin.get("/me/second-factor");
    let app = AuthenticatorApp::from_base32(between(&page.body, "Secret: <code>", "</code>"));
    host_admin
        .post(
            "/me/second-factor",
            "/me/second-factor/confirm",
            &[("code", &app.code())],
        )
        .says(200, "Save these codes");
    host_admin.get("/accounts").says(200, "alice@");
    Ok(())
}

#[test]
fn critical_action_requires_reauthentication() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__CONSOLE__REAUTH_INTERVAL_SECS", "0")?;
    let mut owner = fixture.logged_in("owner");
    let path = "/administrators/grant";
    let grant = |owner: &mut Browser, more: &[(&str, &str)]| {
        let alice = format!("alice@{DOMAIN}");
        let fields = [&[("address", alice.as_str()), ("role", "read-only")], more].concat();
        owner.post("/", path, &fields)
    };
    let prompt = grant(&mut owner, &[]);
    prompt.says(403, "Enter your password again to confirm your identity");
    assert_eq!(prompt.field("role"), "read-only", "the form keeps its values");
    grant(&mut owner, &[("proof-password", "wrong")]).says(403, "incorrect password");
    assert!(!fixture.hearth(&["admin", "list"])?.contains("alice"));
    grant(&mut owner, &[("proof-password", PASSWORD)]).confirms("/administrators", "The role was granted.");
    assert!(fixture.hearth(&["admin", "list"])?.contains("alice"));
    // Other actions do not require the password.
    let alice = format!("/accounts/alice@{DOMAIN}");
    owner
        .post("/", &format!("{alice}/lock"), &[])
        .confirms(&alice, "The account is locked. Its sessions are being closed.");
    Ok(())
}

#[test]
fn reauthentication_requires_code_with_2fa() -> Result<()> {
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__CONSOLE__REAUTH_INTERVAL_SECS", "0")?;
    let mut owner = fixture.logged_in("owner");
    let (_, codes) = enroll(&mut owner);
    let remove = |owner: &mut Browser, more: &[(&str, &str)]| owner.post("/me", "/me/second-factor/remove", more);
    remove(&mut owner, &[]).says(403, "Authenticator code");
    remove(&mut owner, &[("proof-password", PASSWORD)]).says(403, "the code is incorrect");
    remove(&mut owner, &[("proof-password", PASSWORD), ("proof-code", &codes[0])])
        .confirms("/me", "The second factor was removed.");
    fixture.logged_in("owner");
    Ok(())
}

#[test]
fn logout_everywhere_revokes_all_own_logins() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut one = fixture.logged_in("owner");
    let mut other = fixture.logged_in("owner");
    let mut other_admin = fixture.logged_in("chief");
    assert_eq!(one.get("/me").body.matches(">other</td>").count(), 1);
    one.post("/me", "/me/logout-everywhere", &[]).redirects_to("/login");
    other.get("/").redirects_to("/login");
    other_admin.get("/").says(200, "Overview");
    Ok(())
}

#[test]
fn failed_logins_are_audited_once_per_ip_per_minute() -> Result<()> {
    let fixture = Fixture::start()?;
    for _ in 0..3 {
        fixture.anonymous().log_in(&format!("alice@{DOMAIN}"), "wrong");
    }
    let record = fixture.logged_in("owner").get("/audit?act=console.login-failed");
    let entries = record.body.matches("<code>console.login-failed</code>").count();
    assert!(
        entries == 1 || entries == 2,
        "expected one entry, or two across a minute boundary: {}",
        record.body
    );
    assert!(record.body.contains("127.0.0.1"), "{}", record.body);
    Ok(())
}
