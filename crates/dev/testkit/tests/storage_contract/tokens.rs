//! FAST authentication tokens (XEP-0484).

use storage::{AccountId, Credentials, NewToken, StorageError, Token, Tokens};

use crate::Fixture;
use crate::fixture::{SECOND, START};

on_every_database!(
    new_token_replaces_all_but_token_in_use,
    token_expires,
    replayed_counter_is_rejected,
    tokens_are_revoked_per_client_or_by_password_change,
    tokens_per_account_are_limited,
);

fn token(secret: u8, expires_at: i64) -> NewToken {
    NewToken {
        mechanism: "HT-SHA-256-EXPR".to_owned(),
        secret: vec![secret; 32],
        expires_at: storage::time(expires_at),
        credentials_version: 0,
        revocations_version: 0,
    }
}

async fn secrets(fx: &Fixture, account: AccountId, client: &str) -> Vec<u8> {
    let found: Vec<Token> = fx.storage.tokens().find(account, client).await.unwrap();
    found.iter().map(|token| token.secret[0]).collect()
}

async fn new_token_replaces_all_but_token_in_use(fx: Fixture) {
    let tokens = fx.storage.tokens();
    let juliet = fx.account("juliet").await;
    let expiry = START + SECOND;
    tokens.issue(juliet, "phone", &token(1, expiry), None).await.unwrap();
    tokens.issue(juliet, "tablet", &token(9, expiry), None).await.unwrap();
    let first = tokens.find(juliet, "phone").await.unwrap()[0].id;
    // The client never received the second token, so it uses the first one again and gets a third.
    tokens
        .issue(juliet, "phone", &token(2, expiry), Some(first))
        .await
        .unwrap();
    assert_eq!(secrets(&fx, juliet, "phone").await, [2, 1]);
    tokens
        .issue(juliet, "phone", &token(3, expiry), Some(first))
        .await
        .unwrap();
    assert_eq!(secrets(&fx, juliet, "phone").await, [3, 1]);
    // Using the third token invalidates the first.
    let third = tokens.find(juliet, "phone").await.unwrap()[0].id;
    tokens.confirm(juliet, "phone", third).await.unwrap();
    assert_eq!(secrets(&fx, juliet, "phone").await, [3]);
    assert_eq!(secrets(&fx, juliet, "tablet").await, [9]);
}

async fn token_expires(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    fx.storage
        .tokens()
        .issue(juliet, "phone", &token(1, START + SECOND), None)
        .await
        .unwrap();
    fx.time.advance(SECOND - 1);
    assert_eq!(secrets(&fx, juliet, "phone").await, [1]);
    assert_eq!(fx.storage.tokens().delete_expired().await.unwrap(), 0);
    fx.time.advance(1);
    assert_eq!(secrets(&fx, juliet, "phone").await, [0; 0]);
    assert_eq!(fx.storage.tokens().delete_expired().await.unwrap(), 1);
}

async fn replayed_counter_is_rejected(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let other = fx.account("rosaline").await;
    fx.storage
        .tokens()
        .issue(juliet, "phone", &token(1, i64::MAX), None)
        .await
        .unwrap();
    let id = fx.storage.tokens().find(juliet, "phone").await.unwrap()[0].id;
    let attempts: Vec<_> = (0..8)
        .map(|_| {
            let tokens = fx.storage.tokens().clone();
            tokio::spawn(async move { tokens.advance_counter(juliet, id, 5).await.unwrap() })
        })
        .collect();
    let mut accepted = 0;
    for attempt in attempts {
        accepted += usize::from(attempt.await.unwrap());
    }
    assert_eq!(accepted, 1);
    for (account, counter, expected) in [
        (juliet, 5, false),
        (juliet, 4, false),
        (other, 9, false),
        (juliet, 6, true),
    ] {
        assert_eq!(
            fx.storage.tokens().advance_counter(account, id, counter).await.unwrap(),
            expected,
            "{counter}"
        );
    }
    assert_eq!(fx.storage.tokens().find(juliet, "phone").await.unwrap()[0].counter, 6);
}

async fn tokens_are_revoked_per_client_or_by_password_change(fx: Fixture) {
    let tokens = fx.storage.tokens();
    let juliet = fx.account("juliet").await;
    for client in ["phone", "tablet", "laptop"] {
        tokens.issue(juliet, client, &token(1, i64::MAX), None).await.unwrap();
    }
    tokens.revoke(juliet, "phone").await.unwrap();
    assert_eq!(secrets(&fx, juliet, "phone").await, [0; 0]);
    assert_eq!(secrets(&fx, juliet, "tablet").await, [1]);
    let new_credentials = Credentials::default();
    let accounts = fx.storage.accounts();
    assert!(accounts.change_credentials(juliet, &new_credentials).await.unwrap());
    assert_eq!(secrets(&fx, juliet, "laptop").await, [0; 0]);
    // A login that used the old password cannot obtain a new token.
    let late = tokens.issue(juliet, "laptop", &token(2, i64::MAX), None).await;
    assert!(!late.unwrap());
    assert_eq!(secrets(&fx, juliet, "laptop").await, [0; 0]);
}

async fn tokens_per_account_are_limited(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    for client in 0..=Tokens::MAX_PER_ACCOUNT {
        fx.storage
            .tokens()
            .issue(juliet, &client.to_string(), &token(1, i64::MAX), None)
            .await
            .unwrap();
    }
    assert_eq!(secrets(&fx, juliet, "0").await, [0; 0]);
    assert_eq!(secrets(&fx, juliet, "1").await, [1]);
    let long = "x".repeat(1_024);
    let rejected = fx
        .storage
        .tokens()
        .issue(juliet, &long, &token(1, i64::MAX), None)
        .await;
    assert!(
        matches!(rejected, Err(StorageError::TooLarge { limit: 1_023, .. })),
        "{rejected:?}"
    );
}
