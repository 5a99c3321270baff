//! Metrics history of servers.

use storage::NodeSample;

use crate::Fixture;

on_every_database!(
    samples_are_read_in_order_and_of_one_server,
    a_sample_added_twice_is_stored_once,
    old_samples_of_all_servers_are_pruned,
    samples_of_all_servers_are_added_up_for_each_five_minutes,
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
    assert_eq!(history.prune(storage::time(10)).await.unwrap(), 2);
    assert_eq!(history.since("a", storage::time(0)).await.unwrap(), [sample(10)]);
    assert_eq!(history.since("b", storage::time(0)).await.unwrap(), [sample(11)]);
}

async fn samples_of_all_servers_are_added_up_for_each_five_minutes(g: Fixture) {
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
    let between = async |from: i64, until: i64| {
        let (from, until) = (storage::time(from * MINUTE), storage::time(until * MINUTE));
        history.totals(from, until).await.unwrap()
    };
    let totals = between(0, 12).await;
    let shown: Vec<_> = totals
        .iter()
        .map(|total| {
            (
                total.at.as_microsecond() / MINUTE,
                total.sessions,
                total.stanzas_in,
                total.memory_bytes,
            )
        })
        .collect();
    assert_eq!(shown, [(0, 115, 16, 2 << 40), (5, 7, 8, 1 << 40)]);
    assert_eq!(between(0, 15).await.len(), 3);
    assert_eq!(between(10, 15).await.len(), 1);
}
