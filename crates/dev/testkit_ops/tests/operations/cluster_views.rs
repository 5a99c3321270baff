//! Cluster snapshots, caches, metrics history and the removal of failed nodes.

use std::{sync::atomic::Ordering, time::Duration};

use ops::{
    OpsError, Page, Services,
    cluster::{
        ClearCache, ClusterMember, HistoryRecorder, ListCacheEntries, ListNodes, LocalClusterState, NodeMetrics,
        RemoveNode, ShowNodeHistory, WatchCluster,
    },
};
use storage::NodeStatus;
use testkit::databases::Kind;

use crate::{
    cluster::{ClusterFixture, fixture, local_state},
    local,
    permissions::one_example_admin,
    reader,
};

async fn audit_entries(fixture: &ClusterFixture) -> Vec<(String, String, String)> {
    let audit = fixture.storage.audit();
    let rows = audit.list(&storage::AuditFilter::default(), 50).await.unwrap();
    let listed = rows.into_iter().rev();
    listed
        .map(|row| {
            (
                row.details.operation,
                row.details.target,
                row.outcome.unwrap_or_default(),
            )
        })
        .collect()
}

#[tokio::test]
async fn all_receivers_share_one_cluster_snapshot() {
    let fixture = fixture(Kind::Sqlite).await;
    fixture.register("two", "chat2", NodeStatus::Member).await;
    fixture.set_states([local_state(NodeStatus::Member)]);
    let mut receivers = Vec::new();
    for _ in 0..20 {
        receivers.push(fixture.call(&local(), WatchCluster).await.unwrap());
    }
    for receiver in &mut receivers {
        let picture = receiver.wait_for(Option::is_some).await.unwrap().clone().unwrap();
        assert_eq!(picture.nodes.as_ref().unwrap().len(), 1);
    }
    let with_reports = receivers[19]
        .wait_for(|snapshot| snapshot.as_ref().is_some_and(|snapshot| !snapshot.reports.is_empty()))
        .await
        .unwrap()
        .clone()
        .unwrap();
    assert_eq!(with_reports.reports[&1].as_ref().unwrap().term, Some(7));
    assert!(
        with_reports.reports[&2].is_err(),
        "an unresponsive node's error should be preserved"
    );
    assert_eq!(fixture.live.report_requests.load(Ordering::Relaxed), 1);

    // The shared task stops when the last receiver is dropped and restarts for the next one.
    drop(receivers);
    while fixture.live.report_requests.load(Ordering::Relaxed) == 1 {
        let mut again = fixture.call(&local(), WatchCluster).await.unwrap();
        again.wait_for(Option::is_some).await.unwrap();
        drop(again);
        tokio::task::yield_now().await;
    }
    assert!(matches!(
        fixture.call(&one_example_admin(), WatchCluster).await,
        Err(OpsError::PermissionDenied { .. })
    ));
}

