//! Runs every fault repeatedly and prints a table of recovery times. Not part of the default test run.
//!
//! Run it with `HEARTH_CLUSTER_MATRIX_RUNS=20 cargo test -p tests -F e2e --test cluster matrix -- --nocapture`. The
//! test does nothing unless that variable is set. Optional variables:
//!
//! - `HEARTH_CLUSTER_MATRIX_ONLY`: cluster sizes, such as `3` or `2,5`.
//! - `HEARTH_CLUSTER_MATRIX_FAULT`: substrings of fault names, such as `Pause` or `Kill,PowerLoss`.
//! - `HEARTH_CLUSTER_MATRIX_AT_ONCE`: number of table rows to run concurrently.

use std::{fmt, time::Duration};

use anyhow::{Context as _, Result};
use futures_util::stream::{self, StreamExt as _};

use crate::{
    faults::{Fault, Role},
    from_env,
    network_fleet::{NetworkFleet, Timings},
};

use Role::{Follower, Leader};

const PAUSE: Duration = Duration::from_secs(20);
const LONG_PAUSE: Duration = Duration::from_secs(90);
const DATABASE_DOWN: Duration = Duration::from_secs(15);
const FLAP: Duration = Duration::from_secs(20);
const DATABASE_DOWN_LONG: Duration = Duration::from_secs(120);

/// The faults to run for each cluster size.
const MATRIX: &[(usize, &[Fault])] = &[
    (
        2,
        &[
            Fault::Kill(Follower),
            Fault::Kill(Leader),
            Fault::PowerLoss(Follower),
            Fault::PowerLoss(Leader),
            Fault::Partition(Follower),
            Fault::Pause(Follower, PAUSE),
            Fault::Pause(Leader, PAUSE),
            Fault::Flap(FLAP),
        ],
    ),
    (
        3,
        &[
            Fault::Kill(Follower),
            Fault::Kill(Leader),
            Fault::PowerLoss(Follower),
            Fault::PowerLoss(Leader),
            Fault::Partition(Follower),
            Fault::Partition(Leader),
            Fault::OneWay(Follower),
            Fault::OneWay(Leader),
            Fault::Triangle,
            Fault::Pause(Follower, PAUSE),
            Fault::Pause(Leader, PAUSE),
            Fault::Pause(Follower, LONG_PAUSE),
            Fault::Pause(Leader, LONG_PAUSE),
            Fault::DatabaseOutage(DATABASE_DOWN),
            Fault::DatabaseOutage(DATABASE_DOWN_LONG),
            Fault::DatabasePartition(Follower, DATABASE_DOWN),
            Fault::DatabasePartition(Leader, DATABASE_DOWN),
            Fault::Flap(FLAP),
            Fault::KillTwo(Leader),
            Fault::KillAll,
        ],
    ),
    (
        5,
        &[
            Fault::Kill(Follower),
            Fault::Kill(Leader),
            Fault::PartitionTwo(Follower),
            Fault::PartitionTwo(Leader),
        ],
    ),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn matrix() -> Result<()> {
    let runs: usize = from_env("HEARTH_CLUSTER_MATRIX_RUNS", 0)?;
    let only = from_env("HEARTH_CLUSTER_MATRIX_ONLY", "2,3,5".to_owned())?;
    let fault_filter: String = from_env("HEARTH_CLUSTER_MATRIX_FAULT", String::new())?;
    let concurrency = from_env("HEARTH_CLUSTER_MATRIX_AT_ONCE", 1)?;
    if runs == 0 {
        return Ok(());
    }
    let sizes: Vec<_> = only.split(',').map(str::trim).collect();
    let rows = MATRIX
        .iter()
        .filter(|(servers, _)| sizes.contains(&servers.to_string().as_str()));
    let cells = rows.flat_map(|(servers, faults)| faults.iter().map(|fault| (*servers, *fault)));
    let is_selected = |fault: &Fault| {
        fault_filter
            .split(',')
            .any(|pattern| format!("{fault:?}").contains(pattern))
    };
    let cells = cells.filter(|(_, fault)| is_selected(fault));

    let mut results = stream::iter(cells)
        .map(|(servers, fault)| tokio::spawn(repeat(servers, fault, runs)))
        .buffered(concurrency);
    let mut table = Vec::new();
    let mut failures_found = Vec::new();
    while let Some(result) = results.next().await {
        let (row, failures) = result?;
        table.push(row);
        failures_found.extend(failures);
    }

    println!(
        "{:<30} {:<22} {:<22} {:<22} (min/median/max in s)",
        "fault", "first unavailable", "login", "full recovery"
    );
    for row in &table {
        println!("{row}");
    }
    failures_found.into_iter().next().map_or(Ok(()), Err)
}

/// Runs one fault repeatedly against the same fleet, replacing the fleet after a failed run.
async fn repeat(node_count: usize, fault: Fault, runs: usize) -> (Row, Vec<anyhow::Error>) {
    let mut times = Vec::new();
    let mut failures = Vec::new();
    let mut network_fleet = None;
    for run in 1..=runs {
        let result = run_fault(&mut network_fleet, node_count, fault).await;
        match result.with_context(|| format!("run {run}")) {
            Ok(took) => times.push(took),
            Err(error) => {
                eprintln!("{error:?}");
                failures.push(error);
                network_fleet = None;
            }
        }
    }
    if let Some(network_fleet) = network_fleet {
        // Failures were already printed for each run.
        let _ = network_fleet.fleet.finish();
    }
    let row = Row {
        node_count,
        fault,
        times,
    };
    (row, failures)
}

async fn run_fault(network_fleet: &mut Option<NetworkFleet>, node_count: usize, fault: Fault) -> Result<Timings> {
    if network_fleet.is_none() {
        *network_fleet = Some(NetworkFleet::start(node_count).await?);
    }
    network_fleet
        .as_mut()
        .context("fleet was not started")?
        .run_fault(fault)
        .await
}

/// One row of the table.
struct Row {
    node_count: usize,
    fault: Fault,
    times: Vec<Timings>,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = |pick: fn(&Timings) -> Option<Duration>| spread(self.times.iter().filter_map(pick).collect());
        let fault = format!("{:?}, {} nodes", self.fault, self.node_count);
        write!(
            f,
            "{fault:<30} {:<22} {:<22} {:<22} {} runs",
            all(|it| it.first_unavailable),
            all(|it| Some(it.login)),
            all(|it| Some(it.healed)),
            self.times.len()
        )
    }
}

/// Formats `times` as `min/median/max` in seconds.
fn spread(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let (Some(first), Some(last)) = (times.first(), times.last()) else {
        return "–".to_owned();
    };
    let median = times[times.len() / 2];
    let seconds = [first, &median, last].map(Duration::as_secs_f64);
    format!("{:.2}/{:.2}/{:.2}", seconds[0], seconds[1], seconds[2])
}

#[test]
fn spread_shows_min_median_and_max() {
    let millis = |all: &[u64]| spread(all.iter().copied().map(Duration::from_millis).collect());
    assert_eq!(millis(&[3000, 1000, 2500]), "1.00/2.50/3.00");
    assert_eq!(millis(&[]), "–");
}
