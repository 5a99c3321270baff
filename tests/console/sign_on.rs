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
    browser::{Browser, Response},
    chromium::{Chromium, SCREENS},
    cluster::fleet::{Fleet, until},
    fixture::{PASSWORD, TIMEOUT},
};

/// A two-node cluster and its identity provider. The public URL points to the first node.
struct Organization {
    fleet: Fleet,
    provider: Provider,
    public_url: String,
}

impl Organization {
    async fn start() -> Result<Self> {
        let fleet = Fleet::with_count(2).await?;
        let public_url = format!("http://localhost:{}", web(&fleet.nodes[0]).address.port());
        let callbacks = [public_url.clone(), console(&fleet.nodes[1])].map(|origin| origin + "/sign-on/callback");
        let provider = block_in_place(|| Provider::start(&callbacks))?;
        provider.set_user("ada", json!({"name": "Ada Lovelace", "groups": ["chat-owners"]}))?;
        provider.set_user("kim", json!({"name": "Kim"}))?;
        let home = fleet.nodes[0].home();
        let issuer = format!("issuer={}", provider.issuer());
        let settings = [
            &issuer,
            &format!("client_id={CLIENT_ID}"),
            "label=Staff",
            "owners=chat-owners",
            "--file",
            "client_secret=-",
        ];
        home.hearth(&["cluster", "enable"], "")?;
        home.hearth(&["property", "set", "http.public_url", &public_url], "")?;
        home.hearth(
            &[&["auth-backend", "set", DOMAIN, "oidc"][..], &settings].concat(),
            CLIENT_SECRET,
        )?;
        for server in &fleet.nodes {
            until(&mut web(server), "/account", &format!("{public_url}/sign-on"), TIMEOUT)?;
        }
        Ok(Self {
            fleet,
            provider,
            public_url,
        })
    }

    /// Syncs the backend on the second node, which is not the one that configured it.
    fn sync(&self) -> Result<String> {
        self.fleet.nodes[1]
            .home()
            .hearth(&["auth-backend", "sync", DOMAIN, "oidc"], "")
    }

    fn sso_login(&self, browser: &mut Browser, name: &str, next: &str) -> Result<Response> {
        let callback = authorize(&self.provider, browser, name, next)?;
        Ok(browser.get(&callback))
    }

