//! Cluster state in the database: the lease, the member list and the node registry.

use std::collections::HashSet;
use std::sync::Arc;

use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, PgConnection, SqliteConnection};
use storage::{
    ClusterRow, GroupId, Listed, NewServer, NodeStatus, Scope, Server, ServerState, SlowCause, Slowness, Storage,
    StorageError, Takeover, TakeoverReason,
};
use testkit::databases::Kind;
use tokio::sync::Barrier;

use crate::Fixture;

on_every_database!(
    initially_there_is_no_cluster,
    one_of_many_concurrent_takeovers_succeeds,
    a_valid_lease_cannot_be_taken_over,
    a_lease_can_be_renewed_until_a_takeover,
    a_renewal_invalidates_a_takeover_based_on_older_data,
    a_renewal_can_add_and_remove_members,
    a_listed_survivor_can_take_over_before_the_lease_expires,
    only_the_current_group_can_change_the_members,
    the_last_member_releases_the_lease,
    server_ids_are_unique_and_never_reused,
    a_restarted_server_replaces_its_old_registration,
    an_old_id_still_leads_to_its_server,
    a_server_registers_its_status_and_addresses,
    a_server_is_slow_until_it_recovers_or_restarts,
    the_time_since_a_heartbeat_uses_the_databases_clock,
    a_server_with_a_recent_heartbeat_cannot_be_removed,
    the_registration_data_of_a_server_is_limited,
    the_certificate_authority_is_created_once,
    a_change_on_one_node_is_reported_on_another,
    a_closed_storage_reports_no_more_changes,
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
fn listed(id: u64) -> Listed {
    Listed { id, server: id << 32 }
}

/// Takes over the expired lease, forming a cluster with `me` as its only member.
async fn found_cluster(g: &Fixture, me: u64) -> GroupId {
    let seen = g.storage.cluster().read().await.unwrap();
    let taken = g
        .storage
        .cluster()
        .take_over(&seen, &takeover(me, TakeoverReason::Expired))
        .await;
    taken.unwrap().unwrap()
}

/// Runs a statement directly on the database, bypassing `Storage`.
pub(crate) async fn execute_directly(g: &Fixture, statement: impl Into<String>) {
    let (url, statement) = (g.database.url(), AssertSqlSafe(statement.into()));
    match g.kind {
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

async fn expire_lease(g: &Fixture) {
    execute_directly(g, "UPDATE cluster SET lease_until = 1").await;
}

async fn initially_there_is_no_cluster(g: Fixture) {
    let row = g.storage.cluster().read().await.unwrap();
    assert_eq!(row.group, GroupId { epoch: 0, id: 0 });
    assert_eq!((row.lease_seq, row.is_released), (0, true));
    assert!(row.lease_left_millis < 0 && row.members.is_empty(), "{row:?}");
}

async fn one_of_many_concurrent_takeovers_succeeds(g: Fixture) {
    const NODES: u64 = 4;
    const TAKERS: u64 = 8;
    let mut nodes = Vec::new();
    for _ in 0..NODES {
        nodes.push(g.open_again(|_| {}).await);
    }
    for round in 1..=6 {
        let reason = if round == 1 {
            TakeoverReason::Released
        } else {
            TakeoverReason::Expired
        };
        let seen = Arc::new(g.storage.cluster().read().await.unwrap());
        let start = Arc::new(Barrier::new(usize::try_from(NODES * TAKERS).unwrap()));
        let takers: Vec<_> = (1..=NODES * TAKERS)
            .map(|me| {
                let cluster = nodes[usize::try_from(me % NODES).unwrap()].cluster().clone();
                let (seen, start) = (Arc::clone(&seen), Arc::clone(&start));
                tokio::spawn(async move {
                    start.wait().await;
                    let taken = cluster.take_over(&seen, &takeover(me, reason)).await.unwrap();
                    taken.map(|group| (me, group))
                })
            })
            .collect();
        let mut winners = Vec::new();
        for taker in takers {
            winners.extend(taker.await.unwrap());
        }
        let row = g.storage.cluster().read().await.unwrap();
        let [(me, group)] = winners[..] else {
            panic!("round {round}: {winners:?}")
        };
        assert_eq!((row.group, row.members), (group, vec![listed(me)]), "round {round}");
        assert_eq!(group.epoch, round);
        assert!(row.lease_left_millis > 0 && !row.is_released);
        expire_lease(&g).await;
    }
}

async fn a_valid_lease_cannot_be_taken_over(g: Fixture) {
    let group = found_cluster(&g, 1).await;
    let seen = g.storage.cluster().read().await.unwrap();
    for reason in [TakeoverReason::Expired, TakeoverReason::Released] {
        let taken = g
            .storage
            .cluster()
            .take_over(&seen, &takeover(2, reason))
            .await
            .unwrap();
        assert_eq!(taken, None, "{reason:?}");
    }
    assert!(g.storage.cluster().is_current(group).await.unwrap());
    assert_eq!(g.storage.cluster().read().await.unwrap().members, [listed(1)]);
}

async fn a_lease_can_be_renewed_until_a_takeover(g: Fixture) {
    let cluster = g.storage.cluster();
    let first = found_cluster(&g, 1).await;
    assert!(cluster.renew(first, 5_000).await.unwrap());
    let row = cluster.read().await.unwrap();
    assert!((1..=5_000).contains(&row.lease_left_millis), "{row:?}");
    // The current holder may renew its lease even after expiry.
    expire_lease(&g).await;
    assert!(cluster.read().await.unwrap().lease_left_millis < 0);
    assert!(cluster.renew(first, LEASE_MILLIS).await.unwrap());
    assert!(cluster.read().await.unwrap().lease_left_millis > 0);
    // A matching epoch is not enough: the group ID must match as well.
    let impostor = GroupId {
        id: first.id + 1,
        ..first
    };
    assert!(!cluster.renew(impostor, LEASE_MILLIS).await.unwrap());

    expire_lease(&g).await;
    let second = found_cluster(&g, 2).await;
    assert_eq!(second.epoch, first.epoch + 1);
    let before = cluster.read().await.unwrap();
    assert!(!cluster.renew(first, LEASE_MILLIS).await.unwrap());
    assert_eq!(cluster.read().await.unwrap().lease_seq, before.lease_seq);
    assert!(!cluster.is_current(first).await.unwrap());
    assert!(cluster.is_current(second).await.unwrap());
}

async fn a_renewal_invalidates_a_takeover_based_on_older_data(g: Fixture) {
    let cluster = g.storage.cluster();
    let group = found_cluster(&g, 1).await;
    let seen = cluster.read().await.unwrap();
    cluster.renew(group, LEASE_MILLIS).await.unwrap();
    expire_lease(&g).await;
    let late = cluster
        .take_over(&seen, &takeover(2, TakeoverReason::Expired))
        .await
        .unwrap();
    assert_eq!(late, None);
    let seen = cluster.read().await.unwrap();
    let taken = cluster
        .take_over(&seen, &takeover(2, TakeoverReason::Expired))
        .await
        .unwrap();
    assert!(taken.is_some());
}

async fn a_renewal_can_add_and_remove_members(g: Fixture) {
    let cluster = g.storage.cluster();
    let group = found_cluster(&g, 1).await;
    cluster.list(group, listed(2)).await.unwrap();
    let before = cluster.read().await.unwrap();
    let list = [listed(1), listed(3)];
    assert!(cluster.renew_with(group, 5_000, &list, &[2, 9]).await.unwrap());
    let row = cluster.read().await.unwrap();
    assert_eq!(row.members, [listed(1), listed(3)]);
    assert_eq!(row.lease_seq, before.lease_seq + 1);
    assert!((1..=5_000).contains(&row.lease_left_millis), "{row:?}");
    let other = GroupId { id: 99, ..group };
    assert!(
        !cluster
            .renew_with(other, LEASE_MILLIS, &[listed(4)], &[1])
            .await
            .unwrap()
    );
    let after = cluster.read().await.unwrap();
    assert_eq!((after.members, after.lease_seq), (row.members, row.lease_seq));
}

async fn a_listed_survivor_can_take_over_before_the_lease_expires(g: Fixture) {
    let cluster = g.storage.cluster();
    let group = found_cluster(&g, 1).await;
    assert!(cluster.list(group, listed(2)).await.unwrap());
    let seen = cluster.read().await.unwrap();
    assert!(seen.lease_left_millis > 0);
    let at_once = |me, listed| takeover(me, TakeoverReason::AllDead { listed });
    assert_eq!(cluster.take_over(&seen, &at_once(3, 3)).await.unwrap(), None);
    // The survivor was listed as member 2 and takes over under its new ID, 4.
    let taken = cluster.take_over(&seen, &at_once(4, 2)).await.unwrap().unwrap();
    assert_eq!(taken.epoch, group.epoch + 1);
    assert_eq!(cluster.read().await.unwrap().members, [listed(4)]);
}

async fn only_the_current_group_can_change_the_members(g: Fixture) {
    let cluster = g.storage.cluster();
    let group = found_cluster(&g, 1).await;
    let tasks: Vec<_> = (2..10_u64)
        .map(|id| (id, cluster.clone()))
        .map(|(id, cluster)| tokio::spawn(async move { cluster.list(group, listed(id)).await }))
        .collect();
    for task in tasks {
        assert!(task.await.unwrap().unwrap());
    }
    assert!(cluster.list(group, listed(5)).await.unwrap());
    let members = |row: ClusterRow| row.members.iter().map(|member| member.id).collect::<HashSet<_>>();
    let row = cluster.read().await.unwrap();
    assert_eq!(row.members.len(), 9);
    assert_eq!(members(row), (1..10).collect());
    assert!(cluster.unlist(group, 5).await.unwrap());
    assert!(cluster.unlist(group, 5).await.unwrap());
    assert!(!members(cluster.read().await.unwrap()).contains(&5));

    let other = GroupId { id: 99, ..group };
    assert!(!cluster.list(other, listed(50)).await.unwrap());
    assert!(!cluster.unlist(other, 1).await.unwrap());
    let row = members(cluster.read().await.unwrap());
    assert!(row.contains(&1) && !row.contains(&50));
}

async fn the_last_member_releases_the_lease(g: Fixture) {
    let cluster = g.storage.cluster();
    let group = found_cluster(&g, 1).await;
    cluster.list(group, listed(2)).await.unwrap();
    assert!(!cluster.release(group, 1).await.unwrap(), "member 2 is still active");
    cluster.unlist(group, 2).await.unwrap();
    assert!(!cluster.release(GroupId { id: 99, ..group }, 1).await.unwrap());
    assert!(!cluster.release(group, 3).await.unwrap());
    assert!(cluster.release(group, 1).await.unwrap());
    let row = cluster.read().await.unwrap();
    assert!(
        row.is_released && row.lease_left_millis < 0 && row.members.is_empty(),
        "{row:?}"
    );
    let next = cluster
        .take_over(&row, &takeover(2, TakeoverReason::Released))
        .await
        .unwrap();
    assert_eq!(next.unwrap().epoch, group.epoch + 1);
}

pub(crate) fn server(server_key: &str, addresses: &[&str]) -> NewServer {
    NewServer {
        server_key: server_key.to_owned(),
        name: format!("{server_key} of Verona 🏰"),
        version: "0.2.0".to_owned(),
        protocol_min: 1,
        protocol_max: 2,
        link_key: [7; 32],
        state: state(NodeStatus::Alone, addresses),
    }
}

fn state(node_status: NodeStatus, addresses: &[&str]) -> ServerState {
    ServerState {
        node_status,
        addresses: addresses.iter().map(|address| (*address).to_owned()).collect(),
    }
}

async fn servers(storage: &Storage) -> Vec<Server> {
    storage.cluster().servers().await.unwrap()
}

async fn server_ids_are_unique_and_never_reused(g: Fixture) {
    let nodes = [
        g.open_again(|_| {}).await,
        g.open_again(|_| {}).await,
        g.storage.clone(),
    ];
    let tasks: Vec<_> = (0..12)
        .map(|index| (index, nodes[index % 3].cluster().clone()))
        .map(|(index, cluster)| {
            tokio::spawn(async move { cluster.register(&server(&format!("s{index}"), &[])).await.unwrap() })
        })
        .collect();
    let mut assigned = HashSet::new();
    for task in tasks {
        assert!(assigned.insert(task.await.unwrap()));
    }
    let listed: Vec<u64> = servers(&g.storage).await.iter().map(|server| server.id).collect();
    assert_eq!(listed.iter().copied().collect::<HashSet<_>>(), assigned);
    for id in listed {
        g.storage.cluster().leave(id).await.unwrap();
    }
    assert_eq!(servers(&g.storage).await, []);
    let next = g.storage.cluster().register(&server("s0", &[])).await.unwrap();
    assert!(assigned.iter().all(|id| *id < next), "{next} {assigned:?}");
}

async fn a_restarted_server_replaces_its_old_registration(g: Fixture) {
    let cluster = g.storage.cluster();
    let first = cluster.register(&server("one", &["10.0.0.1:5701"])).await.unwrap();
    let other = cluster.register(&server("two", &[])).await.unwrap();
    let second = cluster.register(&server("one", &["10.0.0.1:5702"])).await.unwrap();
    let there = servers(&g.storage).await;
    let ids: Vec<_> = there.iter().map(|server| server.id).collect();
    assert_eq!(ids, [other, second]);
    assert_eq!(there[1].state.addresses, ["10.0.0.1:5702"]);
    let alone = state(NodeStatus::Alone, &[]);
    assert!(!cluster.heartbeat(first, &alone).await.unwrap());
    assert!(cluster.heartbeat(second, &alone).await.unwrap());
    assert_eq!(servers(&g.storage).await.len(), 2);
}

async fn an_old_id_still_leads_to_its_server(g: Fixture) {
    let cluster = g.storage.cluster();
    let first = cluster.register(&server("one", &[])).await.unwrap();
    let other = cluster.register(&server("two", &[])).await.unwrap();
    let second = cluster.register(&server("one", &[])).await.unwrap();
    // A registration may be retried after a timeout.
    cluster.register_as(second, &server("one", &[])).await.unwrap();
    cluster.leave(second).await.unwrap();
    let key = async |id| cluster.server_key_of(id).await.unwrap();
    for (id, expected) in [(first, "one"), (second, "one"), (other, "two")] {
        assert_eq!(key(id).await.as_deref(), Some(expected), "{id}");
    }
    assert_eq!(key(second + 1).await, None);
    // A gap in the IDs, such as after a failover, does not expire older ones.
    cluster.register_as(50_000, &server("three", &[])).await.unwrap();
    assert_eq!(key(first).await.as_deref(), Some("one"));

    // Only the 10,000 most recent IDs are retained.
    let starts: Vec<_> = (50_001..59_998).map(|id| format!("({id}, 'three')")).collect();
    let add = format!("INSERT INTO server_ids (id, server_key) VALUES {}", starts.join(", "));
    g.database.execute(&add).await.unwrap();
    cluster.register_as(60_000, &server("three", &[])).await.unwrap();
    assert_eq!(key(first).await, None);
    assert_eq!(key(other).await.as_deref(), Some("two"));
}

async fn a_server_registers_its_status_and_addresses(g: Fixture) {
    let cluster = g.storage.cluster();
    let id = cluster.register(&server("one", &[])).await.unwrap();
    for reported in [
        state(NodeStatus::Alone, &[]),
        state(NodeStatus::Joining, &["10.0.0.1:5701", "[fd00::1]:5701"]),
        state(NodeStatus::Member, &["10.0.0.1:5701", "[fd00::1]:5701"]),
        state(NodeStatus::Fenced, &["chat.example:5701"]),
        state(NodeStatus::Draining, &[]),
    ] {
        assert!(cluster.heartbeat(id, &reported).await.unwrap());
        let there = servers(&g.storage).await;
        assert_eq!(there[0].state, reported);
    }
    let there = &servers(&g.storage).await[0];
    assert_eq!(
        (there.server_key.as_str(), there.name.as_str()),
        ("one", "one of Verona 🏰")
    );
    assert_eq!(
        (there.version.as_str(), there.protocol_min, there.protocol_max),
        ("0.2.0", 1, 2)
    );
    assert_eq!(there.link_key, [7; 32]);
    execute_directly(&g, "UPDATE cluster_node SET status = 42").await;
    assert_eq!(servers(&g.storage).await[0].state.node_status, NodeStatus::Unknown);
}

async fn a_server_is_slow_until_it_recovers_or_restarts(g: Fixture) {
    let cluster = g.storage.cluster();
    for key in ["fast", "slow"] {
        cluster.register(&server(key, &[])).await.unwrap();
    }
    let stored = async || Vec::from_iter(servers(&g.storage).await.iter().map(|server| server.slowness));
    let slow = |cause| {
        Some(Slowness {
            cause,
            since: storage::time(1 << 50),
        })
    };
    for slowness in [slow(SlowCause::Processor), None, slow(SlowCause::Database)] {
        cluster.set_slowness("slow", slowness).await.unwrap();
        assert_eq!(stored().await, [None, slowness]);
    }
    cluster.register(&server("slow", &[])).await.unwrap();
    assert_eq!(stored().await, [None, None]);
}

async fn the_time_since_a_heartbeat_uses_the_databases_clock(g: Fixture) {
    let cluster = g.storage.cluster();
    let silent = cluster.register(&server("one", &[])).await.unwrap();
    let loud = cluster.register(&server("two", &[])).await.unwrap();
    // Advancing the node's own clock must have no effect.
    g.time.advance(86_400 * crate::fixture::SECOND);
    execute_directly(
        &g,
        format!("UPDATE cluster_node SET heartbeat_at = heartbeat_at - 600000 WHERE id = {silent}"),
    )
    .await;
    cluster.heartbeat(loud, &state(NodeStatus::Alone, &[])).await.unwrap();
    let there = servers(&g.storage).await;
    assert!(there[0].silent_millis >= 600_000, "{there:?}");
    assert!((0..600_000).contains(&there[1].silent_millis), "{there:?}");
    assert!((0..600_000).contains(&there[0].known_millis), "{there:?}");
}

async fn a_server_with_a_recent_heartbeat_cannot_be_removed(g: Fixture) {
    let cluster = g.storage.cluster();
    let id = cluster.register(&server("one", &[])).await.unwrap();
    assert!(!cluster.remove_server(id, 3_600_000).await.unwrap());
    execute_directly(&g, "UPDATE cluster_node SET heartbeat_at = heartbeat_at - 3600001").await;
    assert!(cluster.remove_server(id, 3_600_000).await.unwrap());
    assert!(!cluster.remove_server(id, 3_600_000).await.unwrap());
    assert!(!cluster.heartbeat(id, &state(NodeStatus::Alone, &[])).await.unwrap());
}

async fn the_registration_data_of_a_server_is_limited(g: Fixture) {
    let cluster = g.storage.cluster();
    let long = "x".repeat(2_000);
    let many = vec!["10.0.0.1:5701"; 17];
    for refused in [server(&long, &[]), server("one", &[&long]), server("one", &many)] {
        let answer = cluster.register(&refused).await;
        assert!(matches!(answer, Err(StorageError::TooLarge { .. })), "{answer:?}");
    }
    assert_eq!(servers(&g.storage).await, []);
}

async fn the_certificate_authority_is_created_once(g: Fixture) {
    let other = g.open_again(|_| {}).await;
    assert_eq!(other.cluster().ca().await.unwrap(), None);
    let attempts: Vec<_> = (0..8_u8)
        .map(|index| {
            (
                index,
                if index % 2 == 0 { &g.storage } else { &other }.cluster().clone(),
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
    let key = g.storage.cluster().announcement_key(b"first").await.unwrap();
    assert_eq!(key, b"first", "announcement key should be stored separately from the CA");
    assert_eq!(other.cluster().announcement_key(b"second").await.unwrap(), b"first");
}

async fn a_change_on_one_node_is_reported_on_another(g: Fixture) {
    let other = g.open_again(|_| {}).await;
    let (mut here, mut there) = (g.storage.cluster().changes(), other.cluster().changes());
    let (mut before, same) = (here.changed().await.unwrap(), there.changed().await.unwrap());
    assert_eq!(before, same);

    let properties = g.storage.properties();
    let set = properties.set(&Scope::Cluster, "a", "1", "x", storage::Audit::Plain);
    set.await.unwrap();
    for changes in [&mut here, &mut there] {
        let after = changes.changed().await.unwrap();
        assert_eq!(
            (after.properties, after.cluster),
            (before.properties + 1, before.cluster)
        );
    }
    before.properties += 1;

    let id = other.cluster().register(&server("one", &[])).await.unwrap();
    // A heartbeat by itself does not count as a change.
    other
        .cluster()
        .heartbeat(id, &state(NodeStatus::Alone, &[]))
        .await
        .unwrap();
    let group = found_cluster(&g, id).await;
    g.storage.cluster().renew(group, LEASE_MILLIS).await.unwrap();
    for changes in [&mut here, &mut there] {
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
    let late = g.storage.cluster().changes().changed().await.unwrap();
    assert_eq!(late.cluster, before.cluster + 2);
}

async fn a_closed_storage_reports_no_more_changes(g: Fixture) {
    let mut changes = g.storage.cluster().changes();
    assert!(changes.changed().await.is_some());
    g.storage.close().await.unwrap();
    assert_eq!(changes.changed().await, None);
    assert_eq!(g.storage.cluster().changes().changed().await, None);
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn listening_on_postgres_resumes_after_a_lost_connection() {
    const LISTENERS: &str = "SELECT pid FROM pg_stat_activity WHERE datname = current_database() \
                             AND query LIKE 'LISTEN %hearth_changes%'";
    let g = Fixture::new(Kind::Postgres).await;
    let mut changes = g.storage.cluster().changes();
    changes.changed().await.unwrap();
    let mut connection = PgConnection::connect(g.database.url()).await.unwrap();
    let mut known: HashSet<i32> = HashSet::new();
    for _ in 0..2 {
        // Wait for a listening connection that has not been killed yet, then kill it.
        let pid = loop {
            let pids: Vec<i32> = sqlx::query_scalar(LISTENERS).fetch_all(&mut connection).await.unwrap();
            if let Some(pid) = pids.into_iter().find(|pid| !known.contains(pid)) {
                break pid;
            }
            tokio::task::yield_now().await;
        };
        known.insert(pid);
        sqlx::query("SELECT pg_terminate_backend($1)")
            .bind(pid)
            .execute(&mut connection)
            .await
            .unwrap();
    }
    // Changes are still reported.
    let id = g.storage.cluster().register(&server("one", &[])).await.unwrap();
    assert!(changes.changed().await.is_some());
    g.storage.cluster().leave(id).await.unwrap();
}

#[tokio::test]
#[ignore = "needs a database server"]
async fn postgres_notifies_other_listeners_of_a_change() {
    let g = Fixture::new(Kind::Postgres).await;
    let mut listener = sqlx::postgres::PgListener::connect(g.database.url()).await.unwrap();
    listener.listen("hearth_changes").await.unwrap();
    g.storage.cluster().register(&server("one", &[])).await.unwrap();
    assert_eq!(listener.recv().await.unwrap().channel(), "hearth_changes");
    let properties = g.storage.properties();
    let set = properties.set(&Scope::Cluster, "a", "1", "x", storage::Audit::Plain);
    set.await.unwrap();
    assert_eq!(listener.recv().await.unwrap().channel(), "hearth_changes");
}
