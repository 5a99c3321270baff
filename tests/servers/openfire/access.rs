//! An import never grants more access than Openfire did.

use std::fs;

use serde_json::Value;
use storage::{Options, Storage};
use testkit::databases::{self, Kind};
use tests::support::process::{Home, Server};

use super::{assert_contains, import};

const STRONG: &str = "Vom Eise befreit";
/// Salt, `StoredKey` and `ServerKey` for [`STRONG`].
const STRONG_KEYS: &str = "'c2l4dGVlbiBieXRlcyBvZg==','mbAuU/7Fo6YVoUD/ka9pwIL/vbU=','2r4ON8k7wWAG+zTGFBFSYf0/rhg='";
/// Salt, `StoredKey` and `ServerKey` for the password `admin`.
const WEAK_KEYS: &str = "'c2l4dGVlbiBieXRlcyBvZg==','EXo9eeHK37jqaq/dlaIlFOvUBN0=','1qzvXh0EN1aAYZLmUOuSX4vgO3A='";
const TABLES: &str = "\
CREATE MEMORY TABLE OFVERSION(NAME VARCHAR(50),VERSION INTEGER)
CREATE MEMORY TABLE OFPROPERTY(NAME VARCHAR(100),PROPVALUE VARCHAR(4000))
CREATE MEMORY TABLE OFUSER(USERNAME VARCHAR(64),PLAINPASSWORD VARCHAR(32),SALT VARCHAR(32),STOREDKEY VARCHAR(32),\
SERVERKEY VARCHAR(32),ITERATIONS INTEGER)
INSERT INTO OFVERSION VALUES('openfire',22)
INSERT INTO OFPROPERTY VALUES('xmpp.domain','localhost')
";

pub(super) fn import_rows(home: &Home, rows: &[String], flags: &[&str]) -> anyhow::Result<Value> {
    import(home, write_rows(rows)?.path(), "localhost", flags)
}

/// Creates an Openfire directory whose embedded database contains `rows`.
pub(super) fn write_rows(rows: &[String]) -> anyhow::Result<tempfile::TempDir> {
    let directory = tempfile::tempdir()?;
    let database = directory.path().join("embedded-db");
    fs::create_dir(&database)?;
    fs::write(database.join("openfire.script"), format!("{TABLES}{}", rows.concat()))?;
    Ok(directory)
}

pub(super) fn property(name: &str, value: &str) -> String {
    format!("INSERT INTO OFPROPERTY VALUES('{name}','{value}')\n")
}

fn user(name: &str, password: &str) -> String {
    format!("INSERT INTO OFUSER VALUES('{name}','{password}',NULL,NULL,NULL,NULL)\n")
}

fn user_with_keys(name: &str, keys: &str) -> String {
    format!("INSERT INTO OFUSER VALUES('{name}',NULL,{keys},4096)\n")
}

pub(super) fn run(home: &Home, line: &str) -> anyhow::Result<String> {
    home.hearth(&line.split(' ').collect::<Vec<_>>(), "a password set in Hearth\n")
}

#[test]
fn ip_ranges_become_cidr_blocks() -> anyhow::Result<()> {
    let home = Home::new()?;
    let rows = [
        user("ann", STRONG),
        property("xmpp.client.login.blocked", "198.51.100.*"),
        property("xmpp.client.login.allowed", "192.0.2.1-192.0.2.9"),
        property("adminConsole.access.ip-allowlist", "192.0.2.1-192.0.2.9"),
    ];
    import_rows(&home, &rows, &[])?;
    assert_contains(&run(&home, "property get connections.blocked")?, &["198.51.100.0/24"]);
    for name in ["c2s.allowed", "console.allowed"] {
        let value = run(&home, &format!("property get {name}"))?;
        assert_contains(&value, &["192.0.2.1", "192.0.2.2/31", "192.0.2.4/30", "192.0.2.8/31"]);
    }
    Ok(())
}

#[test]
fn unconvertible_restriction_blocks_import_until_set_manually() -> anyhow::Result<()> {
    for (old, value, new) in [
        ("xmpp.client.login.allowed", "10.*.0.1", "c2s.allowed"),
        ("adminConsole.access.ip-blocklist", "192.0.2.1", "console.allowed"),
    ] {
        let home = Home::new()?;
        import_rows(&home, &[user("ann", STRONG)], &["--dry-run"])?;
        let rows = [user("ann", STRONG), property(old, value)];
        for flags in [&["--dry-run"][..], &[]] {
            let stopped = import_rows(&home, &rows, flags).unwrap_err();
            assert_contains(&format!("{stopped:#}"), &[old, new]);
        }
        assert!(run(&home, "account show ann@localhost").is_err());

        run(&home, &format!("property set {new} 10.0.0.0/8"))?;
        import_rows(&home, &rows, &[])?;
        run(&home, "account show ann@localhost")?;
    }
    Ok(())
}

