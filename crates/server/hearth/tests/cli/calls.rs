use std::{fs, os::unix::fs::PermissionsExt as _};

use serde_json::{Value, json};

use crate::home::{Home, Outcome};

const FILE: &str = "turnserver.conf";

/// Simulates coturn running in a container, so that the test does not depend on this machine's IP addresses.
fn home() -> Home {
    let home = Home::with_database();
    home.write("addresses", "10.0.0.5 172.17.0.1 \n");
    home
}

fn set_up(home: &Home, name: &str, arguments: &[&str]) -> Outcome {
    home.hearth(&[&["calls", "setup", "--name", name, "--output", FILE], arguments].concat())
}

fn servers(home: &Home) -> Value {
    let property = home.hearth(&["property", "get", "external_services.servers", "--json"]);
    property.json()["value"].take()
}

fn secret(configuration: &str) -> &str {
    let mut lines = configuration.lines();
    lines.find_map(|line| line.strip_prefix("static-auth-secret=")).unwrap()
}

#[test]
fn repeated_setup_preserves_secret_and_custom_lines() {
    let home = home();
    let printed = set_up(&home, "192.0.2.1", &[]).done();
    for words in [
        "3478 for UDP and TCP",
        "61000-61499 for UDP",
        "forward them on the router to 10.0.0.5",
    ] {
        assert!(printed.contains(words), "{printed}");
    }
    let first = home.read(FILE) + "verbose\n";
    assert!(secret(&first).len() == 64 && !printed.contains(secret(&first)));
    assert_eq!(fs::metadata(home.path(FILE)).unwrap().permissions().mode() & 0o027, 0);
    home.write(FILE, &first);

    let server = home.start(&[]);
    assert!(set_up(&home, "192.0.2.1", &[]).done().contains("is up to date"));
    assert_eq!(home.read(FILE), first);
    let history = home.hearth(&["property", "history", "--json"]).json();
    assert_eq!(history.as_array().unwrap().len(), 2, "{history:#}");

    set_up(&home, "192.0.2.2", &["--port", "3479"]).done();
    let second = home.read(FILE);
    assert!(secret(&second) == secret(&first) && second.ends_with("\nverbose\n"));
    let expected = json!([
        "stun:192.0.2.2:3479?transport=udp",
        "turn:192.0.2.2:3479?transport=udp",
        "turn:192.0.2.2:3479?transport=tcp",
    ]);
    assert_eq!(servers(&home), expected);
    server.stop();
}

#[test]
fn relays_on_different_machines_share_secret() {
    let home = home();
    for (name, value) in [("secret", "north"), ("servers", "turns:192.0.2.1,turn:192.0.2.1:80")] {
        let name = format!("external_services.{name}");
        home.hearth(&["property", "set", &name, value]).done();
    }
    set_up(&home, "192.0.2.1", &[]).done();
    let other = home.hearth(&["calls", "setup", "--name", "192.0.2.2", "--output", "-"]);
    assert!(other.err.contains("Open these ports"), "{other:?}");
    let other = other.done();
    assert_eq!([secret(&home.read(FILE)), secret(&other)], ["north"; 2]);
    assert!(other.contains("\nrelay-ip=192.0.2.2\n") && !other.contains("Open these"));
    let servers = servers(&home);
    assert_eq!(servers.as_array().unwrap().len(), 7, "{servers:#}");
    assert_eq!(servers[0], "turns:192.0.2.1");
}

#[test]
fn foreign_configuration_requires_replace_flag() {
    let home = home();
    let theirs = "syslog\nuser=romeo:rose\n";
    home.write(FILE, theirs);
    set_up(&home, "192.0.2.1", &[]).failed(1, "--replace");
    home.hearth(&["calls", "setup", "--output", "new.conf"])
        .failed(2, "--name");
    set_up(&home, "10.0.0.5", &["--replace"]).failed(1, "--public-address");
    assert_eq!((home.read(FILE).as_str(), servers(&home)), (theirs, json!([])));

    set_up(&home, "192.0.2.1", &["--replace"]).done();
    assert!(!home.read(FILE).contains("romeo"));
    assert_eq!(home.read("turnserver.conf.before-hearth"), theirs);
}
