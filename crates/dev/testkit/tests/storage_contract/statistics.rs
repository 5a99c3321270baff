//! Daily usage statistics per host.

use storage::{Cutoff, DayStatistics};

use crate::Fixture;
use crate::fixture::START;

const HOUR: i64 = 3_600_000_000;
const DAY: i64 = 24 * HOUR;

on_every_database!(
    messages_are_summed_and_peak_sessions_kept,
    statistics_are_bucketed_by_day_and_pruned,
);

async fn messages_are_summed_and_peak_sessions_kept(fx: Fixture) {
    let statistics = fx.storage.statistics();
    fx.account("juliet").await;
    for (messages, sessions) in [(3, 5), (4, 2)] {
        statistics
            .add_messages(fx.host, storage::time(START + HOUR), messages)
            .await
            .unwrap();
        statistics
            .record(fx.host, storage::time(START + 2 * HOUR), sessions)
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
        statistics.since(fx.host, storage::time(START)).await.unwrap(),
        [expected]
    );
}

async fn statistics_are_bucketed_by_day_and_pruned(fx: Fixture) {
    let statistics = fx.storage.statistics();
    let other = fx.storage.hosts().add("montague.example").await.unwrap();
    for (host, day) in [(fx.host, 0), (fx.host, 2), (other, 2)] {
        statistics
            .add_messages(host, storage::time(START + day * DAY), 1)
            .await
            .unwrap();
    }
    let days = async |from: i64| {
        let days = statistics
            .since(fx.host, storage::time(START + from * DAY))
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
