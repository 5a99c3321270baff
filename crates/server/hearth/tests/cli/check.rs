use serde_json::Value;

use crate::{
    cluster::postgres,
    home::{Home, Outcome},
};

/// Returns the level of the finding whose message contains the given text.
#[track_caller]
fn level(outcome: &Outcome, needle: &str) -> String {
    let findings: Value = serde_json::from_str(&outcome.out).unwrap();
    let found = findings
        .as_array()
        .unwrap()
        .iter()
        .find(|finding| finding["message"].as_str().unwrap().contains(needle));
    found.unwrap_or_else(|| panic!("no finding contains {needle:?}: {findings:#}"))["level"]
        .as_str()
        .unwrap()
        .to_owned()
}

/// Flags that bind every listener to an ephemeral port.
pub(crate) const PORTS: [&str; 18] = [
    "--c2s-listen",
    "127.0.0.1:0",
    "--c2s-tls-listen",
    "127.0.0.1:0",
    "--s2s-listen",
    "127.0.0.1:0",
    "--s2s-tls-listen",
    "127.0.0.1:0",
    "--components-listen",
    "127.0.0.1:0",
    "--http-listen",
    "127.0.0.1:0",
    "--http-tls-listen",
    "127.0.0.1:0",
    "--admin-tls-listen",
    "127.0.0.1:0",
    "--admin-listen",
    "127.0.0.1:0",
];

fn check(home: &Home, arguments: &[&str]) -> Outcome {
    home.hearth(&[&["check", "--json"], &PORTS[..], arguments].concat())
}

fn check_database(home: &Home, url: &str) -> Outcome {
    let arguments = [&["check", "--json"], &PORTS[..]].concat();
    home.hearth_with(&arguments, &[("HEARTH_DATABASE__URL", url)], "")
}

#[test]
fn check_passes_before_first_start() {
    let home = Home::new();
    let outcome = check(&home, &[]);
    assert_eq!(outcome.status, 0, "{outcome:?}");
    assert_eq!(level(&outcome, "data will be created on first start"), "ok");
    assert_eq!(level(&outcome, "data/hearth.db will be created on first start"), "ok");
    assert_eq!(
        level(&outcome, "localhost is a private name that only this machine"),
        "warning"
    );
    assert!(!home.path("data").exists(), "check should not create anything");
    assert!(
        home.hearth(&["check"]).out.contains("file limit"),
        "the output should be text without --json"
    );
}

#[test]
fn uncreatable_data_directory_is_error() {
    // Not even root can create files in `/proc`.
    let outcome = check(&Home::new(), &["--data-dir", "/proc/hearth"]);
    for missing in ["/proc/hearth", "/proc/hearth/hearth.db"] {
        assert_eq!(level(&outcome, &format!("{missing} cannot be created: ")), "error");
    }
}

#[test]
fn check_distinguishes_own_ports_from_conflicts() {
    let home = Home::new();
    let server = home.start(&[]);
    let ours = server.address("c2s").to_string();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let other = taken.local_addr().unwrap().to_string();
    let outcome = home.hearth(&["check", "--json", "--c2s-listen", &ours, "--c2s-tls-listen", &other]);
    assert_eq!(
        level(&outcome, &format!("this node is listening on {ours} (c2s.listen)")),
        "ok"
    );
    assert_eq!(
        level(&outcome, &format!("cannot listen on {other} (c2s.tls_listen)")),
        "error"
    );
    assert_eq!(
        level(
            &outcome,
            &format!("data, in use by this node, process {}", server.pid())
        ),
        "ok"
    );
    outcome.failed(1, "must be fixed");
    server.stop();
}

#[test]
fn invalid_certificate_or_database_is_error() {
    let home = Home::new();
    let created = rcgen::generate_simple_self_signed(["example.org".to_owned()]).unwrap();
    home.write("chain.pem", &created.cert.pem());
    home.write("key.pem", &created.signing_key.serialize_pem());
    let files = ["--tls-certificate", "chain.pem", "--tls-key", "key.pem"];
    let outcome = check(&home, &files);
    assert_eq!(
        level(&outcome, "chain.pem is not valid for localhost, only for example.org"),
        "error"
    );
    assert_eq!(level(&outcome, "chain.pem is self-signed"), "warning");
    outcome.failed(1, "one problem must be fixed");

    home.write("key.pem", "");
    assert_eq!(check(&home, &files).status, 1);

    home.write("empty.db", "");
    let outcome = check_database(&home, "sqlite:empty.db");
    assert_eq!(level(&outcome, "its tables will be created on first start"), "ok");
    home.write("broken.db", "this is no database, however long one looks at it");
    let outcome = check_database(&home, "sqlite:broken.db");
    assert_eq!(level(&outcome, "sqlite:broken.db: "), "error");
    let outcome = check_database(&home, "postgres://x:hunter2@127.0.0.1:1/x");
    assert_eq!(level(&outcome, "no response from 127.0.0.1:1"), "error");
    assert!(!outcome.out.contains("hunter2"));
}

#[test]
#[ignore = "needs a database server"]
fn read_only_database_is_error() {
    let home = Home::new();
    let fresh = postgres();
    home.write("hearth.toml", &format!("database.url = \"{}\"\n", fresh.url()));
    home.start(&[]).stop();
    assert_eq!(level(&check(&home, &[]), "is reachable; accounts: 0"), "ok");
    let read_only = format!("{}&options=-c%20default_transaction_read_only%3Don", fresh.url());
    home.write("hearth.toml", &format!("database.url = \"{read_only}\"\n"));
    let outcome = check(&home, &[]);
    assert_eq!(level(&outcome, "is reachable but not writable: "), "error");
    outcome.failed(1, "must be fixed");
}

#[test]
fn invalid_configuration_is_reported_as_finding() {
    let home = Home::new();
    home.write("hearth.toml", "log.levl = \"info\"\n");
    let outcome = home.hearth(&["check", "--json"]);
    assert_eq!(
        level(&outcome, "hearth.toml:1: unknown key log.levl; did you mean log.level?"),
        "error"
    );
    outcome.failed(2, "invalid configuration");
}

#[test]
fn public_admin_listener_causes_warning() {
    let outcome = Home::new().hearth(&[&["check", "--json"], &PORTS[..16], &["--admin-listen", "0.0.0.0:0"]].concat());
    assert_eq!(level(&outcome, "can be reached from other machines"), "warning");
}

#[test]
fn xep_findings_are_labeled_xep_support() {
    let outcome = check(&Home::with_database(), &[]);
    assert!(outcome.out.contains(r#""subject": "XEP support""#), "{outcome:?}");
}
