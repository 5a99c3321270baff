//! Tests for the web client: its static files and links, and Converse.js in a real browser. `wizard` covers the path
//! from first start to first chat.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};
use fantoccini::{Locator, key::Key};
use protocol::{Element, Jid, ns};
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::client::{Client, Connect};
use tests::support::{process::DOMAIN, tools};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{
        TcpListener, TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::watch,
    task::block_in_place,
};

use crate::{
    bosh::BoshSession,
    browser::{Browser, form_encode},
    chat_client::{Chatter, ROOM_FIELD, become_contacts, exchange_images, meet_in_room},
    chromium::{Chromium, https},
    fixture::{Fixture, OTHER, PASSWORD, eventually, home},
    invite_page::signup_form,
};

/// Environment variable for the web client's directory.
const DIRECTORY: &str = "HEARTH_HTTP__WEB_CLIENT_DIRECTORY";
/// The `Accept` header that browsers send when navigating.
const HTML: (&str, &str) = ("Accept", "text/html,application/xhtml+xml;q=0.9,*/*;q=0.8");

/// Writes a stub of the Converse.js package.
fn write_package(directory: &Path) -> Result<()> {
    fs::write(
        directory.join("package.json"),
        json!({ "version": "99.1.0" }).to_string(),
    )?;
    fs::create_dir_all(directory.join("dist/webfonts"))?;
    fs::write(directory.join("dist/converse.min.js"), "the client")?;
    fs::write(directory.join("dist/demo.html"), "<script>alert(1)</script>")?;
    Ok(())
}

fn server_with(directory: &TempDir) -> Result<Fixture> {
    Fixture::start_with(DIRECTORY, &directory.path().display().to_string())
}

#[test]
fn web_client_is_served_once_its_files_are_installed() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let fixture = server_with(&directory)?;
    let invitation = fixture.link(&["invite", "--contact", &format!("alice@{DOMAIN}"), "--uses", "2"])?;
    let mut guest = fixture.guest()?;
    guest.get("/chat").says(404, "cargo xtask web-client");
    let start = guest.send("GET", "/", &[HTML], "");
    start.says(200, "This is a chat server").says(200, "Gajim");
    assert!(!start.header("content-security-policy").is_empty(), "{start:?}");
    let done = guest.post_raw(&invitation, &signup_form("juliet", PASSWORD));
    let done = done.says(200, "Your account is ready");
    assert!(!done.body.contains("/chat"), "{}", done.body);
    let mut owner = fixture.logged_in("owner");
    owner.get("/welcome").says(200, "cargo xtask web-client");

    write_package(directory.path())?;
    guest.send("GET", "/", &[HTML], "").redirects_to("/chat");
    let page = guest.get("/chat?user=juliet%40localhost");
    page.says(200, "data-domain=\"localhost\"")
        .says(200, "src=\"/chat/99.1.0/converse.min.js\"");
    let port = guest.address.port();
    let policy = page.header("content-security-policy");
    for part in [
        "default-src 'none'; script-src 'self' 'wasm-unsafe-eval';".to_owned(),
        format!("connect-src 'self' http://localhost:{port} https://localhost"),
        format!(" ws://127.0.0.1:{port} "),
    ] {
        assert!(policy.contains(&part), "{policy}");
    }
    guest
        .post_raw(&invitation, &signup_form("nurse", PASSWORD))
        .says(200, "href=\"/chat?user=nurse%40localhost&#38;with=alice%40localhost\"");
    owner.get("/welcome").says(200, "href=\"/chat\"");

    let script = guest.get("/chat/99.1.0/converse.min.js");
    script.says(200, "the client");
    assert_eq!(script.header("content-type"), "text/javascript; charset=utf-8");
    assert!(script.header("cache-control").contains("immutable"), "{script:?}");
    for path in [
        "/chat/99.1.0/../package.json",
        "/chat/99.1.0/%2e%2e/package.json",
        "/chat/99.1.0/webfonts",
        "/chat/99.1.0/none.js",
        "/chat/99.1.0/demo.html",
        "/chat/99.0.0/converse.min.js",
    ] {
        assert_eq!(guest.get(path).status, 404, "{path}");
    }
    Ok(())
}

