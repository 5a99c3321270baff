//! Tests for `hearth import openfire`. After an import, users must be able to log in with their old passwords and find
//! their data intact.

mod access;
mod auth_backends;
mod differences;
mod errors;
mod files;
mod office;
mod room_services;
mod user_data;

use std::{fs, path::Path};

use protocol::{Element, Jid, ns};
use serde_json::Value;
use testkit::{
    client::{Client, Connect},
    databases::{self, Kind, fresh},
};
use tests::support::{
    ports,
    process::{Home, Server},
};

const SCHEMAS: [u32; 4] = [21, 29, 34, 38];

/// Imports `source` into the host `to` and returns the report.
fn import(home: &Home, source: impl AsRef<Path>, to: &str, flags: &[&str]) -> anyhow::Result<Value> {
    let source = source.as_ref().to_str().unwrap();
    let mode = if flags.contains(&"--dry-run") {
        &[][..]
    } else {
        &["--yes"]
    };
    let arguments = [
        "import",
        "openfire",
        source,
        "--json",
        "--host",
        to,
        "--alias",
        "127.0.0.1",
    ];
    Ok(serde_json::from_str(
        &home.hearth(&[&arguments[..], mode, flags].concat(), "")?,
    )?)
}

/// Sums one column of the report's counts.
fn sum(report: &Value, column: &str) -> u64 {
    report["counts"]
        .as_object()
        .unwrap()
        .values()
        .map(|count| count[column].as_u64().unwrap())
        .sum()
}

async fn log_in(server: &Server, name: &str, host: &str, password: &str) -> Option<Client> {
    let jid: Jid = format!("{name}@{host}").parse().unwrap();
    let unbound = Connect::DirectTls(server.addresses().c2s_tls)
        .log_in_plain(&jid, password)
        .await;
    unbound.ok()?.bind("test").await.ok()
}

async fn get(client: &mut Client, to: Option<&str>, payload: &str) -> String {
    client.send_iq("get", to, payload).await.to_xml()
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part} is not in {text}");
    }
}

/// Returns the messages received so far, as XML.
async fn messages(client: &mut Client) -> Vec<String> {
    client
        .receive_all()
        .await
        .iter()
        .filter(|it| it.name == "message")
        .map(Element::to_xml)
        .collect()
}

/// Joins a room and returns everything it sends up to the subject or an error.
async fn join_room(client: &mut Client, occupant: &str, children: &str) -> String {
    client
        .send(format!(
            "<presence to='{occupant}'><x xmlns='{}'>{children}</x></presence>",
            ns::MUC
        ))
        .await;
    let room = occupant.split('/').next().unwrap();
    let mut seen = String::new();
    while !seen.contains("<subject") && !seen.contains("<error") {
        seen += &client
            .receive(|it| it.get("from").is_some_and(|from| from.starts_with(room)))
            .await
            .to_xml();
    }
    seen
}

/// Imports twice to check idempotency, then verifies the result from the users' point of view.
async fn check(server: &Server, source: impl AsRef<Path>, schema: u32, flags: &[&str]) {
    let host = &format!("s{schema}.example");
    let report = import(server.home(), &source, host, flags).unwrap();
    assert_eq!(
        sum(&report, "found"),
        sum(&report, "new") + sum(&report, "unchanged") + sum(&report, "left_out")
    );
    let expected_notes = [
        "ghost",
        "gone@",
        "far@far.example",
        "roomID 9",
        "sound.volume",
        "invisible",
        "malformed XML",
        "no account on this host owns",
    ];
    assert_contains(&report["notes"].to_string(), &expected_notes);
    assert_contains(&report["plugins"].to_string(), &["fastpath", "monitoring"]);
    let again = import(server.home(), &source, host, flags).unwrap();
    assert_eq!((sum(&again, "new"), sum(&again, "removed")), (0, 0), "{again:#}");

    for (name, password) in office::passwords(schema) {
        assert!(log_in(server, name, host, password).await.is_some(), "{name} at {host}");
    }
    for (name, password) in [("fired", "x"), ("alice", "stale"), ("eve", "x")] {
        assert!(log_in(server, name, host, password).await.is_none(), "{name} at {host}");
    }
    assert_contains(
        &server.home().hearth(&["admin", "list"], "").unwrap(),
        &[&format!("boss@{host}")],
    );
    let mut alice = log_in(server, "alice", host, "password").await.unwrap();
    let mut john = log_in(server, "john\\20doe", host, "o'n\\e").await.unwrap();
    check_contacts(&mut alice, &mut john, host).await;
    check_data(&mut alice, host).await;
    check_rooms(server, &mut alice, &mut john, host).await;
}

