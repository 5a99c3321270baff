//! `bench endurance`: an hour of churn on a cluster, which shows leaks.
//!
//! *Residents* are the clients of the reference workload. They chat, and take turns to log out and in again. *Visitors*
//! create temporary rooms, upload files and hibernate under ever new names (`visit`). Meanwhile, the nodes and the
//! database are sampled (`samples`). The run fails if
//!
//! - a message is lost, or a client gets an error or is disconnected;
//! - a node's memory, tasks or file descriptors, or a table that should not grow, have not leveled off (`trend`);
//! - a visitor's session or room remains after the last visit.

mod pair;
mod samples;
mod trend;
mod visit;
mod visitors;

use crate::client::Security;
use crate::cluster::nodes::RunningNodes;
use crate::hearth::ServerSetup;
use crate::postgres::Postgres;
use crate::reference::server::{DATABASE, HearthOptions};
use crate::reference::table::write_row;
use crate::scram::client::KeyCache;
use crate::workload::{self, Contacts, Ledger, Population, Status, Swarm, Watchdog};
use crate::{descriptors, hearth, machine};
use anyhow::{Context as _, ensure};
use clap::value_parser;
use samples::{Sample, Verdict};
use std::path::PathBuf;
use std::time::{Duration, Instant};
use visit::{HIBERNATION, Return};
use visitors::{LANES, Visitors};

/// Maximum number of concurrent logins of residents.
const LOGIN_CONCURRENCY: usize = 16;
/// File descriptors that a process needs in addition to the residents'.
const SPARE_DESCRIPTORS: usize = 500;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Arguments for `bench endurance`.
#[derive(Debug, clap::Args)]
pub struct EnduranceArgs {
    /// Path to the server binary. Defaults to `hearth` next to this executable.
    #[arg(long)]
    server_bin: Option<PathBuf>,
    /// Duration of the churn in seconds, if the server keeps up. The first half is the warm-up.
    #[arg(long, default_value_t = 3_600, value_parser = value_parser!(u32).range(1..))]
    seconds: u32,
    /// Seconds between samples.
    #[arg(long, default_value_t = 30, value_parser = value_parser!(u32).range(1..))]
    sample_seconds: u32,
    /// Report the trends without judging them, for a run that is too short to warm up.
    #[arg(long)]
    ignore_trends: bool,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(2..))]
    nodes: u8,
    /// Number of residents, a multiple of 20.
    #[arg(long, default_value_t = 200)]
    accounts: usize,
    /// Residents' one-to-one exchanges per second.
    #[arg(long, default_value_t = 20)]
    rate: u16,
    /// Residents' room messages per second. At a lower rate, the rooms' caches are still filling after the warm-up.
    #[arg(long, default_value_t = 30)]
    room_rate: u16,
    /// Residents' reconnects per second.
    #[arg(long, default_value_t = 5)]
    reconnect_rate: u16,
    /// Visits per second, each with two new resources, a temporary room, an upload and a hibernating session.
    #[arg(long, default_value_t = 4, value_parser = value_parser!(u16).range(1..))]
    visit_rate: u16,
    #[command(flatten)]
    hearth: HearthOptions,
}

