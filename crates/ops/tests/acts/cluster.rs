mod fake;

pub(crate) use fake::{FakeCluster, local_state};

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;
use ops::{
    AfterDrain, Applies, Audit as AuditLog, CLUSTER_ENABLED, Catalogue, ClusterMember, Clustering, Definition, Kind,
    LocalClusterState, NoCluster, NodeInfo, NodeState, OpsError, Pinned, Pins, Properties, SessionFilter, Sessions,
    Value, ValueScope,
};
use storage::{Audit, NewServer, NodeStatus, Options, Scope, ServerState, Storage};
use testkit::databases::{self, TestDatabase};
use text::{StaticText, Text, text};

use crate::{FakeSessions, local, permissions};

/// Servers that share a database, and the operations of one of them.
pub(crate) struct ClusterFixture {
    pub(crate) storage: Storage,
    pub(crate) properties: Properties,
    pub(crate) clustering: Clustering,
    pub(crate) live: Arc<FakeCluster>,
    _database: TestDatabase,
}

pub(crate) async fn fixture(kind: databases::Kind) -> ClusterFixture {
    fixture_with(kind, Pins::new()).await
}

async fn fixture_with(kind: databases::Kind, pins: Pins) -> ClusterFixture {
    let database = databases::fresh(kind).await.unwrap();
    let storage = Storage::open(&Options::new(database.url())).await.unwrap();
    let switch = Definition {
        name: CLUSTER_ENABLED,
        doc: StaticText("Words."),
        kind: Kind::Bool,
        default: Value::Bool(false),
        applies: Applies::Live,
        is_secret: false,
    };
    let catalogue = Arc::new(Catalogue::new(vec![switch]));
    let pins = Arc::new(ArcSwap::from_pointee(pins));
    let properties = Properties::new(storage.clone(), catalogue, pins, "chat1".into());
    let live = Arc::new(FakeCluster::default());
    let clustering = Clustering::new(storage.clone(), properties.clone(), Arc::clone(&live) as _);
    ClusterFixture {
        storage,
        properties,
        clustering,
        live,
        _database: database,
    }
}

impl ClusterFixture {
    /// Sets the states that the server reports, one for each query; the last one stays.
    pub(crate) fn set_states(&self, states: impl IntoIterator<Item = LocalClusterState>) {
        *self.live.here.lock().unwrap() = states.into_iter().collect();
    }

    /// Clustering without waiting.
    fn without_waiting(&self) -> Clustering {
        self.clustering.clone().with_timeout(Duration::ZERO)
    }

    /// Error from setting the property directly.
    async fn set(&self, place: ValueScope, value: &str) -> String {
        let set = self.properties.set(&local(), place, CLUSTER_ENABLED, value).await;
        set.unwrap_err().to_string()
    }

    async fn is_on(&self) -> bool {
        let held = self.properties.effective_values().await.unwrap();
        held[CLUSTER_ENABLED].value == Value::Bool(true)
    }

    async fn changes(&self) -> usize {
        self.storage.properties().history(None, None, 10).await.unwrap().len()
    }

    pub(crate) async fn register(&self, key: &str, name: &str, node_status: NodeStatus) -> u64 {
        let server = NewServer {
            server_key: key.into(),
            name: name.into(),
            version: "1.2.3".into(),
            protocol_min: 1,
            protocol_max: 1,
            link_key: [0; 32],
            state: ServerState {
                node_status,
                addresses: vec![format!("{key}.example:5701"), "10.0.0.1:5701".into()],
            },
        };
        self.storage.cluster().register(&server).await.unwrap()
    }
}

