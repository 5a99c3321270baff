//! Warnings that administrators have dismissed.

use storage::{AccountId, DismissedWarnings, StorageError};

use crate::Fixture;

on_every_database!(dismissals_are_per_account, dismissal_count_and_length_are_limited,);

async fn list(fx: &Fixture, account: AccountId) -> Vec<String> {
    fx.storage.dismissed_warnings().list(account).await.unwrap()
}

async fn dismissals_are_per_account(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    let warnings = fx.storage.dismissed_warnings();
    for warning in ["b", "a", "b"] {
        warnings.add(juliet, warning).await.unwrap();
    }
    warnings.add(romeo, "c").await.unwrap();
    assert_eq!(list(&fx, juliet).await, ["a", "b"]);
    assert_eq!(list(&fx, romeo).await, ["c"]);
    warnings.remove(juliet, "b").await.unwrap();
    warnings.remove(juliet, "c").await.unwrap();
    assert_eq!(list(&fx, juliet).await, ["a"]);
    assert_eq!(list(&fx, romeo).await, ["c"]);
    assert!(fx.storage.accounts().delete(juliet).await.unwrap());
    assert_eq!(list(&fx, juliet).await, [""; 0]);
    assert!(warnings.add(juliet, "a").await.is_err(), "the account no longer exists");
}

async fn dismissal_count_and_length_are_limited(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let warnings = fx.storage.dismissed_warnings();
    for number in 0..=DismissedWarnings::MAX_PER_ACCOUNT {
        fx.time.advance(1);
        warnings.add(juliet, &format!("{number:03}")).await.unwrap();
    }
    let kept = list(&fx, juliet).await;
    assert_eq!(kept.len() as i64, DismissedWarnings::MAX_PER_ACCOUNT);
    assert_eq!(kept[0], "001", "the oldest dismissal should be evicted");
    let rejected = warnings.add(juliet, &"x".repeat(65)).await;
    assert!(matches!(rejected, Err(StorageError::TooLarge { .. })), "{rejected:?}");
}
