//! Per-node metrics history and outage records.

use std::time::Duration;

use storage::{Cutoff, HeartbeatState, NodeRegistration, NodeSample, NodeStatus, OutageCause};

use crate::Fixture;

on_every_database!(
    samples_are_read_in_order_per_node,
    duplicate_sample_is_ignored,
    old_samples_are_pruned_for_all_nodes,
    samples_are_averaged_per_node_and_interval,
    outage_lasts_from_stop_or_failure_until_node_returns,
);

fn sample(at_micros: i64) -> NodeSample {
    NodeSample {
        at: storage::time(at_micros),
        memory_bytes: 1 << 40,
        cpu_permille: 2,
        tasks: 3,
        threads: 4,
        descriptors: 5,
        connections: 6,
        sessions: 7,
        stanzas_in: 8,
        stanzas_out: 9,
        cpu_wait_micros: 10,
        database_wait_micros: 11,
    }
}

async fn samples_are_read_in_order_per_node(fx: Fixture) {
    let history = fx.storage.node_history();
    for (key, at) in [("a", 3), ("a", 1), ("A", 2), ("b", 4), ("a", 2)] {
        history.add(key, &sample(at)).await.unwrap();
    }
    assert_eq!(
        history.samples_since("a", storage::time(2)).await.unwrap(),
        [sample(2), sample(3)]
    );
    assert_eq!(history.samples_since("A", storage::time(0)).await.unwrap(), [sample(2)]);
    assert_eq!(history.samples_since("' OR ''='", storage::time(0)).await.unwrap(), []);
}

async fn duplicate_sample_is_ignored(fx: Fixture) {
    let history = fx.storage.node_history();
    history.add("a", &sample(1)).await.unwrap();
    let other = NodeSample { tasks: 99, ..sample(1) };
    history.add("a", &other).await.unwrap();
    assert_eq!(history.samples_since("a", storage::time(0)).await.unwrap(), [sample(1)]);
}

async fn old_samples_are_pruned_for_all_nodes(fx: Fixture) {
    let history = fx.storage.node_history();
    for (key, at) in [("a", 1), ("a", 10), ("b", 2), ("b", 11)] {
        history.add(key, &sample(at)).await.unwrap();
    }
    assert_eq!(history.prune(Cutoff::for_test(storage::time(10))).await.unwrap(), 2);
    assert_eq!(
        history.samples_since("a", storage::time(0)).await.unwrap(),
        [sample(10)]
    );
    assert_eq!(
        history.samples_since("b", storage::time(0)).await.unwrap(),
        [sample(11)]
    );
}

async fn samples_are_averaged_per_node_and_interval(fx: Fixture) {
    const MINUTE: i64 = 60_000_000;
    let history = fx.storage.node_history();
    let at = |minute: i64, sessions: i64| NodeSample {
        sessions,
        ..sample(minute * MINUTE)
    };
    for (key, minute, sessions) in [
        ("a", 0, 10),
        ("a", 1, 20),
        ("b", 1, 100),
        ("a", 6, 7),
        ("a", 10, 1),
        ("b", 11, 1),
    ] {
        history.add(key, &at(minute, sessions)).await.unwrap();
    }
    let from = storage::time(0);
    let until = storage::time(11 * MINUTE);
    let averages = history.averages(from, until, Duration::from_mins(5)).await.unwrap();
    let expected = [("a", at(0, 15)), ("b", at(0, 100)), ("a", at(5, 7)), ("a", at(10, 1))];
    assert_eq!(averages, expected.map(|(key, sample)| (key.to_owned(), sample)));
    let first = history.first_sample_time(storage::time(2 * MINUTE)).await.unwrap();
    assert_eq!(first, Some(storage::time(6 * MINUTE)));
}

async fn outage_lasts_from_stop_or_failure_until_node_returns(fx: Fixture) {
    const RECENT_MILLIS: i64 = 3_600_000;
    let registry = fx.storage.cluster();
    let history = fx.storage.node_history();
    let state = |node_status| HeartbeatState {
        node_status,
        addresses: Vec::new(),
    };
    let start = async |name: &str, process: u8| {
        let server = NodeRegistration {
            node_key: format!("key of {name}"),
            name: name.to_owned(),
            version: "1".to_owned(),
            protocol_min: 1,
            protocol_max: 1,
            link_key: [process; 32],
            state: state(NodeStatus::Member),
        };
        registry.register(&server).await.unwrap()
    };
    let outages_for = async |name: &str| {
        let outages = history.outages(storage::time(0)).await.unwrap().into_iter();
        let matching = outages.filter(|outage| outage.name == name);
        matching
            .map(|outage| (outage.cause, outage.ended_at.is_some()))
            .collect::<Vec<_>>()
    };

    registry.leave(start("restarted", 1).await).await.unwrap();
    assert_eq!(outages_for("restarted").await, [(OutageCause::Stopped, false)]);
    start("restarted", 2).await;
    assert_eq!(outages_for("restarted").await, [(OutageCause::Stopped, true)]);

    start("killed", 1).await;
    let killed = start("killed", 1).await;
    assert!(!registry.remove_node(killed, 3_600_000).await.unwrap());
    assert_eq!(
        outages_for("killed").await,
        [],
        "rejoining from the same process without being removed is not an outage"
    );
    start("killed", 2).await;
    assert_eq!(outages_for("killed").await, [(OutageCause::Failed, true)]);

    let partitioned = start("cut", 1).await;
    for _observer in 0..2 {
        registry
            .heartbeat(partitioned, &state(NodeStatus::Fenced))
            .await
            .unwrap();
        history
            .record_outages(&[(partitioned, OutageCause::Partitioned)], RECENT_MILLIS)
            .await
            .unwrap();
    }
    assert_eq!(outages_for("cut").await, [(OutageCause::Partitioned, false)]);
    registry
        .heartbeat(partitioned, &state(NodeStatus::Member))
        .await
        .unwrap();
    history.record_outages(&[], RECENT_MILLIS).await.unwrap();
    assert_eq!(outages_for("cut").await, [(OutageCause::Partitioned, true)]);

    history.prune(Cutoff::for_test(jiff::Timestamp::MAX)).await.unwrap();
    assert_eq!(history.outages(storage::time(0)).await.unwrap(), []);
}
