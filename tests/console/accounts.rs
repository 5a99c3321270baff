//! Tests for the admin console's account pages.

use std::time::Instant;

use anyhow::Result;
use serde_json::json;
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response, percent_encode},
    fixture::{Fixture, OTHER, PASSWORD, POLL_INTERVAL, TIMEOUT},
};

fn accounts(page: &Response) -> Vec<String> {
    let links = page.body.split("<div><a href=\"/accounts/").skip(1);
    let name = |rest: &str| rest.split_once('@').unwrap().0.to_owned();
    links.map(name).collect()
}

/// Follows the pagination links from `first` and returns all listed accounts.
fn all_accounts(browser: &mut Browser, first: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut path = first.to_owned();
    loop {
        let page = browser.get(&path);
        assert_eq!(page.status, 200, "{path}: {}", page.body);
        found.extend(accounts(&page));
        let Some(next) = link(&page, "next") else { return found };
        path = next;
    }
}

/// Returns the URL of the pagination link whose `rel` is `relation`.
fn link(page: &Response, relation: &str) -> Option<String> {
    let (before, _) = page.body.split_once(&format!("\" rel=\"{relation}\""))?;
    Some(before.rsplit_once("href=\"").unwrap().1.replace("&#38;", "&"))
}

#[test]
fn lookalike_account_name_requires_confirmation() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    // "alice" with a Cyrillic і.
    const LOOKALIKE: &str = "al\u{456}ce";
    let fields = [("name", LOOKALIKE), ("host", DOMAIN), ("password", PASSWORD)];
    assert!(
        !owner.get("/accounts/new").body.contains("lookalike"),
        "the confirmation appears only for a lookalike name"
    );
    let rejected = owner.post("/", "/accounts/new", &fields);
    rejected
        .says(422, &format!("looks like the existing account alice@{DOMAIN}"))
        .says(422, "aria-describedby=\"name-error\"")
        .says(422, "name=\"lookalike\" value=\"meant\">")
        .says(422, &format!("value=\"{LOOKALIKE}\""));
    let api_client = fixture.api_client("owner", &["owner"]);
    let file = fixture.server.home().data().join("password");
    std::fs::write(&file, format!("{PASSWORD}\n"))?;
    let jid = format!("{LOOKALIKE}@{DOMAIN}");
    let mut command = vec!["account", "add", &jid, "--password-file", file.to_str().unwrap()];
    let rejected = fixture.hearth(&command).unwrap_err().to_string();
    assert!(
        rejected.contains("looks like the existing account alice@"),
        "{rejected}"
    );
    command.push("--allow-lookalike");
    fixture.hearth(&command)?;
    fixture.hearth(&["account", "delete", &jid, "--yes"])?;

    let confirmed = [&fields[..], &[("lookalike", "meant")]].concat();
    owner
        .post("/", "/accounts/new", &confirmed)
        .confirms(&format!("/accounts/al%D1%96ce@{DOMAIN}"), "The account was created.");
    // The confirmation box stays checked when a different field fails validation.
    let short = [&confirmed[..2], &[("password", "x"), ("lookalike", "meant")]].concat();
    owner
        .post("/", "/accounts/new", &short)
        .says(422, "The password is too short")
        .says(422, "value=\"meant\" checked>");
    let new = json!({ "jid": format!("\u{430}lice@{DOMAIN}"), "password": PASSWORD, "allow_lookalike": true });
    api_client.post("/accounts", &new).is(201);
    // The property takes effect immediately.
    let other = json!({ "jid": format!("\u{430}l\u{456}ce@{DOMAIN}"), "password": PASSWORD });
    api_client.post("/accounts", &other).is(409);
    fixture.hearth(&["property", "set", "accounts.reject_lookalikes", "false"])?;
    api_client.post("/accounts", &other).is(201);
    Ok(())
}

#[test]
fn account_list_supports_search_sorting_and_pagination() -> Result<()> {
    let fixture = Fixture::start()?;
    let names: Vec<String> = (0..120).map(|number| format!("user{number:03}@{DOMAIN}")).collect();
    fixture.import(names.iter())?;
    let mut owner = fixture.logged_in("owner");

    let by_name = all_accounts(&mut owner, "/accounts?text=user");
    let expected: Vec<String> = (0..120).map(|number| format!("user{number:03}")).collect();
    assert_eq!(by_name, expected);
    let mut descending = all_accounts(&mut owner, "/accounts?text=user&direction=down");
    descending.reverse();
    assert_eq!(descending, expected);
    assert_eq!(
        all_accounts(&mut owner, "/accounts?text=user&order=made"),
        expected,
        "accounts must be listed in creation order"
    );
    assert_eq!(all_accounts(&mut owner, "/accounts?text=user01").len(), 10);
    let mut page = owner.get("/accounts?text=user&size=25");
    for relation in ["next", "next", "next", "prev"] {
        page = owner.get(&link(&page, relation).unwrap());
    }
    assert_eq!(accounts(page.says(200, "51–75 of 120")), expected[50..75]);

    // The most recent login sorts first, and each account is listed once. Logins are recorded asynchronously, so wait
    // for the write: an account that moved to the first page during pagination would be skipped.
    let newest_first = "/accounts?host=localhost&order=login&direction=down";
    let start_time = Instant::now();
    while accounts(&owner.get(newest_first)).first().map(String::as_str) != Some("owner") {
        assert!(start_time.elapsed() < TIMEOUT, "the owner's login is not in the list");
        std::thread::sleep(POLL_INTERVAL);
    }
    let mut by_login = all_accounts(&mut owner, newest_first);
    by_login.sort();
    by_login.dedup();
    assert_eq!(by_login.len(), 125);
    owner
        .get(&format!("/accounts?host={OTHER}"))
        .says(200, "2 accounts on other.test");
    owner
        .get("/accounts?host=localhost&order=made&after=nonsense")
        .says(400, "start again from the first page");
    Ok(())
}

