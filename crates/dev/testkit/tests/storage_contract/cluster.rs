//! Cluster state in the database: the lease, the member list and the node registry.

use std::collections::HashSet;
use std::sync::Arc;

use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, PgConnection, SqliteConnection};
use storage::{
    ClusterRow, GroupId, HeartbeatState, ListedMember, NodeRegistration, NodeStatus, RegisteredNode, Scope, Slowdown,
    SlowdownCause, Storage, StorageError, Takeover, TakeoverReason,
};
use testkit::databases::Kind;
use tokio::sync::Barrier;

use crate::Fixture;

on_every_database!(
    new_database_has_no_cluster,
    only_one_concurrent_takeover_succeeds,
    valid_lease_cannot_be_taken_over,
    lease_can_be_renewed_until_takeover,
    renewal_invalidates_takeover_based_on_stale_read,
    renewal_can_add_and_remove_members,
    listed_survivor_can_take_over_before_lease_expires,
    only_current_group_can_change_members,
    last_member_releases_lease,
    node_ids_are_unique_and_never_reused,
    restarted_node_replaces_old_registration,
    old_id_still_resolves_to_node,
    node_status_and_addresses_round_trip,
    node_stays_marked_slow_until_recovery_or_restart,
    heartbeat_age_uses_database_clock,
    node_with_recent_heartbeat_cannot_be_removed,
    oversized_registration_is_rejected,
    cluster_ca_is_created_once,
    changes_are_reported_to_other_nodes,
    closed_storage_stops_reporting_changes,
);

const LEASE_MILLIS: u32 = 3_600_000;

fn takeover(me: u64, reason: TakeoverReason) -> Takeover {
    Takeover {
        me: listed(me),
        new_group: u128::from(me) << 64 | 7,
        lease_millis: LEASE_MILLIS,
        reason,
    }
}

/// Builds a member entry for process `id`, with a distinct `server` value derived from it.
fn listed(id: u64) -> ListedMember {
    ListedMember { id, server: id << 32 }
}

/// Takes over the expired lease, forming a cluster with `me` as its only member.
async fn form_cluster(fx: &Fixture, me: u64) -> GroupId {
    let seen = fx.storage.cluster().read().await.unwrap();
    let taken = fx
        .storage
        .cluster()
        .take_over(&seen, &takeover(me, TakeoverReason::Expired))
        .await;
    taken.unwrap().unwrap()
}

/// Runs a statement directly on the database, bypassing `Storage`.
pub(crate) async fn execute_directly(fx: &Fixture, statement: impl Into<String>) {
    let url = fx.database.url();
    let statement = AssertSqlSafe(statement.into());
    match fx.kind {
        Kind::Sqlite => {
            let mut connection = SqliteConnection::connect(url).await.unwrap();
            connection.execute(statement).await.map(|_| ())
        }
        Kind::Postgres => {
            let mut connection = PgConnection::connect(url).await.unwrap();
            connection.execute(statement).await.map(|_| ())
        }
        Kind::Mysql => {
            let mut connection = MySqlConnection::connect(url).await.unwrap();
            connection.execute(statement).await.map(|_| ())
        }
    }
    .unwrap();
}

async fn expire_lease(fx: &Fixture) {
    execute_directly(fx, "UPDATE cluster SET lease_until = 1").await;
}

async fn new_database_has_no_cluster(fx: Fixture) {
    let row = fx.storage.cluster().read().await.unwrap();
    assert_eq!(row.group, GroupId { epoch: 0, id: 0 });
    assert_eq!((row.lease_seq, row.is_released), (0, true));
    assert!(row.lease_remaining_millis < 0 && row.members.is_empty(), "{row:?}");
}

