//! Single sign-on (SSO) in a cluster against a real OpenID provider, covering the admin console, the web client and
//! device passwords.

use std::net::SocketAddr;

use anyhow::{Context as _, Result, ensure};
use protocol::{Jid, ns};
use serde_json::json;
use testkit::client::{Client, Connect};
use tests::support::{
    child,
    oidc::{CLIENT_ID, CLIENT_SECRET, Provider},
    process::{DOMAIN, Server},
    tools,
};
use tokio::task::block_in_place;
use url::Url;

use crate::{
    browser::{Answer, Browser},
    chromium::{Chromium, SCREENS},
    cluster::fleet::{Fleet, until},
    fixture::{PASSWORD, TIMEOUT},
};

/// A two-node cluster and its identity provider. The public URL points to the first node.
struct Organisation {
    fleet: Fleet,
    provider: Provider,
    users: String,
}

impl Organisation {
    async fn start() -> Result<Self> {
        let fleet = Fleet::with_count(2).await?;
        let users = format!("http://localhost:{}", web(&fleet.servers[0]).address.port());
        let callbacks = [users.clone(), console(&fleet.servers[1])].map(|origin| origin + "/sign-on/callback");
        let provider = block_in_place(|| Provider::start(&callbacks))?;
        provider.set_person("ada", json!({"name": "Ada Lovelace", "groups": ["chat-owners"]}))?;
        provider.set_person("kim", json!({"name": "Kim"}))?;
        let (home, issuer) = (fleet.servers[0].home(), format!("issuer={}", provider.issuer()));
        let settings = [
            &issuer,
            &format!("client_id={CLIENT_ID}"),
            "label=Staff",
            "owners=chat-owners",
            "--file",
            "client_secret=-",
        ];
        home.hearth(&["cluster", "enable"], "")?;
        home.hearth(&["property", "set", "http.public_url", &users], "")?;
        home.hearth(
            &[&["auth-backend", "set", DOMAIN, "oidc"][..], &settings].concat(),
            CLIENT_SECRET,
        )?;
        for server in &fleet.servers {
            until(&mut web(server), "/account", &format!("{users}/sign-on"), TIMEOUT)?;
        }
        Ok(Self { fleet, provider, users })
    }

    /// Syncs the backend on the second node, which is not the one that configured it.
    fn compare(&self) -> Result<String> {
        self.fleet.servers[1]
            .home()
            .hearth(&["auth-backend", "sync", DOMAIN, "oidc"], "")
    }

    fn sign_on(&self, browser: &mut Browser, name: &str, next: &str) -> Result<Answer> {
        let back = authorize(&self.provider, browser, name, next)?;
        Ok(browser.get(&back))
    }

    async fn client(&self, name: &str, password: &str) -> Option<Client> {
        let jid: Jid = format!("{name}@{DOMAIN}").parse().unwrap();
        let connect = Connect::DirectTls(self.fleet.servers[1].addresses().c2s_tls);
        connect
            .log_in_plain(&jid, password)
            .await
            .ok()?
            .bind("phone")
            .await
            .ok()
    }

    /// Returns whether slixmpp can log in to the second node.
    fn slixmpp(&self, name: &str, password: &str) -> Result<bool> {
        let server = &self.fleet.servers[1];
        let mut python = child::bounded(tools::python()?, TIMEOUT);
        python
            .arg("-B")
            .arg(tools::source("clients/slixmpp/log_in.py"))
            .arg(name);
        python
            .env("XMPP_DOMAIN", DOMAIN)
            .env("XMPP_HOST", "127.0.0.1")
            .env("XMPP_PORT", server.addresses().c2s_tls.port().to_string())
            .env("XMPP_SECURITY", "direct")
            .env("XMPP_CERTIFICATE", server.certificate()?)
            .env("PASSWORD", password);
        Ok(block_in_place(|| child::run(&mut python, ""))?.contains("logged in"))
    }
}

/// Starts an SSO login and authenticates with the provider. Returns the callback path and query string.
pub(crate) fn authorize(provider: &Provider, browser: &mut Browser, name: &str, next: &str) -> Result<String> {
    let issuer = Url::parse(&provider.issuer())?;
    let mut at_provider = Browser::new(SocketAddr::from(([127, 0, 0, 1], issuer.port().context("issuer URL has no port")?)));
    let mut answer = browser.get(&format!("/sign-on?host={DOMAIN}&source=oidc&next={next}"));
    loop {
        ensure!(answer.status == 303, "{answer:?}\n{}", provider.log());
        let url = issuer.join(answer.header("location"))?;
        let path = url[url::Position::BeforePath..].to_owned();
        answer = match url.path() {
            "/sign-on/callback" => return Ok(path),
            asks if asks.starts_with("/interaction") => at_provider.post_raw(&path, &[("login", name)]),
            _ => at_provider.get(&path),
        };
    }
}

fn web(server: &Server) -> Browser {
    Browser::new(server.addresses().http.unwrap())
}