#[test]
fn account_form_errors_appear_next_to_field() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let new = |owner: &mut Browser, name: &str, password: &str| {
        let fields = [("name", name), ("host", DOMAIN), ("password", password)];
        owner.post("/", "/accounts/new", &fields)
    };
    new(&mut owner, "alice", "x")
        .says(422, "id=\"name-error\">The account alice@localhost already exists")
        .says(422, "id=\"password-error\">The password is too short");
    new(&mut owner, "eve", "").says(422, "id=\"password-error\">");
    new(&mut owner, "a b", "x").says(422, "id=\"name-error\">");
    new(&mut owner, "eve", PASSWORD).confirms(&format!("/accounts/eve@{DOMAIN}"), "The account was created.");

    let page = format!("/accounts/eve@{DOMAIN}");
    owner.get(&page).says(200, "never");
    let fields = [("password", "x")];
    owner
        .post("/", &format!("{page}/password"), &fields)
        .says(422, "id=\"password-error\">The password is too short");
    owner.post(
        "/",
        &format!("{page}/lock"),
        &[("until", "week"), ("reason", "holiday")],
    );
    owner.get(&page).says(200, "locked until ").says(200, ": holiday");
    owner
        .post("/", &format!("{page}/delete"), &[("confirm", "eve")])
        .says(422, "Could not delete");
    owner.get(&page).says(200, "holiday");
    owner
        .post("/", &format!("{page}/delete"), &[("confirm", &format!("eve@{DOMAIN}"))])
        .confirms(&format!("/accounts?host={DOMAIN}"), "The account was deleted.");
    owner.get(&page).says(404, "Account eve@localhost not found.");

    let last = format!("/accounts/owner@{DOMAIN}/delete");
    owner
        .post("/", &last, &[("confirm", &format!("owner@{DOMAIN}"))])
        .says(422, "is the only owner");
    let fields = [("address", format!("owner@{DOMAIN}"))];
    owner
        .post("/", "/administrators/revoke", &[("address", &fields[0].1)])
        .says(422, "is the only owner: make another account an owner first");
    Ok(())
}

#[test]
fn search_matches_any_part_of_jid_or_name_on_all_hosts() -> Result<()> {
    let fixture = Fixture::start()?;
    fixture.import([format!("petra.meier@{DOMAIN}"), format!("meier@{OTHER}")].iter())?;
    let mut owner = fixture.logged_in("owner");
    let vcard = format!("/accounts/bob@{DOMAIN}/vcard");
    owner
        .post(
            "/",
            &vcard,
            &[("full_name", "Robert <Roe>"), ("email", "Roe@home.example")],
        )
        .confirms(&vcard, "The vCard was saved.");
    for (text, expected) in [
        ("etr", vec!["petra.meier"]),
        ("ERT <ROE", vec!["bob"]),
        ("roe@home", vec!["bob"]),
        ("  PETRA ", vec!["petra.meier"]),
        ("Meier", vec!["meier", "petra.meier"]),
        ("carol@other.test", vec!["carol"]),
        ("petra%", vec![]),
    ] {
        let page = owner.get(&format!("/accounts?text={}", percent_encode(text)));
        let mut found = accounts(&page);
        found.sort();
        assert_eq!(found, expected, "{text}");
        let count = match expected.len() {
            1 => "1 account found".to_owned(),
            count => format!("{count} accounts found"),
        };
        page.says(200, &count);
    }
    for path in ["/accounts?host=localhost", "/accounts?text=roe"] {
        let user = "<bdi>Robert &#60;Roe&#62;</bdi></a><small>bob@localhost</small>";
        owner.get(path).says(200, user);
    }
    owner
        .get("/search?text=roe")
        .says(200, "Robert &#60;Roe&#62;, Roe@home.example");
    assert!(fixture.hearth(&["account", "find", "roe"])?.contains("Robert <Roe>"));
    owner
        .get(&format!("/accounts?text=meier&host={OTHER}"))
        .says(200, "1 account found");
    let host_admin_results = accounts(&fixture.logged_in("chief").get("/accounts?text=meier"));
    assert_eq!(host_admin_results, ["petra.meier"], "other hosts stay hidden");
    Ok(())
}

