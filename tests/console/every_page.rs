//! Checks every admin console page on several screens and in each language: no page may overflow horizontally, axe-core
//! must report no accessibility violations, and every control must be reachable with Tab. To save time, each page is
//! loaded once per language and then resized.

use anyhow::{Context as _, Result, ensure};
use fantoccini::Locator;
use serde_json::json;
use testkit::client::{Client, Connect};
use tests::support::process::{DOMAIN, Server};

use crate::{
    chromium::{Chromium, DARK_DESKTOP, DESKTOP, LAPTOP, PHONE, SCREENS, Screen, https},
    fixture::PASSWORD,
    pubsub::pubsub_request,
};

/// The name and path of each page to check.
const PAGES: &[(&str, &str)] = &[
    ("you", "/me"),
    ("confirmed", "/me/confirmed"),
    ("welcome", "/welcome"),
    ("overview", "/"),
    ("search", "/search?text=juliet"),
    ("accounts", "/accounts"),
    ("account", "/accounts/juliet@localhost"),
    ("new-account", "/accounts/new"),
    ("contacts", "/accounts/juliet@localhost/contacts"),
    ("blocked", "/accounts/juliet@localhost/blocked"),
    ("offline", "/accounts/juliet@localhost/offline"),
    ("held", "/accounts/juliet@localhost/held"),
    ("abuse", "/abuse"),
    ("trace", "/trace"),
    ("connection-failures", "/connection-failures"),
    ("strangers", "/abuse/strangers"),
    ("archive", "/accounts/juliet@localhost/archive"),
    ("vcard", "/accounts/juliet@localhost/vcard"),
    ("account-delete", "/accounts/juliet@localhost/delete"),
    ("published", "/accounts/juliet@localhost/published"),
    ("published-node", "/accounts/juliet@localhost/published/node?node=notes"),
    ("groups", "/groups"),
    ("new-group", "/groups/new"),
    ("group", "/groups/localhost/staff"),
    ("group-delete", "/groups/localhost/staff/delete"),
    ("registrations", "/registrations"),
    ("deleted-accounts", "/registrations/deleted"),
    ("rooms", "/rooms"),
    ("new-room", "/rooms/new"),
    ("destroyed-rooms", "/rooms/destroyed"),
    ("room-services", "/rooms/services"),
    ("compliance", "/compliance"),
    ("import", "/import"),
    ("room-administrators", "/rooms/administrators"),
    ("room", "/rooms/garden@conference.localhost"),
    ("room-settings", "/rooms/garden@conference.localhost/settings"),
    ("room-visits", "/rooms/garden@conference.localhost/visits"),
    ("room-archive", "/rooms/garden@conference.localhost/archive"),
    ("room-delete", "/rooms/garden@conference.localhost/delete"),
    ("invitations", "/invitations"),
    ("files", "/files"),
    ("sessions", "/sessions"),
    ("session", "/sessions/one?jid=juliet%40localhost%2Fbalcony"),
    ("announcement", "/sessions/announce"),
    ("reports", "/reports"),
    ("blocklist", "/blocklist"),
    ("statistics", "/statistics"),
    ("clustering", "/cluster"),
    ("outages", "/cluster/outages"),
    ("charts", "/cluster/charts"),
    ("clustering-off", "/cluster/off"),
    ("server", "/cluster/nodes/1"),
    ("cache", "/cluster/nodes/1/caches/failed%20logins%20by%20address"),
    ("cache-kept", "/cluster/nodes/1/caches/sessions"),
    ("settings-found", "/settings?text=roster"),
    ("property", "/properties/roster.max_items"),
    ("hosts", "/hosts"),
    ("certificates", "/certificates"),
    ("certificate", "/certificates/host/localhost"),
    ("certificate-import", "/certificates/import"),
    ("certificates-acme", "/certificates/acme"),
    ("host", "/hosts/localhost"),
    ("host-published", "/hosts/localhost/published"),
    ("host-published-node", "/hosts/localhost/published/node?node=news"),
    ("sources", "/sources"),
    ("source", "/sources/edit?kind=oidc"),
    ("other-domains", "/s2s"),
    ("room-webhooks", "/rooms/garden@conference.localhost/webhooks"),
    ("webhooks", "/integrations"),
    ("feeds", "/integrations/feeds"),
    ("hooks", "/integrations/hooks"),
    ("rules", "/integrations/rules"),
    ("components", "/components"),
    ("settings", "/settings"),
    ("settings-login", "/settings/login"),
    ("settings-about", "/settings/about"),
    ("history", "/history"),
    ("administrators", "/administrators"),
    ("tokens", "/tokens"),
    ("lockouts", "/lockouts"),
    ("database", "/database"),
    ("backups", "/backups"),
    ("backups-restore", "/backups/restore"),
    ("backups-restore-plan", "/backups/restore?address=juliet@localhost"),
    ("jobs", "/jobs"),
    ("self-test", "/self-test"),
    ("logs", "/logs"),
    ("logs-older", "/logs?before=1:5"),
    ("audit", "/audit"),
];