impl EnduranceArgs {
    /// Runs the churn, and prints each sample as soon as it is taken.
    ///
    /// # Errors
    ///
    /// Fails on any loss, error stanza, unexpected disconnect or leak.
    pub fn execute(&self) -> anyhow::Result<()> {
        ensure!(
            self.ignore_trends || (self.seconds / self.sample_seconds) as usize >= trend::MIN_SAMPLES,
            "a trend needs {} samples; raise --seconds, lower --sample-seconds or pass --ignore-trends",
            trend::MIN_SAMPLES
        );
        let population = Population {
            accounts: self.accounts,
            devices: 1,
            contacts: Contacts::Ring,
            pep_nodes: 3,
        };
        population.validate()?;
        descriptors::ensure_limit(population.sessions() + SPARE_DESCRIPTORS)?;

        eprintln!("setup");
        let postgres = Postgres::start()?;
        let nodes = self.start_nodes(population, &postgres)?;
        let target = population.target(nodes.addresses(Security::Plain));
        let mut keys = KeyCache::default();
        workload::set_up(population, LOGIN_CONCURRENCY, &target, &mut keys)?;

        let members = (0..population.sessions()).collect();
        let mut run = Run {
            swarm: Swarm::new(population, members, LOGIN_CONCURRENCY, &target, &mut keys)?,
            nodes: &nodes,
            postgres: &postgres,
            status: Status::default(),
            ledger: Ledger::default(),
            reconnects: 0,
        };
        run.wait_until_converged().context("login")?;
        let before = run.sample(Duration::ZERO)?;

        println!(
            "{} residents on {} nodes and PostgreSQL, no TLS",
            self.accounts, self.nodes
        );
        println!("{}\n{}", Sample::heading(self.nodes.into()), before.render());
        let mut visitors = Visitors::start(target.addresses.clone(), self.visit_rate, self.seconds);
        let samples = self.churn(&mut run, &mut visitors)?;
        let verdict = Verdict::new(&samples);
        println!(
            "\n{}",
            verdict
                .as_ref()
                .map_or("Too few samples for a trend.\n", |verdict| &verdict.text)
        );

        run.drain()?;
        println!("{}", run.render(visitors.outcomes()));
        println!("No message was lost, and no client was disconnected.");
        if !self.ignore_trends {
            let leaks = verdict.context("sampling was too slow for a trend")?.leaks;
            ensure!(leaks.is_empty(), "these have not leveled off: {}", leaks.join(", "));
            println!("Memory, tasks, file descriptors and the checked tables have leveled off.");
        }
        run.wait_for_cleanup(&before)?;
        println!("No visitor's session or room remains.");
        println!("Hearth {}\n{}", nodes.setups()[0].version()?, machine::description());
        Ok(())
    }

    fn start_nodes(&self, population: Population, postgres: &Postgres) -> anyhow::Result<RunningNodes> {
        let configure = |setup: &mut ServerSetup| {
            setup.enable_http()?;
            setup.enable_metrics()?;
            // A session that does not hibernate expires much earlier, which fails its visit.
            setup.add_property("sm.resume_secs = 1")?;
            setup.add_property(&format!("sm.hibernation_secs = {}", HIBERNATION.as_secs()))?;
            // The nodes do not share a directory.
            setup.add_property("files.store = \"database\"")?;
            setup.add_property("files.per_day = 1000000")
        };
        let binary = hearth::binary_path(self.server_bin.as_deref())?;
        let url = postgres.create_database(DATABASE)?;
        let nodes = self
            .hearth
            .start_with(&binary, population, Some(&url), self.nodes.into(), configure)?;

        let first = &nodes.setups()[0];
        for lane in 0..LANES {
            first.add_accounts(&visit::accounts(lane), 2)?;
        }
        // The guests' push notifications become events, which are recorded only if something subscribes to them.
        first.run_command(&["feed", "set", "push", "--types", "push.requested"])?;
        Ok(nodes)
    }

    /// Keeps the residents busy until the last visit has ended, and returns the samples.
    fn churn(&self, run: &mut Run<'_>, visitors: &mut Visitors) -> anyhow::Result<Vec<Sample>> {
        run.swarm.set_traffic(self.rate.into(), self.room_rate.into());
        run.swarm.set_churn(self.reconnect_rate.into());

        let started = Instant::now();
        let interval = Duration::from_secs(self.sample_seconds.into());
        let mut due = started + interval;
        let mut samples = Vec::new();
        while !visitors.is_finished() {
            run.poll()?;
            visitors.poll()?;
            if Instant::now() >= due {
                let sample = run.sample(started.elapsed())?;
                println!("{}", sample.render());
                samples.push(sample);
                due = Instant::now().max(due + interval);
            }
        }
        Ok(samples)
    }
}

