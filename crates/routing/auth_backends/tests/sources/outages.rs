//! Unavailable and slow backends.

use base::settings::{Value, Values};
use futures_util::future::join_all;
use tracing::{Dispatch, Level, subscriber::NoSubscriber};

use crate::world::{
    HOST, NOT_AUTHORIZED, PASSWORD, TEMPORARY_FAILURE, World, assert_contains, connection, expect, problems,
};

#[tokio::test]
async fn outage_never_counts_as_wrong_password() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    let names: Vec<String> = (0..120).map(|number| format!("p{number}")).collect();
    names.iter().for_each(|name| staff.set(name, Some("secret")));
    world.sync("staff").await;

    let office = connection();
    staff.state.lock().is_unavailable = true;
    for name in names.iter().map(String::as_str).chain(["p0"; 20]).chain(["nobody"]) {
        expect(
            &world.plain_at(&office, name, "secret").await,
            Err("the login service is unavailable"),
            name,
        );
    }
    assert!(world.authenticator.limited_sources().is_empty());
    expect(
        &world.plain_at(&office, "romeo", PASSWORD).await,
        Ok("romeo"),
        "local account",
    );
    let warnings = world.backends.warnings().await;
    assert_contains(
        &warnings[0].0.to_string(),
        "the authentication backend staff on hearth.test is not responding: the cable is cut",
    );

    staff.state.lock().is_unavailable = false;
    expect(
        &world.plain_at(&office, "p0", "secret").await,
        Ok("p0"),
        "after recovery",
    );
    assert_eq!(world.backends.warnings().await, []);

    // The same number of wrong passwords does trigger the lockout.
    for name in &names {
        world.plain_at(&office, name, "wrong").await.unwrap_err();
    }
    assert!(!world.authenticator.limited_sources().is_empty());
}

/// A name without an account may be a password typed into the wrong field.
#[tokio::test]
async fn outage_keeps_unknown_login_names_out_of_the_log() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("juliet", Some("capulet"));
    world.sync("staff").await;
    staff.state.lock().is_unavailable = true;

    // While there is only one dispatcher, tracing lets another test's thread disable a callsite for all threads.
    let _second_dispatcher = Dispatch::new(NoSubscriber::new());
    let log = tempfile::NamedTempFile::new().unwrap();
    let subscriber = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_max_level(Level::DEBUG)
        .with_writer(log.reopen().unwrap());
    let _guard = tracing::subscriber::set_default(subscriber.finish());
    for name in ["juliet", "hunter2"] {
        world.check(name, "capulet", Err(TEMPORARY_FAILURE)).await;
    }

    let logged = std::fs::read_to_string(log.path()).unwrap();
    assert!(!logged.contains("hunter2"), "{logged}");
    for account in [&format!("juliet@{HOST}"), "(unknown)"] {
        assert_contains(&logged, &format!("the backend is unavailable account={account} "));
    }
}

#[tokio::test]
async fn slow_backend_delays_only_its_own_logins() {
    let world = World::new().await;
    let [slow, quick] = world.fakes(["slow", "quick"]);
    slow.set("juliet", Some("capulet"));
    quick.set("nurse", Some("angelica"));
    world.sync("slow").await;
    world.sync("quick").await;

    let gate = slow.gate.write().await;
    let before = slow.state.lock().lookups;
    // Exceed the backend's limit on concurrent password checks.
    let waiting = join_all((0..20).map(|_| world.check("juliet", "capulet", Ok("juliet"))));
    let others = async {
        while slow.state.lock().lookups < before + 12 {
            tokio::task::yield_now().await;
        }
        world.check("nurse", "angelica", Ok("nurse")).await;
        world.check("romeo", PASSWORD, Ok("romeo")).await;
        assert_eq!(slow.state.lock().seen_passwords.len(), 0);
        drop(gate);
    };
    // If the other logins had waited for the slow backend, its own logins would have timed out.
    tokio::join!(waiting, others);
}

#[tokio::test]
async fn later_backend_cannot_claim_names_during_earlier_backend_outage() {
    let world = World::new().await;
    let [staff, shop] = world.fakes(["staff", "shop"]);
    staff.set("boss", Some("secret"));
    shop.set("boss", Some("shopping"));
    staff.state.lock().is_unavailable = true;
    world.check("boss", "shopping", Err(TEMPORARY_FAILURE)).await;
    assert_contains(
        &problems(&world.backends.sync(HOST, "shop").await),
        "cannot be added until the backend staff responds",
    );
    staff.state.lock().is_unavailable = false;
    world.check("boss", "shopping", Err(NOT_AUTHORIZED)).await;
    assert!(world.active_users("shop").await.is_empty());
}

#[tokio::test]
async fn misconfigured_backend_keeps_its_accounts() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("romeo", Some("montague"));
    world.sync("staff").await;
    let list = format!(r#"[{{"host": "{HOST}", "name": "staff", "kind": "ldap"}}]"#);
    world
        .backends
        .configure(&Values([("auth_backends.list", Value::Text(list))].into()).read());
    world.check("romeo", PASSWORD, Err(TEMPORARY_FAILURE)).await;
    assert_eq!(world.outage("staff"), "the setting url is missing");
}

#[tokio::test]
async fn one_ip_cannot_exhaust_backend_request_slots() {
    let world = World::new().await;
    let [staff] = world.fakes(["staff"]);
    staff.set("juliet", Some("capulet"));
    world.sync("staff").await;
    let gate = staff.gate.write().await;
    let before = staff.state.lock().lookups;
    let attacker = connection();
    let guesses = join_all((0..6).map(|_| world.plain_at(&attacker, "juliet", "guess")));
    let others = async {
        // This login takes long enough for all the guesses to arrive.
        world.check("romeo", PASSWORD, Ok("romeo")).await;
        // The extra lookup is for Romeo.
        assert_eq!(staff.state.lock().lookups, before + 4 + 1);
        drop(gate);
    };
    tokio::join!(guesses, others);
}
