//! A load generator in its own process, because one process may not have enough file descriptors for every session.
//!
//! The parent writes one JSON command per line to the generator's standard input. The generator answers each with its
//! status on one line, and exits when its input ends.

use crate::child::{self, Child};
use crate::scram::client::KeyCache;
use crate::workload::{Event, Status, Swarm};
use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::process::{ChildStdin, ChildStdout, Stdio};
use std::sync::mpsc::{self, TryRecvError};

/// What the parent asks of a generator.
#[derive(Clone, Debug)]
pub(super) enum Command {
    Report,
    /// Like `Report`, with a note on what is missing. This scans all sessions.
    Diagnose,
    /// One-to-one exchanges and room messages per second, for this generator alone.
    Traffic {
        chats: f64,
        posts: f64,
    },
    /// `node` is about to stop, and its clients should go to `destinations`.
    Outage {
        node: SocketAddr,
        destinations: Vec<SocketAddr>,
    },
}

impl Command {
    fn to_json(&self) -> Value {
        match self {
            Self::Report => json!(["report"]),
            Self::Diagnose => json!(["diagnose"]),
            Self::Traffic { chats, posts } => json!(["traffic", chats, posts]),
            Self::Outage { node, destinations } => json!(["outage", node, destinations]),
        }
    }

    fn from_json(value: &Value) -> Option<Self> {
        let address = |value: &Value| value.as_str()?.parse().ok();
        match value[0].as_str()? {
            "report" => Some(Self::Report),
            "diagnose" => Some(Self::Diagnose),
            "traffic" => Some(Self::Traffic {
                chats: value[1].as_f64()?,
                posts: value[2].as_f64()?,
            }),
            "outage" => Some(Self::Outage {
                node: address(&value[1])?,
                destinations: value[2].as_array()?.iter().map(address).collect::<Option<_>>()?,
            }),
            _ => None,
        }
    }
}

/// Arguments for the hidden `bench generator`.
#[derive(Debug, clap::Args)]
pub struct GeneratorArgs {
    /// Size of the whole population.
    pub(super) sessions: usize,
    /// This generator runs the sessions whose number is `index` modulo `count`.
    pub(super) index: usize,
    pub(super) count: usize,
    /// Maximum number of concurrent logins.
    pub(super) concurrency: usize,
    /// The node to connect to first.
    pub(super) node: SocketAddr,
}

impl GeneratorArgs {
    /// Runs this generator's sessions until standard input ends.
    pub fn execute(&self) -> anyhow::Result<()> {
        let population = super::population(self.sessions)?;
        let target = population.target(vec![self.node]);
        let members = (self.index..self.sessions).step_by(self.count).collect();
        let mut keys = KeyCache::default();
        let mut swarm = Swarm::new(population, members, self.concurrency, &target, &mut keys)?;

        let (sender, lines) = mpsc::sync_channel(1);
        std::thread::spawn(move || std::io::stdin().lines().all(|line| sender.send(line).is_ok()));
        loop {
            swarm.step()?;
            let line = match lines.try_recv() {
                Ok(line) => line?,
                Err(TryRecvError::Empty) => continue,
                Err(TryRecvError::Disconnected) => return Ok(()),
            };

            let mut note = None;
            match Command::from_json(&serde_json::from_str(&line)?) {
                Some(Command::Report) => {}
                Some(Command::Diagnose) => note = swarm.describe_missing_fact(),
                Some(Command::Traffic { chats, posts }) => swarm.set_traffic(chats, posts),
                Some(Command::Outage { node, destinations }) => swarm.expect_outage(node, &destinations),
                None => bail!("invalid command: {line}"),
            }
            let mut status = swarm.report();
            status.notes.extend(note);
            println!("{}", status_to_json(&status));
        }
    }
}

/// The parent's handle to a generator process, which is terminated on drop.
pub(super) struct Generator {
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    _child: Child,
}

impl Generator {
    /// Starts a generator, whose sessions begin to log in at once.
    pub(super) fn start(arguments: &GeneratorArgs) -> anyhow::Result<Self> {
        let numbers = [
            arguments.sessions,
            arguments.index,
            arguments.count,
            arguments.concurrency,
        ];
        let mut command = child::command(&std::env::current_exe()?, None)?;
        command
            .arg("generator")
            .args(numbers.map(|number| number.to_string()))
            .arg(arguments.node.to_string())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut child = Child::start(&mut command)?;
        Ok(Self {
            input: child.take_stdin().context("stdin should be piped")?,
            output: BufReader::new(child.take_stdout().context("stdout should be piped")?),
            _child: child,
        })
    }

    /// Sends a command, and returns the generator's status after it.
    pub(super) fn request(&mut self, command: &Command) -> anyhow::Result<Status> {
        writeln!(self.input, "{}", command.to_json())?;
        let mut line = String::new();
        ensure!(self.output.read_line(&mut line)? > 0, "a load generator has exited");
        status_from_json(&serde_json::from_str(&line)?).context("invalid status from a load generator")
    }
}

fn status_to_json(status: &Status) -> Value {
    json!({
        "unsettled": status.unsettled,
        "missing_facts": status.missing_facts,
        "unacknowledged": status.unacknowledged,
        "displaced": status.displaced,
        "bystanders": status.bystanders,
        "failed_logins": status.failed_logins,
        "errors": status.errors,
        "rejoins": status.rejoins,
        "notes": status.notes,
        "events": status.events.iter().map(Event::to_json).collect::<Vec<_>>(),
    })
}

fn status_from_json(value: &Value) -> Option<Status> {
    let count = |name: &str| usize::try_from(value[name].as_u64()?).ok();
    let events = value["events"].as_array()?.iter().map(Event::from_json);
    Some(Status {
        unsettled: count("unsettled")?,
        missing_facts: count("missing_facts")?,
        unacknowledged: count("unacknowledged")?,
        displaced: count("displaced")?,
        bystanders: count("bystanders")?,
        failed_logins: count("failed_logins")?,
        errors: count("errors")?,
        rejoins: count("rejoins")?,
        notes: serde_json::from_value(value["notes"].clone()).ok()?,
        events: events.collect::<Option<_>>()?,
    })
}
