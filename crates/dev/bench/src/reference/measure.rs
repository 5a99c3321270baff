//! Runs the reference workload against one server and measures each operation.

use super::server::{Identity, Server};
use crate::descriptors;
use crate::postgres::{Postgres, Statement};
use crate::scenario::meter::Meter;
use crate::scram::client::KeyCache;
use crate::workload::{self, Contacts, Driver, Pace, Population, Tally};
use anyhow::Context as _;
use clap::value_parser;
use std::time::{Duration, Instant};

/// Number of concurrent logins, unless everyone logs in at once, and of catch-ups during the warm-up.
const CONCURRENCY: usize = 32;
const MESSAGES_PER_SECOND: u32 = 100;
const ROOM_MESSAGES_PER_SECOND: u32 = 50;
/// Number of sessions that read their history.
const HISTORY_READS: usize = 40;

/// The variant and size of the workload.
#[derive(Debug, clap::Args)]
pub(crate) struct WorkloadArgs {
    /// The population to run with.
    #[arg(long, default_value = "one-device")]
    variant: Variant,
    /// Number of accounts, a multiple of 20. Defaults to 200, or to 2,000 for the office.
    #[arg(long)]
    accounts: Option<usize>,
    /// Number of PEP nodes per account that its contacts are notified of.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(0..=3))]
    pep_nodes: u8,
    /// Duration of each operation's measurement in seconds, if the server keeps up.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
    /// Reconnects per second. A lower rate attributes more background work to each.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u16).range(1..))]
    reconnect_rate: u16,
    /// Seconds to keep measuring after the last operation, so that deferred writes are included.
    #[arg(long, default_value_t = 3)]
    settle_seconds: u16,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Variant {
    /// Each account has one device and 20 contacts.
    OneDevice,
    /// Each account has two devices and 20 contacts.
    TwoDevices,
    /// All accounts are in one shared group and log in at once. Only the login is measured.
    Office,
}

/// Something whose cost is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// The first login, while the other accounts log in too.
    Login,
    /// One second with everyone online, which shows the background work that the other operations include.
    IdleSecond,
    Reconnect,
    Message,
    RoomMessage,
    /// The newest page of two archives, which shows that the server has stored the messages.
    History,
}

impl Operation {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Login => "login",
            Self::IdleSecond => "idle second",
            Self::Reconnect => "reconnect",
            Self::Message => "message",
            Self::RoomMessage => "room message",
            Self::History => "history",
        }
    }
}

/// The results for one server.
#[derive(Debug)]
pub(crate) struct Run {
    pub(crate) server: Identity,
    /// In the same order for every server.
    pub(crate) measurements: Vec<Measurement>,
}

/// Totals over all repetitions of an operation.
#[derive(Debug)]
pub(crate) struct Measurement {
    pub(crate) operation: Operation,
    pub(crate) count: usize,
    /// Time until the last operation was complete.
    pub(crate) elapsed: Duration,
    pub(crate) server_cpu: Duration,
    /// `None` if the database is embedded.
    pub(crate) database_cpu: Option<Duration>,
    /// Most frequent first. `None` if the database is embedded.
    pub(crate) statements: Option<Vec<Statement>>,
    pub(crate) stanzas: Tally,
}

impl Measurement {
    /// Returns the CPU time of server and database together, in milliseconds per operation.
    pub(crate) fn total_cpu_millis(&self) -> f64 {
        self.millis_each(self.server_cpu + self.database_cpu.unwrap_or_default())
    }

    pub(crate) fn millis_each(&self, total: Duration) -> f64 {
        total.as_secs_f64() * 1000.0 / self.count as f64
    }

    pub(crate) fn each(&self, total: u64) -> f64 {
        total as f64 / self.count as f64
    }
}

impl WorkloadArgs {
    /// Returns the population, and raises the open file limit for it. Call this before starting a server.
    pub(crate) fn population(&self) -> anyhow::Result<Population> {
        let (default_accounts, devices, contacts) = match self.variant {
            Variant::OneDevice => (200, 1, Contacts::Ring),
            Variant::TwoDevices => (200, 2, Contacts::Ring),
            Variant::Office => (2_000, 1, Contacts::SharedGroup),
        };
        let population = Population {
            accounts: self.accounts.unwrap_or(default_accounts),
            devices,
            contacts,
            pep_nodes: self.pep_nodes.into(),
        };
        descriptors::ensure_limit(population.sessions())?;
        population.validate()
    }