async fn only_one_concurrent_takeover_succeeds(fx: Fixture) {
    const NODES: u64 = 4;
    const CONTENDERS_PER_NODE: u64 = 8;
    let mut nodes = Vec::new();
    for _ in 0..NODES {
        nodes.push(fx.open_again(|_| {}).await);
    }
    for round in 1..=6 {
        let reason = if round == 1 {
            TakeoverReason::Released
        } else {
            TakeoverReason::Expired
        };
        let seen = Arc::new(fx.storage.cluster().read().await.unwrap());
        let start = Arc::new(Barrier::new(usize::try_from(NODES * CONTENDERS_PER_NODE).unwrap()));
        let contenders: Vec<_> = (1..=NODES * CONTENDERS_PER_NODE)
            .map(|me| {
                let cluster = nodes[usize::try_from(me % NODES).unwrap()].cluster().clone();
                let seen = Arc::clone(&seen);
                let start = Arc::clone(&start);
                tokio::spawn(async move {
                    start.wait().await;
                    let taken = cluster.take_over(&seen, &takeover(me, reason)).await.unwrap();
                    taken.map(|group| (me, group))
                })
            })
            .collect();
        let mut winners = Vec::new();
        for contender in contenders {
            winners.extend(contender.await.unwrap());
        }
        let row = fx.storage.cluster().read().await.unwrap();
        let [(me, group)] = winners[..] else {
            panic!("round {round}: {winners:?}")
        };
        assert_eq!((row.group, row.members), (group, vec![listed(me)]), "round {round}");
        assert_eq!(group.epoch, round);
        assert!(row.lease_remaining_millis > 0 && !row.is_released);
        expire_lease(&fx).await;
    }
}

async fn valid_lease_cannot_be_taken_over(fx: Fixture) {
    let group = form_cluster(&fx, 1).await;
    let seen = fx.storage.cluster().read().await.unwrap();
    for reason in [TakeoverReason::Expired, TakeoverReason::Released] {
        let taken = fx
            .storage
            .cluster()
            .take_over(&seen, &takeover(2, reason))
            .await
            .unwrap();
        assert_eq!(taken, None, "{reason:?}");
    }
    assert!(fx.storage.cluster().is_current(group).await.unwrap());
    assert_eq!(fx.storage.cluster().read().await.unwrap().members, [listed(1)]);
}

async fn lease_can_be_renewed_until_takeover(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let first = form_cluster(&fx, 1).await;
    assert!(cluster.renew(first, 5_000).await.unwrap());
    let row = cluster.read().await.unwrap();
    assert!((1..=5_000).contains(&row.lease_remaining_millis), "{row:?}");
    // The current holder may renew its lease even after expiry.
    expire_lease(&fx).await;
    assert!(cluster.read().await.unwrap().lease_remaining_millis < 0);
    assert!(cluster.renew(first, LEASE_MILLIS).await.unwrap());
    assert!(cluster.read().await.unwrap().lease_remaining_millis > 0);
    // A matching epoch is not enough: the group ID must match as well.
    let impostor = GroupId {
        id: first.id + 1,
        ..first
    };
    assert!(!cluster.renew(impostor, LEASE_MILLIS).await.unwrap());

    expire_lease(&fx).await;
    let second = form_cluster(&fx, 2).await;
    assert_eq!(second.epoch, first.epoch + 1);
    let before = cluster.read().await.unwrap();
    assert!(!cluster.renew(first, LEASE_MILLIS).await.unwrap());
    assert_eq!(cluster.read().await.unwrap().lease_seq, before.lease_seq);
    assert!(!cluster.is_current(first).await.unwrap());
    assert!(cluster.is_current(second).await.unwrap());
}

async fn renewal_invalidates_takeover_based_on_stale_read(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let group = form_cluster(&fx, 1).await;
    let seen = cluster.read().await.unwrap();
    cluster.renew(group, LEASE_MILLIS).await.unwrap();
    expire_lease(&fx).await;
    let stale = cluster
        .take_over(&seen, &takeover(2, TakeoverReason::Expired))
        .await
        .unwrap();
    assert_eq!(stale, None);
    let seen = cluster.read().await.unwrap();
    let taken = cluster
        .take_over(&seen, &takeover(2, TakeoverReason::Expired))
        .await
        .unwrap();
    assert!(taken.is_some());
}

async fn renewal_can_add_and_remove_members(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let group = form_cluster(&fx, 1).await;
    cluster.add_member(group, listed(2)).await.unwrap();
    let before = cluster.read().await.unwrap();
    let list = [listed(1), listed(3)];
    assert!(
        cluster
            .renew_and_update_members(group, 5_000, &list, &[2, 9])
            .await
            .unwrap()
    );
    let row = cluster.read().await.unwrap();
    assert_eq!(row.members, [listed(1), listed(3)]);
    assert_eq!(row.lease_seq, before.lease_seq + 1);
    assert!((1..=5_000).contains(&row.lease_remaining_millis), "{row:?}");
    let other = GroupId { id: 99, ..group };
    assert!(
        !cluster
            .renew_and_update_members(other, LEASE_MILLIS, &[listed(4)], &[1])
            .await
            .unwrap()
    );
    let after = cluster.read().await.unwrap();
    assert_eq!((after.members, after.lease_seq), (row.members, row.lease_seq));
}

