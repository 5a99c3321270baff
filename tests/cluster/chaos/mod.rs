//! Runs the workload and guarantee checker of the `sim` crate against three real nodes and PostgreSQL with a
//! synchronous standby. See `crates/dev/sim/README.md`.

mod deployment;

use std::{collections::BTreeMap, fs, path::Path};

use anyhow::{Result, ensure};
use sim::{Recorder, Round, Violation, known_defect};
use tests::support::random::Random;

use crate::from_env;
use deployment::Processes;

const NODES: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_known_defects_appear_without_faults() -> Result<()> {
    run(
        "fault-free",
        Processes::on_loopback().await?,
        vec![Round::fault_free(); 2],
        1,
    )
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_known_defects_appear_under_random_faults() -> Result<()> {
    let seed = from_env("HEARTH_CHAOS_SEED", Random::fresh_seed())?;
    println!("HEARTH_CHAOS_SEED={seed}");
    let rounds = Round::random(NODES, seed, Processes::supports).take(from_env("HEARTH_CHAOS_ROUNDS", 22)?);
    run(
        &seed.to_string(),
        Processes::on_private_network().await?,
        rounds.collect(),
        seed,
    )
    .await
}

async fn run(name: &str, mut processes: Processes, rounds: Vec<Round>, seed: u64) -> Result<()> {
    let recorder = Recorder::start();
    let connector = processes.connector()?;
    let rounds = rounds
        .into_iter()
        .inspect(|round| println!("round with faults {:?}", round.faults()));
    let outcome = sim::run(&mut processes, connector, rounds, seed, &recorder).await;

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
