//! XEP-0480: upgrades of missing or weak SCRAM keys.

use auth::{Settings, Upgrade};
use protocol::sasl::FailureCondition;
use protocol::sasl::scram::Hash;
use storage::Credentials;

use crate::world::{ITERATIONS, PASSWORD, World, fast_settings, summary, tls};

/// Creates an account with SHA-1 keys only, like an imported one.
async fn imported() -> World {
    let world = World::new().await;
    let credentials = world.authenticator.derive_credentials(PASSWORD).await.unwrap();
    let old = Credentials {
        sha256: None,
        ..credentials
    };
    world
        .storage
        .accounts()
        .create(world.host, "imported", &old)
        .await
        .unwrap()
        .unwrap();
    world
}

#[tokio::test]
async fn upgrade_enables_sha_256() {
    let world = imported().await;
    assert!(
        world
            .scram(&tls(), "SCRAM-SHA-256", "imported", PASSWORD)
            .await
            .is_err()
    );
    let authenticated = world
        .scram(&tls(), "SCRAM-SHA-1-PLUS", "imported", PASSWORD)
        .await
        .unwrap();
    assert_eq!(authenticated.upgrades, [Upgrade::ScramSha256]);
    let task = world.authenticator.begin_upgrade(Upgrade::ScramSha256);
    assert_eq!((task.salt.len(), task.iterations), (16, ITERATIONS));
    let salted = Hash::Sha256.stretch(PASSWORD.as_bytes(), &task.salt, task.iterations);
    world
        .authenticator
        .finish_upgrade(&authenticated, task, &salted)
        .await
        .unwrap();
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-256-PLUS", "SCRAM-SHA-1"] {
        let login = world.scram(&tls(), mechanism, "imported", PASSWORD).await.unwrap();
        assert_eq!(login.upgrades, [], "{mechanism}");
    }
}

#[tokio::test]
async fn low_iteration_count_triggers_upgrade() {
    let world = World::new().await;
    assert_eq!(
        world
            .scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD)
            .await
            .unwrap()
            .upgrades,
        []
    );
    world.authenticator.set_settings(Settings {
        iterations: 50,
        ..fast_settings()
    });
    let login = world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await.unwrap();
    assert_eq!(login.upgrades, [Upgrade::ScramSha256]);
}

#[tokio::test]
async fn upgrade_is_rejected_after_password_change() {
    let world = imported().await;
    let authenticated = world.scram(&tls(), "SCRAM-SHA-1", "imported", PASSWORD).await.unwrap();
    let task = world.authenticator.begin_upgrade(Upgrade::ScramSha256);
    let salted = Hash::Sha256.stretch(PASSWORD.as_bytes(), &task.salt, task.iterations);
    world
        .authenticator
        .change_password(authenticated.account_id.unwrap(), "changed")
        .await
        .unwrap();
    let rejected = world
        .authenticator
        .finish_upgrade(&authenticated, task, &salted)
        .await
        .unwrap_err();
    assert_eq!(rejected.condition, FailureCondition::NotAuthorized);
    assert!(
        world
            .scram(&tls(), "SCRAM-SHA-256", "imported", PASSWORD)
            .await
            .is_err()
    );
    assert!(
        world
            .scram(&tls(), "SCRAM-SHA-256", "imported", "changed")
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn salted_password_with_wrong_length_is_malformed() {
    let world = imported().await;
    let authenticated = world.scram(&tls(), "SCRAM-SHA-1", "imported", PASSWORD).await.unwrap();
    for length in [0, 20, 31, 33, 1_000] {
        let task = world.authenticator.begin_upgrade(Upgrade::ScramSha256);
        let rejected = world
            .authenticator
            .finish_upgrade(&authenticated, task, &vec![0; length])
            .await
            .unwrap_err();
        assert_eq!(rejected.condition, FailureCondition::MalformedRequest, "{length}");
    }
}

#[tokio::test]
async fn plain_login_upgrades_keys() {
    let world = imported().await;
    assert_eq!(
        summary(&world.plain(&tls(), "", "imported", "wrong").await),
        Err(FailureCondition::NotAuthorized)
    );
    assert!(world.plain(&tls(), "", "imported", PASSWORD).await.is_ok());
    // The upgrade runs in the background, so wait until the database has the new keys.
    let account = world
        .storage
        .accounts()
        .find(world.host, "imported")
        .await
        .unwrap()
        .unwrap()
        .id;
    while world
        .storage
        .accounts()
        .credentials(account)
        .await
        .unwrap()
        .unwrap()
        .sha256
        .is_none()
    {
        tokio::task::yield_now().await;
    }
    assert!(world.scram(&tls(), "SCRAM-SHA-256", "imported", PASSWORD).await.is_ok());
}

#[test]
fn task_names_match_xep() {
    assert_eq!("UPGR-SCRAM-SHA-256".parse(), Ok(Upgrade::ScramSha256));
    assert!("UPGR-SCRAM-SHA-256-PLUS".parse::<Upgrade>().is_err());
}
