//! `bench scale`: the reference workload's clients on a large cluster, through a crash and a rolling restart.
//!
//! 1. All sessions log in, with one load generator process per node.
//! 2. They idle, and then chat at a fixed rate, as they do in every later phase.
//! 3. The leader is killed, and its clients reconnect to the other nodes.
//! 4. The leader's node is started again. The others restart one by one, and the clients of each move to the node that
//!    was restarted before it.
//!
//! Clients reconnect with a full login, which costs more than resuming the stream. The run fails if an acknowledged
//! message misses a recipient, if a client of a running node is disconnected, or if presence, PEP or room occupancy do
//! not converge. In step 2, any error fails it too.

mod generator;
mod phase;

pub use generator::GeneratorArgs;

use crate::client::Security;
use crate::cluster::nodes::{Deployment, RunningNodes};
use crate::hearth::ServerSetup;
use crate::postgres::Postgres;
use crate::process::ServerProcesses;
use crate::reference::server::{DATABASE, HearthOptions, provision};
use crate::reference::table::{number, write_row};
use crate::report::Report;
use crate::scenario::meter::Meter;
use crate::scram::client::KeyCache;
use crate::workload::{self, Contacts, Population};
use crate::{descriptors, hearth, machine};
use anyhow::{Context as _, ensure};
use clap::value_parser;
use generator::{Command, Generator};
use phase::Phase;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// File descriptors that a node needs in addition to its clients'.
const NODE_DESCRIPTORS: usize = 500;
/// How long traffic runs before a fault, so that the fault meets messages in flight.
const LEAD_TIME: Duration = Duration::from_secs(1);
/// Time for the writes that a login defers.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// Arguments for `bench scale`.
#[derive(Debug, clap::Args)]
pub struct ScaleArgs {
    /// Path to the server binary. Defaults to `hearth` next to this executable.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Number of sessions, a multiple of 20. Each has its own account.
    #[arg(long, default_value_t = 100_000)]
    sessions: usize,
    /// Number of nodes. All but one must be able to hold every session within the open file limit.
    #[arg(long, default_value_t = 7)]
    nodes: usize,
    /// One-to-one exchanges per second, each with a chat state, a body, a receipt and a displayed marker.
    #[arg(long, default_value_t = 100)]
    rate: u32,
    /// Room messages per second.
    #[arg(long, default_value_t = 25)]
    room_rate: u32,
    /// Duration of the idle phase and of the traffic without faults, in seconds.
    #[arg(long, default_value_t = 30)]
    seconds: u64,
    /// Maximum number of concurrent logins per load generator.
    #[arg(long, default_value_t = 32, value_parser = value_parser!(u16).range(1..))]
    concurrency: u16,
    /// Save the accounts and rooms to this file after creating them. If it exists, restore them from it instead.
    #[arg(long, value_name = "FILE")]
    dataset: Option<PathBuf>,
    #[command(flatten)]
    hearth: HearthOptions,
}

impl ScaleArgs {
    /// Runs all phases, and prints each one's results as soon as it ends.
    ///
    /// # Errors
    ///
    /// Fails on any loss, on any disconnected bystander, and if the clients do not converge after a fault.
    pub fn execute(&self) -> anyhow::Result<()> {
        let population = population(self.sessions)?;
        ensure!(
            (3..=self.sessions).contains(&self.nodes),
            "--nodes must be at least 3, and at most the number of sessions"
        );
        descriptors::ensure_limit(self.sessions.div_ceil(self.nodes - 1) + NODE_DESCRIPTORS)?;

        let binary = hearth::binary_path(self.server_bin.as_deref())?;
        let postgres = Postgres::start()?;
        let url = postgres.create_database(DATABASE)?;
        let setups = self.hearth.configure(&binary, Some(&url), self.nodes, |_| Ok(()))?;
        self.fill_database(&postgres, &setups[0], population)?;

        let mut nodes = Deployment::new(setups, url).take_running()?;
        let addresses = nodes.addresses(Security::Plain);
        println!(
            "{} sessions on {} nodes and PostgreSQL, no TLS",
            self.sessions, self.nodes
        );
        let processes = ServerProcesses {
            database: Some(postgres.pid()),
            ..nodes.processes()
        };
        let mut generators = report_failure("login", self.log_in(&addresses, &processes))?;
        report_failure("idle", self.idle(&mut generators, &processes))?;
        report_failure("steady traffic", self.hold(&mut generators, &processes))?;

        let leader = nodes.leader()?;
        report_failure("leader killed", self.kill(leader, &mut nodes, &mut generators))?;
        report_failure("rolling restart", self.roll(leader, &mut nodes, &mut generators))?;

        println!("No acknowledged message was lost, and no bystander was disconnected.");
        println!("Hearth {}\n{}", nodes.setups()[0].version()?, machine::description());
        Ok(())
    }

