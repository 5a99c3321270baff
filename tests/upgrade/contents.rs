//! Populates a server with typical data and verifies it, using only the CLI and client protocols.
//!
//! Saved databases must keep passing `check` for years, so none of the data may expire. A check for a new feature can
//! only run against databases from versions that have it.

use anyhow::{Context as _, Result, anyhow, ensure};
use protocol::Element;
use testkit::client::{Client, Connect};
use testkit::test_rooms::join;
use testkit::web_client::http;
use tests::support::monitoring::until;
use tests::support::process::{DOMAIN, Server};

const PASSWORD: &str = "star-crossed-lovers";
const ROOM: &str = "garden@conference.localhost";
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
const UPLOAD: &str = "urn:xmpp:http:upload:0";
/// Includes non-ASCII characters, one of them outside the Basic Multilingual Plane.
const GREETING: &str = "Grüße, 罗密欧 🌹";

const COMMANDS: &[&str] = &[
    "property set archive.retention_days 0",
    "property set muc.archive_days 0",
    "property set audit.retention_days 36500",
    "property set files.retention_days 36500",
    "property set files.store database",
    "property set external_services.servers turn:turn.example.org",
    "property set external_services.secret a-secret-of-the-relay",
    "host add capulet.example",
    "admin grant juliet@localhost --role owner",
    "account lock tybalt@localhost --reason duels",
    "group add household --display-name Household --host localhost",
    "group member add household juliet tybalt --host localhost",
    "group share household --with members --host localhost",
    "room create garden@conference.localhost --owner juliet@localhost --title Orchard",
    "room affiliation set garden@conference.localhost outcast paris@verona.example",
    "component add gateway.localhost",
];

/// Commands paired with text that their output must contain.
const EXPECTED_OUTPUT: &[(&str, &str)] = &[
    ("host list", "capulet.example"),
    ("admin list", "juliet@localhost"),
    ("account show tybalt@localhost", "duels"),
    ("group show household --host localhost", "tybalt"),
    ("room show garden@conference.localhost", "Orchard"),
    (
        "room affiliation list garden@conference.localhost",
        "paris@verona.example",
    ),
    ("component list", "gateway.localhost"),
];

/// Populates an empty server with the test data.
pub(crate) async fn populate(server: &Server) -> Result<()> {
    for name in ["juliet", "romeo", "tybalt"] {
        server.home().add_account(name, PASSWORD)?;
    }
    for command in COMMANDS {
        run(server, command)?;
    }

    let token = run(
        server,
        "token add monitor --owner juliet@localhost --role read-only --json",
    )?;
    let token: serde_json::Value = serde_json::from_str(&token)?;
    let token = token["token"].as_str().context("no token in output")?;

    let mut juliet = log_in(server, "juliet").await?;
    let mut romeo = log_in(server, "romeo").await?;
    juliet.send("<presence type='subscribe' to='romeo@localhost'/>").await;
    juliet.receive_all().await;
    romeo.send("<presence type='subscribed' to='juliet@localhost'/>").await;
    let chat = format!("<message type='chat' to='juliet@localhost'><body>{GREETING}</body></message>");
    romeo.send(chat).await;
    romeo.receive_all().await;

    let file = upload(server, &mut juliet).await?;
    for payload in [
        "<query xmlns='jabber:iq:roster'><item jid='romeo@localhost' name='My Romeo'/></query>".to_owned(),
        "<vCard xmlns='vcard-temp'><FN>Juliet Capulet</FN></vCard>".to_owned(),
        "<block xmlns='urn:xmpp:blocking'><item jid='paris@verona.example'/></block>".to_owned(),
        format!("<query xmlns='jabber:iq:private'><notes xmlns='notes' token='{token}' file='{file}'/></query>"),
        format!(
            "<pubsub xmlns='{PUBSUB}'><publish node='keys'><item><key xmlns='k'>c0ffee</key></item></publish></pubsub>"
        ),
    ] {
        send_iq(&mut juliet, "set", None, &payload).await?;
    }
    join_room(&mut juliet).await;
    for child in ["<subject>Roses</subject>", "<body>By any other name</body>"] {
        let message = format!("<message type='groupchat' to='{ROOM}'>{child}</message>");
        juliet.send(message).await;
        juliet.receive(|stanza| stanza.to_xml().contains(child)).await;
    }
    Ok(())
}

/// Checks that a server still has everything [`populate`] created, and that it accepts new data.
pub(crate) async fn check(server: &Server) -> Result<()> {
    for (command, expected) in EXPECTED_OUTPUT {
        ensure_contains(&run(server, command)?, expected)?;
    }
    let mut juliet = log_in(server, "juliet").await?;
    for (to, query, expected) in [
        (None, "<query xmlns='jabber:iq:roster'/>", "subscription='to'"),
        (None, "<query xmlns='jabber:iq:roster'/>", "Household"),
        // Generating this password requires decrypting the stored secret.
        (Some(DOMAIN), "<services xmlns='urn:xmpp:extdisco:2'/>", "password="),
    ] {
        ensure_contains(&send_iq(&mut juliet, "get", to, query).await?.to_xml(), expected)?;
    }
    let token = check_accounts_and_room(server, juliet).await?;
    let api = server.addresses().admin.context("no admin listener")?;
    let request = format!("GET /api/v1/accounts HTTP/1.1\r\nHost: {api}\r\nAuthorization: Bearer {token}");
    ensure_contains(&http(api, &request, "").await?.body, "romeo")?;

    server.home().add_account("nurse", PASSWORD)?;
    run(server, "backup backup.tar.gz")?;
    Ok(())
}

