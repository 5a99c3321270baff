//! Stranger policies and the messages held under them.

use std::time::Duration;

use storage::{AccountId, HELD_RETENTION_DAYS, HeldMessage, HeldMessageSource, LogId, StrangerPolicy};

use crate::{Fixture, fixture::SECOND};

on_every_database!(
    host_and_account_policies_round_trip,
    usage_is_summed_by_sender_origin_and_kind,
    message_is_claimed_by_only_one_release,
    notices_about_new_messages_are_rate_limited,
    messages_are_deleted_on_expiry_or_with_account,
);

fn held_from(peer: &str) -> HeldMessageSource<'_> {
    let origin = peer.split('@').next_back().unwrap();
    HeldMessageSource {
        peer,
        origin,
        is_remote: origin != "localhost",
    }
}

async fn hold(fx: &Fixture, account: AccountId, peer: &str, cost: u64) -> HeldMessage {
    let message = HeldMessage {
        id: fx.storage.log().next_id(),
        stanza: format!("<message from='{peer}'>Ж</message>").into_bytes(),
    };
    let held = fx.storage.held_messages();
    held.add(account, &held_from(peer), &message, cost).await.unwrap();
    message
}

async fn senders(fx: &Fixture, account: AccountId) -> Vec<String> {
    let senders = fx.storage.held_messages().senders(account).await.unwrap();
    senders
        .iter()
        .map(|it| format!("{} {}", it.peer, it.messages))
        .collect()
}

async fn host_and_account_policies_round_trip(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let policies = fx.storage.stranger_policies();
    let host_policy = async || fx.storage.hosts().list().await.unwrap()[0].strangers;
    assert_eq!(host_policy().await, StrangerPolicy::Deliver);
    for policy in StrangerPolicy::ALL {
        policies.set_for_host(fx.host, policy).await.unwrap();
        policies.set_for_account(juliet, Some(policy)).await.unwrap();
        assert_eq!(host_policy().await, policy);
        assert_eq!(policies.for_account(juliet).await.unwrap(), Some(policy));
    }
    policies.set_for_account(juliet, None).await.unwrap();
    assert_eq!(policies.for_account(juliet).await.unwrap(), None);
}

async fn usage_is_summed_by_sender_origin_and_kind(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let nurse = fx.account("nurse").await;
    hold(&fx, nurse, "a@spam", 5).await;
    for (peer, cost) in [
        ("a@spam", 1),
        ("a@spam", 1),
        ("b@spam", 10),
        ("c@other", 100),
        ("d@localhost", 1000),
    ] {
        hold(&fx, juliet, peer, cost).await;
    }
    for (peer, expected) in [("a@spam", [2, 12, 112, 1112]), ("e@localhost", [0, 1000, 1000, 1112])] {
        assert_eq!(
            fx.storage
                .held_messages()
                .usage(juliet, &held_from(peer))
                .await
                .unwrap(),
            expected
        );
    }
    assert_eq!(
        fx.storage
            .held_messages()
            .discard(juliet, Some("b@spam"))
            .await
            .unwrap(),
        1
    );
    assert_eq!(senders(&fx, juliet).await, ["d@localhost 1", "c@other 1", "a@spam 2"]);
    assert_eq!(fx.storage.held_messages().discard(juliet, None).await.unwrap(), 4);
    assert_eq!(senders(&fx, nurse).await, ["a@spam 1"]);
}

async fn message_is_claimed_by_only_one_release(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let held = fx.storage.held_messages();
    let claim = async |peer: Option<&str>| -> (LogId, Vec<HeldMessage>) {
        let id = fx.storage.log().next_id();
        (id, held.lock(juliet, peer, id).await.unwrap())
    };
    let from_a = [hold(&fx, juliet, "a@x", 1).await, hold(&fx, juliet, "a@x", 1).await];
    let from_b = [hold(&fx, juliet, "b@x", 1).await];
    let (first, claimed) = claim(Some("a@x")).await;
    assert_eq!(claimed, from_a);
    assert_eq!(claim(None).await.1, from_b);
    held.finish_release(juliet, first, &[from_a[1].id]).await.unwrap();
    assert_eq!(held.read(juliet, "a@x").await.unwrap(), from_a[1..]);
    assert_eq!(claim(None).await.1, from_a[1..]);
    // The last two releases never finish, so their claims time out.
    fx.time.advance(600 * SECOND);
    assert_eq!(claim(None).await.1.len(), 2);
}

async fn notices_about_new_messages_are_rate_limited(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    let is_due = async || {
        fx.storage
            .held_messages()
            .claim_notification(juliet, Duration::from_mins(1))
            .await
            .unwrap()
    };
    assert!(!is_due().await);
    hold(&fx, juliet, "a@x", 1).await;
    assert!(is_due().await);
    hold(&fx, juliet, "b@x", 1).await;
    assert!(!is_due().await);
    fx.storage.held_messages().discard(juliet, Some("a@x")).await.unwrap();
    hold(&fx, juliet, "c@x", 1).await;
    assert!(
        !is_due().await,
        "the cooldown should continue after the announced message is discarded"
    );
    fx.time.advance(61 * SECOND);
    assert!(is_due().await);
    fx.time.advance(61 * SECOND);
    assert!(!is_due().await, "no messages have arrived since the last notice");
}

async fn messages_are_deleted_on_expiry_or_with_account(fx: Fixture) {
    let juliet = fx.account("juliet").await;
    hold(&fx, juliet, "old@x", 1).await;
    fx.time.advance(10 * SECOND);
    hold(&fx, juliet, "new@x", 1).await;
    fx.time.advance((i64::from(HELD_RETENTION_DAYS) * 86_400 - 5) * SECOND);
    assert_eq!(fx.storage.held_messages().delete_expired().await.unwrap(), 1);
    assert_eq!(senders(&fx, juliet).await, ["new@x 1"]);
    fx.storage.accounts().delete(juliet).await.unwrap();
    assert!(senders(&fx, juliet).await.is_empty());
}
