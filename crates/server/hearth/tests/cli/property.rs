use serde_json::json;

use crate::{home::Home, stream::Stream};

#[test]
fn property_can_be_set_read_and_unset() {
    let home = Home::with_database();
    let get = |name: &str| home.hearth(&["property", "get", name, "--json"]).json();
    assert_eq!(get("registration.enabled")["value"], json!(false));
    home.hearth(&["property", "set", "registration.enabled", "true"]).done();
    assert_eq!(
        (
            get("registration.enabled")["value"].clone(),
            get("registration.enabled")["source"].clone()
        ),
        (json!(true), json!("cluster"))
    );
    home.hearth(&["property", "set", "registration.enabled", "false", "--node"])
        .done();
    assert_eq!(get("registration.enabled")["source"], json!("node"));
    home.hearth(&["property", "unset", "registration.enabled", "--node"])
        .done();
    home.hearth(&["property", "unset", "registration.enabled"]).done();
    assert_eq!(get("registration.enabled")["source"], json!("default"));
    home.hearth(&["property", "set", "sm.resume_secs", "-1"])
        .failed(1, "expected: an integer from 0 to");
    home.hearth(&["property", "get", "registration.enabld"])
        .failed(1, "did you mean registration.enabled?");
    let listed = home.hearth(&["property", "list"]).done();
    assert!(listed.contains("offline.policy"));
    let longest = listed.lines().map(|line| line.chars().count()).max();
    assert!(longest < Some(200), "long values should be truncated: {longest:?}");
    let names = home.hearth(&["property", "get", "registration.reserved_names"]).done();
    assert!(names.contains("postmaster") && !names.contains('…'), "{names}");
    let described = home.hearth(&["property", "get", "console.hosts"]).done();
    assert!(described.contains("Default: empty."), "{described}");
    assert!(
        described.ends_with(". Changes take effect immediately.\n"),
        "{described}"
    );
}

#[test]
fn changing_pinned_property_fails_and_names_origin() {
    let home = Home::with_database();
    home.write("hearth.toml", "[properties]\n\"registration.enabled\" = true\n");
    let expected = "registration.enabled is pinned by hearth.toml:2";
    home.hearth(&["property", "set", "registration.enabled", "false"])
        .failed(1, expected);
    let server = home.start(&[]);
    home.hearth(&["property", "set", "registration.enabled", "false"])
        .failed(1, expected);
    home.hearth(&["property", "unset", "registration.enabled"])
        .failed(1, expected);
    let property = home
        .hearth(&["property", "get", "registration.enabled", "--json"])
        .json();
    assert_eq!(
        ["value", "source", "pinned_by"].map(|field| &property[field]),
        [&json!(true), &json!("pinned"), &json!("hearth.toml:2")]
    );
    server.stop();
}

#[test]
fn property_change_applies_to_new_streams_without_restart() {
    let home = Home::new();
    let server = home.start(&[]);
    let features = || Stream::open(server.address("c2s")).features();
    assert!(features().contains("<required/>"), "{}", features());
    home.hearth(&["property", "set", "c2s.tls_required", "false"]).done();
    while features().contains("<required/>") {}
    server.stop();
}