    /// Restores the dataset if it exists, and otherwise creates it on one standalone node, which is cheapest.
    fn fill_database(&self, postgres: &Postgres, node: &ServerSetup, population: Population) -> anyhow::Result<()> {
        if let Some(dataset) = self.dataset.as_deref().filter(|path| path.exists()) {
            eprintln!("restoring {}", dataset.display());
            postgres.restore(DATABASE, dataset)?;
            let accounts = postgres.execute(DATABASE, "SELECT count(*) FROM accounts WHERE localpart LIKE 'user%'")?;
            ensure!(
                accounts.trim() == self.sessions.to_string(),
                "{} has {} accounts; delete it, or change --sessions",
                dataset.display(),
                accounts.trim()
            );
        } else {
            let process = node.start()?;
            eprintln!("importing {} accounts", self.sessions);
            provision(node, population)?;

            eprintln!("creating PEP items, bookmarks and {} rooms", population.rooms());
            let target = population.target(vec![node.address(Security::Plain)]);
            workload::set_up(population, self.concurrency.into(), &target, &mut KeyCache::default())?;
            drop(process);
            if let Some(dataset) = &self.dataset {
                postgres.dump(DATABASE, dataset)?;
            }
        }
        // Otherwise autovacuum would catch up during the logins.
        postgres.execute(DATABASE, "VACUUM ANALYZE").map(drop)
    }

    /// Starts one generator per node, and waits until all sessions are online.
    fn log_in(&self, addresses: &[SocketAddr], processes: &ServerProcesses) -> anyhow::Result<Vec<Generator>> {
        let memory_before = processes.resident_bytes()?;
        let meter = Meter::start(processes)?;
        let mut generators = Vec::new();
        for (index, node) in addresses.iter().enumerate() {
            generators.push(Generator::start(&GeneratorArgs {
                sessions: self.sessions,
                index,
                count: addresses.len(),
                concurrency: self.concurrency.into(),
                node: *node,
            })?);
        }

        let mut phase = Phase::new(&mut generators);
        phase.wait_until_converged()?;
        let usage = meter.stop()?;
        let memory = processes.resident_bytes()?.zip(memory_before);

        let mut text = phase.render("login", Some(usage.elapsed));
        let millis = |time: Duration| time.as_secs_f64() * 1000.0;
        let kilobytes = memory.map(|(after, before)| after.saturating_sub(before) as f64 / 1000.0);
        for (label, total) in [
            ("  server CPU ms each", usage.cpu.map(millis)),
            ("    of which Raft and directory", usage.consensus_cpu.map(millis)),
            ("  database CPU ms each", usage.database_cpu.map(millis)),
            ("  memory KB each", kilobytes),
        ] {
            let each = total.map(|total| total / self.sessions as f64);
            write_row(&mut text, label, [number(each)].into_iter());
        }
        print!("{text}");
        Ok(generators)
    }

    fn idle(&self, generators: &mut [Generator], processes: &ServerProcesses) -> anyhow::Result<()> {
        let mut phase = Phase::new(generators);
        phase.run_for(SETTLE_TIME)?;
        let meter = Meter::start(processes)?;
        phase.run_for(Duration::from_secs(self.seconds))?;
        print!("idle\n{}", render_load(&meter.stop()?));
        phase.ensure_no_problems()
    }

