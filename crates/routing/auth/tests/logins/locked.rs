//! Locked accounts: a lock is only disclosed to clients with the correct password (checklist item 96).

use protocol::sasl::FailureCondition;
use storage::{Clock as _, Lock};

use crate::world::{HOUR, PASSWORD, World, summary, tls, with_certificate};

#[tokio::test]
async fn lock_is_disclosed_only_after_correct_password() {
    let world = World::new().await;
    world
        .storage
        .accounts()
        .set_lock(world.juliet, Some(&Lock::default()))
        .await
        .unwrap();
    for (password, expected) in [
        (PASSWORD, FailureCondition::AccountDisabled),
        ("wrong", FailureCondition::NotAuthorized),
    ] {
        assert_eq!(
            summary(&world.scram(&tls(), "SCRAM-SHA-256", "juliet", password).await),
            Err(expected)
        );
        assert_eq!(
            summary(&world.plain(&tls(), "", "juliet", password).await),
            Err(expected)
        );
    }
    let certified = with_certificate(&["juliet@example.org"]);
    let external = world.one_message(&certified, "EXTERNAL", b"").await;
    assert_eq!(summary(&external), Err(FailureCondition::AccountDisabled));
    world.storage.accounts().set_lock(world.juliet, None).await.unwrap();
    assert_eq!(
        summary(&world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await),
        Ok("juliet@example.org")
    );
}

#[tokio::test]
async fn temporary_lock_expires() {
    let world = World::new().await;
    let until = Some(world.clock.now().as_microsecond() + HOUR);
    world
        .storage
        .accounts()
        .set_lock(
            world.juliet,
            Some(&Lock {
                until: until.map(storage::time),
                ..Lock::default()
            }),
        )
        .await
        .unwrap();
    let login = async || world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await;
    assert_eq!(summary(&login().await), Err(FailureCondition::AccountDisabled));
    world.clock.advance(HOUR);
    assert_eq!(summary(&login().await), Ok("juliet@example.org"));
}

#[tokio::test]
async fn deleted_account_looks_nonexistent() {
    let world = World::new().await;
    world.storage.accounts().delete(world.juliet).await.unwrap();
    let login = world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await;
    assert_eq!(summary(&login), Err(FailureCondition::NotAuthorized));
    let recreated = world.account(world.host, "juliet", PASSWORD).await;
    let login = world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await.unwrap();
    assert_eq!(login.account_id, Some(recreated));
    assert_ne!(recreated, world.juliet, "a recreated account should get a new ID");
}