/// Restores the accounts and the room individually from the server's only backup, then checks them.
pub(crate) async fn restore_individually(server: &Server) -> Result<()> {
    until(|| run(server, "backup status").map(drop))?;
    for jid in ["juliet@localhost", "tybalt@localhost", ROOM] {
        run(server, &format!("backup restore {jid} --yes"))?;
    }
    run(server, "account unlock juliet@localhost")?;
    ensure_contains(
        &run(server, &format!("room affiliation list {ROOM}"))?,
        "paris@verona.example",
    )?;
    check_accounts_and_room(server, log_in(server, "juliet").await?)
        .await
        .map(drop)
}

/// Checks per-account and per-room data, and returns the API token from Juliet's private storage.
async fn check_accounts_and_room(server: &Server, mut juliet: Client) -> Result<String> {
    ensure!(log_in(server, "tybalt").await.is_err(), "the account lock was lost");
    let keys = format!("<pubsub xmlns='{PUBSUB}'><items node='keys'/></pubsub>");
    for (query, expected) in [
        ("<query xmlns='jabber:iq:roster'/>", "My Romeo"),
        ("<vCard xmlns='vcard-temp'/>", "Juliet Capulet"),
        ("<blocklist xmlns='urn:xmpp:blocking'/>", "paris@verona.example"),
        (&keys, "c0ffee"),
    ] {
        ensure_contains(&send_iq(&mut juliet, "get", None, query).await?.to_xml(), expected)?;
    }
    juliet.send_initial_presence().await;
    ensure_contains(&juliet.message().await.to_xml(), GREETING).context("checking the offline message")?;
    send_iq(&mut juliet, "set", None, "<query xmlns='urn:xmpp:mam:2'/>").await?;
    ensure_contains(&received(&mut juliet).await, GREETING).context("checking the archive")?;
    let room = join_room(&mut juliet).await + &received(&mut juliet).await;
    ensure_contains(&room, "Roses").and(ensure_contains(&room, "By any other name"))?;

    let notes = "<query xmlns='jabber:iq:private'><notes xmlns='notes'/></query>";
    let notes = send_iq(&mut juliet, "get", None, notes).await?;
    let notes = notes.find("query", "jabber:iq:private");
    let note = |name| notes?.find("notes", "notes")?.get(name);
    let (file, token) = note("file").zip(note("token")).context("private notes are missing")?;
    let web = server.addresses().http.context("no HTTP listener")?;
    let download = format!("GET {file} HTTP/1.1\r\nHost: {web}");
    ensure_contains(&http(web, &download, "").await?.body, GREETING).context("checking the uploaded file")?;
    Ok(token.to_owned())
}

/// Uploads a file and returns its download path.
async fn upload(server: &Server, client: &mut Client) -> Result<String> {
    let size = GREETING.len();
    let request = format!("<request xmlns='{UPLOAD}' filename='letter.txt' size='{size}'/>");
    let response = send_iq(client, "get", Some("upload.localhost"), &request).await?;
    let path = |name| {
        let url = response.find("slot", UPLOAD)?.find(name, UPLOAD)?.get("url")?;
        url.get(url.find("/upload/")?..)
    };
    let (put, get) = path("put").zip(path("get")).context("no upload slot")?;
    let web = server.addresses().http.context("no HTTP listener")?;
    let stored = http(web, &format!("PUT {put} HTTP/1.1\r\nHost: {web}"), GREETING).await?;
    ensure!(stored.status == 201, "{}", stored.head);
    Ok(get.to_owned())
}

/// Joins the room and returns the subject message, which completes the join.
async fn join_room(client: &mut Client) -> String {
    client.send(join(&format!("{ROOM}/juliet"))).await;
    let subject = client.receive(|stanza| stanza.to_xml().contains("<subject")).await;
    subject.to_xml()
}

async fn log_in(server: &Server, name: &str) -> Result<Client> {
    let account = format!("{name}@{DOMAIN}").parse()?;
    let rejected = |error: Element| anyhow!("{name} failed to log in: {}", error.to_xml());
    let connect = Connect::DirectTls(server.addresses().c2s_tls);
    let stream = connect.log_in(&account, PASSWORD).await.map_err(rejected)?;
    stream.bind("balcony").await.map_err(rejected)
}

async fn send_iq(client: &mut Client, kind: &str, to: Option<&str>, payload: &str) -> Result<Element> {
    let response = client.send_iq(kind, to, payload).await;
    ensure!(
        response.get("type") == Some("result"),
        "{payload}: {}",
        response.to_xml()
    );
    Ok(response)
}

async fn received(client: &mut Client) -> String {
    client.receive_all().await.iter().map(Element::to_xml).collect()
}

fn run(server: &Server, command: &str) -> Result<String> {
    server.home().hearth(&command.split(' ').collect::<Vec<_>>(), "")
}

fn ensure_contains(text: &str, expected: &str) -> Result<()> {
    ensure!(text.contains(expected), "{expected:?} not found in {text}");
    Ok(())
}