async fn check_contacts(alice: &mut Client, john: &mut Client, host: &str) {
    let roster = format!("<query xmlns='{}'/>", ns::ROSTER);
    let alice_roster = get(alice, None, &roster).await;
    assert_contains(
        &alice_roster,
        &[
            &format!("bob@{host}"),
            "<group>Friends</group><group>Work</group></item>",
            "The Boss",
            "<group>Helpdesk</group>",
        ],
    );
    assert!(!alice_roster.contains("asker@"), "{alice_roster}");
    let john_roster = get(john, None, &roster).await;
    assert!(
        john_roster.contains("boss@") && !john_roster.contains("keys@") && !john_roster.contains("alice@"),
        "{john_roster}"
    );
    john.send_initial_presence().await;
    alice.send_initial_presence().await;
    alice
        .receive(|it| it.name == "presence" && it.get("from") == Some(john.jid.as_str()))
        .await;
    alice
        .receive(|it| it.get("type") == Some("subscribe") && it.get("from") == Some("asker@far.example"))
        .await;
    let offline = alice.receive(|it| it.to_xml().contains("an update")).await.to_xml();
    assert_contains(&offline, &["stamp='2016-01-21T13:17:35.1", &format!("from='{host}'")]);
    assert_eq!(offline.matches("<delay").count(), 1);
    assert_contains(
        &get(alice, None, &format!("<blocklist xmlns='{}'/>", ns::BLOCKING)).await,
        &["spam.example", "pest@far.example"],
    );
}

async fn check_data(alice: &mut Client, host: &str) {
    let card = format!("<vCard xmlns='{}'/>", ns::VCARD);
    assert_contains(&get(alice, None, &card).await, &["Alice Liddell", "alice@mail.example"]);
    assert_contains(
        &get(alice, Some(&format!("bob@{host}")), &card).await,
        &["<sex>m</sex><DESC>a\nb  c</DESC>"],
    );
    let private = |inside: &str| format!("<query xmlns='{}'>{inside}</query>", ns::PRIVATE);
    let items = |node: &str| format!("<pubsub xmlns='{}'><items node='{node}'/></pubsub>", ns::PUBSUB);
    assert_contains(
        &get(alice, None, &private("<prefs xmlns='urn:example:prefs'/>")).await,
        &["grün 😀"],
    );
    for form in [private("<storage xmlns='storage:bookmarks'/>"), items(ns::BOOKMARKS)] {
        assert_contains(
            &get(alice, None, &form).await,
            &[
                &format!("team@conference.{host}"),
                "'Mine'",
                &format!("team@private.{host}"),
            ],
        );
    }
    assert_contains(
        &get(alice, None, &items("eu.siacs.conversations.axolotl.devicelist")).await,
        &["1001"],
    );
    assert_contains(
        &get(alice, Some(&format!("pubsub.{host}")), &items("news")).await,
        &["äend</entry>"],
    );
    messages(alice).await;
    alice
        .send_iq("set", None, &format!("<query xmlns='{}'/>", ns::MAM))
        .await;
    let archive = messages(alice).await;
    assert_contains(
        &archive[0],
        &[
            "<body>one</body>",
            "stamp='2016-01-21T13:17:35.01",
            &format!("to='bob@{host}'"),
        ],
    );
    assert_contains(&archive[1], &["<body>two</body>"]);
    assert_eq!(archive.len(), 2, "{archive:?}");
}

