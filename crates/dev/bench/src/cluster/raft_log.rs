//! Benchmarks the Raft log in isolation, using in-process nodes that insert and remove session entries.

use crate::histogram::Histogram;
use crate::process::own_cpu;
use crate::report::Report;
use anyhow::{bail, ensure};
use bytes::Bytes;
use cluster::link::LinkSettings;
use cluster::state::{Change, SizeLimits, StateMachine};
use cluster::{
    CacheDescription, Cluster, ClusterHandler, ClusterServices, ClusteredCache, Definition, Entries, Fence,
    MemberStatus, Membership, NodeId, Options, Settings, Table, TableKind, Ttl, WriteResult,
};
use futures_util::future::{BoxFuture, try_join_all};
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::Storage;
use tokio::sync::watch;

/// Value size in bytes. Together with the full JID as key, this matches a real session entry of about 150 bytes.
const VALUE_LENGTH: usize = 110;
/// Timeout for the nodes to form a cluster.
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Duration of the warm-up, as a fraction of the measured time.
const WARM_UP_FRACTION: f64 = 0.2;
/// Timeout for a node to leave the cluster.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs `in_flight` workers per node, each alternately inserting and removing a session entry.
///
/// A worker proposes its next change only after the previous one has been applied locally.
pub(super) fn run(nodes: usize, in_flight: usize, seconds: f64) -> anyhow::Result<Report> {
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).enable_all().build()?;
    let report = runtime.block_on(async {
        let group = Group::start(nodes).await?;
        let report = group.measure(in_flight, seconds).await;
        group.shut_down().await;
        report
    });
    runtime.shutdown_background();
    report
}

/// An in-process Raft group of one or more nodes.
struct Group {
    nodes: Vec<Node>,
    settings: watch::Sender<Settings>,
    storage: Storage,
    _directory: tempfile::TempDir,
}

struct Node {
    cluster: Cluster,
    sessions: Entries<String, Bytes>,
}

impl Group {
    async fn start(count: usize) -> anyhow::Result<Self> {
        let directory = tempfile::tempdir()?;
        let url = format!("sqlite:{}", directory.path().join("group.db").display());
        let mut group = Self {
            nodes: Vec::new(),
            settings: watch::Sender::new(Settings {
                is_enabled: true,
                ..Settings::default()
            }),
            storage: Storage::open(&storage::Options::new(url)).await?,
            _directory: directory,
        };
        for number in 0..count {
            let node = group.start_node(number).await?;
            group.nodes.push(node);
        }
        group.wait_until_formed().await?;
        Ok(group)
    }

    async fn start_node(&self, number: usize) -> anyhow::Result<Node> {
        let caches = ClusteredCache::new();
        let sessions = caches.entries(Definition {
            table: Table::new(1, "sessions", TableKind::Directory),
            limits: SizeLimits::default(),
            description: CacheDescription::UNKNOWN,
        });
        let services = ClusterServices {
            handler: Arc::new(NoopHandler),
            caches,
            rpc: base::rpc::Handlers::default(),
        };
        let registry = self.storage.cluster().clone();
        let cluster = Cluster::start(options(number), self.settings.subscribe(), registry, services).await?;
        Ok(Node { cluster, sessions })
    }

    async fn wait_until_formed(&self) -> anyhow::Result<()> {
        let count = self.nodes.len();
        let has_joined = |node: &Node| {
            let status = node.cluster.status();
            status.member_status == MemberStatus::Member
                && status.members.len() == count
                && node.cluster.fence().is_open()
        };
        let deadline = Instant::now() + TIMEOUT;
        while !self.nodes.iter().all(has_joined) {
            ensure!(Instant::now() < deadline, "timed out waiting for the cluster to form");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn measure(&self, in_flight: usize, seconds: f64) -> anyhow::Result<Report> {
        self.run_workers(in_flight, Duration::from_secs_f64(seconds * WARM_UP_FRACTION))
            .await?;
        let cpu_before = own_cpu()?;
        let started = Instant::now();
        let latency = self.run_workers(in_flight, Duration::from_secs_f64(seconds)).await?;
        let elapsed = started.elapsed();
        let cpu_used = own_cpu()? - cpu_before;
        Ok(Report {
            scenario: "log".to_owned(),
            unit: Some("change"),
            count: latency.total(),
            elapsed,
            cpu: Some(cpu_used),
            latency,
            ..Report::default()
        })
    }

    /// Runs the workers for `duration` and returns the propose-to-apply latencies.
    async fn run_workers(&self, in_flight: usize, duration: Duration) -> anyhow::Result<Histogram> {
        let deadline = Instant::now() + duration;
        let spawn_workers = |(number, node): (usize, &Node)| {
            let sessions = node.sessions.clone();
            let workers = 0..in_flight;
            workers.map(move |worker| {
                let key = format!("user{worker}@example.org/{number}-mobile");
                tokio::spawn(insert_and_remove(sessions.clone(), key, deadline))
            })
        };
        let workers: Vec<_> = self.nodes.iter().enumerate().flat_map(spawn_workers).collect();
        let mut sum = Histogram::default();
        for latency in try_join_all(workers).await? {
            sum.merge(&latency?);
        }
        Ok(sum)
    }

    async fn shut_down(self) {
        for node in &self.nodes {
            node.cluster.stop(LEAVE_TIMEOUT).await;
        }
    }
}

fn options(number: usize) -> Options {
    Options {
        node_key: format!("server {number}"),
        name: format!("n{number}"),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        links: LinkSettings {
            ports: 0..=0,
            interfaces: vec!["127.0.0.1".to_owned()],
            ..LinkSettings::default()
        },
        local_address: [127, 0, 0, 1].into(),
        advertise: None,
        secret: None,
    }
}

/// Repeatedly inserts and removes one session entry until `deadline`.
async fn insert_and_remove(
    sessions: Entries<String, Bytes>,
    key: String,
    deadline: Instant,
) -> anyhow::Result<Histogram> {
    let value = Bytes::from(vec![b'.'; VALUE_LENGTH]);
    let mut latency = Histogram::default();
    while Instant::now() < deadline {
        let started = Instant::now();
        let inserted = sessions.put(&key, &value, Ttl::Forever).await?;
        latency.record_time(started.elapsed());
        ensure_done(&inserted)?;

        let started = Instant::now();
        let removed = sessions.remove(&key).await?;
        latency.record_time(started.elapsed());
        ensure_done(&removed)?;
    }
    Ok(latency)
}

fn ensure_done(result: &WriteResult<Bytes>) -> anyhow::Result<()> {
    match result {
        WriteResult::Done => Ok(()),
        other => bail!("change rejected: {other:?}"),
    }
}

/// A [`ClusterHandler`] that ignores all events.
struct NoopHandler;

impl ClusterHandler for NoopHandler {
    fn on_joined(&self, _: &Arc<Membership>, _: &StateMachine) {}

    fn publish(&self, _: Arc<Membership>, _: Vec<(NodeId, Vec<Bytes>)>) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    fn on_state_changed(&self, _: &Arc<Membership>, _: &StateMachine, _: &[Change]) {}

    fn on_node_lost(&self, _: NodeId, _: Vec<Bytes>, _: Duration) {}

    fn on_undelivered(&self, _: NodeId, _: Vec<Bytes>) {}

    fn on_fenced(&self) {}

    fn on_left(&self, _: Arc<Fence>) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }

    fn on_message(&self, _: NodeId, _: Bytes) -> BoxFuture<'static, ()> {
        Box::pin(ready(()))
    }
}
