//! Warnings that administrators have dismissed.

use storage::{AccountId, DismissedWarnings, StorageError};

use crate::Fixture;

on_every_database!(
    a_dismissed_warning_belongs_to_one_account,
    the_number_and_length_of_dismissed_warnings_are_limited,
);

async fn list(g: &Fixture, account: AccountId) -> Vec<String> {
    g.storage.dismissed_warnings().list(account).await.unwrap()
}

async fn a_dismissed_warning_belongs_to_one_account(g: Fixture) {
    let (juliet, romeo) = (g.account("juliet").await, g.account("romeo").await);
    let warnings = g.storage.dismissed_warnings();
    for warning in ["b", "a", "b"] {
        warnings.add(juliet, warning).await.unwrap();
    }
    warnings.add(romeo, "c").await.unwrap();
    assert_eq!(list(&g, juliet).await, ["a", "b"]);
    assert_eq!(list(&g, romeo).await, ["c"]);
    warnings.remove(juliet, "b").await.unwrap();
    warnings.remove(juliet, "c").await.unwrap();
    assert_eq!(list(&g, juliet).await, ["a"]);
    assert_eq!(list(&g, romeo).await, ["c"]);
    assert!(g.storage.accounts().delete(juliet).await.unwrap());
    assert_eq!(list(&g, juliet).await, [""; 0]);
    assert!(warnings.add(juliet, "a").await.is_err(), "the account no longer exists");
}

async fn the_number_and_length_of_dismissed_warnings_are_limited(g: Fixture) {
    let juliet = g.account("juliet").await;
    let warnings = g.storage.dismissed_warnings();
    for number in 0..=DismissedWarnings::MAX_PER_ACCOUNT {
        g.time.advance(1);
        warnings.add(juliet, &format!("{number:03}")).await.unwrap();
    }
    let kept = list(&g, juliet).await;
    assert_eq!(kept.len() as i64, DismissedWarnings::MAX_PER_ACCOUNT);
    assert_eq!(kept[0], "001", "the oldest dismissal should be evicted");
    let refused = warnings.add(juliet, &"x".repeat(65)).await;
    assert!(matches!(refused, Err(StorageError::TooLarge { .. })), "{refused:?}");
}