async fn listed_survivor_can_take_over_before_lease_expires(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let group = form_cluster(&fx, 1).await;
    assert!(cluster.add_member(group, listed(2)).await.unwrap());
    let seen = cluster.read().await.unwrap();
    assert!(seen.lease_remaining_millis > 0);
    let early_takeover = |me, member_id| takeover(me, TakeoverReason::AllDead { member_id });
    assert_eq!(cluster.take_over(&seen, &early_takeover(3, 3)).await.unwrap(), None);
    // The survivor was listed as member 2 and takes over under its new ID, 4.
    let taken = cluster.take_over(&seen, &early_takeover(4, 2)).await.unwrap().unwrap();
    assert_eq!(taken.epoch, group.epoch + 1);
    assert_eq!(cluster.read().await.unwrap().members, [listed(4)]);
}

async fn only_current_group_can_change_members(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let group = form_cluster(&fx, 1).await;
    let tasks: Vec<_> = (2..10_u64)
        .map(|id| (id, cluster.clone()))
        .map(|(id, cluster)| tokio::spawn(async move { cluster.add_member(group, listed(id)).await }))
        .collect();
    for task in tasks {
        assert!(task.await.unwrap().unwrap());
    }
    assert!(cluster.add_member(group, listed(5)).await.unwrap());
    let members = |row: ClusterRow| row.members.iter().map(|member| member.id).collect::<HashSet<_>>();
    let row = cluster.read().await.unwrap();
    assert_eq!(row.members.len(), 9);
    assert_eq!(members(row), (1..10).collect());
    assert!(cluster.remove_member(group, 5).await.unwrap());
    assert!(cluster.remove_member(group, 5).await.unwrap());
    assert!(!members(cluster.read().await.unwrap()).contains(&5));

    let other = GroupId { id: 99, ..group };
    assert!(!cluster.add_member(other, listed(50)).await.unwrap());
    assert!(!cluster.remove_member(other, 1).await.unwrap());
    let row = members(cluster.read().await.unwrap());
    assert!(row.contains(&1) && !row.contains(&50));
}

async fn last_member_releases_lease(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let group = form_cluster(&fx, 1).await;
    cluster.add_member(group, listed(2)).await.unwrap();
    assert!(!cluster.release(group, 1).await.unwrap(), "member 2 is still active");
    cluster.remove_member(group, 2).await.unwrap();
    assert!(!cluster.release(GroupId { id: 99, ..group }, 1).await.unwrap());
    assert!(!cluster.release(group, 3).await.unwrap());
    assert!(cluster.release(group, 1).await.unwrap());
    let row = cluster.read().await.unwrap();
    assert!(
        row.is_released && row.lease_remaining_millis < 0 && row.members.is_empty(),
        "{row:?}"
    );
    let next = cluster
        .take_over(&row, &takeover(2, TakeoverReason::Released))
        .await
        .unwrap();
    assert_eq!(next.unwrap().epoch, group.epoch + 1);
}

pub(crate) fn node_registration(node_key: &str, addresses: &[&str]) -> NodeRegistration {
    NodeRegistration {
        node_key: node_key.to_owned(),
        name: format!("{node_key} of Verona 🏰"),
        version: "0.2.0".to_owned(),
        protocol_min: 1,
        protocol_max: 2,
        link_key: [7; 32],
        state: state(NodeStatus::Standalone, addresses),
    }
}

fn state(node_status: NodeStatus, addresses: &[&str]) -> HeartbeatState {
    HeartbeatState {
        node_status,
        addresses: addresses.iter().map(|address| (*address).to_owned()).collect(),
    }
}

async fn registered_nodes(storage: &Storage) -> Vec<RegisteredNode> {
    storage.cluster().nodes().await.unwrap()
}

