//! Runs a multi-node cluster on this machine for manual testing. Started by `cargo xtask cluster`.
//!
//! `local_cluster HEARTH DIRECTORY NODES` runs `NODES` `run_cli` processes against a private PostgreSQL server until
//! interrupted. All data is kept in `DIRECTORY` and reused by later runs.

mod node;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use testkit::databases::{Durability, Kind, Server};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc,
};

use node::Node;

/// Demo accounts created at startup.
const ACCOUNTS: [&str; 2] = ["romeo", "juliet"];
/// This password is public, so the nodes listen only on the loopback interface.
const PASSWORD: &str = "wherefore";
/// Time allowed for the nodes to form a cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between node status checks.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match run().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn run() -> Result<()> {
    let mut arguments = std::env::args().skip(1);
    let mut next = || arguments.next().context("usage: local_cluster HEARTH DIRECTORY NODES");
    let hearth = PathBuf::from(next()?);
    let directory = PathBuf::from(next()?);
    let count: u16 = next()?.parse().context("invalid node count")?;
    ensure!(
        (1..=9).contains(&count),
        "node count must be between 1 and 9, because ports are spaced 100 apart"
    );
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;

    // Relaxed durability is enough, because the only failures exercised here are process crashes.
    let database = Server::start_with_data_dir(Kind::Postgres, Durability::Relaxed, &directory.join("postgres"))
        .with_context(|| format!("failed to start PostgreSQL in {}", directory.display()))?;
    let url = database.url();
    let mut nodes: Vec<_> = (1..=count)
        .map(|number| Node::new(number, &hearth, &directory, &url))
        .collect();
    let result = tokio::select! {
        result = run_cluster(&mut nodes) => result,
        _ = interrupt.recv() => Ok(()),
        _ = terminate.recv() => Ok(()),
    };

    println!("\nstopping …");
    for node in &mut nodes {
        node.request_stop();
    }
    for node in &mut nodes {
        node.wait_for_exit().await;
    }
    result
}

/// Starts the nodes, forms the cluster, prints instructions and supervises the nodes until interrupted.
async fn run_cluster(nodes: &mut [Node]) -> Result<()> {
    for node in &mut *nodes {
        node.start().await?;
    }

    let first = &nodes[0];
    let accounts: String = ACCOUNTS
        .iter()
        .map(|name| format!("{{\"jid\":\"{name}@localhost\",\"password\":\"{PASSWORD}\"}}\n"))
        .collect();
    first
        .run_cli(&["account", "import", "--skip-existing"], &accounts)
        .await?;

    let started = Instant::now();
    first.run_cli(&["cluster", "enable"], "").await?;
    while member_count(first).await? < nodes.len() {
        ensure!(
            started.elapsed() < JOIN_TIMEOUT,
            "the nodes failed to form a cluster; see the logs: {}",
            first.log_path().with_file_name("*.log").display()
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    println!("Formed a {}-node cluster in {:.1?}.", nodes.len(), started.elapsed());
    print_instructions(nodes);
    supervise(nodes).await
}

/// Returns the number of cluster members that `node` reports.
async fn member_count(node: &Node) -> Result<usize> {
    let output = node.run_cli(&["cluster", "nodes", "--json"], "").await?;
    let rows: Value = serde_json::from_str(&output)?;
    let rows = rows.as_array().context("expected a JSON array of nodes")?;
    let is_member = |row: &&Value| row["state"] == "member" && !row["sessions"].is_null();
    Ok(rows.iter().filter(is_member).count())
}

fn print_instructions(nodes: &[Node]) {
    println!("\n  node    STARTTLS        direct TLS      monitoring             cluster         PID");
    for node in nodes {
        println!("  {node}");
    }
    let first = &nodes[0];
    let last = &nodes[nodes.len() - 1];
    let hearth = display_path(first.binary());
    let data = display_path(&first.data_dir());
    println!(
        "
Accounts: romeo@localhost and juliet@localhost, password {PASSWORD}. The certificates are self-signed.

Try it:
  log in as romeo on {first_name} and as juliet on {last_name}, then chat across nodes
  list the cluster's nodes       {hearth} --data-dir {data} cluster nodes
  disable clustering             {hearth} --data-dir {data} cluster disable
  re-enable clustering           {hearth} --data-dir {data} cluster enable
  kill a node                    kill -9 {pid}
  restart a node                 type its number here and press Enter
  follow the logs                tail -f {logs}
  stop the cluster               Ctrl-C
",
        first_name = first.name(),
        last_name = last.name(),
        pid = last.pid().unwrap_or_default(),
        logs = display_path(&first.log_path().with_file_name("*.log")),
    );
}

/// Reports nodes that exit, and restarts a node when the user enters its number.
async fn supervise(nodes: &mut [Node]) -> Result<()> {
    let mut lines = stdin_lines();
    loop {
        if let Some(line) = next_line(&mut lines).await {
            let node = line
                .trim()
                .parse()
                .ok()
                .and_then(|number: usize| nodes.get_mut(number.checked_sub(1)?));
            match node {
                Some(node) if node.pid().is_some() => println!("{} is already running", node.name()),
                Some(node) => match node.start().await {
                    Ok(()) => println!("  {node}"),
                    Err(error) => println!("failed to start {}: {error:#}", node.name()),
                },
                None => println!("enter a number from 1 to {} to restart that node", nodes.len()),
            }
        }
        for node in &mut *nodes {
            if let Some(status) = node.take_exit_status() {
                println!("{} exited ({status}); enter its number to restart it", node.name());
            }
        }
    }
}

/// Forwards lines from standard input on a detached thread.
fn stdin_lines() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    });
    lines
}

/// Returns the next input line, or `None` if none arrives within [`POLL_INTERVAL`].
async fn next_line(lines: &mut mpsc::Receiver<String>) -> Option<String> {
    let line = tokio::time::timeout(POLL_INTERVAL, lines.recv()).await.ok()?;
    if line.is_none() {
        // Standard input is closed, so sleep to keep the caller from spinning.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    line
}

/// Formats a path relative to the current directory where possible.
fn display_path(path: &Path) -> String {
    let cwd = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(cwd).unwrap_or(path).display().to_string()
}