async fn check_rooms(server: &Server, alice: &mut Client, john: &mut Client, host: &str) {
    let team = format!("team@conference.{host}");
    let private = format!("team@private.{host}");
    assert_contains(
        &join_room(alice, &format!("{team}/a"), "").await,
        &["affiliation='owner'"],
    );
    let seen = join_room(john, &format!("{team}/j"), "").await;
    assert_contains(
        &seen,
        &[
            "affiliation='member'",
            &format!("{team}/Al"),
            "first",
            "second",
            "Plans &lt;2016>",
        ],
    );
    assert!(
        !seen.contains("boss@") && seen.find("first") < seen.find("second"),
        "{seen}"
    );
    let mut bob = log_in(server, "bob", host, "pä😀").await.unwrap();
    assert_contains(&join_room(&mut bob, &format!("{team}/b"), "").await, &["forbidden"]);
    assert_contains(
        &join_room(&mut bob, &format!("{private}/b"), "").await,
        &["not-authorized"],
    );
    let other = join_room(&mut bob, &format!("{private}/b"), "<password>sesame</password>").await;
    assert!(other.contains("<subject/>") && !other.contains("first"), "{other}");
}

#[tokio::test]
async fn imports_embedded_databases() {
    let server = Server::start().unwrap();
    let directory = tempfile::tempdir().unwrap();
    for schema in SCHEMAS {
        files::write_embedded(directory.path(), &office::tables(schema), schema);
        check(&server, directory.path(), schema, &[]).await;
    }
}

#[tokio::test]
async fn live_embedded_database_is_imported_only_on_request() {
    let server = Server::start().unwrap();
    let directory = tempfile::tempdir().unwrap();
    files::write_embedded(directory.path(), &office::tables(38), 38);
    files::move_to_log(directory.path());
    let rejected = import(server.home(), directory.path(), "s38.example", &[]).unwrap_err();
    assert_contains(&format!("{rejected:#}"), &["stop it and import again"]);
    check(&server, directory.path(), 38, &["--while-running"]).await;
}

/// Imports one schema version from a live database and the others from dumps, all into a database of the same kind.
async fn check_sql(kind: Kind, dump: fn(&[office::Table], u32) -> String, statements: fn(&[office::Table]) -> String) {
    let hearth_db = fresh(kind).await.unwrap();
    let openfire_db = fresh(kind).await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let server = Home::new()
        .unwrap()
        .with("HEARTH_DATABASE__URL", hearth_db.url())
        .start()
        .unwrap();
    openfire_db.execute(&statements(&office::tables(34))).await.unwrap();
    files::write_security(directory.path());
    for schema in [21, 29, 38] {
        let path = directory.path().join("openfire.sql");
        fs::write(&path, dump(&office::tables(schema), schema)).unwrap();
        check(&server, path, schema, &[]).await;
    }
    check(&server, openfire_db.url(), 34, &[]).await;
    let rejection = || {
        format!(
            "{:#}",
            import(server.home(), hearth_db.url(), "x.example", &[]).unwrap_err()
        )
    };
    assert_contains(&rejection(), &["the Openfire database is incomplete"]);
    // Hearth's own connections stand in for those of a running Openfire.
    hearth_db.execute(&statements(&office::tables(34))).await.unwrap();
    assert_contains(&rejection(), &["other connections", "stop it and import again"]);
}

#[test]
fn jdbc_url_with_several_hosts_uses_the_first_that_responds() -> anyhow::Result<()> {
    let port = ports::reserve()?;
    let database = databases::Server::start_mysql_on_port(port)?;
    database.query(
        "CREATE DATABASE openfire; USE openfire; \
         CREATE USER reader IDENTIFIED BY 'secret'; GRANT SELECT ON openfire.* TO reader; \
         CREATE TABLE ofVersion (name TEXT, version INT); INSERT INTO ofVersion VALUES ('openfire', 22); \
         CREATE TABLE ofUser (username TEXT, plainPassword TEXT); INSERT INTO ofUser VALUES ('ann', 'x')",
    )?;

    let home = Home::new()?;
    // Nothing listens on port 1.
    for mode in ["", "loadbalance:"] {
        let url = format!("jdbc:mysql:{mode}//127.0.0.1:1,127.0.0.1:{port}/openfire?user=reader&password=secret");
        let report = import(&home, url, "office.example", &["--dry-run"])?;
        assert_eq!(report["counts"]["accounts"]["found"], 1, "{report:#}");
    }
    Ok(())
}

