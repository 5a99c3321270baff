//! The account portal with password authentication. See `sign_on` for SSO.

use anyhow::Result;
use protocol::Jid;
use testkit::client::{Client, Connect};
use tests::support::process::DOMAIN;
use tokio::task::block_in_place;

use crate::{
    auth_backends::{home_with_shop, shop},
    browser::{Browser, Response, form_encode},
    fixture::{Fixture, OTHER, PASSWORD, eventually, home},
};

const NEW_PASSWORD: &str = "Und Bäche durch des Frühlings";

fn log_in(browser: &mut Browser, address: &str, password: &str) -> Response {
    browser.post_raw("/account/login", &[("address", address), ("password", password)])
}

impl Fixture {
    fn user(&self, address: &str) -> Result<Browser> {
        let mut browser = self.guest()?;
        log_in(&mut browser, address, PASSWORD).redirects_to("/account");
        Ok(browser)
    }

    async fn alices_phone(&self, password: &str) -> Option<Client> {
        let jid: Jid = format!("alice@{DOMAIN}").parse().unwrap();
        let unbound = Connect::DirectTls(self.server.addresses().c2s_tls)
            .log_in(&jid, password)
            .await;
        unbound.ok()?.bind("phone").await.ok()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn user_logs_out_device_exports_data_and_changes_password() -> Result<()> {
    let fixture = block_in_place(Fixture::start)?;
    let mut phone = fixture.alices_phone(PASSWORD).await.unwrap();
    phone
        .send_iq(
            "set",
            None,
            "<query xmlns='jabber:iq:roster'><item jid='nurse@capulet.example'/></query>",
        )
        .await;
    let mut alice = fixture.user("alice")?;
    let mut thief = fixture.user("Alice@localhost")?;
    let mut carol = fixture.user(&format!("carol@{OTHER}"))?;
    eventually(|| alice.get("/account").body.contains("Log out phone"))?;
    let id = alice.get("/account").field("id");
    let device = [("id", id.as_str())];
    carol
        .post("/account", "/account/devices/end", &device)
        .says(404, "Action failed");
    alice
        .post_raw("/account/devices/end", &device)
        .says(401, "nothing was changed");
    alice
        .post("/account", "/account/devices/end", &device)
        .redirects_to("/account?done=known-device");
    assert!(phone.wait_for_close().await.unwrap().to_xml().contains("logged out"));
    alice
        .post("/account", "/account/devices", &[("name", "x")])
        .says(422, "your usual password");

    for _ in 0..3 {
        let export = alice.post("/account", "/account/export", &[]);
        export.says(200, "nurse@capulet.example");
        assert!(!export.body.contains("scram"), "{}", export.body);
    }
    alice
        .post("/account", "/account/export", &[])
        .says(422, "try again in 20 minutes");

    let mut phone = fixture.alices_phone(PASSWORD).await.unwrap();
    let mut change = |current, new| {
        alice.post(
            "/account",
            "/account/password",
            &[("present", current), ("password", new)],
        )
    };
    change("guess", NEW_PASSWORD).says(422, "your current password is wrong");
    change(PASSWORD, "").says(422, "Action failed");
    change(PASSWORD, NEW_PASSWORD).redirects_to("/account?done=password");
    assert!(
        phone
            .wait_for_close()
            .await
            .unwrap()
            .to_xml()
            .contains("password has been changed")
    );
    alice
        .get("/account?done=password")
        .says(200, "Your password was changed");
    thief.get("/account").says(200, "I forgot my password");
    assert!(fixture.alices_phone(PASSWORD).await.is_none() && fixture.alices_phone(NEW_PASSWORD).await.is_some());

    let mut copy = alice.clone();
    alice.post("/account", "/account/logout", &[]).redirects_to("/account");
    copy.get("/account").says(200, "I forgot my password");
    fixture.hearth(&["account", "lock", &format!("carol@{OTHER}")])?;
    carol.get("/account").says(200, "I forgot my password");
    Ok(())
}

#[test]
fn login_is_refused_however_a_proxy_reports_plaintext() -> Result<()> {
    let fixture = Fixture::from_home(home()?.with("HEARTH_PROPERTIES__HTTP__PROXIES", "127.0.0.1"), None)?;
    let form = form_encode(&[("address", "alice"), ("password", PASSWORD)]);
    for (header, is_encrypted) in [
        (("X-Forwarded-Proto", "https"), true),
        (("X-Forwarded-Proto", "https, http"), true),
        (("Forwarded", "for=192.0.2.1;proto=https"), true),
        (("X-Forwarded-Proto", "http"), false),
        (("X-Forwarded-Proto", "HTTP"), false),
        (("X-Forwarded-Proto", "ws"), false),
        (("X-Forwarded-Proto", "http, https"), false),
        (("Forwarded", "for=192.0.2.1;proto=http"), false),
    ] {
        let headers = [("Content-Type", "application/x-www-form-urlencoded"), header];
        let response = fixture.guest()?.send("POST", "/account/login", &headers, &form);
        if is_encrypted {
            response.redirects_to("/account");
        } else {
            assert_eq!(response.status, 403, "{header:?}");
            response.says(403, "requires an encrypted connection");
        }
    }
    Ok(())
}

#[test]
fn responses_do_not_reveal_which_accounts_exist() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let home = home_with_shop(directory.path())?.with("HEARTH_PROPERTIES__MAIL__SERVER", "127.0.0.1");
    let fixture = Fixture::from_home(home, None)?;
    let settings = [
        &format!("url={}", shop(directory.path())?),
        "password_type=plain",
        "password_query=SELECT password FROM users WHERE name = ?",
    ];
    fixture.hearth(&[&["auth-backend", "set", DOMAIN, "sql"][..], &settings].concat())?;
    fixture.hearth(&["account", "lock", &format!("bob@{DOMAIN}")])?;
    let mut guest = fixture.guest()?;
    let check = |guest: &mut Browser, path| {
        let mut response = |name: &str| {
            let response = guest.post_raw(path, &[("address", name), ("password", "guess")]);
            let typed = format!("value=\"{}\"", response.field("address"));
            (response.status, response.body.replace(&typed, ""))
        };
        let unknown = response("nobody");
        for name in ["alice@localhost", "bob", "owner", "o'brien", "x@elsewhere.example"] {
            assert_eq!(response(name), unknown, "{path} {name}");
        }
    };
    check(&mut guest, "/account/login");
    check(&mut guest, "/account/forgot");
    guest
        .post_raw("/account/forgot", &[])
        .says(200, "If this account exists");
    assert!((0..10).any(|_| guest.post_raw("/account/forgot", &[]).status == 429));

    log_in(&mut guest, "o'brien", "neirb'o").redirects_to("/account");
    guest
        .get("/account")
        .says(200, "Your organization manages your password");

    fixture.hearth(&["auth-backend", "set", DOMAIN, "sql", "url=sqlite:/nowhere/shop.db"])?;
    check(&mut fixture.guest()?, "/account/login");
    Ok(())
}

#[test]
fn portal_enforces_c2s_policy_and_grants_no_console_access() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.user("owner")?;
    let mut console = fixture.anonymous();
    console
        .cookies
        .insert("hearth-console".to_owned(), owner.cookies["hearth-user"].clone());
    console.get("/").redirects_to("/login");
    let cross_site = [("Sec-Fetch-Site", "cross-site")];
    owner
        .send("POST", "/account/login", &cross_site, "")
        .says(403, "another site");

    fixture.hearth(&["property", "set", "registration.password_change", "false"])?;
    eventually(|| owner.get("/account").body.contains("Only an administrator can change"))?;
    let change = [("present", PASSWORD), ("password", NEW_PASSWORD)];
    owner
        .post("/account", "/account/password", &change)
        .says(422, "only an administrator");
    fixture.hearth(&["property", "set", "c2s.allowed", "192.0.2.0/24"])?;
    eventually(|| owner.get("/account").status == 403)?;
    fixture.hearth(&["property", "set", "http.account_portal", "false"])?;
    eventually(|| owner.get("/account").status == 404)
}