#[test]
fn weak_password_gets_no_role_until_it_is_replaced() -> anyhow::Result<()> {
    let home = Home::new()?;
    let rows = [
        property("admin.authorizedUsernames", "admin,hashed,boss,chief"),
        user("admin", "admin"),
        user_with_keys("hashed", WEAK_KEYS),
        user("boss", STRONG),
        user_with_keys("chief", STRONG_KEYS),
    ];
    let dry_run = import_rows(&home, &rows, &["--dry-run"])?;
    import_rows(&home, &rows, &[])?;
    let owners = run(&home, "admin list")?;
    assert_contains(&owners, &["boss@", "chief@"]);
    assert!(!owners.contains("admin@") && !owners.contains("hashed@"), "{owners}");
    let groups = dry_run["notes"].as_array().unwrap();
    let weak = groups
        .iter()
        .map(Value::to_string)
        .find(|group| group.contains("too weak"));
    assert_contains(&weak.unwrap(), &["access: admin", "access: hashed"]);

    let grant = "admin grant admin@localhost --role owner";
    assert_contains(&format!("{:#}", run(&home, grant).unwrap_err()), &["too weak"]);
    run(&home, "account password admin@localhost --password-stdin")?;
    run(&home, grant).map(drop)
}

#[test]
fn reimport_does_not_give_admin_weak_password() -> anyhow::Result<()> {
    let home = Home::new()?;
    let first = import_rows(&home, &[user("admin", STRONG)], &[])?;
    assert_eq!(first["counts"]["passwords"]["new"], 1);
    let second = import_rows(&home, &[user("admin", "admin")], &[])?;
    assert_eq!(second["counts"]["passwords"]["new"], 0);
    Ok(())
}

#[test]
fn existing_account_with_another_password_is_not_promoted() -> anyhow::Result<()> {
    let home = Home::new()?;
    import_rows(&home, &[user("imported", STRONG)], &[])?;
    run(&home, "account password imported@localhost --password-stdin")?;
    run(&home, "account add added@localhost --password-stdin")?;
    let rows = [
        property("admin.authorizedUsernames", "imported,added,boss"),
        user("imported", STRONG),
        user("added", STRONG),
        user("boss", STRONG),
    ];
    let dry_run = import_rows(&home, &rows, &["--dry-run"])?;
    import_rows(&home, &rows, &[])?;
    let owners = run(&home, "admin list")?;
    assert_contains(&owners, &["boss@"]);
    assert!(!owners.contains("imported@") && !owners.contains("added@"), "{owners}");
    assert_eq!(dry_run["counts"]["administrators"]["left_out"], 2);
    Ok(())
}

#[tokio::test]
async fn password_change_does_not_readmit_departed_user() -> anyhow::Result<()> {
    let database = databases::migrated(Kind::Sqlite).await?;
    let home = Home::new()?.with("HEARTH_DATABASE__URL", database.url());
    import_rows(&home, &[user("ann", STRONG)], &[])?;
    database.execute("UPDATE accounts SET left_source_at = 1").await?;
    import_rows(&home, &[user("ann", "sind Strom und Bach")], &[])?;

    let storage = Storage::open(&Options::new(database.url())).await?;
    let host = storage.hosts().find("localhost").await?.unwrap();
    let ann = storage.accounts().find(host, "ann").await?.unwrap();
    assert!(ann.link.deprovisioned_at.is_some());
    Ok(())
}

#[test]
fn mail_password_is_imported_only_with_its_server() -> anyhow::Result<()> {
    let server = Server::start()?;
    let home = server.home();
    let notes_of = |host: &str| -> anyhow::Result<String> {
        let rows = [
            property("mail.smtp.host", host),
            property("mail.smtp.port", "2525"),
            property("mail.smtp.password", &format!("secret of {host}")),
        ];
        Ok(import_rows(home, &rows, &[])?["notes"].to_string())
    };
    assert!(!notes_of("old.example")?.contains("mail.password"));

    let history = run(home, "property history mail.password --json")?;
    assert_contains(&notes_of("new.example")?, &["unset it first"]);
    assert_contains(&run(home, "property get mail.server")?, &["old.example"]);
    assert_eq!(run(home, "property history mail.password --json")?, history);

    run(home, "property unset mail.password")?;
    assert!(!notes_of("new.example")?.contains("mail.password"));
    assert_contains(&run(home, "property get mail.server")?, &["new.example"]);
    Ok(())
}
