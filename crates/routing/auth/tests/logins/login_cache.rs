//! The login cache must neither accept a login that the database would reject nor reveal which accounts exist.

use auth::ConnectionInfo;
use protocol::sasl::FailureCondition;
use storage::Lock;

use crate::world::{HOST, PASSWORD, World, address, summary, tls};

/// Logs in from an IP address and returns the JID or the failure condition.
async fn log_in(world: &World, from: &str, name: &str, password: &str) -> Result<String, FailureCondition> {
    let connection = ConnectionInfo {
        address: address(from),
        ..tls()
    };
    let outcome = world.scram(&connection, "SCRAM-SHA-256", name, password).await;
    summary(&outcome).map(str::to_owned)
}

#[tokio::test]
async fn cache_serves_only_known_ips() {
    let world = World::new().await;
    log_in(&world, "192.0.2.1", "juliet", PASSWORD).await.unwrap();
    world.storage.close().await.unwrap();
    log_in(&world, "192.0.2.1", "juliet", PASSWORD).await.unwrap();
    let wrong = log_in(&world, "192.0.2.1", "juliet", "a guess").await;
    assert_eq!(wrong, Err(FailureCondition::NotAuthorized));
    // Cached lookups are faster, which could reveal that an account exists. All other clients must therefore query the
    // database, which is now closed.
    for (from, name) in [
        ("192.0.2.2", "juliet"),
        ("192.0.2.2", "romeo"),
        ("192.0.2.2", "nobody"),
        ("192.0.2.1", "romeo"),
        ("192.0.2.1", "nobody"),
    ] {
        let outcome = log_in(&world, from, name, PASSWORD).await;
        assert_eq!(
            outcome,
            Err(FailureCondition::TemporaryAuthFailure),
            "{name} from {from}"
        );
    }
}

#[tokio::test]
async fn locks_password_changes_and_deletions_apply_immediately() {
    let world = World::new().await;
    let accounts = world.storage.accounts();
    let try_login = async |password| log_in(&world, "192.0.2.1", "juliet", password).await;
    for _ in 0..2 {
        try_login(PASSWORD).await.unwrap();
    }
    accounts.set_lock(world.juliet, Some(&Lock::default())).await.unwrap();
    assert_eq!(try_login(PASSWORD).await, Err(FailureCondition::AccountDisabled));
    accounts.set_lock(world.juliet, None).await.unwrap();
    try_login(PASSWORD).await.unwrap();

    world
        .authenticator
        .change_password(world.juliet, "another")
        .await
        .unwrap();
    assert_eq!(try_login(PASSWORD).await, Err(FailureCondition::NotAuthorized));
    try_login("another").await.unwrap();

    accounts.delete(world.juliet).await.unwrap();
    assert_eq!(try_login("another").await, Err(FailureCondition::NotAuthorized));
    let recreated = world.account(world.host, "juliet", "third").await;
    assert_ne!(recreated, world.juliet);
    try_login("third").await.unwrap();
    assert_eq!(try_login("another").await, Err(FailureCondition::NotAuthorized));
}

#[tokio::test]
async fn recreated_host_has_only_new_accounts() {
    let world = World::new().await;
    let try_login = async |password| log_in(&world, "192.0.2.1", "juliet", password).await;
    try_login(PASSWORD).await.unwrap();
    let hosts = world.storage.hosts();
    hosts.delete(HOST).await.unwrap();
    assert_eq!(try_login(PASSWORD).await, Err(FailureCondition::NotAuthorized));
    let host = hosts.add(HOST).await.unwrap();
    world.authenticator.replace_hosts(&hosts.list().await.unwrap());
    world.account(host, "juliet", "another").await;
    try_login("another").await.unwrap();
    assert_eq!(try_login(PASSWORD).await, Err(FailureCondition::NotAuthorized));
}
