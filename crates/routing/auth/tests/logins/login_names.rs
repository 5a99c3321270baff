//! Logging in as `name@host` shares every limit with logging in as `name`.

use std::time::Duration;

use auth::{Settings, Step};
use protocol::sasl::FailureCondition;

use crate::world::{HOST, PASSWORD, World, address, fast_settings, summary, tls};

const SPELLINGS: [&str; 4] = [
    "juliet",
    "juliet@example.org",
    "JULIET@Example.org",
    "juliet@example.org.",
];

#[tokio::test]
async fn all_spellings_share_one_lockout() {
    let world = World::with(Settings {
        failures_per_account: 1,
        account_delay: Duration::ZERO,
        ..fast_settings()
    })
    .await;
    // No single spelling reaches the limit of ten wrong passwords.
    for (guess, name) in SPELLINGS.iter().cycle().take(12).enumerate() {
        assert!(world.plain(&tls(), "", name, &format!("guess {guess}")).await.is_err());
    }
    for name in SPELLINGS {
        let blocked = Err(FailureCondition::TemporaryAuthFailure);
        assert_eq!(summary(&world.plain(&tls(), "", name, PASSWORD).await), blocked);
        let scram = world.scram(&tls(), "SCRAM-SHA-256", name, PASSWORD).await;
        assert_eq!(summary(&scram), blocked, "{name}");
    }
}

#[tokio::test]
async fn salt_does_not_depend_on_spelling_or_reveal_accounts() {
    let world = World::new().await;
    for name in ["juliet", "nobody"] {
        let mut salts = Vec::new();
        for spelling in [name.to_owned(), format!("{name}@{HOST}")] {
            let first = format!("n,,n={spelling},r=abc");
            let authenticator = &world.authenticator;
            let step = authenticator.start(&tls(), "SCRAM-SHA-1", Some(first.as_bytes())).await;
            let Step::Challenge(challenge, _) = step else {
                panic!("expected a challenge for {spelling}")
            };
            let challenge = String::from_utf8(challenge).unwrap();
            salts.push(challenge.split(',').nth(1).unwrap().to_owned());
        }
        assert_eq!(salts[0], salts[1], "{name}");
    }
}

#[tokio::test]
async fn web_forms_accept_only_the_localpart() {
    let world = World::new().await;
    let from = address("192.0.2.1");
    for (name, is_accepted) in [("juliet", true), ("juliet@example.org", false)] {
        let login = world.authenticator.check_password(HOST, name, PASSWORD, from).await;
        assert_eq!(login.is_ok(), is_accepted, "{name}");
    }
}