#[test]
fn generated_password_is_shown_once_and_works() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let new = [("name", "eve"), ("host", DOMAIN), ("password", ""), ("generate", "yes")];
    let created = owner.post("/", "/accounts/new", &new);
    created.says(200, "The account was created.");
    let page = format!("/accounts/eve@{DOMAIN}");
    let reset = owner.post("/", &format!("{page}/password"), &[("generate", "yes")]);
    reset.says(200, "The password was changed");
    let [first, second] = [&created, &reset].map(|response| generated_password(response).to_owned());
    assert!(first.len() >= 12 && first != second, "{first} {second}");
    assert!(!owner.get(&page).body.contains(&second));

    // Only administrators can log in to the console.
    owner
        .post(
            "/",
            "/administrators/grant",
            &[("address", &format!("eve@{DOMAIN}")), ("role", "read-only")],
        )
        .confirms("/administrators", "The role was granted.");
    fixture
        .anonymous()
        .log_in(&format!("eve@{DOMAIN}"), &first)
        .says(401, "do not belong to an administrator");
    fixture
        .anonymous()
        .log_in(&format!("eve@{DOMAIN}"), &second)
        .redirects_to("/");
    Ok(())
}

fn generated_password(response: &Response) -> &str {
    let (_, rest) = response.body.split_once("<code id=\"generated\">").unwrap();
    rest.split_once('<').unwrap().0
}

#[test]
fn account_page_shows_and_changes_role() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let jid = format!("alice@{DOMAIN}");
    let page = format!("/accounts/alice@{DOMAIN}");
    owner.get(&page).says(200, "<dt>Role</dt><dd>user</dd>");
    let role = format!("host:{OTHER}");
    let fields = [("address", jid.as_str()), ("from-account", "yes"), ("role", &role)];
    owner
        .post("/", "/administrators/grant", &fields)
        .confirms(&page, "The role was granted.");
    owner
        .get(&page)
        .says(200, &format!("<dt>Role</dt><dd>administrator of {OTHER}</dd>"))
        .says(200, &format!("<option value=\"{role}\" selected>"));
    owner
        .post("/", "/administrators/revoke", &fields[..2])
        .confirms(&page, "The role was revoked.");
    owner.get(&page).says(200, "<dt>Role</dt><dd>user</dd>");
    // Other administrators see the role, but cannot change it.
    let seen = fixture.logged_in("chief").get(&format!("/accounts/owner@{DOMAIN}"));
    seen.says(200, "<dt>Role</dt><dd>owner</dd>");
    assert!(!seen.body.contains("/administrators/grant"));
    Ok(())
}

#[test]
fn never_used_accounts_can_be_found_and_bulk_deleted() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    let new = [
        ("name", "eve"),
        ("host", DOMAIN),
        ("full_name", "Eve Adams"),
        ("email", "eve@home.example"),
        ("generate", "yes"),
    ];
    owner
        .post("/", "/accounts/new", &new)
        .says(200, "The account was created.");
    let eve = format!("eve@{DOMAIN}");
    owner
        .get(&format!("/accounts/{eve}"))
        .says(200, "Eve Adams")
        .says(200, "No app is registered");
    owner
        .get(&format!("/search?text={}", percent_encode("Who has never logged in?")))
        .says(200, "/accounts?only=never");

    let locked = fixture.hearth(&["account", "bulk", "lock", "--never-logged-in", "--host", OTHER, "--yes"])?;
    assert!(locked.ends_with("changed: 2\n"), "{locked}");
    assert!(
        fixture
            .hearth(&["account", "list", "--locked"])?
            .contains(&format!("carol@{OTHER}"))
    );
    assert_eq!(accounts(&owner.get("/accounts?only=locked")).len(), 2);
    let selected = owner.post("/", "/accounts/bulk", &[("action", "lock"), ("jid", &eve)]);
    assert_eq!(selected.field("accounts"), eve);

    let confirmation = owner.post(
        "/",
        "/accounts/bulk",
        &[
            ("action", "delete"),
            ("all", "yes"),
            ("only", "never"),
            ("host", DOMAIN),
        ],
    );
    let listed = confirmation.field("accounts");
    let count = listed.split(' ').count().to_string();
    fixture.import([format!("late@{DOMAIN}")].iter())?;
    let mut delete = |confirm: &str| {
        owner.post(
            "/",
            "/accounts/bulk/run",
            &[("action", "delete"), ("accounts", &listed), ("confirm", confirm)],
        )
    };
    delete("yes").says(422, &format!("type {count} to confirm"));
    delete(&count)
        .says(200, "3 accounts were deleted.")
        .says(200, "Administrator accounts must be changed individually");
    let remaining = accounts(&owner.get("/accounts?host=localhost"));
    assert_eq!(remaining, ["chief", "late", "owner", "reader"]);
    owner
        .post("/", "/accounts/bulk", &[("action", "lock")])
        .says(422, "no accounts selected")
        .says(422, "Back to the list");
    Ok(())
}