#[tokio::test]
async fn postgres_is_imported() {
    check_sql(
        Kind::Postgres,
        |tables, _| files::postgres_dump(tables),
        files::postgres_statements,
    )
    .await;
}

#[tokio::test]
async fn mysql_is_imported() {
    check_sql(
        Kind::Mysql,
        |tables, schema| files::mysql_dump(tables, schema == 29),
        |tables| files::mysql_dump(tables, false),
    )
    .await;
}

#[tokio::test]
async fn reimport_applies_openfire_changes_and_keeps_local_ones() {
    let home = Home::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let host = "office.example";
    let path = directory.path().join("openfire.sql");
    let dump = files::postgres_dump(&office::tables(34));
    fs::write(&path, &dump).unwrap();
    // Import before the server has ever run.
    assert!(sum(&import(&home, &path, host, &["--dry-run"]).unwrap(), "new") > 0);
    assert!(!home.hearth(&["host", "list"], "").unwrap().contains(host));
    import(&home, &path, host, &[]).unwrap();
    let server = home.start().unwrap();
    let run = |line: &str| {
        server
            .home()
            .hearth(&line.split(' ').collect::<Vec<_>>(), "a new password of hers\n")
            .unwrap()
    };
    run("account password alice@office.example --password-stdin");
    run("account delete keys@office.example --yes");
    let mut john = log_in(&server, "john\\20doe", host, "o'n\\e").await.unwrap();
    join_room(&mut john, "team@conference.office.example/j", "").await;

    let changed = dump
        .replace("boss\tcorner-office\t", "boss\ttop-floor-suite\t")
        .replace("\nbob\t\\N\ta4b9", "\nbobby\t\\N\ta4b9")
        .replace("fired\tlockout", "fired\tnothing")
        .replace("\nIT\t\\N\n", "\n")
        .replace("\tnews\t", "\tarticles\t")
        .replace("5\talice\tpest@far.example\t0\t-1\t-1\t\\N\n", "")
        .replace(
            "9\talice@10.0.0.7/desk\tAl\t001453382255003",
            "1\talice@10.0.0.7/desk\tAl\t001553382255003",
        );
    fs::write(&path, changed).unwrap();
    assert_contains(
        &import(server.home(), &path, host, &[]).unwrap()["notes"].to_string(),
        &["so the account is locked in Hearth"],
    );
    for (name, password, can_log_in) in [
        ("boss", "top-floor-suite", true),
        ("fired", "x", true),
        ("bobby", "pä😀", true),
        ("bob", "pä😀", false),
        ("keys", "pass\u{a0}word ½", false),
    ] {
        assert_eq!(
            log_in(&server, name, host, password).await.is_some(),
            can_log_in,
            "{name}"
        );
    }
    let mut alice = log_in(&server, "alice", host, "a new password of hers").await.unwrap();
    assert!(
        !get(&mut alice, None, &format!("<query xmlns='{}'/>", ns::ROSTER))
            .await
            .contains("pest@")
    );
    assert!(!run("group list --host office.example").contains("IT"));
    for (node, response) in [("news", "item-not-found"), ("articles", "end</entry>")] {
        let items = format!("<pubsub xmlns='{}'><items node='{node}'/></pubsub>", ns::PUBSUB);
        assert_contains(
            &get(&mut alice, Some("pubsub.office.example"), &items).await,
            &[response],
        );
    }
    let seen = join_room(&mut alice, "team@conference.office.example/a", "").await;
    assert_contains(&seen, &["team@conference.office.example/j", "in a temporary room"]);
    assert_eq!(seen.matches("<body>first").count(), 1, "{seen}");

    // A corrupt row is not treated as deleted, and data that reappears in Openfire is restored.
    fs::write(&path, dump.replace("boss\tcorner-office\t", "boss\t")).unwrap();
    assert_eq!(sum(&import(server.home(), &path, host, &[]).unwrap(), "removed"), 0);
    for (name, password) in [("boss", "top-floor-suite"), ("bob", "pä😀")] {
        assert!(log_in(&server, name, host, password).await.is_some(), "{name}");
    }
    fs::write(&path, dump).unwrap();
    import(server.home(), &path, host, &[]).unwrap();
    let mut john = log_in(&server, "john\\20doe", host, "o'n\\e").await.unwrap();
    let roster = get(&mut john, None, &format!("<query xmlns='{}'/>", ns::ROSTER)).await;
    assert_contains(&roster, &["<group>IT</group>"]);
}