#[tokio::test]
async fn clustering_on_sqlite_is_refused_with_the_reason() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let refused = fixture.clustering.enable(&local()).await.unwrap_err().to_string();
    assert!(
        refused.contains("SQLite is for one server alone") && refused.contains("set database.url to a PostgreSQL"),
        "{refused}"
    );
    assert_eq!(
        fixture.set(ValueScope::Cluster, "true").await,
        refused,
        "same error for the property itself"
    );
    let status = fixture.clustering.status(&local()).await.unwrap();
    assert_eq!(
        (status.can_enable, status.reason.map(|why| why.to_string())),
        (false, Some(refused))
    );
    assert_eq!((status.enabled, status.database.as_str()), (false, "sqlite"));
    assert_eq!(fixture.changes().await, 0);
    fixture.clustering.disable(&local()).await.unwrap();
}

#[tokio::test]
async fn stored_value_does_not_enable_clustering_on_sqlite() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let properties = fixture.storage.properties();
    let set = properties.set(&Scope::Cluster, CLUSTER_ENABLED, "true", "x", Audit::Plain);
    set.await.unwrap();
    assert!(!fixture.is_on().await);
}

#[tokio::test]
async fn clustering_cannot_be_set_for_a_single_node() {
    let fixture = fixture(databases::Kind::Postgres).await;
    for value in ["true", "false"] {
        assert_eq!(
            fixture.set(ValueScope::Node, value).await,
            "cluster.enabled applies to all servers that share the database: it cannot be set for one of them"
        );
    }
    assert_eq!(fixture.changes().await, 0);
}

#[tokio::test]
async fn enabling_sets_all_servers_and_waits_until_this_one_has_joined() {
    let fixture = fixture(databases::Kind::Postgres).await;
    fixture.set_states([NodeStatus::Alone, NodeStatus::Joining, NodeStatus::Member].map(local_state));
    let status = fixture.clustering.enable(&local()).await.unwrap();
    assert_eq!((status.enabled, status.state), (true, Some(NodeState::Member)));
    assert_eq!((status.can_enable, status.reason), (true, None));
    let changes = fixture.storage.properties().history(None, None, 10).await.unwrap();
    assert_eq!(
        (changes[0].actor.as_str(), &changes[0].scope),
        ("local:root", &Scope::Cluster)
    );

    fixture.set_states([NodeStatus::Member, NodeStatus::Alone].map(local_state));
    let status = fixture.clustering.disable(&local()).await.unwrap();
    assert_eq!((status.enabled, status.state), (false, Some(NodeState::Alone)));
    assert!(!fixture.is_on().await);
}

#[tokio::test]
async fn enabling_fails_with_the_reason_if_the_server_does_not_join() {
    let fixture = fixture(databases::Kind::Postgres).await;
    let stuck = LocalClusterState {
        problem: Some(Text::untranslated("no port is free in 5701-5800")),
        ..local_state(NodeStatus::Joining)
    };
    fixture.set_states([stuck]);
    let failed = fixture
        .without_waiting()
        .enable(&local())
        .await
        .unwrap_err()
        .to_string();
    assert_eq!(
        failed,
        "clustering is on, but this server has not joined the cluster within 0 s: no port is free in 5701-5800"
    );
    assert!(fixture.is_on().await, "the others may have joined");

    for node_status in [NodeStatus::Member, NodeStatus::Fenced, NodeStatus::Draining] {
        fixture.set_states([local_state(node_status)]);
        let failed = fixture
            .without_waiting()
            .disable(&local())
            .await
            .unwrap_err()
            .to_string();
        let word = NodeState::from(node_status);
        assert_eq!(
            failed,
            format!("clustering is off, but this server has not left the cluster within 0 s: it is {word}")
        );
    }
}

#[tokio::test]
async fn pinned_clustering_cannot_be_enabled() {
    let pin = Pinned {
        value: Value::Bool(false),
        by: "hearth.toml:7".into(),
    };
    let fixture = fixture_with(databases::Kind::Postgres, Pins::from([(CLUSTER_ENABLED.into(), pin)])).await;
    let refused = fixture.clustering.enable(&local()).await.unwrap_err().to_string();
    assert_eq!(refused, "cluster.enabled is pinned by hearth.toml:7: change it there");
    let status = fixture.clustering.status(&local()).await.unwrap();
    assert_eq!(
        (status.can_enable, status.reason.map(|why| why.to_string())),
        (false, Some(refused))
    );
    assert_eq!(fixture.changes().await, 0);
}