async fn node_ids_are_unique_and_never_reused(fx: Fixture) {
    let nodes = [
        fx.open_again(|_| {}).await,
        fx.open_again(|_| {}).await,
        fx.storage.clone(),
    ];
    let tasks: Vec<_> = (0..12)
        .map(|index| (index, nodes[index % 3].cluster().clone()))
        .map(|(index, cluster)| {
            tokio::spawn(async move {
                cluster
                    .register(&node_registration(&format!("s{index}"), &[]))
                    .await
                    .unwrap()
            })
        })
        .collect();
    let mut assigned = HashSet::new();
    for task in tasks {
        assert!(assigned.insert(task.await.unwrap()));
    }
    let listed: Vec<u64> = registered_nodes(&fx.storage)
        .await
        .iter()
        .map(|server| server.id)
        .collect();
    assert_eq!(listed.iter().copied().collect::<HashSet<_>>(), assigned);
    for id in listed {
        fx.storage.cluster().leave(id).await.unwrap();
    }
    assert_eq!(registered_nodes(&fx.storage).await, []);
    let next = fx
        .storage
        .cluster()
        .register(&node_registration("s0", &[]))
        .await
        .unwrap();
    assert!(assigned.iter().all(|id| *id < next), "{next} {assigned:?}");
}

async fn restarted_node_replaces_old_registration(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let first = cluster
        .register(&node_registration("one", &["10.0.0.1:5701"]))
        .await
        .unwrap();
    let other = cluster.register(&node_registration("two", &[])).await.unwrap();
    let second = cluster
        .register(&node_registration("one", &["10.0.0.1:5702"]))
        .await
        .unwrap();
    let nodes = registered_nodes(&fx.storage).await;
    let ids: Vec<_> = nodes.iter().map(|server| server.id).collect();
    assert_eq!(ids, [other, second]);
    assert_eq!(nodes[1].state.addresses, ["10.0.0.1:5702"]);
    let standalone = state(NodeStatus::Standalone, &[]);
    assert!(!cluster.heartbeat(first, &standalone).await.unwrap());
    assert!(cluster.heartbeat(second, &standalone).await.unwrap());
    assert_eq!(registered_nodes(&fx.storage).await.len(), 2);
}

async fn old_id_still_resolves_to_node(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let first = cluster.register(&node_registration("one", &[])).await.unwrap();
    let other = cluster.register(&node_registration("two", &[])).await.unwrap();
    let second = cluster.register(&node_registration("one", &[])).await.unwrap();
    // A registration may be retried after a timeout.
    cluster
        .register_as(second, &node_registration("one", &[]))
        .await
        .unwrap();
    cluster.leave(second).await.unwrap();
    let key = async |id| cluster.find_node_key(id).await.unwrap();
    for (id, expected) in [(first, "one"), (second, "one"), (other, "two")] {
        assert_eq!(key(id).await.as_deref(), Some(expected), "{id}");
    }
    assert_eq!(key(second + 1).await, None);
    // A gap in the IDs, such as after a failover, does not expire older ones.
    cluster
        .register_as(50_000, &node_registration("three", &[]))
        .await
        .unwrap();
    assert_eq!(key(first).await.as_deref(), Some("one"));

    // Only the 10,000 most recent IDs are retained.
    let starts: Vec<_> = (50_001..59_998).map(|id| format!("({id}, 'three')")).collect();
    let add = format!("INSERT INTO server_ids (id, server_key) VALUES {}", starts.join(", "));
    fx.database.execute(&add).await.unwrap();
    cluster
        .register_as(60_000, &node_registration("three", &[]))
        .await
        .unwrap();
    assert_eq!(key(first).await, None);
    assert_eq!(key(other).await.as_deref(), Some("two"));
}

async fn node_status_and_addresses_round_trip(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let id = cluster.register(&node_registration("one", &[])).await.unwrap();
    for reported in [
        state(NodeStatus::Standalone, &[]),
        state(NodeStatus::Joining, &["10.0.0.1:5701", "[fd00::1]:5701"]),
        state(NodeStatus::Member, &["10.0.0.1:5701", "[fd00::1]:5701"]),
        state(NodeStatus::Fenced, &["chat.example:5701"]),
        state(NodeStatus::Draining, &[]),
    ] {
        assert!(cluster.heartbeat(id, &reported).await.unwrap());
        let registered = registered_nodes(&fx.storage).await;
        assert_eq!(registered[0].state, reported);
    }
    let registered = &registered_nodes(&fx.storage).await[0];
    assert_eq!(
        (registered.node_key.as_str(), registered.name.as_str()),
        ("one", "one of Verona 🏰")
    );
    assert_eq!(
        (
            registered.version.as_str(),
            registered.protocol_min,
            registered.protocol_max
        ),
        ("0.2.0", 1, 2)
    );
    assert_eq!(registered.link_key, [7; 32]);
    execute_directly(&fx, "UPDATE cluster_node SET status = 42").await;
    assert_eq!(
        registered_nodes(&fx.storage).await[0].state.node_status,
        NodeStatus::Unknown
    );
}

