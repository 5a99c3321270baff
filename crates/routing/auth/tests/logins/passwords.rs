//! Setting and changing passwords.

use auth::{PasswordError, Settings};
use protocol::sasl::InvalidPassword;
use storage::AccountId;

use crate::world::{ITERATIONS, PASSWORD, World, fast_settings, summary, tls};

#[tokio::test]
async fn each_key_has_its_own_random_salt() {
    let world = World::new().await;
    let [first, second] = [
        world.authenticator.derive_credentials(PASSWORD).await.unwrap(),
        world.authenticator.derive_credentials(PASSWORD).await.unwrap(),
    ];
    let salts: Vec<_> = [&first, &second]
        .iter()
        .flat_map(|keys| [keys.sha1.as_ref(), keys.sha256.as_ref()])
        .flatten()
        .collect();
    assert_eq!(salts.len(), 4);
    for (index, keys) in salts.iter().enumerate() {
        assert_eq!((keys.salt.len(), keys.iterations), (16, ITERATIONS));
        assert!(salts.iter().skip(index + 1).all(|other| other.salt != keys.salt));
    }
    assert_eq!(first.sha1.unwrap().stored_key.len(), 20);
    assert_eq!(first.sha256.unwrap().stored_key.len(), 32);
}

#[tokio::test]
async fn new_keys_use_configured_iteration_count() {
    let world = World::with(Settings {
        iterations: 50,
        ..fast_settings()
    })
    .await;
    let credentials = world.authenticator.derive_credentials(PASSWORD).await.unwrap();
    assert_eq!(credentials.sha256.unwrap().iterations, 50);
    // At 100,000 iterations, JavaScript clients take 18 s to log in.
    assert!(Settings::default().iterations <= 10_000);
}

#[tokio::test]
async fn invalid_password_is_rejected_with_reason() {
    let world = World::new().await;
    for (password, expected) in [
        ("", InvalidPassword::Empty),
        ("\u{ad}", InvalidPassword::Empty),
        ("a\0b", InvalidPassword::ProhibitedCharacter),
        (&"x".repeat(1_025), InvalidPassword::TooLong),
    ] {
        let created = world.authenticator.derive_credentials(password).await;
        assert!(
            matches!(created, Err(PasswordError::Invalid(bad)) if bad == expected),
            "{password:?}"
        );
        let changed = world.authenticator.change_password(world.juliet, password).await;
        assert!(
            matches!(changed, Err(PasswordError::Invalid(bad)) if bad == expected),
            "{password:?}"
        );
    }
    assert!(
        world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await.is_ok(),
        "the old password should still work"
    );
}

#[tokio::test]
async fn changed_password_replaces_old_one() {
    let world = World::new().await;
    world
        .authenticator
        .change_password(world.juliet, "new \u{1f511}")
        .await
        .unwrap();
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-1-PLUS"] {
        let login = world.scram(&tls(), mechanism, "juliet", "new \u{1f511}").await;
        assert_eq!(summary(&login), Ok("juliet@example.org"));
        assert!(world.scram(&tls(), mechanism, "juliet", PASSWORD).await.is_err());
    }
    assert!(world.plain(&tls(), "", "juliet", "new \u{1f511}").await.is_ok());
    let missing = world.authenticator.change_password(AccountId::new(999), "new").await;
    assert!(matches!(missing, Err(PasswordError::NoAccount)));
}
