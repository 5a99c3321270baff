//! Brute-force protection: per-IP blocks and per-account delays (checklist items 81, 82 and 95).

use std::time::Duration;

use auth::{ConnectionInfo, LoginKind, Settings, Step};
use protocol::sasl::FailureCondition;

use crate::world::{HOUR, PASSWORD, World, address, fast_settings, summary, tls};

fn from(text: &str) -> ConnectionInfo {
    ConnectionInfo {
        address: address(text),
        ..tls()
    }
}

/// Returns a new connection from the same IP address.
fn reconnected(connection: &ConnectionInfo, port: u16) -> ConnectionInfo {
    ConnectionInfo {
        port,
        ..connection.clone()
    }
}

const TEMPORARY: Result<&str, FailureCondition> = Err(FailureCondition::TemporaryAuthFailure);
const NOT_AUTHORIZED: Result<&str, FailureCondition> = Err(FailureCondition::NotAuthorized);
const ROMEOS_PASSWORD: &str = "wherefore art thou";

impl World {
    fn is_blocked(&self, connection: &ConnectionInfo) -> bool {
        self.authenticator
            .is_address_blocked(LoginKind::Xmpp, connection.address)
    }
}

#[tokio::test]
async fn guessing_twenty_accounts_blocks_only_that_ip() {
    let world = World::new().await;
    let office = from("203.0.113.6");
    let login = world.scram(&office, "SCRAM-SHA-256", "romeo", ROMEOS_PASSWORD).await;
    assert_eq!(summary(&login), Ok("romeo@example.org"));
    for guess in 0..20 {
        assert!(!world.is_blocked(&office));
        let outcome = world
            .scram(&office, "SCRAM-SHA-256", &format!("name{guess}"), "guess")
            .await;
        assert_eq!(summary(&outcome), NOT_AUTHORIZED, "guess {guess}");
    }
    assert!(world.is_blocked(&office));
    // Every mechanism now rejects even the correct password from this IP address.
    assert_eq!(
        summary(&world.scram(&office, "SCRAM-SHA-256", "juliet", PASSWORD).await),
        TEMPORARY
    );
    assert_eq!(summary(&world.plain(&office, "", "juliet", PASSWORD).await), TEMPORARY);
    // Accounts with a previous login from it are exempt, but a wrong password must not reveal that.
    for (password, expected) in [("guess", TEMPORARY), (ROMEOS_PASSWORD, Ok("romeo@example.org"))] {
        let scram = world.scram(&office, "SCRAM-SHA-256", "romeo", password).await;
        assert_eq!(summary(&scram), expected);
        assert_eq!(summary(&world.plain(&office, "", "romeo", password).await), expected);
    }
    assert_eq!(
        summary(&world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await),
        Ok("juliet@example.org")
    );
    world.clock.advance(HOUR);
    assert!(!world.is_blocked(&office));
    let login = world.scram(&office, "SCRAM-SHA-256", "juliet", PASSWORD).await;
    assert_eq!(summary(&login), Ok("juliet@example.org"));
}

#[tokio::test]
async fn stale_saved_password_causes_no_lockout() {
    let without_delay = Settings {
        account_delay: Duration::ZERO,
        ..fast_settings()
    };
    let world = World::with(without_delay).await;
    let home = from("203.0.113.6");
    for port in 1..60 {
        let client = reconnected(&home, port);
        for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-1"] {
            let login = world.scram(&client, mechanism, "juliet", "old").await;
            assert_eq!(summary(&login), NOT_AUTHORIZED, "{port} {mechanism}");
        }
        assert_eq!(
            summary(&world.plain(&client, "", "juliet", "old").await),
            NOT_AUTHORIZED
        );
    }
    for (name, password) in [("romeo", ROMEOS_PASSWORD), ("juliet", PASSWORD)] {
        let login = world.scram(&home, "SCRAM-SHA-256", name, password).await;
        assert!(login.is_ok(), "{name}: {login:?}");
    }
}