#[test]
fn static_files_are_compressed_on_request_but_pages_never_are() -> Result<()> {
    const GZIP: (&str, &str) = ("Accept-Encoding", "br, gzip");
    const CLIENT: &str = "/chat/99.1.0/converse.min.js";
    let directory = tempfile::tempdir()?;
    write_package(directory.path())?;
    let file = directory.path().join("dist/converse.min.js");
    fs::write(&file, "old client;".repeat(1000))?;
    let fixture = server_with(&directory)?;
    let mut guest = fixture.guest()?;
    let page = guest.send("GET", "/chat", &[GZIP], "");
    assert_eq!((page.status, page.header("content-encoding")), (200, ""));
    let embedded = page.body.split('"').find(|text| text.ends_with("/chat.js"));

    for path in [CLIENT, embedded.context("the page does not load chat.js")?] {
        let plain = guest.send("GET", path, &[("Accept-Encoding", "gzip;q=0")], "");
        let compressed = guest.send("GET", path, &[GZIP], "");
        assert_eq!(plain.header("content-encoding"), "");
        assert_eq!(compressed.header("content-encoding"), "gzip");
        assert!(compressed.header("content-length").parse::<usize>()? < plain.body.len() / 2);

        let cached = format!("\"other\", W/{}", compressed.header("etag"));
        let unchanged = guest.send("GET", path, &[GZIP, ("If-None-Match", &cached)], "");
        assert_eq!((unchanged.status, unchanged.body.as_str()), (304, ""));
        let other_coding = guest.send("GET", path, &[("If-None-Match", &cached)], "");
        other_coding.says(200, &plain.body);
        for response in [plain, compressed, unchanged] {
            assert_eq!(response.header("vary"), "Accept-Encoding");
            assert_eq!(response.header("content-type"), "text/javascript; charset=utf-8");
            assert!(response.header("cache-control").contains("immutable"));
        }
    }

    let before = guest.send("GET", CLIENT, &[GZIP], "");
    let replacement = directory.path().join("replacement");
    fs::write(&replacement, "new client;".repeat(1000))?;
    fs::rename(replacement, file)?;
    let after = guest.send("GET", CLIENT, &[GZIP, ("If-None-Match", before.header("etag"))], "");
    assert_eq!(after.status, 200);
    assert_ne!(after.body, before.body);
    Ok(())
}

#[test]
fn invitation_tells_phone_users_to_install_an_app() -> Result<()> {
    const IPHONE: (&str, &str) = ("User-Agent", "Mozilla/5.0 (iPhone; CPU iPhone OS 18_6 like Mac OS X)");
    let directory = tempfile::tempdir()?;
    write_package(directory.path())?;
    let fixture = server_with(&directory)?;
    let invitation = fixture.link(&["invite", "--contact", &format!("alice@{DOMAIN}")])?;
    let mut guest = fixture.guest()?;
    for (language, on_phone, elsewhere) in [
        ("en", "Without an app, your phone", "On a phone, you need a chat app"),
        ("de", "Ohne App", "Auf dem Telefon brauchen Sie eine Chat-App"),
        ("zh-CN", "不安装应用", "需要安装聊天应用"),
    ] {
        let language = ("Accept-Language", language);
        guest
            .send("GET", &invitation, &[language, IPHONE], "")
            .says(200, on_phone)
            .says(200, "id=\"create-and-chat\" class=\"quiet\"");
        guest.send("GET", &invitation, &[language], "").says(200, elsewhere);
    }

    let form = ("Content-Type", "application/x-www-form-urlencoded");
    let fields = form_encode(&signup_form("juliet", PASSWORD));
    let done = guest.send("POST", &invitation, &[form, IPHONE], &fields);
    done.says(200, "Without a chat app, your phone will not notify you");
    Ok(())
}

/// Returns the password that the web client uses to log this browser in automatically, if any.
fn chat_password(browser: &mut Browser) -> Option<String> {
    let page = browser.get("/chat");
    let (_, rest) = page.body.split_once("data-password=\"")?;
    rest.split('"').next().map(str::to_owned)
}

