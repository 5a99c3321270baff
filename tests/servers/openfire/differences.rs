//! The dry run lists what behaves differently from Openfire, and the import offers Openfire compatibility.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::Value;
use tests::support::process::Home;

use super::access::{import_rows, property, run, write_rows};
use super::assert_contains;

const MONITORING_PLUGIN: &str = "INSERT INTO OFVERSION VALUES('monitoring',8)\n";
const ROOM_TABLES: &str = "\
CREATE MEMORY TABLE OFMUCSERVICE(SERVICEID BIGINT,SUBDOMAIN VARCHAR(255))
CREATE MEMORY TABLE OFMUCSERVICEPROP(SERVICEID BIGINT,NAME VARCHAR(100),PROPVALUE VARCHAR(4000))
INSERT INTO OFMUCSERVICE VALUES(1,'conference')
";

#[test]
fn dry_run_lists_defaults_that_openfire_does_not_store() -> Result<()> {
    let home = Home::new()?;
    let directory = write_rows(&[MONITORING_PLUGIN.to_owned()])?;
    let output = run(
        &home,
        &format!("import openfire {} --dry-run", directory.path().display()),
    )?;
    assert_contains(
        &output,
        &[
            "hearth property set c2s.plaintext_networks 0.0.0.0/0,::/0",
            "hearth property set registration.enabled true",
            "hearth property set muc.default_non_anonymous true",
            "hearth property set c2s.bytes_per_second 0",
            "hearth property set compat.openfire_hosts localhost",
            "--compat",
            "DIGEST-MD5",
            "XEP-0136",
            "hearth connection failures",
        ],
    );
    Ok(())
}

#[test]
fn difference_is_omitted_if_openfire_already_behaves_like_hearth() -> Result<()> {
    let home = Home::new()?;
    let by_default = ids(&import_rows(&home, &[], &["--dry-run"])?);
    for (id, row) in [
        ("client_tls", property("xmpp.client.tls.policy", "required")),
        ("plain_http", property("httpbind.port.plain", "-1")),
        ("sasl_mechanisms", property("sasl.mechs.00001", "PLAIN")),
        ("open_registration", property("register.inband", "true")),
        ("registration_limits", property("register.inband", "false")),
        ("stanza_size", property("xmpp.parser.buffer.size", "65536")),
        ("federation_tls", property("xmpp.server.tls.policy", "required")),
        ("dialback", property("xmpp.server.socket.active", "false")),
        ("archiving", property("conversation.messageArchiving", "true")),
        ("room_real_jids", room_property("room.canAnyoneDiscoverJID", "false")),
        ("room_creation", room_property("create.anyone", "true")),
    ] {
        let id = id.to_owned();
        let listed = ids(&import_rows(&home, &[ROOM_TABLES.to_owned(), row], &["--dry-run"])?);
        assert!(by_default.contains(&id) && !listed.contains(&id), "{id}");
    }
    Ok(())
}

/// Fails if a property is renamed, or if its range or default changes so that the advice no longer applies.
#[test]
fn every_suggested_command_changes_a_property_that_the_import_left_alone() -> Result<()> {
    let server = Home::new()?.start()?;
    let home = server.home();
    let mut rows = vec![MONITORING_PLUGIN.to_owned(), ROOM_TABLES.to_owned()];
    rows.extend(["room.logEnabled", "room.publicRoom"].map(|name| room_property(name, "false")));
    for name in [
        "canOccupantsChangeSubject",
        "canOccupantsInvite",
        "membersOnly",
        "moderated",
        "persistent",
    ] {
        rows.push(room_property(&format!("room.{name}"), "true"));
    }

    let report = import_rows(home, &rows, &[])?;
    let differences = report["differences"].as_array().unwrap().iter();
    let commands = differences.flat_map(|difference| difference["commands"].as_array().unwrap());
    let commands: BTreeSet<&str> = commands.filter_map(Value::as_str).collect();
    assert!(commands.contains("hearth property set muc.default_public false"));
    for command in commands {
        let setting = command.strip_prefix("hearth property set ").unwrap();
        let (name, _) = setting.split_once(' ').unwrap();
        let before = value(home, name)?;
        run(home, &format!("property set {setting}"))?;
        assert_ne!(value(home, name)?, before, "{command}");
    }
    Ok(())
}

#[test]
fn compat_flag_adds_host_and_keeps_order_of_list() -> Result<()> {
    let home = Home::new()?;
    let hosts = || value(&home, "compat.openfire_hosts");
    import_rows(&home, &[], &[])?;
    assert_eq!(hosts()?, serde_json::json!([]));

    run(&home, "property set compat.openfire_hosts first.example")?;
    import_rows(&home, &[], &["--compat", "--dry-run"])?;
    assert_eq!(hosts()?, serde_json::json!(["first.example"]));

    let report = import_rows(&home, &[], &["--compat"])?;
    assert_eq!(hosts()?, serde_json::json!(["first.example", "localhost"]));
    assert!(!ids(&report).contains(&"leniency".to_owned()));

    // The first host serves clients that name no domain, so a repeated import must not reorder the list.
    run(&home, "property set compat.openfire_hosts localhost,first.example")?;
    for flags in [&["--compat"][..], &[]] {
        import_rows(&home, &[], flags)?;
        assert_eq!(hosts()?, serde_json::json!(["localhost", "first.example"]));
    }
    Ok(())
}

fn room_property(name: &str, value: &str) -> String {
    format!("INSERT INTO OFMUCSERVICEPROP VALUES(1,'{name}','{value}')\n")
}

fn ids(report: &Value) -> Vec<String> {
    let differences = report["differences"].as_array().unwrap().iter();
    differences
        .map(|difference| difference["id"].as_str().unwrap().to_owned())
        .collect()
}

fn value(home: &Home, name: &str) -> Result<Value> {
    let mut property: Value = serde_json::from_str(&run(home, &format!("property get {name} --json"))?)?;
    Ok(property["value"].take())
}