/// The most frequently visited pages.
const MAIN_PAGES: [&str; 10] = [
    "overview",
    "accounts",
    "account",
    "sessions",
    "rooms",
    "abuse",
    "clustering",
    "logs",
    "backups",
    "settings-login",
];

/// Routes that are skipped: redirects, downloads, and the 2FA page, which `wizard` covers.
const SKIPPED_ROUTES: &[&str] = &[
    "/chat",
    "/accounts/{address}/picture",
    "/audit/export",
    "/statistics/export",
    "/logs/download",
    "/me/second-factor",
];

/// A server with an owner and a connected user.
struct TestServer {
    process: Server,
    console: String,
    juliet: Client,
}

impl TestServer {
    async fn start() -> Result<Self> {
        let server = Server::start()?;
        let home = server.home();
        home.add_account("romeo", PASSWORD)?;
        home.add_account("juliet", PASSWORD)?;
        home.hearth(&["admin", "grant", &format!("romeo@{DOMAIN}"), "--role", "owner"], "")?;
        let room = format!("garden@conference.{DOMAIN}");
        let owner = format!("juliet@{DOMAIN}");
        home.hearth(
            &["room", "create", &room, "--owner", &owner, "--title", "The garden"],
            "",
        )?;
        home.hearth(&["self-test"], "")?;
        home.hearth(&["group", "add", "staff"], "")?;
        home.hearth(&["group", "member", "add", "staff", "juliet"], "")?;
        home.hearth(&["backup", "now"], "")?;
        let mut juliet = online(&server, "juliet", "balcony").await?;
        let note = "<publish node='notes'><item id='1'><note xmlns='urn:example:notes'/></item></publish>";
        pubsub_request(&mut juliet, None, note).await;
        pubsub_request(&mut juliet, Some(&format!("pubsub.{DOMAIN}")), "<create node='news'/>").await;
        Ok(Self {
            console: https(
                server
                    .addresses()
                    .admin_tls
                    .context("admin console has no TLS listener")?,
            ),
            juliet,
            process: server,
        })
    }
}

#[test]
fn page_list_is_complete() {
    for route in console::table().iter().filter(|route| route.method == "GET") {
        let is_checked = PAGES.iter().any(|(_, page)| matches_route(page, route.path));
        let is_skipped = route.path.ends_with("/events") || SKIPPED_ROUTES.contains(&route.path);
        assert!(is_checked || is_skipped, "add {} to this list", route.path);
    }
}