fn console(server: &Server) -> String {
    format!("http://{}", server.addresses().admin.unwrap())
}

fn generated(page: &Answer) -> String {
    let rest = page
        .says(200, "id=\"generated\">")
        .body
        .split_once("id=\"generated\">")
        .unwrap()
        .1;
    rest.split('<').next().unwrap().to_owned()
}

impl Chromium {
    async fn log_in_at_provider(&self, name: &str) -> Result<()> {
        self.until_selector("input[name=login]").await?;
        self.type_into("input[name=login]", name).await?;
        self.click("button[type=submit]").await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_rule_applies_to_single_sign_on_at_the_portal() -> Result<()> {
    let organisation = Organisation::start().await?;
    let server = &organisation.fleet.servers[0];
    organisation
        .sign_on(&mut web(server), "kim", "/chat")?
        .redirects_to("/chat");

    let rule = [
        "rule",
        "set",
        "leave",
        "--actions",
        "login",
        "--from",
        "kim@localhost",
        "--text",
        "is on leave",
    ];
    server.home().hearth(&rule, "")?;

    organisation
        .sign_on(&mut web(server), "kim", "/chat")?
        .says(422, "on leave");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_person_uses_console_chat_page_and_phone_until_the_provider_drops_them() -> Result<()> {
    let (organisation, browser) = (Organisation::start().await?, Chromium::start().await?);
    let (users, console) = (&organisation.users, console(&organisation.fleet.servers[1]));
    browser.open(&format!("{console}/sources")).await?;
    browser.check_layout(SCREENS, "login-sign-on").await?;
    browser.click("a.wide").await?;
    browser.log_in_at_provider("ada").await?;
    browser.until("Change or test").await?;
    browser.check_layout(SCREENS, "sources-filled").await?;

    // The browser already has a session with the provider.
    browser.open(&format!("{users}/chat?with=owner@{DOMAIN}")).await?;
    for screen in SCREENS {
        browser.emulate(*screen).await?;
        browser.until("Log in with Staff").await?;
    }
    browser.click("converse-footer .btn").await?;
    let mut owner = organisation
        .client("owner", PASSWORD)
        .await
        .context("login with the owner's local password failed")?;
    owner.available().await;
    browser
        .say(&format!("owner@{DOMAIN}"), "Hello from the chat page")
        .await?;
    // Chat states come first.
    let message = owner.receive(|stanza| stanza.find("body", ns::CLIENT).is_some()).await;
    assert!(message.to_xml().contains("Hello from the chat page"));
    browser.check_policy().await?;

    browser.open(&format!("{users}/account")).await?;
    browser.until("Chat page in a browser").await?;
    browser.check_layout(SCREENS, "user-account").await?;
    browser.type_into("#name", "Phone").await?;
    browser.click("[action='/account/devices'] button").await?;
    browser.until_selector("svg.code").await?;
    browser.check_layout(SCREENS, "user-device").await?;
    let password = browser
        .page
        .find(fantoccini::Locator::Id("generated"))
        .await?
        .text()
        .await?;
    assert!(organisation.slixmpp("ada", &password)?);
    let mut phone = organisation
        .client("ada", &password)
        .await
        .context("PLAIN login failed")?;

    organisation.provider.stop()?;
    assert!(organisation.compare().is_err());
    assert!(
        organisation.client("ada", &password).await.is_some(),
        "a provider outage must not lock users out"
    );
    organisation.provider.restart()?;
    organisation.provider.rotate_keys()?;
    assert!(organisation.compare()?.contains("ada@localhost"));
    phone.end().await;
    let mut phone = organisation
        .client("ada", &password)
        .await
        .context("login failed although the provider still has the user")?;

    organisation.provider.remove_person("ada")?;
    organisation.compare()?;
    assert!(
        phone
            .end()
            .await
            .context("expected a stream error")?
            .to_xml()
            .contains("no active account")
    );
    assert!(!organisation.slixmpp("ada", &password)?);
    browser.open(&format!("{users}/account")).await?;
    browser.until("Log in with Staff").await?;
    browser.check_layout(SCREENS, "user-login").await?;
    browser.open(&format!("{users}/chat")).await?;
    browser.until_selector("#converse-login-password").await?;
    browser.open(&console).await?;
    browser.until("Log in with Staff").await?;
    browser.end().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_may_end_at_another_node_but_not_twice_or_in_another_browser() -> Result<()> {
    let organisation = Organisation::start().await?;
    let [first, second] = &organisation.fleet.servers[..] else {
        unreachable!()
    };
    let mut kim = web(first);
    let back = authorize(&organisation.provider, &mut kim, "kim", "//evil.example")?;
    let (mut stranger, mut replay) = (web(first), kim.clone());
    stranger.get(&back).says(200, "repeated=yes");
    stranger
        .get(&format!("{back}&repeated=yes"))
        .says(400, "another browser");
    authorize(&organisation.provider, &mut stranger, "ada", "/")?;
    stranger.get(&back).says(403, "belongs to a different login");
    kim.address = web(second).address;
    kim.get(&back).redirects_to("/");
    replay.get(&back).says(403, "used already");

    // Device and browser passwords are only valid for chat.
    let password = generated(&kim.post("/account", "/account/devices", &[("name", "Phone")]));
    web(first)
        .post_raw("/account/login", &[("address", "kim"), ("password", &password)])
        .says(401, "is wrong");
    let mut phone = organisation
        .client("kim", &password)
        .await
        .context("login with the device password failed")?;
    let commands = format!(
        "<command xmlns='{}' node='http://jabber.org/protocol/admin#add-user'/>",
        ns::COMMANDS
    );
    first
        .home()
        .hearth(&["admin", "grant", "kim@localhost", "--role", "owner"], "")?;
    assert!(
        phone
            .ask("set", Some(DOMAIN), &commands)
            .await
            .to_xml()
            .contains("forbidden")
    );
    kim.address = web(first).address;
    let id = kim.get("/account").field("id");
    kim.post("/account", "/account/devices/end", &[("id", &id)])
        .redirects_to("/account?done=device");
    assert!(phone.end().await.context("expected a stream error")?.to_xml().contains("logged out"));
    assert!(organisation.client("kim", &password).await.is_none());

    // Revoking a lost browser also ends its portal session, which could otherwise generate a new password.
    let mut lost = web(first);
    organisation.sign_on(&mut lost, "kim", "/chat")?.redirects_to("/chat");
    lost.get("/chat").says(200, "data-password");
    let id = kim.get("/account").field("id");
    kim.post("/account", "/account/devices/end", &[("id", &id)])
        .redirects_to("/account?done=device");
    assert!(!lost.get("/chat").body.contains("data-password"));

    organisation.provider.set_person("owner", json!({}))?;
    organisation
        .sign_on(&mut web(first), "owner", "/")?
        .says(403, "belongs to the source local");
    organisation.provider.remove_person("kim")?;
    organisation.provider.set_person("kim", json!({}))?;
    organisation
        .sign_on(&mut web(first), "kim", "/")?
        .says(403, "this name used to belong to someone else");
    first.home().hearth(
        &["auth-backend", "relink", DOMAIN, "oidc", "--account", "kim@localhost"],
        "",
    )?;
    organisation.sign_on(&mut web(first), "kim", "/")?.redirects_to("/");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roles_follow_the_claims_and_the_provider_confirms_critical_actions() -> Result<()> {
    let organisation = Organisation::start().await?;
    let server = &organisation.fleet.servers[1];
    let mut browser = Browser::new(server.addresses().admin.unwrap());
    organisation
        .sign_on(&mut browser, "kim", "/")?
        .says(401, "kim@localhost is not an administrator");
    organisation
        .sign_on(&mut browser, "ada", "/jobs")?
        .redirects_to("/jobs");

    let lasts = |secs| {
        server
            .home()
            .hearth(&["property", "set", "console.reauth_interval_secs", secs], "")
    };
    let compare = |browser: &mut Browser| browser.post("/", "/sources/compare", &[("host", DOMAIN), ("name", "oidc")]);
    lasts("0")?;
    until(
        &mut browser,
        "/me/confirmed",
        "Your identity was not confirmed",
        TIMEOUT,
    )?;
    compare(&mut browser).says(403, "Confirm with Staff");
    let begun = browser.get(&format!("/sign-on?host={DOMAIN}&source=oidc&confirm=yes"));
    assert!(begun.header("location").contains("max_age=0"), "{begun:?}");
    let login = browser.cookies["hearth-console"].clone();
    lasts("600")?;
    organisation
        .sign_on(&mut browser, "ada", "/me/confirmed")?
        .redirects_to("/me/confirmed");
    until(&mut browser, "/me/confirmed", "Close this tab", TIMEOUT)?;
    assert_eq!(
        browser.cookies["hearth-console"], login,
        "the form in the other tab stays valid"
    );

    organisation.provider.set_person("ada", json!({"groups": []}))?;
    assert_eq!(compare(&mut browser).status, 303);
    browser.get("/").redirects_to("/login");
    assert!(!server.home().hearth(&["admin", "list"], "")?.contains("ada@"));

    // The local account may have been created by someone else, so its password must not grant the SSO role.
    server.home().add_account("cto", PASSWORD)?;
    server
        .home()
        .hearth(&["auth-backend", "set", DOMAIN, "oidc", "linked_backends=local"], "")?;
    organisation
        .provider
        .set_person("cto", json!({"groups": ["chat-owners"]}))?;
    organisation.sign_on(&mut browser, "cto", "/")?.redirects_to("/");
    browser.get("/me").says(200, "<h2>Single sign-on</h2>");
    let refused = Browser::new(browser.address).log_in("cto@localhost", PASSWORD);
    assert!(refused.body.contains("comes from single sign-on"), "{refused:?}");
    Ok(())
}