async fn node_stays_marked_slow_until_recovery_or_restart(fx: Fixture) {
    let cluster = fx.storage.cluster();
    for key in ["fast", "slow"] {
        cluster.register(&node_registration(key, &[])).await.unwrap();
    }
    let stored = async || Vec::from_iter(registered_nodes(&fx.storage).await.iter().map(|server| server.slowdown));
    let slow = |cause| {
        Some(Slowdown {
            cause,
            since: storage::time(1 << 50),
        })
    };
    for slowness in [slow(SlowdownCause::Cpu), None, slow(SlowdownCause::Database)] {
        cluster.set_slowdown("slow", slowness).await.unwrap();
        assert_eq!(stored().await, [None, slowness]);
    }
    cluster.register(&node_registration("slow", &[])).await.unwrap();
    assert_eq!(stored().await, [None, None]);
}

async fn heartbeat_age_uses_database_clock(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let silent = cluster.register(&node_registration("one", &[])).await.unwrap();
    let alive = cluster.register(&node_registration("two", &[])).await.unwrap();
    // Advancing the node's own clock must have no effect.
    fx.time.advance(86_400 * crate::fixture::SECOND);
    execute_directly(
        &fx,
        format!("UPDATE cluster_node SET heartbeat_at = heartbeat_at - 600000 WHERE id = {silent}"),
    )
    .await;
    cluster
        .heartbeat(alive, &state(NodeStatus::Standalone, &[]))
        .await
        .unwrap();
    let nodes = registered_nodes(&fx.storage).await;
    assert!(nodes[0].heartbeat_age_millis >= 600_000, "{nodes:?}");
    assert!((0..600_000).contains(&nodes[1].heartbeat_age_millis), "{nodes:?}");
    assert!((0..600_000).contains(&nodes[0].age_millis), "{nodes:?}");
}

async fn node_with_recent_heartbeat_cannot_be_removed(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let id = cluster.register(&node_registration("one", &[])).await.unwrap();
    assert!(!cluster.remove_node(id, 3_600_000).await.unwrap());
    execute_directly(&fx, "UPDATE cluster_node SET heartbeat_at = heartbeat_at - 3600001").await;
    assert!(cluster.remove_node(id, 3_600_000).await.unwrap());
    assert!(!cluster.remove_node(id, 3_600_000).await.unwrap());
    assert!(
        !cluster
            .heartbeat(id, &state(NodeStatus::Standalone, &[]))
            .await
            .unwrap()
    );
}

async fn oversized_registration_is_rejected(fx: Fixture) {
    let cluster = fx.storage.cluster();
    let long = "x".repeat(2_000);
    let many = vec!["10.0.0.1:5701"; 17];
    for oversized in [
        node_registration(&long, &[]),
        node_registration("one", &[&long]),
        node_registration("one", &many),
    ] {
        let result = cluster.register(&oversized).await;
        assert!(matches!(result, Err(StorageError::TooLarge { .. })), "{result:?}");
    }
    assert_eq!(registered_nodes(&fx.storage).await, []);
}

async fn cluster_ca_is_created_once(fx: Fixture) {
    let other = fx.open_again(|_| {}).await;
    assert_eq!(other.cluster().ca().await.unwrap(), None);
    let attempts: Vec<_> = (0..8_u8)
        .map(|index| {
            (
                index,
                if index % 2 == 0 { &fx.storage } else { &other }.cluster().clone(),
            )
        })
        .map(|(index, cluster)| {
            let candidate = vec![index; 600];
            tokio::spawn(async move { cluster.ca_or_insert(&candidate).await.unwrap() })
        })
        .collect();
    let mut stored = Vec::new();
    for attempt in attempts {
        stored.push(attempt.await.unwrap());
    }
    stored.dedup();
    assert_eq!(stored.len(), 1);
    assert_eq!(stored[0].len(), 600);
    assert_eq!(other.cluster().ca().await.unwrap(), Some(stored.remove(0)));
    let key = fx.storage.cluster().announcement_key(b"first").await.unwrap();
    assert_eq!(
        key, b"first",
        "announcement key should be stored separately from the CA"
    );
    assert_eq!(other.cluster().announcement_key(b"second").await.unwrap(), b"first");
}

