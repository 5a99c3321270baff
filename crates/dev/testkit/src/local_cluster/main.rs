//! A cluster of several servers on this machine, to try things out: `cargo xtask cluster`.
//!
//! `local_cluster HEARTH DIRECTORY NODES` runs that many `hearth` processes over its own PostgreSQL until it is
//! interrupted. All data is below the directory; a later run on the same directory continues with it.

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

/// Accounts that can log in.
const ACCOUNTS: [&str; 2] = ["romeo", "juliet"];
/// Public knowledge, so the servers listen on loopback only.
const PASSWORD: &str = "wherefore";
/// Timeout for the servers to form a cluster.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for checking the servers.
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
    let (hearth, directory) = (PathBuf::from(next()?), PathBuf::from(next()?));
    let count: u16 = next()?.parse().context("how many servers?")?;
    ensure!((1..=9).contains(&count), "1 to 9 servers: their ports are 100 apart");
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);

    // Relaxed is enough: committed data survives the death of processes, and here only processes die.
    let database = Server::start_in(Kind::Postgres, Durability::Relaxed, &directory.join("postgres"))
        .with_context(|| format!("PostgreSQL, with its data in {}", directory.display()))?;
    let url = database.url();
    let mut nodes: Vec<_> = (1..=count).map(|it| Node::new(it, &hearth, &directory, &url)).collect();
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

/// Starts everything, prints instructions and supervises the servers until interrupted.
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
        .hearth(&["account", "import", "--skip-existing"], &accounts)
        .await?;
    let began = Instant::now();
    first.hearth(&["cluster", "enable"], "").await?;
    while members(first).await? < nodes.len() {
        ensure!(
            began.elapsed() < JOIN_TIMEOUT,
            "the servers did not form a cluster; see their logs: {}",
            first.log().with_file_name("*.log").display()
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    println!("{} servers are one cluster after {:.1?}.", nodes.len(), began.elapsed());
    print_instructions(nodes);
    supervise(nodes).await
}

/// Number of cluster members.
async fn members(node: &Node) -> Result<usize> {
    let printed = node.hearth(&["cluster", "nodes", "--json"], "").await?;
    let rows: Value = serde_json::from_str(&printed)?;
    let rows = rows.as_array().context("nodes are a list")?;
    let is_member = |row: &&Value| row["state"] == "member" && !row["sessions"].is_null();
    Ok(rows.iter().filter(is_member).count())
}

fn print_instructions(nodes: &[Node]) {
    println!("\n  server  STARTTLS        direct TLS      monitoring             cluster         process");
    for node in nodes {
        println!("  {node}");
    }
    let (first, last) = (&nodes[0], &nodes[nodes.len() - 1]);
    let hearth = display(first.program());
    let data = display(&first.data());
    println!(
        "
Accounts: romeo@localhost and juliet@localhost, password {PASSWORD}. The certificates are self-signed.

Try it:
  log in as romeo at {first_name} and as juliet at {last_name}: they can chat
  see who is in the cluster      {hearth} --data-dir {data} cluster nodes
  switch it off, and on again    {hearth} --data-dir {data} cluster disable
                                 {hearth} --data-dir {data} cluster enable
  kill a server                  kill -9 {pid}
  start it again                 type its number here, and Enter
  read what the servers say      tail -f {logs}
  end everything                 Ctrl-C
",
        first_name = first.name(),
        last_name = last.name(),
        pid = last.pid().unwrap_or_default(),
        logs = display(&first.log().with_file_name("*.log")),
    );
}

/// Reports servers that have ended, and starts those whose numbers are typed.
async fn supervise(nodes: &mut [Node]) -> Result<()> {
    let mut lines = typed_lines();
    loop {
        if let Some(line) = next(&mut lines).await {
            let node = line
                .trim()
                .parse()
                .ok()
                .and_then(|number: usize| nodes.get_mut(number.checked_sub(1)?));
            match node {
                Some(node) if node.pid().is_some() => println!("{} is already running", node.name()),
                Some(node) => match node.start().await {
                    Ok(()) => println!("  {node}"),
                    Err(error) => println!("{} does not start: {error:#}", node.name()),
                },
                None => println!("a number from 1 to {} starts that server again", nodes.len()),
            }
        }
        for node in &mut *nodes {
            if let Some(status) = node.take_exit_status() {
                println!("{} has ended: {status}; type its number to start it again", node.name());
            }
        }
    }
}

/// Lines from standard input. The reading thread is never joined.
fn typed_lines() -> mpsc::Receiver<String> {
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

/// The next typed line, if one comes within [`POLL_INTERVAL`].
async fn next(lines: &mut mpsc::Receiver<String>) -> Option<String> {
    let line = tokio::time::timeout(POLL_INTERVAL, lines.recv()).await.ok()?;
    if line.is_none() {
        // Standard input is closed.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    line
}

/// The path relative to the current directory, if it is below it.
fn display(path: &Path) -> String {
    let here = std::env::current_dir().unwrap_or_default();
    path.strip_prefix(here).unwrap_or(path).display().to_string()
}
