//! Runs one scenario in this process.

use std::{
    collections::BTreeMap,
    panic,
    path::Path,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result};
use assembly::Platform;
use hearth::embedded::Launcher;
use serde::{Deserialize, Serialize};
use sim::{Churn, History, Recorder};
use tracing_subscriber::{filter::Targets, layer::SubscriberExt as _};

use crate::{
    database::Database,
    deployment::{DirectTls, SimulatedCluster},
    environment::Environment,
    interpose,
    network::Network,
    node::NodeHost,
    scenario::Scenario,
    server_log::{REJECTIONS_TARGET, ServerLog},
    world::{self, Process, World},
};

/// Unoptimized builds need a large stack to start a server.
const STACK_BYTES: usize = 64 << 20;
/// Real time after which a run is considered hung. A deadlock or a busy loop freezes virtual time.
const WATCHDOG_TIMEOUT: Duration = Duration::from_mins(10);

/// The outcome of a run.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// Covers the time of every packet and SQL statement, and everything that the clients saw.
    pub(crate) trace_hash: u64,
    pub(crate) simulated_time: Duration,
    pub(crate) findings: Vec<Finding>,
    pub(crate) coverage: BTreeMap<String, usize>,
    pub(crate) timeline: String,
}

/// The first of a run's violations of one kind.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Finding {
    /// The anomaly, or the root cause if the run could not finish.
    pub(crate) kind: String,
    /// The name of the expected failure that covers it.
    pub(crate) known_defect: Option<String>,
    pub(crate) description: String,
    /// The relevant part of the timeline.
    pub(crate) excerpt: String,
}

/// Runs the scenario, with its files in the working directory. A process can do this only once.
pub(crate) fn run(scenario: Scenario) -> Result<Report> {
    let launcher = Launcher::new()?;
    let connector = DirectTls::with_new_certificate(scenario.nodes())?;
    // A new thread has not drawn its hash seeds yet.
    let (sender, report) = mpsc::channel();
    thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || sender.send(simulate(&scenario, &launcher, connector)))?;
    report
        .recv_timeout(WATCHDOG_TIMEOUT)
        .context("the simulation hung or panicked")?
}

fn simulate(scenario: &Scenario, launcher: &Launcher, connector: DirectTls) -> Result<Report> {
    let seed = scenario.seed;
    interpose::set_seed(seed);
    interpose::set_clocks(world::START);
    let environment = Environment::new(seed);
    let recorder = Recorder::start();
    abort_on_panic(environment.clone());

    let log = ServerLog {
        environment: environment.clone(),
        recorder: recorder.clone(),
    };
    let filter: Targets = format!("info,openraft=off,storage::migrate=warn,{}", scenario.log)
        .trim_end_matches(',')
        .parse()?;
    let filter = filter.with_target(REJECTIONS_TARGET, tracing::Level::DEBUG);
    let _subscriber = tracing::subscriber::set_default(tracing_subscriber::registry().with(filter).with(log));

    let world = World {
        environment: environment.clone(),
        network: Network::new(&environment, scenario.nodes()),
        outside: Process::new(&environment)?,
        planted_bug: scenario.planted_bug.map(Into::into),
    };
    let database = Database::create(
        Path::new("hearth.db"),
        &environment,
        world.outside.runtime.handle().clone(),
    )?;
    let platform = Platform {
        random: Arc::new(environment.clone()),
        network: Some(world.network.sockets.clone()),
        database: Some(Arc::new(database.clone())),
        ..Platform::system()
    };
    let _platform = platform.install_on_this_thread();

    let hosts = (1..=scenario.nodes()).map(|node| NodeHost::install(node, launcher, &platform));
    let hosts = hosts.collect::<Result<Vec<_>>>()?;
    let mut cluster = SimulatedCluster {
        environment: environment.clone(),
        database,
        hosts: hosts.clone(),
    };
    let rounds = scenario.rounds();
    let churn = Churn::times(scenario.churn).context("the churn is out of range")?;
    let workload_recorder = recorder.clone();
    let outcome = world.run(&hosts, async move {
        cluster.start().await?;
        sim::run(&mut cluster, connector, rounds, seed, churn, &workload_recorder).await
    });

    let history = recorder.history();
    let mut state = environment.lock();
    state.trace(&history);
    state.coverage.extend(history.coverage());
    Ok(Report {
        trace_hash: state.trace_hash(),
        simulated_time: state.now,
        findings: findings(&history, outcome),
        coverage: state
            .coverage
            .iter()
            .map(|(path, count)| ((*path).to_owned(), *count))
            .collect(),
        timeline: history.to_string(),
    })
}

/// Makes a panic in any task end the run. tokio would otherwise swallow it.
fn abort_on_panic(environment: Environment) {
    let print = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        print(panic);
        environment.abort(panic.to_string());
    }));
}

fn findings(history: &History, outcome: Result<()>) -> Vec<Finding> {
    if let Err(error) = outcome {
        let description = format!("Aborted: {error:#}");
        return vec![Finding {
            kind: error.root_cause().to_string().lines().take(1).collect(),
            known_defect: None,
            excerpt: history.excerpt(history.last_round(), &description).to_string(),
            description,
        }];
    }

    let mut findings = BTreeMap::new();
    for violation in sim::check(history) {
        let known_defect = sim::known_defect(&violation);
        findings
            .entry((known_defect, violation.anomaly))
            .or_insert_with(|| Finding {
                kind: format!("{:?}", violation.anomaly),
                known_defect: known_defect.map(str::to_owned),
                description: violation.to_string(),
                excerpt: history.excerpt(violation.round, &violation.detail).to_string(),
            });
    }
    findings.into_values().collect()
}