    fn hold(&self, generators: &mut [Generator], processes: &ServerProcesses) -> anyhow::Result<()> {
        let mut phase = self.start_traffic(generators)?;
        let meter = Meter::start(processes)?;
        phase.run_for(Duration::from_secs(self.seconds))?;
        let usage = meter.stop()?;
        phase.drain()?;
        print!("{}{}", phase.render("steady traffic", None), render_load(&usage));
        phase.ensure_no_problems()
    }

    fn kill(&self, victim: usize, nodes: &mut RunningNodes, generators: &mut [Generator]) -> anyhow::Result<()> {
        let mut destinations = nodes.addresses(Security::Plain);
        let node = destinations.remove(victim);
        let mut phase = self.start_traffic(generators)?;
        phase.broadcast(&Command::Outage { node, destinations })?;

        let killed_at = Instant::now();
        nodes.kill(victim)?;
        phase.wait_until_converged()?;
        let recovery = killed_at.elapsed();

        phase.run_for(LEAD_TIME)?;
        phase.drain()?;
        print!("{}", phase.render("leader killed", Some(recovery)));
        Ok(())
    }

    /// Starts the node `stopped`, then restarts each of the others.
    fn roll(&self, stopped: usize, nodes: &mut RunningNodes, generators: &mut [Generator]) -> anyhow::Result<()> {
        let addresses = nodes.addresses(Security::Plain);
        let mut empty = stopped;
        for turn in 1..self.nodes {
            let mut phase = self.start_traffic(generators)?;
            if turn == 1 {
                nodes.restart(stopped)?;
            }

            let index = (stopped + turn) % self.nodes;
            phase.broadcast(&Command::Outage {
                node: addresses[index],
                destinations: vec![addresses[empty]],
            })?;
            eprintln!("stopping node {}", index + 1);
            let stopped_at = Instant::now();
            nodes.terminate(index);
            phase.wait_until_converged()?;
            let recovery = stopped_at.elapsed();

            eprintln!("starting node {}", index + 1);
            nodes.restart(index)?;
            empty = index;
            phase.run_for(LEAD_TIME)?;
            phase.drain()?;
            let name = format!("rolling restart {turn} of {}", self.nodes - 1);
            print!("{}", phase.render(&name, Some(recovery)));
        }
        Ok(())
    }

    fn start_traffic<'a>(&self, generators: &'a mut [Generator]) -> anyhow::Result<Phase<'a>> {
        let share = |rate: u32| f64::from(rate) / self.nodes as f64;
        let mut phase = Phase::new(generators);
        phase.broadcast(&Command::Traffic {
            chats: share(self.rate),
            posts: share(self.room_rate),
        })?;
        phase.run_for(LEAD_TIME)?;
        Ok(phase)
    }
}

/// Prints a phase's error immediately, because stopping the nodes takes minutes and logs warnings of its own.
fn report_failure<T>(phase: &'static str, result: anyhow::Result<T>) -> anyhow::Result<T> {
    result
        .context(phase)
        .inspect_err(|error| eprintln!("{error:#}\nstopping all processes"))
}

/// Renders how busy the nodes and the database were.
fn render_load(usage: &Report) -> String {
    let mut text = String::new();
    for (label, cpu) in [
        ("  server % of one core", usage.cpu),
        ("  database % of one core", usage.database_cpu),
    ] {
        let percent = cpu.map(|cpu| 100.0 * cpu.div_duration_f64(usage.elapsed));
        write_row(&mut text, label, [number(percent)].into_iter());
    }
    text
}

fn population(sessions: usize) -> anyhow::Result<Population> {
    let population = Population {
        accounts: sessions,
        devices: 1,
        contacts: Contacts::Ring,
        pep_nodes: 3,
    };
    population.validate()
}
