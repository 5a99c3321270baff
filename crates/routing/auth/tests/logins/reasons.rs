//! The failure reasons that are recorded for administrators.

use std::time::Duration;

use auth::{ConnectionInfo, Settings};
use storage::{Clock as _, Credentials, FailedLogin, Lock, LoginFailure};

use crate::world::{PASSWORD, World, fast_settings, tls};

/// Timeout for the background write.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until a failed login is stored for Juliet, and returns it with the failure count.
async fn stored(world: &World) -> (FailedLogin, u64) {
    let read = async {
        loop {
            let now = world.clock.now();
            if let Some(last) = world.storage.failed_logins().last(world.juliet, now).await.unwrap() {
                return last;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, read)
        .await
        .expect("timed out waiting for the failure to be stored")
}

async fn check(world: &World, mechanism: &str, password: &str, expected: LoginFailure) {
    let connection = ConnectionInfo {
        software: Some("Gajim".to_owned()),
        ..tls()
    };
    let outcome = if mechanism == "PLAIN" {
        world.plain(&connection, "", "Juliet", password).await
    } else {
        world.scram(&connection, mechanism, "Juliet", password).await
    };
    outcome.unwrap_err();
    let failed = FailedLogin {
        at: world.clock.now(),
        reason: expected,
        address: "192.0.2.1".to_owned(),
        client: Some("Gajim".to_owned()),
    };
    assert_eq!(stored(world).await, (failed, 1), "{mechanism}");
}

#[tokio::test]
async fn wrong_password_is_reported_for_every_mechanism() {
    for mechanism in ["PLAIN", "SCRAM-SHA-1", "SCRAM-SHA-256", "SCRAM-SHA-256-PLUS"] {
        check(&World::new().await, mechanism, "wrong", LoginFailure::WrongPassword).await;
    }
}

#[tokio::test]
async fn lock_is_reported_after_correct_password() {
    let world = World::new().await;
    let accounts = world.storage.accounts();
    accounts.set_lock(world.juliet, Some(&Lock::default())).await.unwrap();
    check(&world, "SCRAM-SHA-256", PASSWORD, LoginFailure::Locked).await;
}

#[tokio::test]
async fn pending_approval_is_not_reported_as_lock() {
    let world = World::new().await;
    let lock = Lock::pending_approval();
    let accounts = world.storage.accounts();
    accounts.set_lock(world.juliet, Some(&lock)).await.unwrap();
    check(&world, "PLAIN", PASSWORD, LoginFailure::NotApproved).await;
}

#[tokio::test]
async fn unoffered_mechanism_and_missing_key_are_reported() {
    let without_plain = Settings {
        plain: false,
        ..fast_settings()
    };
    check(
        &World::with(without_plain).await,
        "PLAIN",
        PASSWORD,
        LoginFailure::UnsupportedMechanism,
    )
    .await;

    let world = World::new().await;
    let credentials = world.authenticator.derive_credentials(PASSWORD).await.unwrap();
    let imported = Credentials {
        sha256: None,
        ..credentials
    };
    let accounts = world.storage.accounts();
    assert!(accounts.change_credentials(world.juliet, &imported).await.unwrap());
    check(&world, "SCRAM-SHA-256", PASSWORD, LoginFailure::NoKey).await;
}

#[tokio::test]
async fn missing_password_is_reported_for_every_mechanism() {
    for mechanism in ["PLAIN", "SCRAM-SHA-256"] {
        let world = World::new().await;
        let accounts = world.storage.accounts();
        let empty = Credentials::default();
        assert!(accounts.change_credentials(world.juliet, &empty).await.unwrap());
        check(&world, mechanism, PASSWORD, LoginFailure::NoPassword).await;
    }
}

#[tokio::test]
async fn blocked_ip_is_reported() {
    let settings = Settings {
        failures_per_address: 1,
        ..fast_settings()
    };
    let world = World::with(settings).await;
    world
        .scram(&tls(), "SCRAM-SHA-256", "nobody", "guess")
        .await
        .unwrap_err();
    check(&world, "SCRAM-SHA-256", PASSWORD, LoginFailure::Blocked).await;
}
