//! The HTTP backend's API contract.

use std::sync::Arc;

use auth_backends::BackendConfig;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{
    fake_web::{FAULTS, FakeWeb},
    world::{
        HOST, MALFORMED, NOT_AUTHORIZED, PASSWORD, TEMPORARY_FAILURE, World, assert_contains, backend_config, expect,
        problems, skip_reason,
    },
};

async fn start(handler: impl Fn(Value) -> Value + Send + Sync + 'static) -> (World, FakeWeb) {
    let web = FakeWeb::start(move |_, request| match &*request.authorization {
        "Bearer hush" => (200, handler(serde_json::from_str(&request.body).unwrap())),
        _ => (401, json!({})),
    });
    let world = World::new().await;
    let web = web.await;
    world.configure(&config(&web, &[]));
    (world, web)
}

fn config(web: &FakeWeb, overrides: &[(&str, &str)]) -> [BackendConfig; 2] {
    let defaults = [("url", &*format!("{}/chat?key=private", web.url)), ("token", "hush")];
    [
        BackendConfig::local(HOST),
        backend_config("http", &[&defaults, overrides].concat()),
    ]
}

/// Simulates a service that accepts both `secret` and the empty password.
fn service(payload: &Value) -> Value {
    let is_correct = ["secret", ""].contains(&payload["password"].as_str().unwrap_or_default());
    match payload["name"].as_str().unwrap_or_default() {
        "juliet" | "romeo" if !is_correct => json!({"result": "wrong"}),
        "juliet" | "romeo" => json!({
            "result": "accepted", "given_name": "Juliet", "family_name": "Capulet", "email": "j@verona.example",
            "groups": ["verona"], "later_extension": 1,
        }),
        "tybalt" => json!({"result": "disabled"}),
        "alias" => json!({"result": "accepted", "name": "juliet"}),
        "empty" => json!({}),
        "boolean" => json!({"result": true}),
        "lookup" => json!({"result": "wrong"}),
        _ => json!({"result": "unknown"}),
    }
}

#[tokio::test]
async fn login_imports_profile_and_groups() {
    let (world, web) = start(|payload| service(&payload)).await;
    world.check("Juliet", "secret", Ok("juliet")).await;
    let requests = web.requests.lock().clone();
    let payloads: Vec<Value> = requests
        .iter()
        .map(|it| serde_json::from_str(&it.body).unwrap())
        .collect();
    let login = json!({"action": "login", "name": "juliet", "password": "secret"});
    assert_eq!(payloads, [json!({"action": "lookup", "name": "juliet"}), login]);
    let card = world.vcard("juliet").await;
    assert_contains(&card, "<FN>Juliet Capulet</FN>");
    assert_contains(&card, "j@verona.example");
    assert_eq!(world.groups_of("juliet").await, ["verona"]);
    assert_eq!(
        world.sync("http").await.user_count,
        1,
        "without a listing, each account should be looked up"
    );
}

#[tokio::test]
async fn invalid_credentials_are_rejected() {
    let (world, web) = start(|payload| service(&payload)).await;
    let not_found = "user not found in the backend";
    for (name, password, condition, admin_error) in [
        ("juliet", "wrong", NOT_AUTHORIZED, "wrong password"),
        ("juliet", "", MALFORMED, "wrong password"),
        ("juliet", &"x".repeat(2000), NOT_AUTHORIZED, "wrong password"),
        ("juliet", r#"x","password":"secret"#, NOT_AUTHORIZED, "wrong password"),
        (r#"x","name":"juliet"#, "secret", NOT_AUTHORIZED, not_found),
        ("tybalt", "secret", NOT_AUTHORIZED, "disabled"),
        ("alias", "secret", NOT_AUTHORIZED, not_found),
        ("romeo", "secret", NOT_AUTHORIZED, "belongs to the backend local"),
        ("empty", "secret", TEMPORARY_FAILURE, "is not the expected JSON"),
        ("boolean", "secret", TEMPORARY_FAILURE, "is not the expected JSON"),
        ("lookup", "secret", TEMPORARY_FAILURE, "wrong password"),
    ] {
        world.check(name, password, Err(condition)).await;
        let report = world
            .backends
            .test(&config(&web, &[]), "http", name, Some(password))
            .await;
        assert_contains(&problems(&report), admin_error);
    }
    assert!(world.active_users("http").await.is_empty());
    world.check("romeo", PASSWORD, Ok("romeo")).await;
    assert!(
        web.requests
            .lock()
            .iter()
            .all(|request| !request.body.contains(PASSWORD))
    );
}

#[tokio::test]
async fn faulty_responses_fail_login() {
    let (world, web) = start(|payload| service(&payload)).await;
    for (fault, error) in FAULTS {
        world.configure(&config(&web, &[fault.timeout()]));
        web.set_fault("/chat?key=private", Some(fault));
        expect(&world.plain("juliet", "secret").await, Err(TEMPORARY_FAILURE), error);
        assert_contains(&world.outage("http"), error);
        assert!(!world.outage("http").contains("private"));
    }
    assert!(
        web.requests
            .lock()
            .iter()
            .all(|request| !request.path.starts_with("/moved"))
    );
    assert!(world.active_users("http").await.is_empty());

    let unencrypted = world
        .backends
        .check(&backend_config("http", &[("url", "http://app.example/")]));
    assert_contains(&unencrypted.unwrap_err().to_string(), "must begin with https://");
}

#[tokio::test]
async fn user_list_is_paginated() {
    let last_next = Arc::new(Mutex::new(Value::Null));
    let next = Arc::clone(&last_next);
    let user = |name: &str, result: &str| json!({"name": name, "result": result, "groups": ["verona"]});
    let (world, web) = start(move |payload| match (payload["action"].as_str(), &payload["after"]) {
        (Some("list"), Value::Null) => {
            json!({"users": [user("ann", "accepted"), user("ben", "disabled")], "next": 2})
        }
        (Some("list"), after) if *after == 2 => {
            json!({"users": [user("o'brien", "accepted")], "next": *next.lock()})
        }
        (Some("list"), _) => json!({"users": [user("ann", "accepted")], "next": 2}),
        _ => json!({"result": "unknown"}),
    })
    .await;
    let config = config(&web, &[("lists_users", "true")]);
    world.configure(&config);
    let tested = world.backends.test(&config, "http", "", None).await;
    assert_eq!((tested.user_count, tested.is_complete), (2, true));
    assert!(
        world.active_users("http").await.is_empty(),
        "a dry run must not create accounts"
    );

    let report = world.sync("http").await;
    assert_eq!(world.active_users("http").await, ["ann", r"o\27brien"]);
    assert_eq!(report.groups, ["verona (2)"]);
    assert_contains(&skip_reason(&report, "ben"), "disabled");

    // A page that points to itself, and a two-page cycle.
    for next in [2, 3] {
        *last_next.lock() = json!(next);
        assert_contains(&problems(&world.backends.sync(HOST, "http").await), "the same page");
    }
}