#[tokio::test]
async fn clustering_can_be_enabled_without_a_running_server() {
    let fixture = fixture(databases::Kind::Postgres).await;
    let storage = fixture.storage.clone();
    let offline = Clustering::new(storage, fixture.properties.clone(), Arc::new(NoCluster));
    let status = offline.enable(&local()).await.unwrap();
    assert_eq!((status.enabled, status.state, status.node), (true, None, None));
    fixture.register("two", "chat2", NodeStatus::Alone).await;
    assert_eq!(offline.nodes(&local()).await.unwrap().len(), 1);
    assert!(!offline.disable(&local()).await.unwrap().enabled);
    for act in [
        offline.caches(&local()).unwrap_err(),
        offline.drain(&local(), "chat2").await.unwrap_err(),
    ] {
        assert_eq!(act.to_string(), "no server runs on this data directory");
    }
}

#[tokio::test]
async fn node_list_combines_database_and_cluster_state() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let one = fixture.register("one", "chat1", NodeStatus::Joining).await;
    let two = fixture.register("two", "chat2", NodeStatus::Member).await;
    let three = fixture.register("three", "chat3", NodeStatus::Alone).await;
    let member = ClusterMember {
        node: two,
        sessions: 9,
        joined_at_micros: Some(7),
        is_voter: true,
    };
    fixture.set_states([LocalClusterState {
        node: Some(one),
        senior: Some(two),
        group: Some("1-abc".into()),
        members: vec![member],
        ..local_state(NodeStatus::Member)
    }]);
    let mut nodes = fixture.clustering.nodes(&local()).await.unwrap();
    assert!(nodes.iter().all(|node| node.silent_secs <= node.up_secs), "{nodes:?}");
    for node in &mut nodes {
        // These depend on the time.
        (node.up_secs, node.silent_secs) = (0, 0);
    }
    let node = |id, key: &str, name: &str, state| NodeInfo {
        id,
        name: name.to_owned(),
        link_name: name.to_owned(),
        addresses: vec![format!("{key}.example:5701"), "10.0.0.1:5701".to_owned()],
        version: "1.2.3".to_owned(),
        state,
        senior: false,
        sessions: None,
        joined_at: None,
        voter: None,
        up_secs: 0,
        silent_secs: 0,
        slowness: None,
    };
    let senior = NodeInfo {
        senior: true,
        sessions: Some(9),
        joined_at: Some(7),
        voter: Some(true),
        ..node(two, "two", "chat2", NodeState::Member)
    };
    assert_eq!(
        nodes,
        [
            node(one, "one", "chat1", NodeState::Member),
            senior,
            node(three, "three", "chat3", NodeState::Alone),
        ]
    );
    let status = fixture.clustering.status(&local()).await.unwrap();
    assert_eq!((status.members, status.servers), (1, Some(3)));
    assert_eq!((status.senior, status.group.as_deref()), (Some(two), Some("1-abc")));
}

#[tokio::test]
async fn caches_are_sorted_by_name() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let caches = fixture.clustering.caches(&local()).unwrap();
    let names: Vec<_> = caches.iter().map(|cache| cache.name.as_str()).collect();
    assert_eq!(names, ["rooms", "sessions"]);
}

#[tokio::test]
async fn cluster_status_works_without_the_database() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    fixture.storage.close().await.unwrap();
    fixture.set_states([local_state(NodeStatus::Member)]);
    let status = fixture.clustering.status(&local()).await.unwrap();
    assert_eq!((status.enabled, status.state), (true, Some(NodeState::Member)));
    assert_eq!(status.servers, None);
    assert!(status.problem.is_some(), "{status:?}");
}