/// The cluster and its residents.
struct Run<'a> {
    swarm: Swarm<'a>,
    nodes: &'a RunningNodes,
    postgres: &'a Postgres,
    /// The swarm's latest report.
    status: Status,
    ledger: Ledger,
    reconnects: usize,
}

impl Run<'_> {
    /// Runs the residents for a moment. There are no faults, so any problem fails the run.
    fn poll(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + POLL_INTERVAL;
        while Instant::now() < deadline {
            self.swarm.step()?;
        }

        let mut status = self.swarm.report();
        for (count, problem) in [
            (status.bystanders, "residents were disconnected"),
            (status.failed_logins, "logins failed"),
            (status.errors, "stanzas were errors or unexpected"),
            (status.rejoins, "residents were removed from a room"),
        ] {
            ensure!(count == 0, "{count} {problem}\n{}", status.notes.join("\n"));
        }
        for event in status.events.drain(..) {
            self.ledger.record(event);
        }
        self.reconnects += status.displaced;
        self.status = status;
        Ok(())
    }

    fn sample(&self, elapsed: Duration) -> anyhow::Result<Sample> {
        Sample::take(self.nodes, self.postgres, elapsed)
    }

    /// Stops the traffic, and waits until every acknowledged message has reached all of its recipients.
    fn drain(&mut self) -> anyhow::Result<()> {
        self.swarm.set_traffic(0.0, 0.0);
        self.swarm.set_churn(0.0);
        self.wait_for_zero("messages were never acknowledged", |run| run.status.unacknowledged)?;
        self.wait_until_converged()?;
        self.wait_for_zero("acknowledged messages were lost", |run| {
            run.ledger.undelivered().count()
        })
        .with_context(|| {
            format!(
                "undelivered: {:?}",
                self.ledger.undelivered().take(5).collect::<Vec<_>>()
            )
        })
    }

    fn wait_until_converged(&mut self) -> anyhow::Result<()> {
        self.wait_for_zero("residents are not online", |run| run.status.unsettled)?;
        self.wait_for_zero("presence stanzas or PEP items never arrived", |run| {
            run.status.missing_facts
        })
        .with_context(|| self.swarm.describe_missing_fact().unwrap_or_default())
    }

    /// Polls until `remaining` is 0. Fails with `problem` if it stops reaching new lows.
    fn wait_for_zero(&mut self, problem: &str, remaining: impl Fn(&Self) -> usize) -> anyhow::Result<()> {
        let mut watchdog = Watchdog::new();
        let mut lowest = usize::MAX;
        while lowest > 0 {
            self.poll()?;
            let count = remaining(self);
            lowest = lowest.min(count);
            ensure!(!watchdog.is_stalled(lowest as u64), "{count} {problem}");
        }
        Ok(())
    }

    /// Waits until the cluster has no more sessions and rooms than `before` the first visit.
    fn wait_for_cleanup(&mut self, before: &Sample) -> anyhow::Result<()> {
        let mut watchdog = Watchdog::new();
        loop {
            let leftovers = self.sample(Duration::ZERO)?.leftovers(before);
            if leftovers.is_empty() {
                return Ok(());
            }
            ensure!(
                !watchdog.is_stalled(0),
                "after the last visit, there are {}",
                leftovers.join(", ")
            );
            self.poll()?;
        }
    }

    fn render(&self, outcomes: &[Return]) -> String {
        let row = |label: &str, count: usize| {
            let mut line = String::new();
            write_row(&mut line, &format!("  {label}"), [count.to_string()].into_iter());
            line
        };
        let mut text = "residents\n".to_owned();
        text += &row("reconnects", self.reconnects);
        text += &row("messages acknowledged", self.ledger.acknowledged());
        text += "visits\n";
        for kind in Return::ALL {
            text += &row(kind.name(), outcomes.iter().filter(|outcome| **outcome == kind).count());
        }
        text
    }
}