#[test]
fn console_ticket_is_single_use_and_requires_recent_authentication() -> Result<()> {
    let directory = tempfile::tempdir()?;
    write_package(directory.path())?;
    let fixture = server_with(&directory)?;
    let ticket_of = |console: &mut Browser| {
        let response = console.get("/chat");
        let (page, ticket) = response.header("location").split_once("#ticket=").unwrap();
        assert!(page.ends_with("/chat?user=reader%40localhost"), "{page}");
        ticket.to_owned()
    };
    let mut console = fixture.logged_in("reader");
    let ticket = ticket_of(&mut console);
    let mut browser = fixture.guest()?;
    let mut thief = fixture.guest()?;
    let as_cookie = format!("hearth-user={ticket}");
    let page = thief.send("GET", "/chat", &[("Cookie", &as_cookie)], "");
    assert!(
        !page.body.contains("data-password"),
        "a ticket must not work as a login cookie"
    );
    browser.post_raw("/account/ticket", &[("ticket", &ticket)]);
    thief.post_raw("/account/ticket", &[("ticket", &ticket)]);
    assert_eq!(chat_password(&mut thief), None);
    let password = chat_password(&mut browser).context("the first browser is not logged in")?;
    browser.post_raw("/account/ticket", &[("ticket", &ticket_of(&mut console))]);
    assert_eq!(
        chat_password(&mut browser).as_ref(),
        Some(&password),
        "a second ticket must not create another device"
    );

    let reader = format!("reader@{DOMAIN}");
    assert_eq!(
        fixture.anonymous().log_in(&reader, &password).status,
        401,
        "the chat password must not work for the admin console"
    );
    browser
        .post("/account", "/account/logout", &[])
        .redirects_to("/account");
    assert_eq!(chat_password(&mut browser), None);

    browser.post_raw("/account/ticket", &[("ticket", &ticket_of(&mut console))]);
    assert!(chat_password(&mut browser).is_some());
    console.post("/me", "/me/logout-everywhere", &[]);
    assert_eq!(
        chat_password(&mut browser),
        None,
        "logging out everywhere must also end the chat login"
    );

    let mut console = fixture.logged_in("reader");
    fixture.hearth(&["property", "set", "console.reauth_interval_secs", "0"])?;
    eventually(|| ticket_of(&mut console).is_empty())
}

#[test]
fn user_facing_pages_use_host_branding() -> Result<()> {
    let directory = tempfile::tempdir()?;
    write_package(directory.path())?;
    let logo = directory.path().join("our logo.svg");
    fs::write(&logo, "<svg>a rose</svg>")?;
    let home = home()?
        .with(DIRECTORY, &directory.path().display().to_string())
        .with(
            "HEARTH_PROPERTIES__BRANDING__NAME",
            &format!("Verona <Chat>\n{OTHER}=Mantua"),
        )
        .with("HEARTH_PROPERTIES__BRANDING__COLOR", "#0b57d0")
        .with("HEARTH_PROPERTIES__BRANDING__LOGO", &logo.display().to_string());
    let fixture = Fixture::from_home(home, None)?;
    let invitation = fixture.link(&["invite", "--contact", &format!("alice@{DOMAIN}")])?;
    let mut guest = fixture.guest()?;
    for path in ["/chat", "/account", "/account/forgot", &invitation] {
        guest
            .get(path)
            .says(200, "Verona &#60;Chat&#62;</title>")
            .says(200, "href=\"/brand/accent/0b57d0\"")
            .says(200, "src=\"/brand/logo/localhost\"");
    }
    guest
        .get(&format!("/chat?user=carol@{OTHER}"))
        .says(200, "<title>Mantua");
    guest.get("/brand/accent/0b57d0").says(200, "--accent:#0b57d0");
    guest.get("/brand/logo/localhost").says(200, "a rose");
    Ok(())
}

#[test]
fn web_client_can_be_disabled() -> Result<()> {
    let directory = tempfile::tempdir()?;
    write_package(directory.path())?;
    let home = home()?
        .with(DIRECTORY, &directory.path().display().to_string())
        .with("HEARTH_PROPERTIES__HTTP__WEB_CLIENT", "false");
    let fixture = Fixture::from_home(home, None)?;
    let mut guest = fixture.guest()?;
    for path in ["/chat", "/chat/99.1.0/converse.min.js"] {
        assert_eq!(guest.get(path).status, 404, "{path}");
    }
    guest.send("GET", "/", &[HTML], "").says(200, "This is a chat server");
    let welcome = fixture.logged_in("owner").get("/welcome");
    let welcome = welcome.says(200, "Invite someone");
    assert!(
        !welcome.body.contains("/chat") && !welcome.body.contains("xtask"),
        "{}",
        welcome.body
    );
    Ok(())
}