#[tokio::test]
async fn drain_needs_an_unambiguous_server() {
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
            .clustering
            .drain(&local(), node)
            .await
            .map_err(|error| error.to_string())
    };
    for (node, expected) in [
        (
            "chat9",
            "no server that shares this database has the number or name chat9",
        ),
        ("9", "no server that shares this database has the number or name 9"),
        ("", "no server that shares this database has the number or name "),
        (
            "twin",
            "several servers are called twin: use the number instead, one of 3, 4",
        ),
    ] {
        assert_eq!(drain(node).await.unwrap_err(), expected);
    }
    assert!(fixture.live.drained.lock().unwrap().is_empty());

    assert_eq!(drain("chat2").await.unwrap().id, 2);
    assert_eq!(drain("2").await.unwrap().name, "chat2");
    assert_eq!(
        drain("1").await.unwrap_err(),
        "chat1 is not drained: it does not answer"
    );
    assert_eq!(drain("4").await.unwrap_err(), "twin is not drained: it does not answer");
    assert_eq!(fixture.clustering.restart(&local(), "chat2").await.unwrap().id, 2);
    let drained = fixture.live.drained.lock().unwrap().clone();
    let stopped = [2, 2, 1, 4].map(|node| (node, AfterDrain::Stop));
    assert_eq!(drained[..4], stopped, "a number comes before a name");
    assert_eq!(drained[4..], [(2, AfterDrain::Restart)]);
}

#[tokio::test]
async fn host_administrator_has_no_access_to_the_cluster() {
    let fixture = fixture(databases::Kind::Postgres).await;
    fixture.register("two", "chat2", NodeStatus::Member).await;
    let (actor, clustering) = (permissions::of_one(), &fixture.clustering);
    let denied = |error: OpsError| assert!(matches!(error, OpsError::Denied { .. }), "{error}");
    denied(clustering.status(&actor).await.unwrap_err());
    denied(clustering.nodes(&actor).await.unwrap_err());
    denied(clustering.caches(&actor).unwrap_err());
    denied(clustering.enable(&actor).await.unwrap_err());
    denied(clustering.disable(&actor).await.unwrap_err());
    denied(clustering.drain(&actor, "chat2").await.unwrap_err());
    denied(clustering.restart(&actor, "chat2").await.unwrap_err());
    assert_eq!(fixture.changes().await, 0);
    assert!(fixture.live.drained.lock().unwrap().is_empty());
}

#[tokio::test]
async fn session_pages_cover_all_nodes_and_name_those_without_an_answer() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let record = AuditLog::new(fixture.storage.clone(), "n1".into());
    let sessions = Sessions::new(
        fixture.storage.clone(),
        Arc::new(FakeSessions::default()),
        Arc::clone(&fixture.live) as _,
        record,
    );
    let filter = |text: &str, after: &str| SessionFilter {
        host: None,
        text: text.into(),
        after: after.into(),
        limit: 2,
        ..SessionFilter::default()
    };
    let page = sessions.everywhere(&local(), &filter("", "")).await;
    let jids = |page: &ops::ClusterSessions| -> Vec<String> {
        page.sessions.iter().map(|on| on.session.jid.clone()).collect()
    };
    assert_eq!(jids(&page), ["a@one.example/x", "b@one.example/x"]);
    assert_eq!((page.total, page.has_more, page.sessions[0].node), (3, true, 1));
    assert_eq!(page.silent, [(3, text!("it did not answer in time"))]);
    let rest = sessions.everywhere(&local(), &filter("", "b@one.example/x")).await;
    assert_eq!(
        (jids(&rest), rest.has_more),
        (vec!["c@two.example/x".to_owned()], false)
    );
    let found = sessions.everywhere(&local(), &filter(" TWO.ex", "")).await;
    assert_eq!((jids(&found), found.total), (vec!["c@two.example/x".to_owned()], 1));

    // An administrator of one host sees only that host, whatever the filter is.
    let asked = SessionFilter {
        host: Some("two.example".into()),
        ..filter("", "")
    };
    let own = sessions.everywhere(&permissions::of_one(), &asked).await;
    assert_eq!((jids(&own).len(), own.total), (2, 2));
}