#[test]
fn import_grants_no_extra_privileges() {
    let home = Home::new().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let properties = "provider.admin.className\torg.jivesoftware.openfire.admin.JDBCAdminProvider\t0\n\
        plugin.restapi.enabled\ttrue\t0\nplugin.restapi.secret\tunused\t0\nxmpp.domain";
    let path = directory.path().join("openfire.sql");
    let dump = files::postgres_dump(&office::tables(34));
    fs::write(&path, dump.replace("xmpp.domain", properties)).unwrap();
    let report = import(&home, &path, "office.example", &[]).unwrap();
    assert_contains(&report["notes"].to_string(), &["hearth admin grant"]);
    assert!(!home.hearth(&["admin", "list"], "").unwrap().contains("boss@"));
    let authentication = home.hearth(&["property", "get", "openfire_api.authentication"], "");
    assert_contains(&authentication.unwrap(), &["basic"]);
}

#[tokio::test]
async fn name_squatter_inherits_nothing_and_private_messages_stay_private() {
    let server = Server::start().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let host = "localhost";
    let run = |line: &str| server.home().hearth(&line.split(' ').collect::<Vec<_>>(), "").unwrap();
    run("property set registration.enabled true");
    let (mut wire, _) = Connect::DirectTls(server.addresses().c2s_tls).open(host).await;
    let query =
        "<query xmlns='jabber:iq:register'><username>alice</username><password>Vom Eise befreit</password></query>";
    wire.send(format!("<iq type='set' id='r'>{query}</iq>")).await;
    assert_eq!(wire.element().await.get("type"), Some("result"));
    let private = "COPY openfire.ofmessagearchive (fromjid,tojid,tojidresource,sentdate,body,ispmforjid) FROM stdin;\n\
        boss@10.0.0.7\tteam@conference.10.0.0.7\tChief\t1500000000000\twhisper\tbob@10.0.0.7\n\\.\n";
    // The second value is encrypted with the default key.
    let properties = "conversation.messageArchiving\ttrue\t0\n\
        mail.smtp.username\t10d847caed2654fbb1fe6cefac0f381893323ae6b5eea27d31503d5880091fca\t1\nxmpp.domain";
    let path = directory.path().join("openfire.sql");
    let dump = files::postgres_dump(&office::tables(34));
    fs::write(&path, dump.replace("xmpp.domain", properties) + private).unwrap();
    assert_contains(
        &import(server.home(), &path, host, &[]).unwrap()["notes"].to_string(),
        &["a user has already registered this name"],
    );
    assert!(!run("room affiliation list team@conference.localhost").contains("alice@"));
    assert_contains(&run("property get mail.user"), &["openfire"]);
    assert!(!run("room message search team@conference.localhost").contains("whisper"));

    run("account delete alice@localhost --yes");
    import(server.home(), &path, host, &[]).unwrap();
    assert_contains(&run("room affiliation list team@conference.localhost"), &["alice@"]);
    for (command, counts) in [
        ("archive search alice@localhost", [1, 0]),
        ("archive search bob@localhost", [1, 1]),
        ("compliance search localhost", [1, 1]),
    ] {
        let found = run(&format!("{command} --json"));
        assert_eq!(
            ["\"two\"", "\"whisper\""].map(|text| found.matches(text).count()),
            counts,
            "{command}: {found}"
        );
    }
}