#[test]
fn not_found_is_html_for_browsers_and_plain_text_otherwise() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut guest = fixture.guest()?;
    guest
        .send("GET", "/none", &[HTML, ("Accept-Language", "de")], "")
        .says(404, "<a href=\"/\">Zur Startseite</a>");
    let response = guest.get("/none");
    response.says(404, "XMPP clients connect to /ws");
    assert!(!response.body.contains('<'), "{}", response.body);
    Ok(())
}

/// Checks that the web client is installed where the server finds it by default.
pub(crate) fn require_client() -> Result<()> {
    testenv::Prerequisite::WebClient.require()?;
    tools::installed("../share/hearth/web-client/package.json").map(drop)
}

/// A TCP forwarder that exposes the server on another port, like an SSH tunnel, and whose connections a test can cut.
struct Tunnel {
    address: SocketAddr,
    cut: watch::Sender<()>,
    /// Changes whenever data passes in either direction.
    traffic: watch::Receiver<()>,
}

impl Tunnel {
    async fn to(server: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let cut = watch::Sender::new(());
        let cuts = cut.clone();
        let (on_traffic, traffic) = watch::channel(());
        tokio::spawn(async move {
            while let Ok((browser, _)) = listener.accept().await {
                tokio::spawn(relay(browser, server, cuts.subscribe(), on_traffic.clone()));
            }
        });
        Ok(Self { address, cut, traffic })
    }

    /// Waits until the page has stopped talking to the server.
    async fn wait_until_idle(&self, browser: &Chromium) -> Result<()> {
        let mut traffic = self.traffic.clone();
        loop {
            traffic.mark_unchanged();
            // On a busy machine, a page may be silent only because it has not run. Reading its text makes it catch up.
            for _ in 0..4 {
                tokio::time::sleep(Duration::from_millis(250)).await;
                browser.text().await?;
            }
            if !traffic.has_changed()? {
                return Ok(());
            }
        }
    }

    /// Closes all current connections while still accepting new ones. They forward nothing that is sent afterward.
    fn cut(&self) {
        self.cut.send_replace(());
    }
}

async fn relay(mut browser: TcpStream, server: SocketAddr, mut cut: watch::Receiver<()>, traffic: watch::Sender<()>) {
    let Ok(mut server) = TcpStream::connect(server).await else {
        return;
    };
    let (from_browser, to_browser) = browser.split();
    let (from_server, to_server) = server.split();
    let upstream = forward(from_browser, to_server, &traffic);
    let downstream = forward(from_server, to_browser, &traffic);
    tokio::select! {
        biased;
        _ = cut.changed() => {}
        _ = async { tokio::try_join!(upstream, downstream) } => {}
    }
}

async fn forward(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, traffic: &watch::Sender<()>) -> std::io::Result<()> {
    let mut buffer = vec![0; 8192];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return to.shutdown().await;
        }
        traffic.send_replace(());
        to.write_all(&buffer[..length]).await?;
    }
}

