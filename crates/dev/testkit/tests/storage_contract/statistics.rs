//! Daily usage statistics per host.

use storage::{Cutoff, DayStatistics};

use crate::Fixture;
use crate::fixture::START;

const HOUR: i64 = 3_600_000_000;
const DAY: i64 = 24 * HOUR;

on_every_database!(
    messages_are_added_up_and_the_highest_numbers_stay,
    days_are_kept_apart_and_pruned,
);

async fn messages_are_added_up_and_the_highest_numbers_stay(g: Fixture) {
    let statistics = g.storage.statistics();
    g.account("juliet").await;
    for (messages, sessions) in [(3, 5), (4, 2)] {
        statistics
            .add_messages(g.host, storage::time(START + HOUR), messages)
            .await
            .unwrap();
        statistics
            .record(g.host, storage::time(START + 2 * HOUR), sessions)
            .await
            .unwrap();
    }
    let expected = DayStatistics {
        at: storage::time(START),
        active_accounts: 0,
        new_accounts: 1,
        messages: 7,
        sessions: 5,
    };
    assert_eq!(
        statistics.since(g.host, storage::time(START)).await.unwrap(),
        [expected]
    );
}

async fn days_are_kept_apart_and_pruned(g: Fixture) {
    let statistics = g.storage.statistics();
    let other = g.storage.hosts().add("montague.example").await.unwrap();
    for (host, day) in [(g.host, 0), (g.host, 2), (other, 2)] {
        statistics
            .add_messages(host, storage::time(START + day * DAY), 1)
            .await
            .unwrap();
    }
    let days = async |from: i64| {
        let days = statistics
            .since(g.host, storage::time(START + from * DAY))
            .await
            .unwrap()
            .into_iter();
        days.map(|day| (day.at.as_microsecond() - START) / DAY)
            .collect::<Vec<_>>()
    };
    assert_eq!(days(0).await, [0, 2]);
    assert_eq!(days(1).await, [2]);
    assert_eq!(
        statistics
            .prune(Cutoff::for_test(storage::time(START + DAY)))
            .await
            .unwrap(),
        1
    );
    assert_eq!(days(0).await, [2]);
}
