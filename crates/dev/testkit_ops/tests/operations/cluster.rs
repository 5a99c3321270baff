mod fake;

pub(crate) use fake::{FakeCluster, local_state};

use std::ops::Deref;
use std::{sync::Arc, time::Duration};
use storage::SystemClock;
use testkit_ops::definition;

use base::settings::{Kind, Value};
use i18n::{Text, text};
use ops::{
    Command as _, OpsError, Services,
    cluster::{
        AfterDrain, CLUSTER_ENABLED, ClusterMember, DrainNode, FindNode, ListCaches, ListNodes, LocalClusterState,
        NoCluster, Node, NodeState, RestartNode, SetClustering, ShowCluster,
    },
    properties::{PinnedValue, PinnedValues, SetProperty, ValueScope},
    sessions::{FilterSessions, ListSessions, SessionFilter, SessionPage, UnreachableNode},
};
use storage::{HeartbeatState, NodeRegistration, NodeStatus, Options, Redaction, Scope, Storage};
use testkit::databases::{self, TestDatabase};

use crate::{local, permissions};

/// One node's services, backed by a real database and a fake cluster.
pub(crate) struct ClusterFixture {
    base: crate::Fixture,
    pub(crate) live: Arc<FakeCluster>,
    _database: TestDatabase,
}

pub(crate) async fn fixture(kind: databases::Kind) -> ClusterFixture {
    fixture_with(kind, PinnedValues::new()).await
}

async fn fixture_with(kind: databases::Kind, pins: PinnedValues) -> ClusterFixture {
    let database = databases::migrated(kind).await.unwrap();
    let storage = Storage::open(&Options::new(database.url())).await.unwrap();
    let live = Arc::new(FakeCluster::default());
    let base = crate::Fixture::from_storage(storage, Arc::new(SystemClock))
        .await
        .with(|parts| {
            parts.definitions = vec![definition(CLUSTER_ENABLED, Kind::Bool, Value::Bool(false))];
            parts.pins = pins;
            parts.cluster = Arc::clone(&live) as _;
        });
    ClusterFixture {
        base,
        live,
        _database: database,
    }
}

impl Deref for ClusterFixture {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.base
    }
}

impl ClusterFixture {
    /// Scripts the states that the node reports, one per query. The last one repeats.
    pub(crate) fn set_states(&self, states: impl IntoIterator<Item = LocalClusterState>) {
        *self.live.states.lock().unwrap() = states.into_iter().collect();
    }

    /// Enables or disables clustering with a zero timeout, and returns the reason the change is still pending.
    async fn pending(&self, enabled: bool) -> String {
        let clustering = self.clustering.clone().with_timeout(Duration::ZERO);
        let services = Services {
            clustering,
            ..Services::clone(self)
        };
        let status = services.call(&local(), SetClustering { enabled }).await.unwrap();
        status.pending.unwrap().to_string()
    }

    /// Tries to set `cluster.enabled` directly and returns the error message.
    async fn set_error(&self, scope: ValueScope, value: &str) -> String {
        let set = self
            .call(
                &local(),
                SetProperty {
                    scope,
                    ..SetProperty::new(CLUSTER_ENABLED, value)
                },
            )
            .await;
        set.unwrap_err().to_string()
    }

    async fn is_enabled(&self) -> bool {
        let values = self.properties.effective_values().await.unwrap();
        values[CLUSTER_ENABLED].value == Value::Bool(true)
    }

    async fn changes(&self) -> usize {
        self.storage.properties().history(None, None, 10).await.unwrap().len()
    }

    pub(crate) async fn register(&self, key: &str, name: &str, node_status: NodeStatus) -> u64 {
        let server = NodeRegistration {
            node_key: key.into(),
            name: name.into(),
            version: "1.2.3".into(),
            protocol_min: 1,
            protocol_max: 1,
            link_key: [0; 32],
            state: HeartbeatState {
                node_status,
                addresses: vec![format!("{key}.example:5701"), "10.0.0.1:5701".into()],
            },
        };
        self.storage.cluster().register(&server).await.unwrap()
    }
}

