use std::net::TcpListener;

use serde_json::{Value, json};
use testkit::databases::{Kind, TestDatabase, fresh};

use crate::home::{Home, Outcome, block_on, create_database};

const ON_SQLITE: &str = "clustering requires a shared database, and SQLite supports only one node. \
                         Set database.url to a PostgreSQL or MariaDB database first";

pub(crate) fn postgres() -> TestDatabase {
    block_on(fresh(Kind::Postgres)).unwrap()
}

fn status(home: &Home) -> Value {
    home.hearth(&["cluster", "status", "--json"]).json()
}

/// Tries every way to enable clustering on SQLite; all must fail.
fn check_stays_disabled(home: &Home) {
    home.hearth(&["cluster", "enable"]).failed(1, ON_SQLITE);
    home.hearth(&["property", "set", "cluster.enabled", "true"])
        .failed(1, ON_SQLITE);
    home.hearth(&["property", "set", "cluster.enabled", "true", "--node"])
        .failed(1, ON_SQLITE);
    let status = status(home);
    assert_eq!(
        (&status["enabled"], &status["can_enable"]),
        (&json!(false), &json!(false))
    );
    assert!(status["reason"].as_str().unwrap().contains(ON_SQLITE), "{status}");
    assert!(home.hearth(&["cluster", "status"]).done().contains(ON_SQLITE));
    home.hearth(&["cluster", "disable"]).done();
}

#[test]
fn clustering_cannot_be_enabled_on_sqlite() {
    let home = Home::with_database();
    check_stays_disabled(&home);
    let server = home.start(&[]);
    check_stays_disabled(&home);
    server.stop();
}

#[test]
fn pinning_clustering_with_sqlite_fails_every_command() {
    let home = Home::new();
    home.write("hearth.toml", "[properties]\n\"cluster.enabled\" = true\n");
    let expected = format!("hearth.toml:2: cluster.enabled = true is not supported: {ON_SQLITE}");
    for command in [vec!["run"], vec!["cluster", "status"], vec!["check"]] {
        let outcome = home.hearth(&command);
        assert_eq!(outcome.status, 2, "{outcome:?}");
        assert!((outcome.err + &outcome.out).contains(&expected), "{command:?}");
    }
    assert!(!home.path("data").exists(), "nothing should have been started");
}

#[test]
fn cluster_status_works_online_and_offline() {
    let home = Home::with_database();
    let without = status(&home);
    assert_eq!((&without["state"], &without["node"]), (&Value::Null, &Value::Null));
    assert!(home.hearth(&["cluster", "status"]).done().contains("not running"));
    home.hearth(&["cluster", "caches"])
        .failed(1, "no server is running on this data directory");
    home.hearth(&["cluster", "drain", "1"])
        .failed(1, "no server is running on this data directory");

    let server = home.start(&[]);
    let with = status(&home);
    assert_eq!((&with["state"], &with["enabled"]), (&json!("alone"), &json!(false)));
    assert_eq!((&with["members"], &with["database"]), (&json!(0), &json!("sqlite")));
    assert!(home.hearth(&["cluster", "nodes", "--json"]).json().is_array());
    assert!(home.hearth(&["cluster", "nodes"]).done().starts_with("NODE  NAME"));
    assert!(home.hearth(&["cluster", "caches", "--json"]).json().is_array());
    for verb in ["drain", "remove"] {
        home.hearth(&["cluster", verb, "chat9"])
            .failed(1, "no node with the ID or name chat9 is registered in this database");
    }
    server.stop();
}

#[test]
fn invalid_command_is_usage_error() {
    let home = Home::new();
    for command in [vec!["cluster", "drain"], vec!["cluster", "enabel"], vec!["cluster"]] {
        assert_eq!(home.hearth(&command).status, 2, "{command:?}");
    }
}

#[test]
#[ignore = "needs a database server"]
fn clustering_can_be_toggled_offline() {
    let home = Home::new();
    let database = postgres();
    create_database(database.url());
    let environment = [("HEARTH_DATABASE__URL", database.url())];
    let hearth = |arguments: &[&str]| home.hearth_with(arguments, &environment, "");
    let cluster = |verb: &str| hearth(&["cluster", verb, "--json"]);
    assert_eq!(cluster("status").json()["can_enable"], json!(true));
    assert_eq!(cluster("enable").json()["enabled"], json!(true));
    assert_eq!(cluster("status").json()["enabled"], json!(true));
    let property = hearth(&["property", "get", "cluster.enabled", "--json"]).json();
    assert_eq!(
        (&property["value"], &property["source"]),
        (&json!(true), &json!("cluster"))
    );
    assert_eq!(cluster("disable").json()["enabled"], json!(false));

    home.write("hearth.toml", "[properties]\n\"cluster.enabled\" = false\n");
    cluster("enable").failed(1, "cluster.enabled is pinned by hearth.toml:2: change it there");
}

fn check(home: &Home, url: &str, port: &str) -> Outcome {
    let ports = [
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
        "--admin-listen",
        "127.0.0.1:0",
        "--admin-tls-listen",
        "127.0.0.1:0",
        "--cluster-interfaces",
        "127.0.0.1",
        "--cluster-ports",
        port,
    ];
    let environment = [("HEARTH_DATABASE__URL", url)];
    home.hearth_with(&[&["check"], &ports[..]].concat(), &environment, "")
}

#[test]
#[ignore = "needs a database server"]
fn check_requires_free_cluster_port_when_clustering_is_enabled() {
    let home = Home::new();
    let database = postgres();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let check = || check(&home, database.url(), &port);
    let expected = format!("no port free in {port} (cluster.ports)");
    assert!(
        !check().out.contains("cluster.ports"),
        "the port should be ignored while clustering is disabled"
    );

    create_database(database.url());
    let environment = [("HEARTH_DATABASE__URL", database.url())];
    home.hearth_with(&["cluster", "enable"], &environment, "").done();
    let outcome = check();
    assert!(outcome.out.contains(&expected), "{outcome:?}");
    outcome.failed(1, "must be fixed");
    drop(taken);
    let outcome = check();
    assert!(
        outcome
            .out
            .contains(&format!("port {port} of {port} (cluster.ports) is free")),
        "{outcome:?}"
    );
}