#[tokio::test]
async fn error_for_caches_names_the_node_that_does_not_answer() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let caches = fixture.clustering.caches_of(&local(), 2).await.unwrap();
    assert_eq!(
        caches.iter().map(|cache| cache.name.as_str()).collect::<Vec<_>>(),
        ["rooms", "sessions"]
    );
    let silent = fixture.clustering.caches_of(&local(), 3).await.unwrap_err();
    assert_eq!(
        silent.to_string(),
        "server 3 does not answer: it did not answer in time"
    );
}

#[tokio::test]
async fn a_server_is_found_by_its_name_and_by_the_numbers_that_it_had() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let first = fixture.register("one", "chat1", NodeStatus::Member).await;
    let stopped = fixture.register("two", "chat2", NodeStatus::Member).await;
    let second = fixture.register("one", "chat1", NodeStatus::Member).await;
    fixture.storage.cluster().leave(stopped).await.unwrap();
    let find = async |node: &str| {
        let found = fixture.clustering.find(&local(), node).await;
        found
            .map(|found| (found.id, found.link_name))
            .map_err(|error| error.to_string())
    };
    for node in ["chat1", &first.to_string(), &second.to_string()] {
        assert_eq!(find(node).await, Ok((second, "chat1".to_owned())), "{node}");
    }
    for node in ["chat2", &stopped.to_string(), "4711", "", "-1"] {
        let expected = format!("no server that shares this database has the number or name {node}");
        assert_eq!(find(node).await, Err(expected));
    }
    let denied = fixture.clustering.find(&permissions::of_one(), "chat1").await;
    assert!(matches!(denied, Err(OpsError::Denied { .. })), "{denied:?}");
}

#[tokio::test]
async fn cluster_summary_names_the_failed_servers() {
    let fixture = fixture(databases::Kind::Postgres).await;
    let here = fixture.register("one", "chat1", NodeStatus::Member).await;
    let other = fixture.register("two", "chat2", NodeStatus::Member).await;
    let member = |node| ClusterMember {
        node,
        sessions: 0,
        joined_at_micros: None,
        is_voter: true,
    };
    fixture.set_states([LocalClusterState {
        node: Some(here),
        members: vec![member(here), member(other)],
        ..local_state(NodeStatus::Member)
    }]);
    let summary = fixture.clustering.summary().await;
    assert_eq!((summary.members, summary.failed), (2, Vec::new()));
    let cut_off = ServerState {
        node_status: NodeStatus::Fenced,
        addresses: Vec::new(),
    };
    assert!(fixture.storage.cluster().heartbeat(other, &cut_off).await.unwrap());
    let summary = fixture.clustering.summary().await;
    let names: Vec<_> = summary.failed.iter().map(|server| server.name.as_str()).collect();
    assert_eq!((summary.members, names), (1, vec!["chat2"]));
    // Without the database, a failed server is not forgotten.
    fixture.storage.close().await.unwrap();
    assert_eq!(fixture.clustering.summary().await.failed, summary.failed);
    // This server still knows its own name after it has rejoined with a new ID.
    fixture.set_states([LocalClusterState {
        node: Some(other + 1),
        slowness: Some(ops::Slowness {
            cause: ops::SlowCause::Database,
            since: 0,
        }),
        ..local_state(NodeStatus::Member)
    }]);
    let slow = fixture.clustering.summary().await.slow;
    assert_eq!(Vec::from_iter(slow.iter().map(|server| &server.name)), ["chat1"]);
}

#[tokio::test]
async fn cluster_summary_names_the_senior_node() {
    let fixture = fixture(databases::Kind::Sqlite).await;
    let id = fixture.register("k", "n7", NodeStatus::Member).await;
    let here = |senior| LocalClusterState {
        senior: Some(senior),
        ..local_state(NodeStatus::Member)
    };
    fixture.set_states([here(id)]);
    assert_eq!(fixture.clustering.summary().await.senior.as_deref(), Some("n7"));
    fixture.set_states([here(99)]);
    assert_eq!(fixture.clustering.summary().await.senior.as_deref(), Some("number 99"));
}
