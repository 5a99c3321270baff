#![allow(clippy::unwrap_used)]

use futures_util::{FutureExt, future::BoxFuture};
use proptest::prelude::*;

use super::*;
use crate::limits::limit::TEST_LIMIT;

type Request = BoxFuture<'static, Permit<char>>;

fn budget(total: usize, quota: usize) -> Budget<char> {
    Budget::new(&TEST_LIMIT, total, quota)
}

fn request(budget: &Budget<char>, key: char, amount: usize) -> Request {
    let budget = budget.clone();
    async move { budget.acquire(key, amount).await }.boxed()
}

/// Starts a request and asserts that it blocks.
fn blocked_request(budget: &Budget<char>, key: char, amount: usize) -> Request {
    let mut request = request(budget, key, amount);
    assert!(poll(&mut request).is_none(), "request for {key} should block");
    request
}

fn poll(request: &mut Request) -> Option<Permit<char>> {
    request.now_or_never()
}

fn is_unused(budget: &Budget<char>) -> bool {
    let state = budget.0.state.lock();
    state.used == 0 && state.waiting == 0 && state.keys.is_empty()
}

#[test]
fn exhausted_quota_rejects_only_that_key() {
    let budget = budget(10, 6);
    let own = budget.try_acquire('a', 6).unwrap();
    assert_eq!(budget.try_acquire('a', 1).unwrap_err(), BudgetExceeded::Quota);
    assert_eq!(budget.try_acquire('b', 5).unwrap_err(), BudgetExceeded::Total);
    let mut other = budget.try_acquire('b', 4).unwrap();
    assert_eq!(other.try_grow(1), Err(BudgetExceeded::Total));
    drop(own);
    assert_eq!((other.try_grow(2), budget.used_by(&'b')), (Ok(()), 6));
    other.set(1);
    assert_eq!(budget.used(), 1);
    drop(other);
    assert!(is_unused(&budget));
}

#[test]
fn key_waiting_for_quota_does_not_block_others() {
    let budget = budget(3, 1);
    let own = budget.try_acquire('a', 1).unwrap();
    let mut second = blocked_request(&budget, 'a', 1);
    let _other = budget.try_acquire('b', 1).unwrap();
    drop(own);
    assert_eq!(
        budget.try_acquire('a', 1).unwrap_err(),
        BudgetExceeded::Quota,
        "the queued request must be served first"
    );
    assert!(poll(&mut second).is_some());
}

#[test]
fn keys_are_served_round_robin() {
    let budget = budget(1, 1);
    let mut held = budget.try_acquire('x', 1).unwrap();
    let mut requests: Vec<_> = "aaabbc".chars().map(|key| blocked_request(&budget, key, 1)).collect();
    let mut order = String::new();
    while !requests.is_empty() {
        drop(held);
        let mut served = Vec::new();
        requests.retain_mut(|request| poll(request).map(|permit| served.push(permit)).is_none());
        held = served.pop().unwrap();
        order.push(*held.key());
    }
    assert_eq!(order, "abcaba");
}

#[test]
fn oversized_request_is_clamped_and_not_starved() {
    let budget = budget(10, 10);
    let small = budget.try_acquire('a', 1).unwrap();
    let mut large = blocked_request(&budget, 'b', 99);
    assert_eq!(budget.try_acquire('c', 1).unwrap_err(), BudgetExceeded::Total);
    drop(small);
    assert_eq!(poll(&mut large).unwrap().amount(), 10);
}

#[test]
fn forcing_and_shrinking_reduce_available_capacity() {
    let budget = budget(2, 2);
    let forced = budget.force_acquire('a', 5);
    let mut request = blocked_request(&budget, 'a', 1);
    budget.resize(6, 6);
    let _permit = poll(&mut request).unwrap();
    budget.resize(1, 1);
    drop(forced);
    assert_eq!(budget.try_acquire('b', 1).unwrap_err(), BudgetExceeded::Total);
    budget.resize(UNLIMITED, 0);
    drop(blocked_request(&budget, 'b', 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_wakeup_is_lost() {
    let budget = budget(3, 2);
    let tasks = ('a'..='d').cycle().take(16).map(|key| {
        let budget = budget.clone();
        tokio::spawn(async move {
            for round in 0..500 {
                let _permit = budget.acquire(key, 1 + round % 2).await;
                assert!(budget.used() <= 3 && budget.used_by(&key) <= 2);
                tokio::task::yield_now().await;
            }
        })
    });
    futures_util::future::try_join_all(tasks).await.unwrap();
    assert!(is_unused(&budget));
}

proptest! {
    /// Each step starts a request, cancels one or drops a permit.
    #[test]
    fn bounds_hold_and_canceled_requests_do_not_leak(
        steps in proptest::collection::vec((0..4, proptest::char::range('a', 'c'), 0_usize..8), 0..60),
    ) {
        let budget = budget(8, 5);
        let mut requests = Vec::new();
        let mut permits = Vec::new();
        for (step, key, number) in steps {
            match step {
                0 if number < requests.len() => drop(requests.remove(number)),
                1 if number < permits.len() => drop(permits.remove(number)),
                _ => requests.push(request(&budget, key, number)),
            }
            requests.retain_mut(|request| poll(request).map(|permit| permits.push(permit)).is_none());
            prop_assert_eq!(budget.used(), permits.iter().map(Permit::amount).sum::<usize>());
            prop_assert!(budget.used() <= 8 && budget.used_by(&key) <= 5);
        }
        drop(permits);
        for _ in 0..=requests.len() {
            requests.retain_mut(|request| poll(request).is_none());
        }
        prop_assert!(requests.is_empty() && is_unused(&budget));
    }
}