    /// Returns a one-line summary of the population.
    pub(crate) fn description(&self) -> anyhow::Result<String> {
        let population = self.population()?;
        let variant = match self.variant {
            Variant::OneDevice => "with one device and 20 contacts each",
            Variant::TwoDevices => "with two devices and 20 contacts each",
            Variant::Office => "in one shared group",
        };
        Ok(format!(
            "{} accounts {variant}, {} PEP nodes per account, {} rooms of 20, no TLS",
            population.accounts,
            population.pep_nodes,
            population.rooms()
        ))
    }

    /// Runs the workload against a server that has the accounts, but has never seen a client.
    pub(crate) fn run(&self, server: &Server) -> anyhow::Result<Run> {
        let population = self.population()?;
        let target = population.target(server.addresses.clone());
        let mut keys = KeyCache::default();
        eprintln!("{}: setup", server.identity);
        // COMPAT(ejabberd, 23.01): on Mnesia, creating PEP nodes concurrently fails.
        workload::set_up(population, 1, &target, &mut keys)?;

        let mut driver = Driver::new(population, &target, &mut keys)?;
        driver.settle(self.settle_time())?;
        let mut measurements = vec![self.measure(Operation::Login, server, &mut driver)?];
        if self.variant != Variant::Office {
            driver.warm_up(CONCURRENCY).context("the warm-up failed")?;
            driver.settle(self.settle_time())?;
            for operation in [
                Operation::IdleSecond,
                Operation::Reconnect,
                Operation::Message,
                Operation::RoomMessage,
                Operation::History,
            ] {
                measurements.push(self.measure(operation, server, &mut driver)?);
            }
        }
        driver.log_out()?;

        Ok(Run {
            server: server.identity.clone(),
            measurements,
        })
    }

    fn measure(&self, operation: Operation, server: &Server, driver: &mut Driver<'_>) -> anyhow::Result<Measurement> {
        eprintln!("{}: {}", server.identity, operation.name());
        driver.take_tally();
        // The statistics are reset and read outside the CPU measurement, because both take database CPU time.
        if let Some(postgres) = &server.postgres {
            postgres.reset_statistics()?;
        }
        let meter = Meter::start(&server.processes)?;

        let started = Instant::now();
        let count = self
            .perform(operation, &server.identity, driver)
            .context(operation.name())?;
        let elapsed = started.elapsed();
        if operation != Operation::IdleSecond {
            driver.settle(self.settle_time())?;
        }

        let usage = meter.stop()?;
        let statements = server.postgres.as_ref().map(Postgres::statistics);
        Ok(Measurement {
            operation,
            count,
            elapsed,
            server_cpu: usage.cpu.context("the server has no process")?,
            database_cpu: usage.database_cpu,
            statements: statements.transpose()?,
            stanzas: driver.take_tally(),
        })
    }

    /// Repeats an operation and returns the number of repetitions.
    fn perform(&self, operation: Operation, server: &Identity, driver: &mut Driver<'_>) -> anyhow::Result<usize> {
        let pace = |per_second: u32| Pace {
            count: usize::from(self.seconds) * per_second as usize,
            per_second,
            may_overlap: true,
        };
        match operation {
            Operation::Login => {
                let concurrency = match self.variant {
                    Variant::OneDevice | Variant::TwoDevices => CONCURRENCY,
                    Variant::Office => usize::MAX,
                };
                driver.log_in(concurrency, server.sends_all_pep)?;
                Ok(self.population()?.sessions())
            }
            Operation::IdleSecond => {
                driver.idle(Duration::from_secs(self.seconds.into()))?;
                Ok(self.seconds.into())
            }
            Operation::Reconnect => {
                let pace = pace(self.reconnect_rate.into());
                driver.reconnect(pace, server.sends_all_pep).map(|()| pace.count)
            }
            Operation::Message => {
                let pace = pace(MESSAGES_PER_SECOND);
                driver.chat(pace).map(|()| pace.count)
            }
            Operation::RoomMessage => {
                let pace = pace(ROOM_MESSAGES_PER_SECOND);
                driver.post(pace).map(|()| pace.count)
            }
            Operation::History => driver.read_history(HISTORY_READS).map(|()| HISTORY_READS),
        }
    }

    fn settle_time(&self) -> Duration {
        Duration::from_secs(self.settle_seconds.into())
    }
}