#[tokio::test]
async fn clustering_on_sqlite_is_rejected_with_reason() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let rejected = fixture
        .call(&local(), SetClustering { enabled: true })
        .await
        .unwrap_err()
        .to_string();
    assert!(
        rejected.contains("SQLite supports only one node") && rejected.contains("Set database.url to a PostgreSQL"),
        "{rejected}"
    );
    assert_eq!(
        fixture.set_error(ValueScope::Cluster, "true").await,
        rejected,
        "setting the property should give the same error"
    );
    let status = fixture.call(&local(), ShowCluster {}).await.unwrap();
    assert_eq!(
        (status.can_enable, status.reason.map(|reason| reason.to_string())),
        (false, Some(rejected))
    );
    assert_eq!((status.enabled, status.database.as_str()), (false, "sqlite"));
    assert_eq!(fixture.changes().await, 0);
    fixture.call(&local(), SetClustering { enabled: false }).await.unwrap();
}

#[tokio::test]
async fn stored_value_does_not_enable_clustering_on_sqlite() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let properties = fixture.storage.properties();
    let set = properties.set(&Scope::Cluster, CLUSTER_ENABLED, "true", "x", Redaction::Verbatim);
    set.await.unwrap();
    assert!(!fixture.is_enabled().await);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn clustering_cannot_be_set_per_node() {
    let fixture = fixture(databases::Kind::Postgres).await;
    for value in ["true", "false"] {
        assert_eq!(
            fixture.set_error(ValueScope::Node, value).await,
            "cluster.enabled applies to all nodes that share the database: it cannot be set per node"
        );
    }
    assert_eq!(fixture.changes().await, 0);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn enabling_applies_cluster_wide_and_waits_for_join() {
    let fixture = fixture(databases::Kind::Postgres).await;
    fixture.set_states([NodeStatus::Standalone, NodeStatus::Joining, NodeStatus::Member].map(local_state));
    let status = fixture.call(&local(), SetClustering { enabled: true }).await.unwrap();
    assert_eq!((status.enabled, status.state), (true, Some(NodeState::Member)));
    assert_eq!((status.can_enable, status.reason), (true, None));
    let changes = fixture.storage.properties().history(None, None, 10).await.unwrap();
    assert_eq!(
        (changes[0].actor.as_str(), &changes[0].scope),
        ("local:root", &Scope::Cluster)
    );

    fixture.set_states([NodeStatus::Member, NodeStatus::Standalone].map(local_state));
    let status = fixture.call(&local(), SetClustering { enabled: false }).await.unwrap();
    assert_eq!((status.enabled, status.state), (false, Some(NodeState::Standalone)));
    assert!(!fixture.is_enabled().await);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn enabling_reports_why_node_did_not_join() {
    let fixture = fixture(databases::Kind::Postgres).await;
    let stuck = LocalClusterState {
        problem: Some(Text::untranslated("no port is free in 5701-5800")),
        ..local_state(NodeStatus::Joining)
    };
    fixture.set_states([stuck]);
    let failed = fixture.pending(true).await;
    assert_eq!(
        failed,
        "clustering is enabled, but this node did not join the cluster within 0 s: no port is free in 5701-5800"
    );
    assert!(
        fixture.is_enabled().await,
        "clustering should stay enabled, since other nodes may have joined"
    );

    for node_status in [NodeStatus::Member, NodeStatus::Fenced, NodeStatus::Draining] {
        fixture.set_states([local_state(node_status)]);
        let failed = fixture.pending(false).await;
        let state = NodeState::from(node_status);
        assert_eq!(
            failed,
            format!("clustering is disabled, but this node did not leave the cluster within 0 s: it is {state}")
        );
    }
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn pinned_clustering_cannot_be_enabled() {
    let pin = PinnedValue {
        value: Value::Bool(false),
        by: "hearth.toml:7".into(),
    };
    let fixture = fixture_with(
        databases::Kind::Postgres,
        PinnedValues::from([(CLUSTER_ENABLED.into(), pin)]),
    )
    .await;
    let rejected = fixture
        .call(&local(), SetClustering { enabled: true })
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(rejected, "cluster.enabled is pinned by hearth.toml:7: change it there");
    let status = fixture.call(&local(), ShowCluster {}).await.unwrap();
    assert_eq!(
        (status.can_enable, status.reason.map(|reason| reason.to_string())),
        (false, Some(rejected))
    );
    assert_eq!(fixture.changes().await, 0);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn clustering_can_be_enabled_without_running_server() {
    let fixture = fixture(databases::Kind::Postgres).await;
    let offline = fixture.base.with(|parts| parts.cluster = Arc::new(NoCluster));
    let status = offline.call(&local(), SetClustering { enabled: true }).await.unwrap();
    assert_eq!((status.enabled, status.state, status.node), (true, None, None));
    fixture.register("two", "chat2", NodeStatus::Standalone).await;
    assert_eq!(offline.call(&local(), ListNodes {}).await.unwrap().nodes.len(), 1);
    assert!(
        !offline
            .call(&local(), SetClustering { enabled: false })
            .await
            .unwrap()
            .enabled
    );
    let drained = offline
        .call(
            &local(),
            DrainNode {
                node: "chat2".to_owned(),
            },
        )
        .await;
    assert_eq!(
        drained.unwrap_err().to_string(),
        "no server is running on this data directory"
    );
    let caches = offline
        .call(&local(), ListCaches { node: 1 })
        .await
        .unwrap_err()
        .to_string();
    assert!(
        caches.ends_with("no server is running on this data directory"),
        "{caches}"
    );
}

#[tokio::test]
async fn node_list_combines_database_and_cluster_state() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let one = fixture.register("one", "chat1", NodeStatus::Joining).await;
    let two = fixture.register("two", "chat2", NodeStatus::Member).await;
    let three = fixture.register("three", "chat3", NodeStatus::Standalone).await;
    let member = ClusterMember {
        node: two,
        sessions: 9,
        joined_at: Some(ops::time(7)),
        is_voter: true,
    };
    fixture.set_states([LocalClusterState {
        node: Some(one),
        leader: Some(two),
        cluster_id: Some("1-abc".into()),
        members: vec![member],
        ..local_state(NodeStatus::Member)
    }]);
    let mut nodes = fixture.call(&local(), ListNodes {}).await.unwrap().nodes;
    assert!(nodes.iter().all(|node| node.silent_secs <= node.up_secs), "{nodes:?}");
    for node in &mut nodes {
        // Zero the time-dependent fields.
        (node.up_secs, node.silent_secs) = (0, 0);
    }
    let node = |id, key: &str, name: &str, state| Node {
        id,
        name: name.to_owned(),
        link_name: name.to_owned(),
        addresses: vec![format!("{key}.example:5701"), "10.0.0.1:5701".to_owned()],
        version: "1.2.3".to_owned(),
        state,
        is_leader: false,
        sessions: None,
        joined_at: None,
        voter: None,
        up_secs: 0,
        silent_secs: 0,
        slow: None,
    };
    let leader = Node {
        is_leader: true,
        sessions: Some(9),
        joined_at: Some(ops::time(7)),
        voter: Some(true),
        ..node(two, "two", "chat2", NodeState::Member)
    };
    assert_eq!(
        nodes,
        [
            node(one, "one", "chat1", NodeState::Member),
            leader,
            node(three, "three", "chat3", NodeState::Standalone),
        ]
    );
    let status = fixture.call(&local(), ShowCluster {}).await.unwrap();
    assert_eq!((status.members, status.node_count), (1, Some(3)));
    assert_eq!(
        (status.leader, status.cluster_id.as_deref()),
        (Some(two), Some("1-abc"))
    );
}

#[tokio::test]
async fn caches_are_sorted_by_name() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let caches = fixture.call(&local(), ListCaches { node: 1 }).await.unwrap().caches;
    let names: Vec<_> = caches.iter().map(|cache| cache.name.as_str()).collect();
    assert_eq!(names, ["rooms", "sessions"]);
}

#[tokio::test]
async fn cluster_status_works_without_database() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    fixture.storage.close().await.unwrap();
    fixture.set_states([local_state(NodeStatus::Member)]);
    let status = fixture.call(&local(), ShowCluster {}).await.unwrap();
    assert_eq!((status.enabled, status.state), (true, Some(NodeState::Member)));
    assert_eq!(status.node_count, None);
    assert!(status.problem.is_some(), "{status:?}");
}

#[tokio::test]
async fn drain_requires_unambiguous_node() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    for (key, name) in [
        ("one", "chat1"),
        ("two", "chat2"),
        ("three", "twin"),
        ("four", "twin"),
        ("five", "1"),
    ] {
        fixture.register(key, name, NodeStatus::Member).await;
    }
    let drain = async |node: &str| {
        fixture
            .call(&local(), DrainNode { node: node.to_owned() })
            .await
            .map_err(|error| error.to_string())
    };
    for (node, expected) in [
        (
            "chat9",
            "no node with the ID or name chat9 is registered in this database",
        ),
        ("9", "no node with the ID or name 9 is registered in this database"),
        ("", "no node with the ID or name  is registered in this database"),
        (
            "twin",
            "several nodes are named twin: use one of their IDs instead (3, 4)",
        ),
    ] {
        assert_eq!(drain(node).await.unwrap_err(), expected);
    }
    assert!(fixture.live.drained.lock().unwrap().is_empty());

    assert_eq!(drain("chat2").await.unwrap().id, 2);
    assert_eq!(drain("2").await.unwrap().name, "chat2");
    assert_eq!(drain("1").await.unwrap_err(), "chat1 cannot be drained: not responding");
    assert_eq!(drain("4").await.unwrap_err(), "twin cannot be drained: not responding");
    assert_eq!(
        fixture
            .call(
                &local(),
                RestartNode {
                    node: "chat2".to_owned()
                }
            )
            .await
            .unwrap()
            .id,
        2
    );
    let drained = fixture.live.drained.lock().unwrap().clone();
    let stopped = [2, 2, 1, 4].map(|node| (node, AfterDrain::Stop));
    assert_eq!(drained[..4], stopped, "an ID should take precedence over a name");
    assert_eq!(drained[4..], [(2, AfterDrain::Restart)]);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn host_administrator_cannot_access_cluster() {
    let fixture = fixture(databases::Kind::Postgres).await;
    fixture.register("two", "chat2", NodeStatus::Member).await;
    let actor = permissions::one_example_admin();
    let denied = |error: OpsError| assert!(matches!(error, OpsError::PermissionDenied { .. }), "{error}");
    denied(fixture.call(&actor, ShowCluster {}).await.unwrap_err());
    denied(fixture.call(&actor, ListNodes {}).await.unwrap_err());
    denied(fixture.call(&actor, ListCaches { node: 1 }).await.unwrap_err());
    denied(fixture.call(&actor, SetClustering { enabled: true }).await.unwrap_err());
    denied(
        fixture
            .call(&actor, SetClustering { enabled: false })
            .await
            .unwrap_err(),
    );
    denied(
        fixture
            .call(
                &actor,
                DrainNode {
                    node: "chat2".to_owned(),
                },
            )
            .await
            .unwrap_err(),
    );
    denied(
        fixture
            .call(
                &actor,
                RestartNode {
                    node: "chat2".to_owned(),
                },
            )
            .await
            .unwrap_err(),
    );
    assert_eq!(fixture.changes().await, 0);
    assert!(fixture.live.drained.lock().unwrap().is_empty());
}

#[tokio::test]
async fn session_pages_cover_all_nodes_and_name_unresponsive_ones() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let filter = |text: &str, after: &str| SessionFilter {
        host: None,
        text: text.into(),
        after: after.into(),
        limit: 2,
        ..SessionFilter::default()
    };
    let page = fixture
        .call(
            &local(),
            FilterSessions {
                node: None,
                filter: filter("", ""),
            },
        )
        .await
        .unwrap();
    let jids = |page: &SessionPage| -> Vec<String> { page.sessions.iter().map(|on| on.info.jid.clone()).collect() };
    assert_eq!(jids(&page), ["a@one.example/x", "b@one.example/x"]);
    assert_eq!((page.total, page.next.is_some(), page.sessions[0].node), (3, true, 1));
    assert_eq!(
        page.unreachable_nodes,
        [UnreachableNode {
            node: 3,
            reason: text!("the request timed out")
        }]
    );
    let rest = fixture
        .call(
            &local(),
            FilterSessions {
                node: None,
                filter: filter("", "b@one.example/x"),
            },
        )
        .await
        .unwrap();
    assert_eq!(
        (jids(&rest), rest.next.is_some()),
        (vec!["c@two.example/x".to_owned()], false)
    );
    let found = fixture
        .call(
            &local(),
            FilterSessions {
                node: None,
                filter: filter(" TWO.ex", ""),
            },
        )
        .await
        .unwrap();
    assert_eq!((jids(&found), found.total), (vec!["c@two.example/x".to_owned()], 1));

    // A host administrator sees only their own host, regardless of the filter.
    let other_host = SessionFilter {
        host: Some("two.example".into()),
        ..filter("", "")
    };
    let own = fixture
        .call(
            &permissions::one_example_admin(),
            FilterSessions {
                node: None,
                filter: other_host,
            },
        )
        .await
        .unwrap();
    assert_eq!((jids(&own).len(), own.total), (2, 2));
}

