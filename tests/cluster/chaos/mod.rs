//! Runs the workload and guarantee checker of the `sim` crate against three real nodes and a real database.
//! See `crates/dev/sim/README.md`.

mod connector;
mod deployment;

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use sim::{Fault, Recorder, Round, Violation, known_defect};
use testkit::databases::Kind;
use tests::support::random::Random;

use crate::from_env;
use deployment::Processes;

const NODES: usize = 3;
/// Number of rounds to draw before concluding that a combination of faults cannot occur.
const COMBINATION_SEARCH_LIMIT: usize = 100_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guarantees_hold_without_faults() -> Result<()> {
    run(
        "fault-free",
        Processes::on_loopback().await?,
        vec![Round::fault_free(); 2],
        1,
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guarantees_hold_on_postgresql() -> Result<()> {
    run_random_faults("postgresql", Processes::on_postgres().await?, Processes::supports, 30).await
}

/// Uses MariaDB unless `HEARTH_TEST_MYSQL_BIN` is set. `cargo xtask soak` runs it both ways.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guarantees_hold_on_mysql() -> Result<()> {
    let database = Kind::Mysql.to_string().to_lowercase();
    run_random_faults(
        &database,
        Processes::on_mysql().await?,
        Processes::supports_without_standby,
        10,
    )
    .await
}

async fn run_random_faults(
    database: &str,
    processes: Processes,
    is_supported: fn(&Fault) -> bool,
    default_minutes: u64,
) -> Result<()> {
    let seed = from_env("HEARTH_CHAOS_SEED", Random::fresh_seed())?;
    println!("HEARTH_CHAOS_SEED={seed}");
    let duration = Duration::from_secs(60 * from_env("HEARTH_CHAOS_MINUTES", default_minutes)?);

    let kinds = from_env("HEARTH_CHAOS_WITH", String::new())?;
    let kinds: Vec<String> = kinds.split_terminator(',').map(str::to_owned).collect();
    ensure!(
        Round::random(NODES, seed, is_supported)
            .take(COMBINATION_SEARCH_LIMIT)
            .any(|round| round.combines(&kinds)),
        "invalid HEARTH_CHAOS_WITH: no round on {database} combines {kinds:?}"
    );

    // Rounds are drawn lazily, so the clock starts after the setup, and the last round runs to completion.
    let mut started: Option<Instant> = None;
    let rounds = Round::random(NODES, seed, is_supported)
        .filter(move |round| round.combines(&kinds))
        .take_while(move |_| started.get_or_insert_with(Instant::now).elapsed() < duration);
    run(&format!("{database}-{seed}"), processes, rounds, seed).await
}

async fn run(name: &str, mut processes: Processes, rounds: impl IntoIterator<Item = Round>, seed: u64) -> Result<()> {
    let recorder = Recorder::start();
    let connector = processes.connector()?;
    let rounds = rounds
        .into_iter()
        .inspect(|round| println!("round with faults {:?}", round.faults()));
    let outcome = sim::run(
        &mut processes,
        connector.clone(),
        rounds,
        seed,
        sim::Churn::NORMAL,
        &recorder,
    )
    .await;

    let history = recorder.history();
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("chaos-{name}"));
    fs::create_dir_all(&directory)?;
    fs::write(directory.join("timeline.txt"), history.to_string())?;
    println!("details are in {}", directory.display());
    outcome?;

    let violations = sim::check(&history);
    let lines: Vec<_> = violations.iter().map(Violation::to_string).collect();
    fs::write(directory.join("violations.txt"), lines.join("\n"))?;
    let coverage = history.coverage();
    println!("{coverage:#?}");
    print_summary(&violations);

    let unexpected = violations.iter().filter(|it| known_defect(it).is_none()).count();
    ensure!(unexpected == 0, "{unexpected} unexpected violations");
    for path in ["acknowledged messages", "carbons", "catch-up deliveries", "resumptions"] {
        ensure!(coverage.contains_key(path), "the run had no {path}");
    }
    connector.ensure_web_coverage()?;
    processes.finish()
}

fn print_summary(violations: &[Violation]) {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for violation in violations {
        groups
            .entry((known_defect(violation), violation.anomaly))
            .or_default()
            .push(violation);
    }
    for ((defect, anomaly), group) in groups {
        let verdict = defect.unwrap_or("UNEXPECTED");
        println!(
            "{verdict}, {:?}: {} like {}",
            anomaly.guarantee(),
            group.len(),
            group[0]
        );
    }
}