async fn changes_are_reported_to_other_nodes(fx: Fixture) {
    let other = fx.open_again(|_| {}).await;
    let mut local = fx.storage.cluster().changes();
    let mut remote = other.cluster().changes();
    let mut before = local.changed().await.unwrap();
    let same = remote.changed().await.unwrap();
    assert_eq!(before, same);

    let properties = fx.storage.properties();
    let set = properties.set(&Scope::Cluster, "a", "1", "x", storage::Redaction::Verbatim);
    set.await.unwrap();
    for changes in [&mut local, &mut remote] {
        let after = changes.changed().await.unwrap();
        assert_eq!(
            (after.properties, after.cluster),
            (before.properties + 1, before.cluster)
        );
    }
    before.properties += 1;

    let id = other.cluster().register(&node_registration("one", &[])).await.unwrap();
    // A heartbeat by itself does not count as a change.
    other
        .cluster()
        .heartbeat(id, &state(NodeStatus::Standalone, &[]))
        .await
        .unwrap();
    let group = form_cluster(&fx, id).await;
    fx.storage.cluster().renew(group, LEASE_MILLIS).await.unwrap();
    for changes in [&mut local, &mut remote] {
        let mut after = changes.changed().await.unwrap();
        while after.cluster < before.cluster + 2 {
            after = changes.changed().await.unwrap();
        }
        assert_eq!(
            (after.properties, after.cluster),
            (before.properties, before.cluster + 2)
        );
    }
    // A late subscriber gets the current state first.
    let late = fx.storage.cluster().changes().changed().await.unwrap();
    assert_eq!(late.cluster, before.cluster + 2);
}

async fn closed_storage_stops_reporting_changes(fx: Fixture) {
    let mut changes = fx.storage.cluster().changes();
    assert!(changes.changed().await.is_some());
    fx.storage.close().await.unwrap();
    assert_eq!(changes.changed().await, None);
    assert_eq!(fx.storage.cluster().changes().changed().await, None);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_listener_resumes_after_connection_loss() {
    const LISTENERS: &str = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() \
                             AND query LIKE 'LISTEN %hearth_changes%'";
    let fx = Fixture::new(Kind::Postgres).await;
    let mut changes = fx.storage.cluster().changes();
    changes.changed().await.unwrap();
    let mut connection = PgConnection::connect(fx.database.url()).await.unwrap();
    let mut killed: HashSet<i32> = HashSet::new();
    for _ in 0..2 {
        // Wait for a listening connection that has not been killed yet, then kill it.
        let pid = loop {
            let pids: Vec<i32> = sqlx::query_scalar(LISTENERS).fetch_all(&mut connection).await.unwrap();
            if let Some(pid) = pids.into_iter().find(|pid| !killed.contains(pid)) {
                break pid;
            }
            tokio::task::yield_now().await;
        };
        killed.insert(pid);
        sqlx::query("SELECT pg_terminate_backend($1)")
            .bind(pid)
            .execute(&mut connection)
            .await
            .unwrap();
    }
    // Changes are still reported.
    let id = fx
        .storage
        .cluster()
        .register(&node_registration("one", &[]))
        .await
        .unwrap();
    assert!(changes.changed().await.is_some());
    fx.storage.cluster().leave(id).await.unwrap();
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_notifies_other_listeners_of_changes() {
    let fx = Fixture::new(Kind::Postgres).await;
    let mut listener = sqlx::postgres::PgListener::connect(fx.database.url()).await.unwrap();
    listener.listen("hearth_changes").await.unwrap();
    fx.storage
        .cluster()
        .register(&node_registration("one", &[]))
        .await
        .unwrap();
    assert_eq!(listener.recv().await.unwrap().channel(), "hearth_changes");
    let properties = fx.storage.properties();
    let set = properties.set(&Scope::Cluster, "a", "1", "x", storage::Redaction::Verbatim);
    set.await.unwrap();
    assert_eq!(listener.recv().await.unwrap().channel(), "hearth_changes");
}
