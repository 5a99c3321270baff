//! API tokens: lookup, revocation, permissions and usage tracking.

use std::time::Duration;

use storage::{AddApiTokenOutcome, Lock, NewApiToken, Role, RoleChange};

use crate::{Fixture, fixture::SECOND};

on_every_database!(
    token_is_found_by_hash_until_revoked,
    token_permissions_follow_account,
    token_use_is_recorded_once_per_minute,
    names_are_unique_and_case_sensitive,
);

fn token(name: &str, account: storage::AccountId, role: Role) -> NewApiToken {
    NewApiToken {
        name: name.to_owned(),
        parent: storage::GrantParent::SERVER,
        account,
        role,
        expires_at: None,
        scopes: Vec::new(),
    }
}

async fn token_is_found_by_hash_until_revoked(fx: Fixture) {
    let a = fx.account("a").await;
    let tokens = fx.storage.api_tokens();
    let expiring = NewApiToken {
        expires_at: Some(jiff::Timestamp::MAX),
        ..token("b", a, Role::Host(fx.host))
    };
    assert_eq!(
        tokens.add(&[1; 32], &token("a", a, Role::Owner)).await.unwrap(),
        AddApiTokenOutcome::Done
    );
    assert_eq!(tokens.add(&[2; 32], &expiring).await.unwrap(), AddApiTokenOutcome::Done);
    assert!(tokens.find(&[3; 32]).await.unwrap().is_none());
    let found = tokens.find(&[2; 32]).await.unwrap().unwrap();
    assert_eq!(
        (found.name.as_str(), found.role, found.expires_at, found.used_at),
        (
            "b",
            Role::Host(fx.host),
            Some(storage::time(jiff::Timestamp::MAX.as_microsecond())),
            None
        )
    );
    assert_eq!(found.host.as_deref(), Some(found.domain.as_str()));
    assert!(!found.has_expired && !found.is_locked);
    let names: Vec<String> = tokens
        .list()
        .await
        .unwrap()
        .into_iter()
        .map(|token| token.name)
        .collect();
    assert_eq!(names, ["a", "b"]);
    assert!(tokens.remove("b").await.unwrap());
    assert!(!tokens.remove("b").await.unwrap());
    assert!(tokens.find(&[2; 32]).await.unwrap().is_none());
}

async fn token_permissions_follow_account(fx: Fixture) {
    let a = fx.account("a").await;
    let b = fx.account("b").await;
    let tokens = fx.storage.api_tokens();
    let administrators = fx.storage.administrators();
    let role = async || tokens.find(&[1; 32]).await.unwrap().map(|token| token.account_role);
    tokens.add(&[1; 32], &token("t", a, Role::Owner)).await.unwrap();
    assert_eq!(role().await, Some(None), "the account has no role");
    administrators.grant(b, Role::Owner, "x").await.unwrap();
    administrators.grant(a, Role::Host(fx.host), "x").await.unwrap();
    assert_eq!(role().await, Some(Some(Role::Host(fx.host))));
    let lock = Lock {
        reason: None,
        until: None,
    };
    fx.storage.accounts().set_lock(a, Some(&lock)).await.unwrap();
    assert!(tokens.find(&[1; 32]).await.unwrap().unwrap().is_locked);
    assert_eq!(administrators.revoke(a).await.unwrap(), RoleChange::Done);
    assert_eq!(role().await, None, "revoking the role should delete the token");
    tokens.add(&[1; 32], &token("t", a, Role::Owner)).await.unwrap();
    fx.storage.accounts().delete(a).await.unwrap();
    assert_eq!(role().await, None, "deleting the account should delete the token");
}

async fn token_use_is_recorded_once_per_minute(fx: Fixture) {
    let a = fx.account("a").await;
    let tokens = fx.storage.api_tokens();
    tokens.add(&[1; 32], &token("t", a, Role::Owner)).await.unwrap();
    let mut recorded = Vec::new();
    for _ in 0..3 {
        let found = tokens.find(&[1; 32]).await.unwrap().unwrap();
        tokens.touch(&found).await.unwrap();
        recorded.push(tokens.find(&[1; 32]).await.unwrap().unwrap().used_at.unwrap());
        fx.time.advance(31 * SECOND);
    }
    assert_eq!(recorded[0], recorded[1]);
    assert_eq!(recorded[2], recorded[0] + Duration::from_secs(62));
}

async fn names_are_unique_and_case_sensitive(fx: Fixture) {
    let a = fx.account("a").await;
    let tokens = fx.storage.api_tokens();
    let add = async |hash: u8, name: &str| tokens.add(&[hash; 32], &token(name, a, Role::ReadOnly)).await;
    assert_eq!(add(1, "backup").await.unwrap(), AddApiTokenOutcome::Done);
    assert_eq!(add(2, "backup").await.unwrap(), AddApiTokenOutcome::Exists);
    assert_eq!(add(3, "Backup").await.unwrap(), AddApiTokenOutcome::Done);
    assert!(add(4, &"x".repeat(65)).await.is_err());
    assert!(tokens.by_name("backu_").await.unwrap().is_none());
}