/// Returns whether a page's URL matches `route`, which may contain `{parameter}` segments.
fn matches_route(page: &str, route: &str) -> bool {
    let parts: Vec<_> = page.split('?').next().unwrap_or_default().split('/').collect();
    let expected: Vec<_> = route.split('/').collect();
    let is_same = |(part, expected): (&&str, &&str)| part == expected || expected.starts_with('{');
    parts.len() == expected.len() && parts.iter().zip(&expected).all(is_same)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn english_pages_fit_every_screen() -> Result<()> {
    let server = TestServer::start().await?;
    let browser = Chromium::start_trusting(&server.process).await?;
    browser.log_in(&server.console, "romeo").await?;
    check_pages(&browser, &server.console, SCREENS, "en").await?;
    browser.close().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn main_pages_are_accessible_and_update_live() -> Result<()> {
    let mut server = TestServer::start().await?;
    let console = &server.console;
    let browser = Chromium::start_trusting(&server.process).await?;
    browser.open(&format!("{console}/login")).await?;
    browser.check_layout(SCREENS, "login.en").await?;
    browser.log_in(console, "romeo").await?;
    for (name, path) in PAGES.iter().filter(|(name, _)| MAIN_PAGES.contains(name)) {
        browser.open(&format!("{console}{path}")).await?;
        browser.check_layout(&[PHONE, DESKTOP], &format!("{name}.main")).await?;
    }
    check_local_time(&browser, console).await?;
    check_inspector(&browser, console, &mut server.juliet).await?;
    browser.open(&format!("{console}/cluster")).await?;
    browser.until("SQLite supports only one node").await?;
    // Use a single script call, because a live update may replace the element at any moment.
    let script = "return document.getElementById('switch').disabled";
    let is_disabled = browser.page.execute(script, Vec::new()).await?;
    ensure!(
        is_disabled == json!(true),
        "the clustering switch must be disabled on SQLite"
    );
    browser.close().await
}

/// Rechecks all pages in German, which has longer words, on one screen of each width. Chinese text is shorter, so only
/// its main pages are checked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn translated_pages_fit_phone_and_desktop() -> Result<()> {
    let server = TestServer::start().await?;
    let console = &server.console;
    let browser = Chromium::start_trusting(&server.process).await?;
    browser.log_in(console, "romeo").await?;
    browser.click(".foot button[value=de]").await?;
    browser.until("Übersicht").await?;
    // The menu must fit on a 1280 × 800 laptop screen.
    browser.emulate(LAPTOP).await?;
    let overflow = "const side = document.querySelector('.side'); \
                  return [side.scrollHeight - side.clientHeight, side.scrollWidth - side.clientWidth]";
    let overflow = browser.page.execute(overflow, Vec::new()).await?;
    ensure!(
        overflow == json!([0, 0]),
        "the menu overflows by {overflow} pixels (height, width)"
    );
    check_pages(&browser, console, &[PHONE, DARK_DESKTOP], "de").await?;
    browser.open(&format!("{console}/logs")).await?;
    for needle in ["Weiter", "Anhalten"] {
        browser.click("[data-pause]").await?;
        browser.until(needle).await?;
    }
    browser.click(".foot button[value=zh-CN]").await?;
    browser.until("概览").await?;
    for (name, path) in PAGES.iter().filter(|(name, _)| MAIN_PAGES.contains(name)) {
        browser.open(&format!("{console}{path}")).await?;
        browser.check_layout(&[PHONE, DESKTOP], &format!("{name}.zh")).await?;
    }
    browser.close().await
}

/// Checks all pages on `screens`. `language` is used only to label failures.
async fn check_pages(browser: &Chromium, console: &str, screens: &[Screen], language: &str) -> Result<()> {
    for (name, path) in PAGES {
        browser.open(&format!("{console}{path}")).await?;
        browser.check_layout(screens, &format!("{name}.{language}")).await?;
        browser
            .check_keyboard()
            .await
            .with_context(|| format!("{name}.{language}"))?;
    }
    Ok(())
}

/// Checks that times are shown in the browser's time zone once the first page load has reported it to the server.
async fn check_local_time(browser: &Chromium, console: &str) -> Result<()> {
    let zone = json!({ "timezoneId": "Asia/Shanghai" });
    browser.devtools("Emulation.setTimezoneOverride", &zone).await?;
    browser.open(console).await?;
    browser.open(&format!("{console}/administrators")).await?;
    browser.until("Time zone: Asia/Shanghai").await?;
    let hours = "const time = document.querySelector('main time'); \
                 return (Date.parse(`${time.title}Z`) - Date.parse(time.dateTime)) / 3600000";
    let hours = browser.page.execute(hours, Vec::new()).await?;
    ensure!(hours == json!(8), "the time is {hours} hours ahead of UTC");
    Ok(())
}

/// Logs in and sends presence with a status message.
async fn online(server: &Server, name: &str, resource: &str) -> Result<Client> {
    let jid: protocol::Jid = format!("{name}@{DOMAIN}").parse()?;
    let connect = Connect::DirectTls(server.addresses().c2s_tls);
    let unbound = connect
        .log_in(&jid, PASSWORD)
        .await
        .map_err(|it| anyhow::anyhow!("{it:?}"))?;
    let mut client = unbound.bind(resource).await.map_err(|it| anyhow::anyhow!("{it:?}"))?;
    client
        .send("<presence><show>dnd</show><status>on the balcony, and not to be disturbed</status></presence>")
        .await;
    client.presence().await;
    Ok(client)
}

/// Starts the session inspector, checks that stanzas appear without a reload, and stops it again.
async fn check_inspector(browser: &Chromium, console: &str, juliet: &mut Client) -> Result<()> {
    let page = format!("{console}/sessions/one?jid=juliet%40localhost%2Fbalcony");
    browser.open(&page).await?;
    browser.until("on the balcony").await?;
    browser
        .click_live(Locator::Css("[data-live=inspection] button"))
        .await?;
    browser.until("Message bodies are hidden").await?;
    let jid = juliet.jid.clone();
    juliet
        .send(format!(
            "<message to='{jid}' type='chat' id='night'><body>Good night!</body>\
             <active xmlns='http://jabber.org/protocol/chatstates'/></message>"
        ))
        .await;
    juliet.message().await;
    browser.until("[11 characters]").await?;
    browser.until("to the client").await?;
    browser.check_layout(SCREENS, "inspector.en").await?;
    browser
        .click_live(Locator::Css("[data-live=inspection] button"))
        .await?;
    browser.until("The inspector shows every stanza").await?;
    Ok(())
}