#[tokio::test]
async fn only_failed_node_can_be_removed() {
    let fixture = fixture(Kind::Sqlite).await;
    let this_node = fixture.register("one", "chat1", NodeStatus::Member).await;
    let member = fixture.register("two", "chat2", NodeStatus::Member).await;
    fixture.register("three", "chat3", NodeStatus::Member).await;
    fixture.set_states([LocalClusterState {
        node: Some(this_node),
        members: vec![ClusterMember {
            node: member,
            sessions: 0,
            joined_at: None,
            is_voter: true,
        }],
        ..local_state(NodeStatus::Member)
    }]);
    let clustering = fixture.clustering.clone().with_dead_after(Duration::ZERO);
    let without_waiting = Services {
        clustering,
        ..Services::clone(&fixture)
    };
    for (services, actor, node, expected) in [
        (
            &without_waiting,
            local(),
            "chat1",
            "chat1 cannot be removed: it is the node handling this request",
        ),
        (
            &without_waiting,
            local(),
            "chat2",
            "chat2 cannot be removed: it is a member of the cluster",
        ),
        (
            &*fixture,
            local(),
            "chat3",
            "chat3 cannot be removed: it sent a heartbeat within the last 10 seconds",
        ),
        (
            &without_waiting,
            reader(),
            "chat3",
            "reader@one.example does not have permission to do this on the server",
        ),
        (
            &without_waiting,
            local(),
            "chat9",
            "no node with the ID or name chat9 is registered in this database",
        ),
    ] {
        let rejected = services
            .call(&actor, RemoveNode { node: node.to_owned() })
            .await
            .unwrap_err();
        assert_eq!(rejected.to_string(), expected);
    }
    assert_eq!(
        without_waiting.call(&local(), ListNodes {}).await.unwrap().nodes.len(),
        3
    );
    without_waiting
        .call(
            &local(),
            RemoveNode {
                node: "chat3".to_owned(),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        without_waiting.call(&local(), ListNodes {}).await.unwrap().nodes.len(),
        2
    );
    let operations = audit_entries(&fixture).await;
    assert_eq!(operations.len(), 6, "{operations:?}");
    let last = ("cluster.remove".to_owned(), "chat3".to_owned(), "done".to_owned());
    assert_eq!(operations[5], last);
}

#[tokio::test]
async fn owners_can_clear_caches_that_allow_it() {
    let fixture = fixture(Kind::Sqlite).await;
    for (actor, cache, expected) in [
        (
            reader(),
            "rooms",
            "reader@one.example does not have permission to do this on the server",
        ),
        (local(), "sessions", "sessions cannot be cleared: it is kept"),
        (local(), "others", "cache others not found"),
    ] {
        let rejected = fixture
            .call(
                &actor,
                ClearCache {
                    cache: cache.to_owned(),
                },
            )
            .await
            .unwrap_err();
        assert_eq!(rejected.to_string(), expected);
    }
    assert!(fixture.live.cleared.lock().unwrap().is_empty());
    assert_eq!(
        fixture
            .call(
                &local(),
                ClearCache {
                    cache: "rooms".to_owned()
                }
            )
            .await
            .unwrap()
            .cleared_entries,
        3
    );
    assert_eq!(*fixture.live.cleared.lock().unwrap(), ["rooms"]);
    let operations = audit_entries(&fixture).await;
    assert_eq!(operations.len(), 4, "{operations:?}");
    assert!(
        operations[1].2.starts_with("refused: ") && operations[3].2 == "done",
        "{operations:?}"
    );
}

#[tokio::test]
async fn cache_entries_are_paginated() {
    let fixture = fixture(Kind::Sqlite).await;
    for key in ["one", "two"] {
        fixture.register(key, key, NodeStatus::Member).await;
    }
    let filter = |cache: &str| ListCacheEntries {
        cache: cache.into(),
        page: Page::first(2),
        ..ListCacheEntries::default()
    };
    let page = fixture
        .call(
            &reader(),
            ListCacheEntries {
                node: 1,
                ..filter("rooms")
            },
        )
        .await
        .unwrap();
    assert_eq!((page.entries.len(), page.total, page.next.is_some()), (2, 9, true));
    for (actor, node, cache, expected) in [
        (local(), 1, "others", "cache others not found"),
        (local(), 2, "rooms", "node two is not responding: the request timed out"),
        (
            one_example_admin(),
            1,
            "rooms",
            "chief@one.example does not have permission to do this on the server",
        ),
    ] {
        let rejected = fixture
            .call(&actor, ListCacheEntries { node, ..filter(cache) })
            .await
            .unwrap_err();
        assert_eq!(rejected.to_string(), expected);
    }
}

#[tokio::test]
async fn metrics_history_covers_one_day_and_survives_restart() {
    let fixture = fixture(Kind::Sqlite).await;
    let history = HistoryRecorder::new(fixture.storage.clone(), "one".into());
    let day = 24 * 3_600_000_000;
    let now = fixture.storage.now().as_microsecond();
    let hour = day / 24;
    let at = |at| NodeMetrics {
        at: ops::time(at),
        memory_bytes: 5,
        ..NodeMetrics::default()
    };
    for moment in [now - day - 1, now - day + hour, now - 1] {
        history.add(&at(moment)).await.unwrap();
    }
    let other = HistoryRecorder::new(fixture.storage.clone(), "two".into());
    other.add(&at(now)).await.unwrap();
    let first = fixture.register("one", "chat1", NodeStatus::Standalone).await;
    let second = fixture.register("one", "chat1", NodeStatus::Standalone).await;
    assert_ne!(first, second);
    let seen = fixture
        .call(&reader(), ShowNodeHistory { node: second })
        .await
        .unwrap()
        .metrics;
    let moments: Vec<_> = seen
        .iter()
        .map(|node_metrics| (node_metrics.at.as_microsecond(), node_metrics.memory_bytes))
        .collect();
    assert_eq!(moments, [(now - day + hour, 5), (now - 1, 5)]);
    let gone = fixture
        .call(&reader(), ShowNodeHistory { node: first })
        .await
        .unwrap_err();
    assert!(matches!(gone, OpsError::NodeNotFound(_)), "{gone}");
}
