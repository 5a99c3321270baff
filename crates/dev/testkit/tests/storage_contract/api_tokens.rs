//! API tokens: lookup, revocation, permissions and usage tracking.

use std::time::Duration;

use storage::{ApiTokenAdded, Lock, NewApiToken, Role, RoleChange};

use crate::{Fixture, fixture::SECOND};

on_every_database!(
    a_token_is_found_by_its_hash_until_it_is_revoked,
    the_rights_of_a_token_follow_its_account,
    a_use_is_recorded_once_a_minute,
    names_are_unique_and_case_sensitive,
);

fn token(name: &str, account: storage::AccountId, role: Role) -> NewApiToken {
    NewApiToken {
        name: name.to_owned(),
        parent: storage::Parent::SERVER,
        account,
        role,
        expires_at: None,
        scopes: Vec::new(),
    }
}

async fn a_token_is_found_by_its_hash_until_it_is_revoked(g: Fixture) {
    let a = g.account("a").await;
    let it = g.storage.api_tokens();
    let ends = NewApiToken {
        expires_at: Some(jiff::Timestamp::MAX),
        ..token("b", a, Role::Host(g.host))
    };
    assert_eq!(
        it.add(&[1; 32], &token("a", a, Role::Owner)).await.unwrap(),
        ApiTokenAdded::Done
    );
    assert_eq!(it.add(&[2; 32], &ends).await.unwrap(), ApiTokenAdded::Done);
    assert!(it.find(&[3; 32]).await.unwrap().is_none());
    let found = it.find(&[2; 32]).await.unwrap().unwrap();
    assert_eq!(
        (found.name.as_str(), found.role, found.expires_at, found.used_at),
        (
            "b",
            Role::Host(g.host),
            Some(storage::time(jiff::Timestamp::MAX.as_microsecond())),
            None
        )
    );
    assert_eq!(found.host.as_deref(), Some(found.domain.as_str()));
    assert!(!found.has_expired && !found.is_locked);
    let names: Vec<String> = it.list().await.unwrap().into_iter().map(|token| token.name).collect();
    assert_eq!(names, ["a", "b"]);
    assert!(it.remove("b").await.unwrap());
    assert!(!it.remove("b").await.unwrap());
    assert!(it.find(&[2; 32]).await.unwrap().is_none());
}

async fn the_rights_of_a_token_follow_its_account(g: Fixture) {
    let (a, b) = (g.account("a").await, g.account("b").await);
    let (it, administrators) = (g.storage.api_tokens(), g.storage.administrators());
    let role = async || it.find(&[1; 32]).await.unwrap().map(|token| token.account_role);
    it.add(&[1; 32], &token("t", a, Role::Owner)).await.unwrap();
    assert_eq!(role().await, Some(None), "the account has no role");
    administrators.grant(b, Role::Owner, "x").await.unwrap();
    administrators.grant(a, Role::Host(g.host), "x").await.unwrap();
    assert_eq!(role().await, Some(Some(Role::Host(g.host))));
    let lock = Lock {
        reason: None,
        until: None,
    };
    g.storage.accounts().set_lock(a, Some(&lock)).await.unwrap();
    assert!(it.find(&[1; 32]).await.unwrap().unwrap().is_locked);
    assert_eq!(administrators.revoke(a).await.unwrap(), RoleChange::Done);
    assert_eq!(role().await, None, "revoking the role should delete the token");
    it.add(&[1; 32], &token("t", a, Role::Owner)).await.unwrap();
    g.storage.accounts().delete(a).await.unwrap();
    assert_eq!(role().await, None, "deleting the account should delete the token");
}

async fn a_use_is_recorded_once_a_minute(g: Fixture) {
    let a = g.account("a").await;
    let it = g.storage.api_tokens();
    it.add(&[1; 32], &token("t", a, Role::Owner)).await.unwrap();
    let mut recorded = Vec::new();
    for _ in 0..3 {
        let found = it.find(&[1; 32]).await.unwrap().unwrap();
        it.touch(&found).await.unwrap();
        recorded.push(it.find(&[1; 32]).await.unwrap().unwrap().used_at.unwrap());
        g.time.advance(31 * SECOND);
    }
    assert_eq!(recorded[0], recorded[1]);
    assert_eq!(recorded[2], recorded[0] + Duration::from_secs(62));
}

async fn names_are_unique_and_case_sensitive(g: Fixture) {
    let a = g.account("a").await;
    let it = g.storage.api_tokens();
    let add = async |hash: u8, name: &str| it.add(&[hash; 32], &token(name, a, Role::ReadOnly)).await;
    assert_eq!(add(1, "backup").await.unwrap(), ApiTokenAdded::Done);
    assert_eq!(add(2, "backup").await.unwrap(), ApiTokenAdded::Exists);
    assert_eq!(add(3, "Backup").await.unwrap(), ApiTokenAdded::Done);
    assert!(add(4, &"x".repeat(65)).await.is_err());
    assert!(it.by_name("backu_").await.unwrap().is_none());
}