    async fn client(&self, name: &str, password: &str) -> Option<Client> {
        let jid: Jid = format!("{name}@{DOMAIN}").parse().unwrap();
        let connect = Connect::DirectTls(self.fleet.nodes[1].addresses().c2s_tls);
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
        let server = &self.fleet.nodes[1];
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
    let mut provider_browser = Browser::new(SocketAddr::from((
        [127, 0, 0, 1],
        issuer.port().context("issuer URL has no port")?,
    )));
    let mut response = browser.get(&format!("/sign-on?host={DOMAIN}&source=oidc&next={next}"));
    loop {
        ensure!(response.status == 303, "{response:?}\n{}", provider.log());
        let url = issuer.join(response.header("location"))?;
        let path = url[url::Position::BeforePath..].to_owned();
        response = match url.path() {
            "/sign-on/callback" => return Ok(path),
            prompt if prompt.starts_with("/interaction") => provider_browser.post_raw(&path, &[("login", name)]),
            _ => provider_browser.get(&path),
        };
    }
}

fn web(server: &Server) -> Browser {
    Browser::new(server.addresses().http.unwrap())
}

fn console(server: &Server) -> String {
    format!("http://{}", server.addresses().admin.unwrap())
}

fn generated_password(page: &Response) -> String {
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
async fn login_rule_applies_to_portal_sso() -> Result<()> {
    let org = Organization::start().await?;
    let server = &org.fleet.nodes[0];
    org.sso_login(&mut web(server), "kim", "/chat")?.redirects_to("/chat");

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

    org.sso_login(&mut web(server), "kim", "/chat")?.says(422, "on leave");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sso_grants_access_until_provider_removes_user() -> Result<()> {
    let org = Organization::start().await?;
    let browser = Chromium::start().await?;
    let public_url = &org.public_url;
    let console = console(&org.fleet.nodes[1]);
    browser.open(&format!("{console}/sources")).await?;
    browser.check_layout(SCREENS, "login-sign-on").await?;
    browser.click("a.wide").await?;
    browser.log_in_at_provider("ada").await?;
    browser.until("Edit or test").await?;
    browser.check_layout(SCREENS, "sources-filled").await?;

    // The browser already has a session with the provider.
    browser.open(&format!("{public_url}/chat?with=owner@{DOMAIN}")).await?;
    for screen in SCREENS {
        browser.emulate(*screen).await?;
        browser.until("Log in with Staff").await?;
    }
    browser.click("converse-footer .btn").await?;
    let mut owner = org
        .client("owner", PASSWORD)
        .await
        .context("login with the owner's local password failed")?;
    owner.send_initial_presence().await;
    browser
        .send_message(&format!("owner@{DOMAIN}"), "Hello from the chat page")
        .await?;
    // Chat states come first.
    let message = owner.receive(|stanza| stanza.find("body", ns::CLIENT).is_some()).await;
    assert!(message.to_xml().contains("Hello from the chat page"));
    browser.check_csp().await?;

    browser.open(&format!("{public_url}/account")).await?;
    browser.until("Web client").await?;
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
    assert!(org.slixmpp("ada", &password)?);
    let mut phone = org.client("ada", &password).await.context("PLAIN login failed")?;

    org.provider.stop()?;
    assert!(org.sync().is_err());
    assert!(
        org.client("ada", &password).await.is_some(),
        "a provider outage must not lock users out"
    );
    org.provider.restart()?;
    org.provider.rotate_keys()?;
    assert!(org.sync()?.contains("ada@localhost"));
    phone.wait_for_close().await;
    let mut phone = org
        .client("ada", &password)
        .await
        .context("login failed although the provider still has the user")?;

    org.provider.remove_user("ada")?;
    org.sync()?;
    assert!(
        phone
            .wait_for_close()
            .await
            .context("expected a stream error")?
            .to_xml()
            .contains("no active account")
    );
    assert!(!org.slixmpp("ada", &password)?);
    browser.open(&format!("{public_url}/account")).await?;
    browser.until("Log in with Staff").await?;
    browser.check_layout(SCREENS, "user-login").await?;
    browser.open(&format!("{public_url}/chat")).await?;
    browser.until_selector("#converse-login-password").await?;
    browser.open(&console).await?;
    browser.until("Log in with Staff").await?;
    browser.close().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callback_works_on_any_node_but_only_once_and_in_same_browser() -> Result<()> {
    let org = Organization::start().await?;
    let [first, second] = &org.fleet.nodes[..] else {
        unreachable!()
    };
    let mut kim = web(first);
    let callback = authorize(&org.provider, &mut kim, "kim", "//evil.example")?;
    let mut stranger = web(first);
    let mut replay = kim.clone();
    stranger.get(&callback).says(200, "repeated=yes");
    stranger
        .get(&format!("{callback}&repeated=yes"))
        .says(400, "another browser");
    authorize(&org.provider, &mut stranger, "ada", "/")?;
    stranger.get(&callback).says(403, "belongs to a different login");
    kim.address = web(second).address;
    kim.get(&callback).redirects_to("/");
    replay.get(&callback).says(403, "has already been used");

    // Device and browser passwords are only valid for chat.
    let password = generated_password(&kim.post("/account", "/account/devices", &[("name", "Phone")]));
    web(first)
        .post_raw("/account/login", &[("address", "kim"), ("password", &password)])
        .says(401, "is incorrect");
    let mut phone = org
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
            .send_iq("set", Some(DOMAIN), &commands)
            .await
            .to_xml()
            .contains("forbidden")
    );
    kim.address = web(first).address;
    let id = kim.get("/account").field("id");
    kim.post("/account", "/account/devices/end", &[("id", &id)])
        .redirects_to("/account?done=device");
    assert!(
        phone
            .wait_for_close()
            .await
            .context("expected a stream error")?
            .to_xml()
            .contains("logged out")
    );
    assert!(org.client("kim", &password).await.is_none());

    // Revoking a lost browser also ends its portal session, which could otherwise generate a new password.
    let mut lost = web(first);
    org.sso_login(&mut lost, "kim", "/chat")?.redirects_to("/chat");
    lost.get("/chat").says(200, "data-password");
    let id = kim.get("/account").field("id");
    kim.post("/account", "/account/devices/end", &[("id", &id)])
        .redirects_to("/account?done=device");
    assert!(!lost.get("/chat").body.contains("data-password"));

    org.provider.set_user("owner", json!({}))?;
    org.sso_login(&mut web(first), "owner", "/")?
        .says(403, "belongs to the backend local");
    org.provider.remove_user("kim")?;
    org.provider.set_user("kim", json!({}))?;
    org.sso_login(&mut web(first), "kim", "/")?
        .says(403, "this name used to belong to another user");
    first.home().hearth(
        &["auth-backend", "relink", DOMAIN, "oidc", "--account", "kim@localhost"],
        "",
    )?;
    org.sso_login(&mut web(first), "kim", "/")?.redirects_to("/");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roles_follow_claims_and_provider_handles_reauthentication() -> Result<()> {
    let org = Organization::start().await?;
    let server = &org.fleet.nodes[1];
    let mut browser = Browser::new(server.addresses().admin.unwrap());
    org.sso_login(&mut browser, "kim", "/")?
        .says(401, "kim@localhost is not an administrator");
    org.sso_login(&mut browser, "ada", "/jobs")?.redirects_to("/jobs");

    let set_reauth_interval = |secs| {
        server
            .home()
            .hearth(&["property", "set", "console.reauth_interval_secs", secs], "")
    };
    let sync = |browser: &mut Browser| browser.post("/", "/sources/compare", &[("host", DOMAIN), ("name", "oidc")]);
    set_reauth_interval("0")?;
    until(
        &mut browser,
        "/me/confirmed",
        "Your identity was not confirmed",
        TIMEOUT,
    )?;
    sync(&mut browser).says(403, "Confirm with Staff");
    let redirect = browser.get(&format!("/sign-on?host={DOMAIN}&source=oidc&confirm=yes"));
    assert!(redirect.header("location").contains("max_age=0"), "{redirect:?}");
    let login = browser.cookies["hearth-console"].clone();
    set_reauth_interval("600")?;
    org.sso_login(&mut browser, "ada", "/me/confirmed")?
        .redirects_to("/me/confirmed");
    until(&mut browser, "/me/confirmed", "Close this tab", TIMEOUT)?;
    assert_eq!(
        browser.cookies["hearth-console"], login,
        "the form in the other tab stays valid"
    );

    org.provider.set_user("ada", json!({"groups": []}))?;
    assert_eq!(sync(&mut browser).status, 303);
    browser.get("/").redirects_to("/login");
    assert!(!server.home().hearth(&["admin", "list"], "")?.contains("ada@"));

    // The local account may have been created by someone else, so its password must not grant the SSO role.
    server.home().add_account("cto", PASSWORD)?;
    server
        .home()
        .hearth(&["auth-backend", "set", DOMAIN, "oidc", "linked_backends=local"], "")?;
    org.provider.set_user("cto", json!({"groups": ["chat-owners"]}))?;
    org.sso_login(&mut browser, "cto", "/")?.redirects_to("/");
    browser.get("/me").says(200, "<h2>Single sign-on</h2>");
    let rejected = Browser::new(browser.address).log_in("cto@localhost", PASSWORD);
    assert!(rejected.body.contains("comes from single sign-on"), "{rejected:?}");
    Ok(())
}