#[tokio::test]
async fn login_in_progress_is_rejected_once_ip_is_blocked() {
    let settings = Settings {
        failures_per_address: 1,
        ..fast_settings()
    };
    let world = World::with(settings).await;
    let client = protocol::sasl::scram::Client::new(protocol::sasl::scram::Hash::Sha256, "juliet", "abc");
    let step = world
        .authenticator
        .start(&tls(), "SCRAM-SHA-256", Some(client.first_message().as_bytes()))
        .await;
    let Step::Challenge(challenge, exchange) = step else {
        panic!("expected a challenge")
    };
    assert_eq!(
        summary(&world.scram(&tls(), "SCRAM-SHA-256", "juliet", "wrong").await),
        NOT_AUTHORIZED
    );
    let (last, _) = client
        .respond(std::str::from_utf8(&challenge).unwrap(), PASSWORD)
        .unwrap();
    assert_eq!(
        summary(&crate::world::outcome(exchange.respond(last.as_bytes()).await)),
        TEMPORARY
    );
}

/// Measures the final step of a login. While paused, the Tokio clock jumps to the next timer when no task is ready.
async fn duration_of_login(world: &World, from: &ConnectionInfo, password: &str) -> Duration {
    let client = protocol::sasl::scram::Client::new(protocol::sasl::scram::Hash::Sha256, "juliet", "abc");
    let step = world
        .authenticator
        .start(from, "SCRAM-SHA-256", Some(client.first_message().as_bytes()))
        .await;
    let Step::Challenge(challenge, exchange) = step else {
        panic!("expected a challenge")
    };
    let (last, _) = client
        .respond(std::str::from_utf8(&challenge).unwrap(), password)
        .unwrap();
    tokio::time::pause();
    let start = tokio::time::Instant::now();
    drop(exchange.respond(last.as_bytes()).await);
    let elapsed = start.elapsed();
    tokio::time::resume();
    elapsed
}

/// Truncates to whole milliseconds, the resolution of Tokio's timers.
fn millis(duration: Duration) -> u128 {
    duration.as_millis()
}

#[tokio::test]
async fn guessing_delays_attacker_but_not_owner() {
    let world = World::new().await;
    let attacker = from("198.51.100.1");
    for port in 0..10 {
        let guess = duration_of_login(&world, &reconnected(&attacker, port), "guess").await;
        assert_eq!(millis(guess), 0, "{port}");
    }
    let mut durations = Vec::new();
    for (port, password) in [(10, "guess"), (11, "guess"), (12, PASSWORD)] {
        durations.push(millis(
            duration_of_login(&world, &reconnected(&attacker, port), password).await,
        ));
        world.clock.advance(60 * 1_000_000);
    }
    assert!(500 <= durations[0] && durations.is_sorted(), "{durations:?}");
    assert!(
        durations[1] < durations[2],
        "a correct guess must also be delayed, so that timing reveals nothing: {durations:?}"
    );
    // The owner is not delayed, even from an IP address they have never used.
    assert_eq!(millis(duration_of_login(&world, &from("192.0.2.1"), PASSWORD).await), 0);
    let others = world.scram(&attacker, "SCRAM-SHA-256", "romeo", ROMEOS_PASSWORD).await;
    assert!(others.is_ok());
}

#[tokio::test]
async fn plain_flood_does_not_block_scram() {
    // With this many iterations, all requests arrive before the first one is finished.
    let world = World::with(Settings {
        iterations: 20_000,
        password_queue: 1,
        failures_per_address: 1_000_000,
        ..fast_settings()
    })
    .await;
    let mut flood = tokio::task::JoinSet::new();
    for client in 0..200 {
        let connection = from(&format!("198.51.100.{client}"));
        let authenticator = world.authenticator.clone();
        flood.spawn(async move {
            let message = format!("\0juliet\0{PASSWORD}");
            crate::world::outcome(
                authenticator
                    .start(&connection, "PLAIN", Some(message.as_bytes()))
                    .await,
            )
        });
    }
    tokio::task::yield_now().await;
    assert!(world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await.is_ok());
    let outcomes = flood.join_all().await;
    let count = |expected| outcomes.iter().filter(|outcome| summary(outcome) == expected).count();
    let served = count(Ok("juliet@example.org"));
    let rejected = count(TEMPORARY);
    assert_eq!(served + rejected, 200);
    assert!(served >= 1 && rejected >= 1, "{served} served, {rejected} rejected");
}
