//! Failed login tracking: each account's latest failure and its count for the past hour.

use storage::{AccountId, FailedLogin, LoginFailure};

use crate::{
    Fixture,
    fixture::{SECOND, START},
};

on_every_database!(
    latest_failure_and_hourly_count_are_kept,
    failures_are_summed_across_nodes,
    hourly_failures_are_counted_globally_and_per_host,
    failures_are_deleted_with_their_account,
);

const MINUTE: i64 = 60 * SECOND;

fn failure(minute: i64, reason: LoginFailure) -> FailedLogin {
    FailedLogin {
        at: storage::time(START + minute * MINUTE),
        reason,
        address: format!("192.0.2.{minute}"),
        client: (minute % 2 == 0).then(|| "Gajim".to_owned()),
    }
}

async fn latest_failure_and_hourly_count_are_kept(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    let logins = fx.storage.failed_logins();
    let last = async |account: AccountId, minute: i64| {
        logins
            .last(account, storage::time(START + minute * MINUTE))
            .await
            .unwrap()
    };
    assert_eq!(last(juliet, 0).await, None);
    let reasons = [
        LoginFailure::WrongPassword,
        LoginFailure::NoKey,
        LoginFailure::Locked,
        LoginFailure::UnsupportedMechanism,
        LoginFailure::Blocked,
    ];
    for (minute, reason) in (0..).zip(reasons) {
        let failed = failure(minute, reason);
        logins.add(juliet, &failed, 2).await.unwrap();
        let expected = 2 * u64::try_from(minute + 1).unwrap();
        assert_eq!(last(juliet, minute).await, Some((failed, expected)));
    }
    let newest = failure(35, LoginFailure::WrongPassword);
    logins.add(juliet, &newest, 1).await.unwrap();
    for (minute, count) in [(35, 11), (59, 11), (60, 1), (89, 1), (90, 0), (100_000, 0)] {
        assert_eq!(last(juliet, minute).await, Some((newest.clone(), count)), "{minute}");
    }
    let much_later = failure(200, LoginFailure::Locked);
    logins.add(juliet, &much_later, 1).await.unwrap();
    assert_eq!(last(juliet, 200).await, Some((much_later, 1)));
    assert_eq!(last(romeo, 200).await, None);
}

async fn failures_are_summed_across_nodes(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let other = fx.open_again(|_| {}).await;
    let failed = failure(1, LoginFailure::WrongPassword);
    fx.storage.failed_logins().add(juliet, &failed, 3).await.unwrap();
    other.failed_logins().add(juliet, &failed, 4).await.unwrap();
    let last = fx.storage.failed_logins().last(juliet, failed.at).await.unwrap();
    assert_eq!(last, Some((failed, 7)));
}

async fn hourly_failures_are_counted_globally_and_per_host(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let romeo = fx.account("romeo").await;
    let other = fx.storage.hosts().add("montague.example").await.unwrap();
    let logins = fx.storage.failed_logins();
    let count = async |host, minute: i64| {
        logins
            .count_last_hour(host, storage::time(START + minute * MINUTE))
            .await
            .unwrap()
    };
    assert_eq!(count(None, 0).await, 0);
    logins.add(juliet, &failure(1, LoginFailure::Locked), 2).await.unwrap();
    logins
        .add(romeo, &failure(30, LoginFailure::WrongPassword), 3)
        .await
        .unwrap();
    for (minute, expected) in [(30, 5), (59, 5), (60, 3), (89, 3), (90, 0)] {
        assert_eq!(count(None, minute).await, expected, "{minute}");
        assert_eq!(count(Some(fx.host), minute).await, expected, "{minute}");
        assert_eq!(count(Some(other), minute).await, 0, "{minute}");
    }
}

async fn failures_are_deleted_with_their_account(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let logins = fx.storage.failed_logins();
    let failed = failure(1, LoginFailure::WrongPassword);
    logins.add(juliet, &failed, 1).await.unwrap();
    assert!(fx.storage.accounts().delete(juliet).await.unwrap());
    assert_eq!(logins.last(juliet, failed.at).await.unwrap(), None);
    assert!(
        logins.add(juliet, &failed, 1).await.is_err(),
        "an in-flight login should not record a failure for a deleted account"
    );
}
