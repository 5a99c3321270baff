//! Per-node metrics history and outage records.

use std::time::Duration;

use storage::{Cutoff, NewServer, NodeSample, NodeStatus, OutageCause, ServerState};

use crate::Fixture;

on_every_database!(
    samples_are_read_in_order_and_of_one_server,
    a_sample_added_twice_is_stored_once,
    old_samples_of_all_servers_are_pruned,
    samples_of_each_server_are_averaged_for_each_step,
    outages_begin_when_a_server_stops_or_fails_and_end_when_it_is_back,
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
        processor_wait_micros: 10,
        database_wait_micros: 11,
    }
}

async fn samples_are_read_in_order_and_of_one_server(g: Fixture) {
    let history = g.storage.node_history();
    for (key, at) in [("a", 3), ("a", 1), ("A", 2), ("b", 4), ("a", 2)] {
        history.add(key, &sample(at)).await.unwrap();
    }
    assert_eq!(
        history.since("a", storage::time(2)).await.unwrap(),
        [sample(2), sample(3)]
    );
    assert_eq!(history.since("A", storage::time(0)).await.unwrap(), [sample(2)]);
    assert_eq!(history.since("' OR ''='", storage::time(0)).await.unwrap(), []);
}

async fn a_sample_added_twice_is_stored_once(g: Fixture) {
    let history = g.storage.node_history();
    history.add("a", &sample(1)).await.unwrap();
    let other = NodeSample { tasks: 99, ..sample(1) };
    history.add("a", &other).await.unwrap();
    assert_eq!(history.since("a", storage::time(0)).await.unwrap(), [sample(1)]);
}

async fn old_samples_of_all_servers_are_pruned(g: Fixture) {
    let history = g.storage.node_history();
    for (key, at) in [("a", 1), ("a", 10), ("b", 2), ("b", 11)] {
        history.add(key, &sample(at)).await.unwrap();
    }
    assert_eq!(history.prune(Cutoff::for_test(storage::time(10))).await.unwrap(), 2);
    assert_eq!(history.since("a", storage::time(0)).await.unwrap(), [sample(10)]);
    assert_eq!(history.since("b", storage::time(0)).await.unwrap(), [sample(11)]);
}

async fn samples_of_each_server_are_averaged_for_each_step(g: Fixture) {
    const MINUTE: i64 = 60_000_000;
    let history = g.storage.node_history();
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
    let (from, until) = (storage::time(0), storage::time(11 * MINUTE));
    let averages = history.averages(from, until, Duration::from_mins(5)).await.unwrap();
    let expected = [("a", at(0, 15)), ("b", at(0, 100)), ("a", at(5, 7)), ("a", at(10, 1))];
    assert_eq!(averages, expected.map(|(key, sample)| (key.to_owned(), sample)));
    let first = history.first_since(storage::time(2 * MINUTE)).await.unwrap();
    assert_eq!(first, Some(storage::time(6 * MINUTE)));
}

async fn outages_begin_when_a_server_stops_or_fails_and_end_when_it_is_back(g: Fixture) {
    const RECENT_MILLIS: i64 = 3_600_000;
    let (registry, history) = (g.storage.cluster(), g.storage.node_history());
    let state = |node_status| ServerState {
        node_status,
        addresses: Vec::new(),
    };
    let start = async |name: &str, process: u8| {
        let server = NewServer {
            server_key: format!("key of {name}"),
            name: name.to_owned(),
            version: "1".to_owned(),
            protocol_min: 1,
            protocol_max: 1,
            link_key: [process; 32],
            state: state(NodeStatus::Member),
        };
        registry.register(&server).await.unwrap()
    };
    let of = async |name: &str| {
        let outages = history.outages(storage::time(0)).await.unwrap().into_iter();
        let own = outages.filter(|outage| outage.name == name);
        own.map(|outage| (outage.cause, outage.ended_at.is_some()))
            .collect::<Vec<_>>()
    };

    registry.leave(start("restarted", 1).await).await.unwrap();
    assert_eq!(of("restarted").await, [(OutageCause::Stopped, false)]);
    start("restarted", 2).await;
    assert_eq!(of("restarted").await, [(OutageCause::Stopped, true)]);

    start("killed", 1).await;
    let killed = start("killed", 1).await;
    assert!(!registry.remove_server(killed, 3_600_000).await.unwrap());
    assert_eq!(
        of("killed").await,
        [],
        "rejoining from the same process without being removed is not an outage"
    );
    start("killed", 2).await;
    assert_eq!(of("killed").await, [(OutageCause::Failed, true)]);

    let cut = start("cut", 1).await;
    for _observer in 0..2 {
        registry.heartbeat(cut, &state(NodeStatus::Fenced)).await.unwrap();
        history
            .record_outages(&[(cut, OutageCause::CutOff)], RECENT_MILLIS)
            .await
            .unwrap();
    }
    assert_eq!(of("cut").await, [(OutageCause::CutOff, false)]);
    registry.heartbeat(cut, &state(NodeStatus::Member)).await.unwrap();
    history.record_outages(&[], RECENT_MILLIS).await.unwrap();
    assert_eq!(of("cut").await, [(OutageCause::CutOff, true)]);

    history.prune(Cutoff::for_test(jiff::Timestamp::MAX)).await.unwrap();
    assert_eq!(history.outages(storage::time(0)).await.unwrap(), []);
}
