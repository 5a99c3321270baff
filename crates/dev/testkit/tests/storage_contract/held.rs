//! Stranger policies and the messages held under them.

use std::time::Duration;

use storage::{AccountId, HELD_DAYS, HeldFrom, HeldMessage, LogId, StrangerPolicy};

use crate::{Fixture, fixture::SECOND};

on_every_database!(
    hosts_and_accounts_keep_their_policies,
    usage_is_summed_by_sender_origin_and_kind,
    only_one_release_gets_a_message,
    a_notice_is_due_for_new_messages_after_a_pause,
    messages_expire_and_go_with_their_account,
);

fn from(peer: &str) -> HeldFrom<'_> {
    let origin = peer.split('@').next_back().unwrap();
    HeldFrom {
        peer,
        origin,
        is_remote: origin != "localhost",
    }
}

async fn hold(g: &Fixture, account: AccountId, peer: &str, cost: u64) -> HeldMessage {
    let message = HeldMessage {
        id: g.storage.log().next_id(),
        stanza: format!("<message from='{peer}'>Ж</message>").into_bytes(),
    };
    let held = g.storage.held();
    held.add(account, &from(peer), &message, cost).await.unwrap();
    message
}

async fn senders(g: &Fixture, account: AccountId) -> Vec<String> {
    let senders = g.storage.held().senders(account).await.unwrap();
    senders
        .iter()
        .map(|it| format!("{} {}", it.peer, it.messages))
        .collect()
}

async fn hosts_and_accounts_keep_their_policies(g: Fixture) {
    let (juliet, policies) = (g.account("juliet").await, g.storage.stranger_policies());
    let of_host = async || g.storage.hosts().list().await.unwrap()[0].strangers;
    assert_eq!(of_host().await, StrangerPolicy::Deliver);
    for policy in StrangerPolicy::ALL {
        policies.set_for_host(g.host, policy).await.unwrap();
        policies.set_for_account(juliet, Some(policy)).await.unwrap();
        assert_eq!(of_host().await, policy);
        assert_eq!(policies.of_account(juliet).await.unwrap(), Some(policy));
    }
    policies.set_for_account(juliet, None).await.unwrap();
    assert_eq!(policies.of_account(juliet).await.unwrap(), None);
}

async fn usage_is_summed_by_sender_origin_and_kind(g: Fixture) {
    let (juliet, nurse) = (g.account("juliet").await, g.account("nurse").await);
    hold(&g, nurse, "a@spam", 5).await;
    for (peer, cost) in [
        ("a@spam", 1),
        ("a@spam", 1),
        ("b@spam", 10),
        ("c@other", 100),
        ("d@localhost", 1000),
    ] {
        hold(&g, juliet, peer, cost).await;
    }
    for (peer, expected) in [("a@spam", [2, 12, 112, 1112]), ("e@localhost", [0, 1000, 1000, 1112])] {
        assert_eq!(g.storage.held().usage(juliet, &from(peer)).await.unwrap(), expected);
    }
    assert_eq!(g.storage.held().discard(juliet, Some("b@spam")).await.unwrap(), 1);
    assert_eq!(senders(&g, juliet).await, ["d@localhost 1", "c@other 1", "a@spam 2"]);
    assert_eq!(g.storage.held().discard(juliet, None).await.unwrap(), 4);
    assert_eq!(senders(&g, nurse).await, ["a@spam 1"]);
}

async fn only_one_release_gets_a_message(g: Fixture) {
    let (juliet, held) = (g.account("juliet").await, g.storage.held());
    let claim = async |peer: Option<&str>| -> (LogId, Vec<HeldMessage>) {
        let id = g.storage.log().next_id();
        (id, held.lock(juliet, peer, id).await.unwrap())
    };
    let of_a = [hold(&g, juliet, "a@x", 1).await, hold(&g, juliet, "a@x", 1).await];
    let of_b = [hold(&g, juliet, "b@x", 1).await];
    let (first, claimed) = claim(Some("a@x")).await;
    assert_eq!(claimed, of_a);
    assert_eq!(claim(None).await.1, of_b);
    held.end_lock(juliet, first, &[of_a[1].id]).await.unwrap();
    assert_eq!(held.read(juliet, "a@x").await.unwrap(), of_a[1..]);
    assert_eq!(claim(None).await.1, of_a[1..]);
    // The last two releases never finish, so their claims time out.
    g.time.advance(600 * SECOND);
    assert_eq!(claim(None).await.1.len(), 2);
}

async fn a_notice_is_due_for_new_messages_after_a_pause(g: Fixture) {
    let juliet = g.account("juliet").await;
    let is_due = async || {
        g.storage
            .held()
            .take_notice(juliet, Duration::from_mins(1))
            .await
            .unwrap()
    };
    assert!(!is_due().await);
    hold(&g, juliet, "a@x", 1).await;
    assert!(is_due().await);
    hold(&g, juliet, "b@x", 1).await;
    assert!(!is_due().await);
    g.storage.held().discard(juliet, Some("a@x")).await.unwrap();
    hold(&g, juliet, "c@x", 1).await;
    assert!(
        !is_due().await,
        "the cooldown should continue after the announced message is discarded"
    );
    g.time.advance(61 * SECOND);
    assert!(is_due().await);
    g.time.advance(61 * SECOND);
    assert!(!is_due().await, "no messages have arrived since the last notice");
}

async fn messages_expire_and_go_with_their_account(g: Fixture) {
    let juliet = g.account("juliet").await;
    hold(&g, juliet, "old@x", 1).await;
    g.time.advance(10 * SECOND);
    hold(&g, juliet, "new@x", 1).await;
    g.time.advance((i64::from(HELD_DAYS) * 86_400 - 5) * SECOND);
    assert_eq!(g.storage.held().delete_expired().await.unwrap(), 1);
    assert_eq!(senders(&g, juliet).await, ["new@x 1"]);
    g.storage.accounts().delete(juliet).await.unwrap();
    assert!(senders(&g, juliet).await.is_empty());
}
