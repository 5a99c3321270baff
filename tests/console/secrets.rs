//! Encrypted properties, and how nodes behave with and without the encryption key, which is kept outside the database.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::Value;
use tests::support::process::DOMAIN;

use crate::{
    browser::{Browser, Response},
    cluster::{Fleet, until},
    fixture::{Fixture, PASSWORD, POLL_INTERVAL, TIMEOUT},
};

const PAGE: &str = "/properties/console.hosts";
const SECRET: &str = "sesame.example";

/// Returns whether the console accepts `SECRET` as a `Host` header, which reveals the effective `console.hosts`.
fn is_host_accepted(browser: &Browser) -> bool {
    let request = format!("GET /login HTTP/1.1\r\nHost: {SECRET}\r\nConnection: close\r\n\r\n");
    let response: Response = crate::browser::exchange(browser.address, request.as_bytes());
    response.status == 200
}

fn wait_until_accepted(browser: &Browser, expected: bool) -> Result<()> {
    let start = Instant::now();
    while is_host_accepted(browser) != expected {
        ensure!(start.elapsed() < TIMEOUT, "the property did not take effect");
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

#[test]
fn encrypted_property_is_redacted_and_missing_key_is_reported() -> Result<()> {
    let fixture = Fixture::start()?;
    let mut owner = fixture.logged_in("owner");
    owner
        .post(PAGE, PAGE, &[("value", SECRET)])
        .confirms(PAGE, "The property was saved.");
    wait_until_accepted(&owner, true)?;
    let encrypt = format!("{PAGE}/encrypt");
    owner.post(PAGE, &encrypt, &[]).says(422, "Check the box");
    owner
        .post(PAGE, &encrypt, &[("sure", "yes")])
        .confirms(PAGE, "The value is now encrypted and will no longer be shown.");
    owner
        .post("/", "/properties/cluster.enabled", &[("value", "false")])
        .confirms("/properties/cluster.enabled", "The property was saved.");
    owner
        .post("/", "/properties/cluster.enabled/encrypt", &[("sure", "yes")])
        .says(422, "cannot be encrypted");
    for path in [PAGE, "/settings", "/history", "/settings/administration"] {
        let page = owner.get(path);
        assert!(
            page.status == 200 && !page.body.contains(SECRET),
            "{path}: {}",
            page.body
        );
    }
    owner.get(PAGE).says(200, "encrypted</span> in the database");
    for command in [
        &["property", "get", "console.hosts"][..],
        &["property", "list"],
        &["property", "history"],
    ] {
        let output = fixture.hearth(command)?;
        assert!(!output.contains(SECRET), "{output}");
    }
    assert!(is_host_accepted(&owner), "the encrypted value is still in effect");
    fixture.hearth(&["property", "set", "console.hosts", "other.example"])?;
    wait_until_accepted(&owner, false)?;
    fixture.hearth(&["property", "set", "console.hosts", SECRET])?;
    wait_until_accepted(&owner, true)?;
    let log = fs::read_to_string(fixture.server.home().log_file())?;
    assert_eq!(log.matches("other.example").count(), 0, "{log}");

    // The key file sits next to the database and is readable only by its owner. If the file is missing, the server says
    // so.
    let key = fixture.server.home().data().join("secret.key");
    assert_eq!(fs::metadata(&key)?.permissions().mode() & 0o777, 0o600);
    let (home, _) = fixture.server.stop()?;
    let elsewhere = key.with_file_name("copy");
    fs::rename(&key, &elsewhere)?;
    let server = home.start()?;
    let mut owner = Browser::new(server.addresses().admin.unwrap());
    owner.log_in(&format!("owner@{DOMAIN}"), PASSWORD).redirects_to("/");
    assert!(!is_host_accepted(&owner), "the default value is in effect");
    owner
        .get(PAGE)
        .says(200, "the stored value cannot be read")
        .says(200, "copy secret.key from the node that encrypted it");
    owner.get("/settings").says(200, "copy secret.key");
    let home = server.home();
    let check = format!("{:#}", home.hearth(&["check"], "").unwrap_err());
    assert!(check.contains("copy secret.key"), "{check}");
    let rejected = home
        .hearth(&["property", "set", "console.hosts", "x.example"], "")
        .unwrap_err();
    assert!(format!("{rejected:#}").contains("copy secret.key"), "{rejected:#}");
    assert!(!key.exists(), "no new key is generated");
    assert!(home.log().contains("copy secret.key"), "{}", home.log());

    // The running server notices when the key is restored.
    fs::rename(&elsewhere, &key)?;
    wait_until_accepted(&owner, true)?;
    assert!(!owner.get(PAGE).body.contains("cannot be read"));
    Ok(())
}

#[test]
fn encryption_key_can_be_set_in_config() -> Result<()> {
    let key = "0f".repeat(32);
    let fixture = Fixture::start_with("HEARTH_SECRET_KEY", &key)?;
    fixture.hearth(&["property", "set", "console.hosts", SECRET])?;
    fixture.hearth(&["property", "encrypt", "console.hosts"])?;
    assert!(is_host_accepted(&fixture.anonymous()));
    assert!(!fixture.server.home().data().join("secret.key").exists());
    let shown = fixture.hearth(&["config", "show"])?;
    assert!(!shown.contains(&key) && shown.contains("secret_key"), "{shown}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joining_node_receives_encryption_key_from_peer() -> Result<()> {
    let fleet = Fleet::start().await?;
    let keys: Vec<_> = fleet
        .nodes
        .iter()
        .map(|server| server.home().data().join("secret.key"))
        .collect();
    let home = fleet.nodes[0].home();
    home.hearth(&["property", "set", "console.hosts", SECRET], "")?;
    home.hearth(&["property", "encrypt", "console.hosts"], "")?;
    let mut third = fleet.logged_in(2);
    until(&mut third, PAGE, "copy secret.key", Duration::from_secs(30))?;
    assert!(!keys[2].exists(), "the nodes are not clustered yet");
    home.hearth(&["cluster", "enable"], "")?;
    wait_until_accepted(&third, true)?;
    let start = Instant::now();
    while !(keys[1].exists() && keys[2].exists()) {
        ensure!(start.elapsed() < TIMEOUT, "the key was not transferred");
        std::thread::sleep(POLL_INTERVAL);
    }
    let first = fs::read_to_string(&keys[0])?;
    for key in &keys {
        assert_eq!(fs::read_to_string(key)?, first);
        assert_eq!(fs::metadata(key)?.permissions().mode() & 0o777, 0o600);
    }
    let info: Value = serde_json::from_str(
        &fleet.nodes[1]
            .home()
            .hearth(&["property", "get", "console.hosts", "--json"], "")?,
    )?;
    assert_eq!(
        (&info["is_secret"], &info["problem"]),
        (&Value::Bool(true), &Value::Null)
    );
    Ok(())
}
