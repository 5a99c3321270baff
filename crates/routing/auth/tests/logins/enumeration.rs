//! Account enumeration: responses must not reveal which accounts exist (checklist item 93).

use std::collections::BTreeSet;
use std::time::Duration;

use auth::{Settings, Step, TokenUse};
use protocol::sasl::hashed_token;
use tokio::time::timeout;

use crate::world::{PASSWORD, World, tls};

/// Returns the SCRAM challenge for `name`, without its nonce.
async fn challenge(world: &World, mechanism: &str, name: &str) -> String {
    let message = format!("n,,n={name},r=abc");
    let step = world
        .authenticator
        .start(&tls(), mechanism, Some(message.as_bytes()))
        .await;
    let Step::Challenge(challenge, _) = step else {
        panic!("expected a challenge for {name}")
    };
    let challenge = String::from_utf8(challenge).unwrap();
    challenge.split_once(',').unwrap().1.to_owned()
}

/// Replaces the salt in a challenge with its length.
fn shape(challenge: &str) -> String {
    let (salt, rest) = challenge.split_once(',').unwrap();
    format!("{} {rest}", salt.len())
}

#[tokio::test]
async fn missing_account_gets_realistic_challenge() {
    let world = World::new().await;
    for mechanism in ["SCRAM-SHA-1", "SCRAM-SHA-256"] {
        let real = challenge(&world, mechanism, "juliet").await;
        for name in ["nobody", "admin", "j\u{fc}rgen", "a@b", "a b", "\u{202e}"] {
            let fake = challenge(&world, mechanism, name).await;
            assert_eq!(shape(&fake), shape(&real), "{mechanism} {name}");
            assert_eq!(
                fake,
                challenge(&world, mechanism, name).await,
                "the salt for {name} should be stable"
            );
        }
        let salts = [
            challenge(&world, mechanism, "nobody").await,
            challenge(&world, mechanism, "nobodi").await,
        ];
        assert_ne!(salts[0], salts[1]);
    }
}

#[tokio::test]
async fn salt_is_independent_of_name_case() {
    let world = World::new().await;
    for name in ["juliet", "nobody"] {
        let salt = challenge(&world, "SCRAM-SHA-256", name).await;
        assert_eq!(
            challenge(&world, "SCRAM-SHA-256", &name.to_uppercase()).await,
            salt,
            "{name}"
        );
    }
}

#[tokio::test]
async fn fake_salts_survive_restart() {
    let world = World::new().await;
    let before = challenge(&world, "SCRAM-SHA-256", "nobody").await;
    let settings = (*world.authenticator.settings()).clone();
    let authenticator = crate::world::authenticator(&world.storage, settings, b"", world.clock.clone()).await;
    let world = World { authenticator, ..world };
    assert_eq!(challenge(&world, "SCRAM-SHA-256", "nobody").await, before);
}

#[tokio::test]
async fn fake_challenges_imitate_all_key_shapes_on_every_node() {
    let world = World::new().await;
    let mut imported = world.authenticator.derive_credentials(PASSWORD).await.unwrap();
    for keys in [&mut imported.sha1, &mut imported.sha256].into_iter().flatten() {
        keys.salt = vec![1; 24];
        keys.iterations = 12_345;
    }
    for number in 0..6 {
        let name = format!("imported{number}");
        let created = world.storage.accounts().create(world.host, &name, &imported).await;
        created.unwrap().unwrap();
    }
    world.authenticator.refresh_fake_credentials().await.unwrap();
    let existing = [
        shape(&challenge(&world, "SCRAM-SHA-1", "juliet").await),
        shape(&challenge(&world, "SCRAM-SHA-1", "imported0").await),
    ];
    let here = fake_challenges(&world).await;
    let shapes: BTreeSet<_> = here.iter().map(|challenge| shape(challenge)).collect();
    assert_eq!(shapes, BTreeSet::from(existing));

    let settings = (*world.authenticator.settings()).clone();
    let authenticator = crate::world::authenticator(&world.storage, settings, b"", world.clock.clone()).await;
    authenticator.refresh_fake_credentials().await.unwrap();
    let elsewhere = World { authenticator, ..world };
    assert_eq!(fake_challenges(&elsewhere).await, here);
}

#[tokio::test]
async fn fake_challenges_cover_accounts_created_just_before_iteration_change() {
    let world = World::new().await;
    world.authenticator.refresh_fake_credentials().await.unwrap();
    let set_iterations = |iterations| {
        let settings = (*world.authenticator.settings()).clone();
        world.authenticator.set_settings(Settings { iterations, ..settings });
    };
    set_iterations(30);
    for name in ["mercutio", "benvolio", "tybalt"] {
        world.account(world.host, name, PASSWORD).await;
    }
    set_iterations(40);
    let is_due = timeout(Duration::from_secs(20), world.authenticator.iterations_changed()).await;
    assert!(
        is_due.is_ok(),
        "changing the iteration count should trigger an immediate refresh"
    );
    world.authenticator.refresh_fake_credentials().await.unwrap();
    let real = shape(&challenge(&world, "SCRAM-SHA-1", "tybalt").await);
    let missing = fake_challenges(&world).await;
    assert!(missing.iter().any(|challenge| shape(challenge) == real), "{missing:?}");
}

/// Returns the challenges for 50 nonexistent accounts.
async fn fake_challenges(world: &World) -> Vec<String> {
    let mut challenges = Vec::new();
    for number in 0..50 {
        challenges.push(challenge(world, "SCRAM-SHA-1", &format!("missing{number}")).await);
    }
    challenges
}

#[tokio::test]
async fn account_without_keys_looks_nonexistent() {
    let world = World::new().await;
    let mut credentials = world.authenticator.derive_credentials(PASSWORD).await.unwrap();
    credentials.sha256 = None;
    world
        .storage
        .accounts()
        .create(world.host, "imported", &credentials)
        .await
        .unwrap()
        .unwrap();
    let imported = challenge(&world, "SCRAM-SHA-256", "imported").await;
    assert_eq!(
        shape(&imported),
        shape(&challenge(&world, "SCRAM-SHA-256", "nobody").await)
    );
    assert_eq!(imported, challenge(&world, "SCRAM-SHA-256", "imported").await);
    assert!(
        world
            .scram(&tls(), "SCRAM-SHA-256", "imported", PASSWORD)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn existing_and_missing_accounts_fail_identically() {
    let world = World::new().await;
    let token = |name: &str| hashed_token::initiator_message(name, "secret-token:guessed", b"");
    let by_token = async |name| {
        let client = TokenUse {
            client: Some("phone"),
            counter: None,
        };
        let message = token(name);
        let step = world
            .authenticator
            .start_with_token(&tls(), "HT-SHA-256-NONE", Some(&message), client)
            .await;
        crate::world::outcome(step).unwrap_err()
    };
    let expected = world
        .scram(&tls(), "SCRAM-SHA-256", "juliet", "wrong")
        .await
        .unwrap_err();
    assert_eq!(expected, protocol::sasl::Failure::not_authorized());
    for name in ["juliet", "nobody", "a b"] {
        assert_eq!(
            world.scram(&tls(), "SCRAM-SHA-256", name, "wrong").await.unwrap_err(),
            expected
        );
        assert_eq!(
            world.scram(&tls(), "SCRAM-SHA-1", name, "wrong").await.unwrap_err(),
            expected
        );
        assert_eq!(world.plain(&tls(), "", name, "wrong").await.unwrap_err(), expected);
        assert_eq!(by_token(name).await, expected);
    }
}
