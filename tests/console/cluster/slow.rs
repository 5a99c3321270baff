//! Slow node detection: a peer's admin console must identify the slow node and its bottleneck.

use std::{
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use tempfile::TempDir;
use tests::support::process::Server;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
};

use super::{Fleet, until};
use crate::browser::Browser;
use crate::fixture::eventually;
use crate::health_warnings::until_warnings;

/// A node takes ten seconds to detect that it is slow, and another ten to detect that it has recovered.
const TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cpu_starved_node_is_reported_as_slow() -> Result<()> {
    let fleet = Fleet::with_count(2).await?;
    tokio::task::block_in_place(|| {
        let mut owner = fleet.logged_in(0);
        owner.post("/", "/cluster/switch", &[("to", "on")]);
        until(&mut owner, "/cluster", "one of 2 members", TIMEOUT)?;
        ensure!(!owner.get("/").body.contains("n2 is slow"));

        std::thread::scope(|scope| {
            let checks = scope.spawn(|| expect_slow(&mut owner, &fleet.nodes[0], "CPU"));
            // Simulate a machine where other processes consume most of the CPU.
            while !checks.is_finished() {
                fleet.signal(1, Signal::SIGSTOP)?;
                std::thread::sleep(Duration::from_millis(400));
                fleet.signal(1, Signal::SIGCONT)?;
                std::thread::sleep(Duration::from_millis(70));
            }
            checks.join().expect("checker thread panicked")
        })?;
        expect_recovered(&mut owner, &fleet.nodes[1])
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_slow_database_is_reported_even_without_clustering() -> Result<()> {
    let fleet = Fleet::with_count(1).await?;
    let proxy = DatabaseProxy::start(fleet.database_url())?;
    tokio::task::block_in_place(|| {
        let second = fleet.start_another(2, |home| home.with("HEARTH_DATABASE__URL", &proxy.url))?;
        let mut owner = fleet.logged_in(0);
        proxy.is_slow.store(true, Ordering::Relaxed);
        expect_slow(&mut owner, &fleet.nodes[0], "the database")?;
        proxy.is_slow.store(false, Ordering::Relaxed);
        expect_recovered(&mut owner, &second)
    })
}

/// Checks every place where n1 should report that n2 is slow.
fn expect_slow(owner: &mut Browser, n1: &Server, bottleneck: &str) -> Result<()> {
    until(owner, "/accounts", "n2 is slow", TIMEOUT)?;
    until(owner, "/", "href=\"/cluster/nodes/n2\">View node</a>", TIMEOUT)?;
    until_warnings(owner, |shown| shown.contains(&format!("waiting for {bottleneck}")))?;
    let state = format!("<span class=\"dot warn\"></span>slow: waiting for {bottleneck}");
    until(owner, "/cluster/nodes/n2", &state.replace("slow", "Slow"), TIMEOUT)?;
    eventually(|| {
        let list = owner.get("/cluster").body;
        let rows = list.split("<tr").filter(|row| row.contains(&state));
        rows.map(|row| row.contains(">n2</a>")).eq([true])
    })
    .context("the node list must show only n2 as slow")?;
    let cause = bottleneck.trim_start_matches("the ");
    eventually(|| {
        let nodes = n1.home().hearth(&["cluster", "nodes"], "").unwrap_or_default();
        let lines = nodes.lines().filter(|line| line.contains(&format!("slow ({cause})")));
        lines.map(|line| line.contains(" n2 ")).eq([true])
    })
    .context("the CLI must show only n2 as slow")
}

fn expect_recovered(owner: &mut Browser, n2: &Server) -> Result<()> {
    eventually(|| !owner.get("/").body.contains("n2 is slow")).context("n2 did not recover")?;
    let log = n2.home().log();
    let after_warning = log.split_once("this node is slow: high");
    ensure!(
        after_warning.is_some_and(|(_, rest)| rest.contains("this node is no longer slow")),
        "{log}"
    );
    Ok(())
}

/// A PostgreSQL proxy that delays responses while `is_slow` is set.
struct DatabaseProxy {
    url: String,
    is_slow: Arc<AtomicBool>,
    _directory: TempDir,
}

impl DatabaseProxy {
    const SOCKET: &str = ".s.PGSQL.5432";
    const DELAY: Duration = Duration::from_millis(250);

    fn start(url: &str) -> Result<Self> {
        let (database, socket_dir) = url.split_once("?host=").context("database URL has no Unix socket")?;
        let target = PathBuf::from(socket_dir).join(Self::SOCKET);
        // Unix socket paths have a short length limit.
        let directory = tempfile::tempdir_in("/tmp")?;
        let listener = UnixListener::bind(directory.path().join(Self::SOCKET))?;
        let proxy = Self {
            url: format!("{database}?host={}", directory.path().display()),
            is_slow: Arc::default(),
            _directory: directory,
        };
        let is_slow = Arc::clone(&proxy.is_slow);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Self::forward(client, target.clone(), Arc::clone(&is_slow)));
            }
        });
        Ok(proxy)
    }

    async fn forward(client: UnixStream, target: PathBuf, is_slow: Arc<AtomicBool>) -> std::io::Result<()> {
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = UnixStream::connect(target).await?.into_split();
        tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
        let mut response = Vec::with_capacity(1 << 16);
        while from_server.read_buf(&mut response).await? > 0 {
            if is_slow.load(Ordering::Relaxed) {
                tokio::time::sleep(Self::DELAY).await;
            }
            to_client.write_all(&response).await?;
            response.clear();
        }
        Ok(())
    }
}
