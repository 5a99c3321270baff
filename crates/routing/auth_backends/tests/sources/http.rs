//! The HTTP backend's API contract.

use std::sync::Arc;

use auth_backends::SourceConfig;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::{
    fake_web::{FAULTS, FakeWeb},
    world::{HOST, MALFORMED, NO_ANSWER, PASSWORD, REFUSED, World, assert_has, expect, left_out, problems, source},
};

async fn start(answer: impl Fn(Value) -> Value + Send + Sync + 'static) -> (World, FakeWeb) {
    let web = FakeWeb::start(move |_, request| match &*request.authorization {
        "Bearer hush" => (200, answer(serde_json::from_str(&request.body).unwrap())),
        _ => (401, json!({})),
    });
    let (world, web) = (World::new().await, web.await);
    world.configure(&config(&web, &[]));
    (world, web)
}

fn config(web: &FakeWeb, more: &[(&str, &str)]) -> [SourceConfig; 2] {
    let own = [("url", &*format!("{}/chat?key=private", web.url)), ("token", "hush")];
    [SourceConfig::local(HOST), source("http", &[&own, more].concat())]
}

/// Simulates a service that accepts both `secret` and the empty password.
fn service(question: &Value) -> Value {
    let is_correct = ["secret", ""].contains(&question["password"].as_str().unwrap_or_default());
    match question["name"].as_str().unwrap_or_default() {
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
async fn a_login_brings_profile_and_groups() {
    let (world, web) = start(|question| service(&question)).await;
    world.check("Juliet", "secret", Ok("juliet")).await;
    let requests = web.requests.lock().clone();
    let questions: Vec<Value> = requests
        .iter()
        .map(|it| serde_json::from_str(&it.body).unwrap())
        .collect();
    let login = json!({"action": "login", "name": "juliet", "password": "secret"});
    assert_eq!(questions, [json!({"action": "lookup", "name": "juliet"}), login]);
    let card = world.vcard("juliet").await;
    assert_has(&card, "<FN>Juliet Capulet</FN>");
    assert_has(&card, "j@verona.example");
    assert_eq!(world.groups_of("juliet").await, ["verona"]);
    assert_eq!(
        world.compare("http").await.people_count,
        1,
        "without a listing, each account should be looked up"
    );
}

#[tokio::test]
async fn bad_inputs_log_nobody_in() {
    let (world, web) = start(|question| service(&question)).await;
    let nobody = "this name was not found in the source";
    for (name, password, condition, for_operator) in [
        ("juliet", "wrong", REFUSED, "wrong password"),
        ("juliet", "", MALFORMED, "wrong password"),
        ("juliet", &"x".repeat(2000), REFUSED, "wrong password"),
        ("juliet", r#"x","password":"secret"#, REFUSED, "wrong password"),
        (r#"x","name":"juliet"#, "secret", REFUSED, nobody),
        ("tybalt", "secret", REFUSED, "disabled"),
        ("alias", "secret", REFUSED, nobody),
        ("romeo", "secret", REFUSED, "belongs to the source local"),
        ("empty", "secret", NO_ANSWER, "is not the expected JSON"),
        ("boolean", "secret", NO_ANSWER, "is not the expected JSON"),
        ("lookup", "secret", NO_ANSWER, "wrong password"),
    ] {
        world.check(name, password, Err(condition)).await;
        let report = world
            .sources
            .test(&config(&web, &[]), "http", name, Some(password))
            .await;
        assert_has(&problems(&report), for_operator);
    }
    assert!(world.people_of("http").await.is_empty());
    world.check("romeo", PASSWORD, Ok("romeo")).await;
    assert!(
        web.requests
            .lock()
            .iter()
            .all(|request| !request.body.contains(PASSWORD))
    );
}

#[tokio::test]
async fn bad_answers_log_nobody_in() {
    let (world, web) = start(|question| service(&question)).await;
    for (fault, error) in FAULTS {
        world.configure(&config(&web, &[fault.timeout()]));
        web.set_fault("/chat?key=private", Some(fault));
        expect(&world.plain("juliet", "secret").await, Err(NO_ANSWER), error);
        assert_has(&world.outage("http"), error);
        assert!(!world.outage("http").contains("private"));
    }
    assert!(
        web.requests
            .lock()
            .iter()
            .all(|request| !request.path.starts_with("/moved"))
    );
    assert!(world.people_of("http").await.is_empty());

    let unencrypted = world.sources.check(&source("http", &[("url", "http://app.example/")]));
    assert_has(&unencrypted.unwrap_err().to_string(), "must begin with https://");
}

#[tokio::test]
async fn the_list_comes_in_pages() {
    let last_next = Arc::new(Mutex::new(Value::Null));
    let next = Arc::clone(&last_next);
    let user = |name: &str, result: &str| json!({"name": name, "result": result, "groups": ["verona"]});
    let (world, web) = start(
        move |question| match (question["action"].as_str(), &question["after"]) {
            (Some("list"), Value::Null) => {
                json!({"users": [user("ann", "accepted"), user("ben", "disabled")], "next": 2})
            }
            (Some("list"), after) if *after == 2 => {
                json!({"users": [user("o'brien", "accepted")], "next": *next.lock()})
            }
            (Some("list"), _) => json!({"users": [user("ann", "accepted")], "next": 2}),
            _ => json!({"result": "unknown"}),
        },
    )
    .await;
    let config = config(&web, &[("lists_users", "true")]);
    world.configure(&config);
    let tested = world.sources.test(&config, "http", "", None).await;
    assert_eq!((tested.people_count, tested.is_complete), (2, true));
    assert!(world.people_of("http").await.is_empty(), "a dry run must not create accounts");

    let report = world.compare("http").await;
    assert_eq!(world.people_of("http").await, ["ann", r"o\27brien"]);
    assert_eq!(report.groups, ["verona (2)"]);
    assert_has(&left_out(&report, "ben"), "disabled");

    // A page that points to itself, and a two-page cycle.
    for next in [2, 3] {
        *last_next.lock() = json!(next);
        assert_has(&problems(&world.sources.compare(HOST, "http").await), "the same page");
    }
}
