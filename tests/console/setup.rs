//! First-run setup, which creates the first administrator.

use std::thread;

use anyhow::Result;
use tests::support::process::{DOMAIN, Home, Server};

use crate::{
    browser::{Browser, Response},
    fixture::{PASSWORD, setup_token},
};

/// Submits the setup token, which unlocks the remaining steps.
fn submit_token(browser: &mut Browser, token: &str) -> Response {
    browser.post("/setup", "/setup", &[("token", token)])
}

fn create_administrator(browser: &mut Browser, token: &str, name: &str, password: &str) -> Response {
    submit_token(browser, token);
    let fields = [("name", name), ("domain", DOMAIN), ("password", password)];
    browser.post("/setup/account", "/setup/account", &fields)
}

#[test]
fn setup_token_creates_only_first_admin() -> Result<()> {
    let server = Server::start()?;
    let token = setup_token(server.home())?;
    let mut browser = Browser::new(server.addresses().admin.unwrap());
    browser.get("/").redirects_to("/login");
    browser.get("/login").redirects_to("/setup");
    submit_token(&mut browser, "wrong").says(403, "Invalid setup token: copy it from the server’s terminal");
    for path in ["/setup/domain", "/setup/database", "/setup/account"] {
        browser.get(path).redirects_to("/setup");
        let fields = [("domain", "evil.example"), ("name", "eve"), ("password", PASSWORD)];
        browser.post("/setup", path, &fields).redirects_to("/setup");
    }
    // The terminal prints a link that includes the token.
    let mut by_link = Browser::new(browser.address);
    by_link.get("/setup?token=wrong").says(403, "Invalid setup token");
    by_link
        .get(&format!("/setup?token={token}"))
        .redirects_to("/setup/domain");
    by_link.get("/setup/domain").says(200, "Step 1 of 2");
    submit_token(&mut browser, &token).redirects_to("/setup/domain");
    browser
        .get("/setup/account")
        .says(200, &format!("@{DOMAIN}"))
        .says(200, "At least 12 characters");

    create_administrator(&mut browser, &token, "ro meo", PASSWORD).says(404, "must not contain spaces");
    create_administrator(&mut browser, &token, "", PASSWORD).says(422, "Choose a username");
    create_administrator(&mut browser, &token, "romeo", "other").says(422, "The password is too short");
    assert_eq!(
        server.home().hearth(&["account", "list"], "")?.lines().count(),
        1,
        "expected only the header row"
    );
    assert!(browser.get("/setup").status == 200);

    create_administrator(&mut browser, &token, "romeo", PASSWORD).redirects_to("/welcome");
    browser
        .get("/welcome")
        .says(200, "Welcome! Your server is ready.")
        .says(200, "romeo@localhost");
    for path in [
        "/setup",
        "/setup?token=x",
        "/setup/domain",
        "/setup/database",
        "/setup/account",
    ] {
        browser.get(path).redirects_to("/login");
        Browser::new(browser.address).get(path).redirects_to("/login");
    }
    let mut late = Browser::new(browser.address);
    let fields = [
        ("csrf", "x"),
        ("token", token.as_str()),
        ("name", "eve"),
        ("password", "x"),
    ];
    for path in ["/setup", "/setup/domain", "/setup/database", "/setup/account"] {
        late.post_raw(path, &fields).redirects_to("/login");
    }
    assert!(!server.home().hearth(&["account", "list"], "")?.contains("eve"));
    assert!(server.home().hearth(&["admin", "list"], "")?.contains("owner"));
    Ok(())
}

#[test]
fn admin_domain_defaults_to_chosen_domain() -> Result<()> {
    let server = Server::start()?;
    server.home().hearth(&["host", "add", "home.test"], "")?;
    let mut browser = Browser::new(server.addresses().admin.unwrap());
    submit_token(&mut browser, &setup_token(server.home())?);
    for (next, location) in [("database", "/setup/database"), ("go", "/setup/account")] {
        let fields = [("domain", "Home.Test"), ("do", next)];
        browser
            .post("/setup/domain", "/setup/domain", &fields)
            .redirects_to(location);
    }
    browser.get("/setup/domain").says(200, "value=\"home.test\"");
    browser
        .get("/setup/account")
        .says(200, "<option selected>home.test</option>");
    Ok(())
}