impl Fixture {
    /// Returns the full JID and bind time of a user's only session.
    fn session_of(&self, name: &str) -> Result<(Value, Value)> {
        let sessions: Value = serde_json::from_str(&self.hearth(&["session", "list", "--json"])?)?;
        let belongs_to_user = |row: &&Value| {
            let jid = row["jid"].as_str().unwrap_or_default();
            jid.starts_with(&format!("{name}@"))
        };
        let mut found = sessions
            .as_array()
            .context("session list is not an array")?
            .iter()
            .filter(belongs_to_user);
        let session = found.next().with_context(|| format!("{name} has no session"))?;
        ensure!(found.next().is_none(), "{name} has several sessions: {sessions}");
        Ok((session["jid"].clone(), session["bound_at"].clone()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_resumes_session_after_disconnect_and_reload() -> Result<()> {
    require_client()?;
    let alice = format!("alice@{DOMAIN}");
    let juliet = format!("juliet@{DOMAIN}");
    let fixture = block_in_place(|| {
        let fixture = Fixture::start()?;
        let invitation = fixture.link(&["invite", "--contact", &alice])?;
        let done = fixture.guest()?.post_raw(&invitation, &signup_form("juliet", PASSWORD));
        done.says(200, "Your account is ready");
        anyhow::Ok(fixture)
    })?;
    let addresses = fixture.server.addresses();
    let mut other = xmpp_client(&fixture, "alice").await?;
    let message = |text: &str| format!("<message type='chat' to='{juliet}'><body>{text}</body></message>");

    let tunnel = Tunnel::to(addresses.http.context("no HTTP listener")?).await?;
    let browser = Chromium::start().await?;
    let page = format!("http://{}/chat?user={juliet}&with={alice}", tunnel.address);
    browser.open(&page).await?;
    browser.log_in_to_chat(&juliet).await?;
    browser.send_message(&alice, "Good evening").await?;
    other.message().await;
    other.send(message("Before the cut")).await;
    browser.until("Before the cut").await?;

    let before = block_in_place(|| fixture.session_of("juliet"))?;
    let check_resumed = |event: &str| {
        let after = block_in_place(|| fixture.session_of("juliet"))?;
        ensure!(
            before == after,
            "the {event} replaced the session: {before:?}, then {after:?}\n{}\n{}",
            browser.console_output()?,
            fixture.server.home().log()
        );
        Ok(())
    };
    // COMPAT(Converse.js, 14): a request that it makes while reconnecting is sent in the middle of SASL. The server has
    // to reject that, and the client then starts a new session.
    tunnel.wait_until_idle(&browser).await?;
    tunnel.cut();
    other.send(message("During the cut")).await;
    browser.until("During the cut").await?;
    check_resumed("disconnect")?;

    tunnel.wait_until_idle(&browser).await?;
    browser.page.refresh().await?;
    other.send(message("After the reload")).await;
    browser.until("After the reload").await?;
    browser.send_message(&alice, "Good night").await?;
    let is_last = |message: &Element| {
        let body = message.find("body", ns::CLIENT);
        body.is_some_and(|body| body.own_text() == "Good night")
    };
    other.receive(is_last).await;
    check_resumed("reload")?;
    browser.close().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_at_different_origins_share_room_and_images() -> Result<()> {
    require_client()?;
    let fixture = block_in_place(Fixture::start)?;
    let addresses = fixture.server.addresses();
    let tunnel = Tunnel::to(addresses.http.context("no HTTP listener")?).await?;
    let with_tls = https(addresses.http_tls.context("no HTTPS listener")?);
    let alice = format!("alice@{DOMAIN}");
    let bob = format!("bob@{DOMAIN}");

    // Alice's browser does not trust the certificate, so it cannot open Bob's links directly.
    let alice_browser = Chromium::start().await?;
    let rejected = alice_browser.open(&with_tls).await.and(alice_browser.text().await);
    let rejected = rejected.unwrap_or_else(|error| error.to_string());
    ensure!(rejected.contains("ERR_CERT_AUTHORITY_INVALID"), "{rejected}");
    let page = format!("http://{}/chat?user={alice}", tunnel.address);
    alice_browser.open(&page).await?;
    alice_browser.log_in_to_chat(&alice).await?;
    let bob_browser = Chromium::start_trusting(&fixture.server).await?;
    bob_browser.open(&format!("{with_tls}/chat?user={bob}")).await?;
    bob_browser.log_in_to_chat(&bob).await?;

    let users: [Chatter<'_>; 2] = [(&alice_browser, &alice), (&bob_browser, &bob)];
    become_contacts(users).await?;
    exchange_images(users).await?;
    meet_in_room(users).await?;
    for browser in [alice_browser, bob_browser] {
        browser.check_csp().await?;
        browser.close().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_rooms_are_persistent_and_as_private_as_their_creator_chooses() -> Result<()> {
    require_client()?;
    let fixture = block_in_place(Fixture::start)?;
    let alice = format!("alice@{DOMAIN}");
    let bob = format!("bob@{DOMAIN}");
    let room = |name: &str| format!("{name}@conference.{DOMAIN}");
    let page = format!("http://{}/chat?user={alice}", fixture.guest()?.address);
    let browser = Chromium::start().await?;
    browser.open(&page).await?;
    browser.log_in_to_chat(&alice).await?;

    browser.type_room_name("Board").await?;
    browser.join_room().await?;
    browser.choose_room_access("private").await?;
    browser.invite_to_room(&bob).await?;

    browser.type_room_name(&room("lobby")).await?;
    browser.join_room().await?;
    browser.choose_room_access("public").await?;

    browser
        .open(&format!("{page}#converse/room?jid={}", room("dismissed")))
        .await?;
    browser.until_selector(".room-access").await?;
    browser.page.active_element().await?.send_keys(&Key::Escape).await?;
    browser.until_room_access_saved().await?;

    browser
        .open(&format!("{page}#converse/room?jid={}", room("unanswered")))
        .await?;
    browser.until_selector(".room-access").await?;
    browser.check_csp().await?;
    browser.close().await?;

    block_in_place(|| {
        for (name, public, members_only) in [
            ("board", "0", "1"),
            ("lobby", "1", "0"),
            ("dismissed", "0", "1"),
            ("unanswered", "0", "0"),
        ] {
            let settings = fixture.hearth(&["room", "settings", &room(name)])?;
            let settings = settings.split_whitespace().collect::<Vec<_>>().join(" ");
            for (field, value) in [
                ("persistentroom", "1"),
                ("enablearchiving", "1"),
                ("publicroom", public),
                ("membersonly", members_only),
            ] {
                ensure!(
                    settings.contains(&format!("{field} {value}")),
                    "{field} of {name}: {settings}"
                );
            }
        }
        let members = fixture.hearth(&["room", "affiliation", "list", &room("board")])?;
        ensure!(members.contains(&bob), "{members}");
        Ok(())
    })
}

/// Starts a server whose users have full names, and logs Juliet in to the web client.
async fn juliet_among_named_users() -> Result<(Fixture, Chromium)> {
    require_client()?;
    let fixture = block_in_place(|| {
        let fixture = Fixture::start()?;
        for (user, host, name) in [
            ("juliet", DOMAIN, "Juliet Capulet"),
            ("u1", DOMAIN, "Romeo Montague"),
            ("u2", DOMAIN, "Benvolio Montague"),
            ("u3", DOMAIN, "Lady Montague"),
            ("u4", DOMAIN, "王小明"),
            ("u5", OTHER, "Lord Montague"),
        ] {
            let jid = format!("{user}@{host}");
            let add = ["account", "add", &jid, "--full-name", name, "--password-stdin"];
            fixture.server.home().hearth(&add, PASSWORD)?;
        }
        anyhow::Ok(fixture)
    })?;
    let browser = browser_of_juliet(&fixture).await?;
    Ok((fixture, browser))
}

async fn browser_of_juliet(fixture: &Fixture) -> Result<Chromium> {
    let juliet = format!("juliet@{DOMAIN}");
    let browser = Chromium::start().await?;
    let page = format!("http://{}/chat?user={juliet}", fixture.guest()?.address);
    browser.open(&page).await?;
    browser.log_in_to_chat(&juliet).await?;
    Ok(browser)
}

async fn xmpp_client(fixture: &Fixture, user: &str) -> Result<Client> {
    let account = format!("{user}@{DOMAIN}").parse::<Jid>()?;
    let connect = Connect::DirectTls(fixture.server.addresses().c2s_tls);
    let stream = connect.log_in(&account, PASSWORD).await;
    let stream = stream.map_err(|rejection| anyhow!("{rejection:?}"))?;
    let mut client = stream.bind("x").await.map_err(|rejection| anyhow!("{rejection:?}"))?;
    client.send_initial_presence().await;
    Ok(client)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn colleagues_are_found_and_shown_by_name_unless_hidden() -> Result<()> {
    let (fixture, browser) = juliet_among_named_users().await?;
    let mut lady = xmpp_client(&fixture, "u3").await?;
    let block = format!("<block xmlns='urn:xmpp:blocking'><item jid='juliet@{DOMAIN}'/></block>");
    lady.send_iq("set", None, &block).await;
    let mut romeo = xmpp_client(&fixture, "u1").await?;
    let vcard = "<vCard xmlns='vcard-temp'><FN>Romeo Montague</FN><NICKNAME>rm</NICKNAME></vCard>";
    romeo.send_iq("set", None, vcard).await;

    browser.click(".start [data-action=write]").await?;
    let dialog = "converse-new-chat-modal";
    let mut found = browser.find_people(dialog, "montag").await?;
    found.sort();
    assert_eq!(
        found,
        ["Benvolio Montague (u2@localhost)", "Romeo Montague (u1@localhost)"]
    );
    browser.screenshot_if_requested("chat.find").await?;
    browser.pick_person(dialog, "Romeo Mon").await?;
    browser.send_message("u1@localhost", "Wherefore").await?;
    romeo.receive(|it| it.to_xml().contains("Wherefore")).await;
    browser
        .until_selector("converse-chat-heading converse-avatar[name='Romeo Montague']")
        .await?;

    browser.click(".dropdown--contacts .dropdown-toggle").await?;
    browser.click(".add-contact").await?;
    browser.pick_person("converse-add-contact-modal", "王").await?;
    browser
        .until_selector("#converse-roster [data-jid='u4@localhost'] converse-avatar[name='王小明']")
        .await?;

    let sizes = "return performance.getEntriesByType('resource')
        .filter(({ decodedBodySize }) => decodedBodySize > 100000)
        .map(({ encodedBodySize, decodedBodySize }) => encodedBodySize < decodedBodySize / 2)";
    let is_compressed = browser.page.execute(sizes, Vec::new()).await?;
    let is_compressed = is_compressed.as_array().context("no resource list")?;
    ensure!(is_compressed.len() >= 2 && !is_compressed.contains(&json!(false)));
    browser.check_csp().await?;
    browser.close().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_name_is_the_nickname_only_in_local_rooms() -> Result<()> {
    let (fixture, browser) = juliet_among_named_users().await?;
    let room = |name: &str| format!("{name}@conference.{DOMAIN}");
    let mut romeo = xmpp_client(&fixture, "u1").await?;
    for (name, nickname) in [("ball", "Romeo"), ("masque", "Juliet Capulet"), ("staff", "Romeo")] {
        block_in_place(|| fixture.hearth(&["room", "create", &room(name), "--owner", "juliet@localhost"]))?;
        let join = format!("<x xmlns='{}'/>", ns::MUC);
        romeo
            .send(format!("<presence to='{}/{nickname}'>{join}</presence>", room(name)))
            .await;
        romeo.receive_all().await;
    }

    browser.type_room_name("").await?;
    browser.until_nickname_suggested("Juliet Capulet").await?;
    browser.type_into(ROOM_FIELD, "ball@muc.example").await?;
    browser.until_nickname_suggested("juliet").await?;
    browser.type_into(ROOM_FIELD, &room("ball")).await?;
    browser.join_room().await?;
    browser.send_message(&room("ball"), "Good evening").await?;
    let message = romeo.receive(|it| it.to_xml().contains("Good evening")).await;
    assert_eq!(message.get("from"), Some(&*format!("{}/Juliet Capulet", room("ball"))));

    let mut benvolio = xmpp_client(&fixture, "u2").await?;
    browser.open_invite_dialog().await?;
    browser.pick_person("converse-muc-invite-modal", "benv").await?;
    benvolio.receive(|it| it.to_xml().contains(&room("ball"))).await;
    browser.screenshot_if_requested("chat.room").await?;

    // A link bypasses the dialog, and another occupant already has her name.
    let open = format!("location.hash = 'converse/room?jid={}'", room("masque"));
    browser.page.execute(&open, Vec::new()).await?;
    let occupant = format!("{}/Juliet Capulet (juliet)", room("masque"));
    romeo.receive(|it| it.get("from") == Some(&occupant)).await;
    browser.close().await?;

    // So does a bookmark that names no nickname, which the client follows at login.
    let bookmark = format!(
        "<pubsub xmlns='{}'><publish node='urn:xmpp:bookmarks:1'><item id='{}'>\
         <conference xmlns='urn:xmpp:bookmarks:1' autojoin='true'/></item></publish></pubsub>",
        ns::PUBSUB,
        room("staff")
    );
    let mut other_device = xmpp_client(&fixture, "juliet").await?;
    other_device.send_iq("set", None, &bookmark).await;
    let browser = browser_of_juliet(&fixture).await?;
    let occupant = format!("{}/Juliet Capulet", room("staff"));
    romeo.receive(|it| it.get("from") == Some(&occupant)).await;
    browser.close().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_roster_needs_no_per_contact_requests_writes_or_rows() -> Result<()> {
    const CONTACTS: usize = 300;
    const COUNT: &str = "
        window.counts = { vcards: 0, writes: 0 };
        const [{ send }, { put }] = [WebSocket.prototype, IDBObjectStore.prototype];
        WebSocket.prototype.send = function (text) {
            counts.vcards += text.includes('<vCard');
            return send.call(this, text);
        };
        IDBObjectStore.prototype.put = function (value, key) {
            counts.writes += /converse[.](contacts|vcards)-/.test(key);
            return put.call(this, value, key);
        }";
    require_client()?;
    let fixture = block_in_place(|| {
        let fixture = Fixture::start()?;
        let names: Vec<_> = (0..CONTACTS).map(|number| format!("user{number:03}")).collect();
        let line = |name| json!({ "jid": format!("{name}@{DOMAIN}"), "password": PASSWORD }).to_string();
        let lines = names.iter().map(line).collect::<Vec<_>>().join("\n");
        let import = ["account", "import", "--iterations", "4096", "--allow-lookalikes"];
        fixture.server.home().hearth(&import, &lines)?;
        fixture.hearth(&["group", "add", "staff", "--host", DOMAIN])?;
        let mut add = vec!["group", "member", "add", "--host", DOMAIN, "staff", "alice"];
        add.extend(names.iter().map(String::as_str));
        fixture.hearth(&add)?;
        fixture.hearth(&["group", "share", "staff", "--host", DOMAIN, "--with", "members"])?;
        anyhow::Ok(fixture)
    })?;
    let alice = format!("alice@{DOMAIN}");
    let address = fixture.guest()?.address;
    let browser = Chromium::start().await?;
    browser.open(&format!("http://{address}/chat?user={alice}")).await?;
    browser.page.execute(COUNT, Vec::new()).await?;
    browser.log_in_to_chat(&alice).await?;
    browser.until("Search to see more contacts").await?;
    browser.until("Message someone").await?;
    let rows = browser.page.find_all(Locator::Css("converse-roster-contact")).await?;
    ensure!(rows.len() < CONTACTS / 3, "{} rows", rows.len());

    let last = format!("user{}@{DOMAIN}", CONTACTS - 1);
    browser.type_into("converse-roster .items-filter", &last).await?;
    browser.open_chat(&last).await?;
    browser.send_message(&last, "Good evening").await?;
    browser.until("Good evening").await?;
    let counts = browser.page.execute("return counts", Vec::new()).await?;
    for name in ["vcards", "writes"] {
        let count = usize::try_from(counts[name].as_u64().context("counter is not a number")?)?;
        ensure!(count < CONTACTS / 2, "{counts}");
    }
    browser.close().await
}

#[test]
fn upload_slot_uses_page_origin_unless_cross_site_or_public_url_is_set() -> Result<()> {
    const REQUEST: &str = "<iq xmlns='jabber:client' type='get' id='s' to='upload.localhost'>\
                           <request xmlns='urn:xmpp:http:upload:0' filename='cat.png' size='5'/></iq>";
    const PUBLIC: &str = "https://chat.example.org";
    let check = |fixture: &Fixture, origin: &str, expected: &str| {
        let slot = BoshSession::log_in(fixture.guest()?, origin).send(REQUEST);
        for part in ["put", "get"] {
            let url = slot.body.split_once(&format!("<{part} url="));
            let is_expected = url.is_some_and(|(_, url)| url[1..].starts_with(&format!("{expected}/upload/")));
            ensure!(is_expected, "{origin}: {}", slot.body);
        }
        Ok(())
    };
    let own_origin = |fixture: &Fixture| fixture.guest().map(|guest| format!("http://{}", guest.address));
    let fixture = Fixture::start()?;
    let own = own_origin(&fixture)?;
    check(&fixture, &own, &own)?;
    let with_tls = https(fixture.server.addresses().http_tls.context("no HTTPS listener")?);
    check(&fixture, "https://evil.example", &with_tls)?;
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__HTTP__PUBLIC_URL", PUBLIC)?;
    check(&fixture, &own_origin(&fixture)?, PUBLIC)?;
    let fixture = Fixture::start_with("HEARTH_PROPERTIES__HTTP__PUBLIC_URL", "https://例子.中国:7443")?;
    check(&fixture, &own_origin(&fixture)?, "https://xn--fsqu00a.xn--fiqs8s:7443")
}
