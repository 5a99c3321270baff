//! Locked accounts: a lock is only disclosed to clients with the correct password (checklist item 96).

use protocol::sasl::FailureCondition;
use storage::{Clock as _, Lock};

use crate::world::{HOUR, PASSWORD, World, certified, summary, tls};

#[tokio::test]
async fn a_lock_is_reported_only_after_the_correct_password() {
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
    let certified = certified(&["juliet@example.org"]);
    let external = world.one_message(&certified, "EXTERNAL", b"").await;
    assert_eq!(summary(&external), Err(FailureCondition::AccountDisabled));
    world.storage.accounts().set_lock(world.juliet, None).await.unwrap();
    assert_eq!(
        summary(&world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await),
        Ok("juliet@example.org")
    );
}

#[tokio::test]
async fn a_lock_with_an_expiry_time_ends_by_itself() {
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
async fn a_deleted_account_looks_like_a_missing_one() {
    let world = World::new().await;
    world.storage.accounts().delete(world.juliet).await.unwrap();
    let login = world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await;
    assert_eq!(summary(&login), Err(FailureCondition::NotAuthorized));
    let again = world.account(world.host, "juliet", PASSWORD).await;
    let login = world.scram(&tls(), "SCRAM-SHA-256", "juliet", PASSWORD).await.unwrap();
    assert_eq!(login.account_id, Some(again));
    assert_ne!(again, world.juliet, "a recreated account should get a new ID");
}