#[test]
fn only_one_concurrent_setup_succeeds() -> Result<()> {
    let server = Server::start()?;
    let token = setup_token(server.home())?;
    let address = server.addresses().admin.unwrap();
    let locations: Vec<String> = thread::scope(|scope| {
        let names = ["romeo", "tybalt", "mercutio", "benvolio"];
        let threads = names.map(|name| {
            let token = &token;
            scope.spawn(move || {
                let response = create_administrator(&mut Browser::new(address), token, name, PASSWORD);
                response.header("location").to_owned()
            })
        });
        threads.into_iter().map(|it| it.join().unwrap()).collect()
    });
    let count = |location: &str| locations.iter().filter(|it| *it == location).count();
    assert_eq!((count("/welcome"), count("/login")), (1, 3), "{locations:?}");
    let administrators = server.home().hearth(&["admin", "list"], "")?;
    assert_eq!(administrators.lines().count(), 2, "{administrators}");
    let accounts = server.home().hearth(&["account", "list"], "")?;
    assert_eq!(
        accounts.lines().count(),
        2,
        "rejected attempts must not create accounts: {accounts}"
    );
    Ok(())
}

#[test]
fn setup_is_unavailable_once_admin_exists() -> Result<()> {
    let home = Home::new()?.with_database()?;
    home.add_account("romeo", PASSWORD)?;
    home.hearth(&["admin", "grant", &format!("romeo@{DOMAIN}"), "--role", "owner"], "")?;
    let server = home.start()?;
    assert!(setup_token(server.home()).is_err());
    let mut browser = Browser::new(server.addresses().admin.unwrap());
    browser.get("/setup").redirects_to("/login");
    Ok(())
}

#[test]
fn setup_uses_chosen_language() -> Result<()> {
    let server = Server::start()?;
    let token = setup_token(server.home())?;
    let mut browser = Browser::new(server.addresses().admin.unwrap());
    browser
        .send("GET", "/setup", &[("Accept-Language", "de-CH,de;q=0.9")], "")
        .says(200, "<html lang=\"de\">")
        .says(200, "Willkommen");
    browser.get("/setup").says(200, "Welcome");
    browser.post("/setup", "/language", &[("language", "de"), ("next", "/setup")]);
    submit_token(&mut browser, &token);
    browser.get("/setup/domain").says(200, "Schritt 1 von 2");
    browser.get("/setup/account").says(200, "Administrator anlegen");
    Ok(())
}

#[test]
fn configured_values_are_read_only_in_setup() -> Result<()> {
    let server = Server::start()?;
    let mut browser = Browser::new(server.addresses().admin.unwrap());
    submit_token(&mut browser, &setup_token(server.home())?);
    let choose = |browser: &mut Browser, domain: &str, action: &str| {
        browser.post("/setup/domain", "/setup/domain", &[("domain", domain), ("do", action)])
    };
    browser.get("/setup/domain").says(200, "HEARTH_DOMAIN");
    choose(&mut browser, "chat.example.org", "go").says(422, "HEARTH_DOMAIN: change it there");
    choose(&mut browser, "not a domain", "check").says(422, "it must look like example.org");
    let checked = choose(&mut browser, DOMAIN, "check");
    checked
        .says(200, "a private name that only this machine or network can resolve")
        .says(200, "(c2s.tls_listen)");
    choose(&mut browser, DOMAIN, "go").redirects_to("/setup/account");
    browser.get("/setup/database").says(200, "HEARTH_DATABASE__URL");
    browser
        .post("/setup/database", "/setup/database", &[("kind", "keep"), ("do", "go")])
        .redirects_to("/setup/account");
    Ok(())
}