#[tokio::test]
async fn cache_list_error_names_unresponsive_node() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    for key in ["one", "two", "three"] {
        fixture.register(key, key, NodeStatus::Member).await;
    }
    let caches = fixture.call(&local(), ListCaches { node: 2 }).await.unwrap().caches;
    assert_eq!(
        caches.iter().map(|cache| cache.name.as_str()).collect::<Vec<_>>(),
        ["rooms", "sessions"]
    );
    let error = fixture.call(&local(), ListCaches { node: 3 }).await.unwrap_err();
    assert_eq!(error.to_string(), "node three is not responding: the request timed out");
}

#[tokio::test]
async fn node_is_found_by_name_and_by_current_or_former_id() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let first = fixture.register("one", "chat1", NodeStatus::Member).await;
    let stopped = fixture.register("two", "chat2", NodeStatus::Member).await;
    let second = fixture.register("one", "chat1", NodeStatus::Member).await;
    fixture.storage.cluster().leave(stopped).await.unwrap();
    let find = async |node: &str| {
        let found = fixture.call(&local(), FindNode { node: node.to_owned() }).await;
        found
            .map(|found| (found.id, found.link_name))
            .map_err(|error| error.to_string())
    };
    for node in ["chat1", &first.to_string(), &second.to_string()] {
        assert_eq!(find(node).await, Ok((second, "chat1".to_owned())), "{node}");
    }
    for node in ["chat2", &stopped.to_string(), "4711", "", "-1"] {
        let expected = format!("no node with the ID or name {node} is registered in this database");
        assert_eq!(find(node).await, Err(expected));
    }
    let denied = fixture
        .call(
            &permissions::one_example_admin(),
            FindNode {
                node: "chat1".to_owned(),
            },
        )
        .await;
    assert!(matches!(denied, Err(OpsError::PermissionDenied { .. })), "{denied:?}");
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn cluster_summary_names_failed_nodes() {
    let fixture = fixture(databases::Kind::Postgres).await;
    let this_node = fixture.register("one", "chat1", NodeStatus::Member).await;
    let other = fixture.register("two", "chat2", NodeStatus::Member).await;
    let member = |node| ClusterMember {
        node,
        sessions: 0,
        joined_at: None,
        is_voter: true,
    };
    fixture.set_states([LocalClusterState {
        node: Some(this_node),
        members: vec![member(this_node), member(other)],
        ..local_state(NodeStatus::Member)
    }]);
    let summary = fixture.clustering.summary().await;
    assert_eq!((summary.members, summary.failed), (2, Vec::new()));

    let fenced = HeartbeatState {
        node_status: NodeStatus::Fenced,
        addresses: Vec::new(),
    };
    assert!(fixture.storage.cluster().heartbeat(other, &fenced).await.unwrap());
    let summary = fixture.clustering.summary().await;
    let names: Vec<_> = summary.failed.iter().map(|server| server.name.as_str()).collect();
    assert_eq!((summary.members, names), (1, vec!["chat2"]));

    // The failed node stays in the summary during a database outage.
    fixture.storage.close().await.unwrap();
    assert_eq!(fixture.clustering.summary().await.failed, summary.failed);

    // This node still knows its own name after rejoining with a new ID.
    fixture.set_states([LocalClusterState {
        node: Some(other + 1),
        slowness: Some(storage::Slowdown {
            cause: storage::SlowdownCause::Database,
            since: ops::time(0),
        }),
        ..local_state(NodeStatus::Member)
    }]);
    let slow = fixture.clustering.summary().await.slow;
    assert_eq!(Vec::from_iter(slow.iter().map(|server| &server.name)), ["chat1"]);
}

#[tokio::test]
async fn cluster_summary_names_leader() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let id = fixture.register("k", "n7", NodeStatus::Member).await;
    let with_leader = |leader| LocalClusterState {
        leader: Some(leader),
        ..local_state(NodeStatus::Member)
    };
    fixture.set_states([with_leader(id)]);
    assert_eq!(fixture.clustering.summary().await.leader.as_deref(), Some("n7"));
    fixture.set_states([with_leader(99)]);
    assert_eq!(fixture.clustering.summary().await.leader.as_deref(), Some("node 99"));
}

#[tokio::test]
async fn session_list_names_unreachable_nodes_except_to_host_administrators() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    for name in ["chat1", "chat2", "chat3"] {
        fixture.register(name, name, NodeStatus::Member).await;
    }

    for (actor, node) in [(local(), "chat3"), (permissions::one_example_admin(), "3")] {
        let page = fixture.call(&actor, ListSessions::default()).await.unwrap();
        let note = ListSessions::default().print(&page).note.unwrap();
        assert_eq!(note, format!("results are incomplete; unreachable nodes: {node}"));
    }
}
