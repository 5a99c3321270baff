//! Tests for enabling and disabling clustering while caches are in use.

use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::discovery::Method;
use cluster::{MemberStatus, Ttl};

use crate::engine::nodes::{World, pairs, until, until_eq};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_keep_own_entries_when_clustering_is_toggled() {
    let world = World::standalone(3).await;
    for (number, node) in world.nodes.iter().enumerate() {
        node.put_own(&format!("own {number}"), 1).await;
        node.put_own("same", u32::try_from(number).unwrap()).await;
    }
    world.nodes[0].put_shared("of one", 1).await;
    for (number, node) in world.nodes.iter().enumerate() {
        node.put_shared("of all", u32::try_from(number).unwrap()).await;
    }

    world.set_clustering(true).await;
    // If several nodes had the same key, the first one to publish keeps it.
    let same = world.nodes[0].own.get(&"same".to_owned()).unwrap();
    let of_all = world.nodes[0].shared.get(&"of all".to_owned()).unwrap();
    let all = [
        ("of all", of_all),
        ("of one", 1),
        ("own 0", 1),
        ("own 1", 1),
        ("own 2", 1),
        ("same", same),
    ];
    for node in &world.nodes {
        until_eq(|| node.entries(), pairs(&all)).await;
    }
    world.nodes[2].put_shared("later", 5).await;
    world.nodes[1].own.remove(&"own 1".to_owned()).await.unwrap();
    until_eq(|| world.nodes[0].shared.get(&"later".to_owned()), Some(5)).await;

    world.set_clustering(false).await;
    for (number, node) in world.nodes.iter().enumerate() {
        let mut expected = vec![
            ("of all".to_owned(), of_all),
            ("later".to_owned(), 5),
            ("of one".to_owned(), 1),
        ];
        if number != 1 {
            expected.push((format!("own {number}"), 1));
        }
        if u32::try_from(number).unwrap() == same {
            expected.push(("same".to_owned(), same));
        }
        expected.sort();
        assert_eq!(node.entries(), expected, "node {number}");
        // The entries belong to the node again, so it can change them.
        node.put_own(&format!("own {number}"), 2).await;
        assert_eq!(node.own.get(&format!("own {number}")), Some(2));
    }

    world.set_clustering(true).await;
    for node in &world.nodes {
        until_eq(|| node.own.get(&"own 1".to_owned()), Some(2)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_stay_readable_while_clustering_is_toggled() {
    let world = World::standalone(2).await;
    for number in 0..200 {
        world.nodes[0].put_own(&format!("own {number}"), number).await;
    }
    let cache = world.nodes[0].own.clone();
    let (stop, is_stopped) = tokio::sync::watch::channel(false);
    let watcher = tokio::task::spawn_blocking(move || {
        let mut reads = 0_u64;
        while !*is_stopped.borrow() {
            let number = u32::try_from(reads % 200).unwrap();
            assert_eq!(cache.get(&format!("own {number}")), Some(number), "after {reads} reads");
            reads += 1;
        }
        reads
    });
    for is_on in [true, false, true, false] {
        world.set_clustering(is_on).await;
    }
    stop.send_replace(true);
    println!("{} reads", watcher.await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn completed_writes_survive_toggling_clustering() {
    let world = World::standalone(2).await;
    let own = world.nodes[0].own.clone();
    let (stop, is_stopped) = tokio::sync::watch::channel(false);
    let writer = tokio::spawn(async move {
        let mut done = 0;
        let mut undecided = 0;
        while !*is_stopped.borrow() {
            match own.put(&"count".to_owned(), &(done + 1), Ttl::Forever).await {
                Ok(_) => {
                    done += 1;
                    assert_eq!(own.get(&"count".to_owned()), Some(done));
                }
                Err(_) => undecided += 1,
            }
        }
        (done, undecided)
    });
    for is_on in [true, false, true, false, true] {
        world.set_clustering(is_on).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    stop.send_replace(true);
    let (done, undecided) = writer.await.unwrap();
    println!("{done} writes done, {undecided} undecided");
    until_eq(|| world.nodes[1].own.get(&"count".to_owned()), Some(done)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejoining_node_restores_own_entries_but_not_removed_ones() {
    let world = World::clustered(3).await;
    let cut_off = (world.leader() + 1) % 3;
    let node = &world.nodes[cut_off];
    let other = &world.nodes[(cut_off + 1) % 3];
    node.put_own("own", 1).await;
    node.put_shared("goes", 2).await;
    node.put_shared("stays", 3).await;
    let old_id = node.id();

    world.freeze(cut_off, Duration::from_secs(9));
    until(|| other.cluster().status().members.len() == 2).await;
    assert_eq!(other.entries(), pairs(&[("goes", 2), ("stays", 3)]));
    other.shared.remove(&"goes".to_owned()).await.unwrap();
    // The paused node still reads its old entries.
    assert_eq!(node.entries(), pairs(&[("goes", 2), ("own", 1), ("stays", 3)]));
    assert!(
        !node.cluster().fence().is_open(),
        "fence should close while the node is paused"
    );

    until(|| node.id() != old_id && node.cluster().status().member_status == MemberStatus::Member).await;
    for node in &world.nodes {
        until_eq(|| node.entries(), pairs(&[("own", 1), ("stays", 3)])).await;
    }
    assert!(node.own.entries()[0].1.is_mine);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_cannot_join_is_fenced_after_grace_period() {
    let world = World::standalone(1).await;
    let node = &world.nodes[0];
    world.set(|settings| {
        settings.is_enabled = true;
        // Static discovery fails to start without any peers.
        settings.discovery.method = Method::Static;
    });
    let status = || node.cluster().status();
    until(|| status().problem.is_some()).await;
    assert!(node.cluster().fence().is_open(), "clients should still be served");
    until(|| node.fenced.load(Ordering::Relaxed) == 1).await;
    assert!(!node.cluster().fence().is_open());
    assert_eq!(status().member_status, MemberStatus::Joining);

    world.set(|settings| settings.is_enabled = false);
    until(|| node.cluster().fence().is_open()).await;
}
