//! Runs many seeds in parallel, and summarizes what they reached and found.

use std::{
    collections::BTreeMap,
    io::{IsTerminal as _, stderr},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use sim::{Fault, KNOWN_DEFECTS};

use crate::{Options, failure, scenario::Scenario, server_log::RECOVERY_PATHS, simulation::Report};

/// Returns whether all seeds passed.
pub(crate) fn run(options: &Options) -> Result<bool> {
    let budget = Budget::new(options);
    let seeds = Mutex::new(select_seeds(options, budget)?);
    let jobs = options.jobs.map_or_else(thread::available_parallelism, Ok)?;

    let started = Instant::now();
    let next_scenario = || match budget {
        Budget::Time(limit) if started.elapsed() >= limit => None,
        _ => seeds.lock().next().map(|seed| options.scenario(seed)),
    };
    let mut summary = Summary::default();
    thread::scope(|scope| {
        let (sender, results) = mpsc::channel();
        for sender in vec![sender; jobs.get()] {
            scope.spawn(move || {
                while let Some(scenario) = next_scenario()
                    && sender.send((run_seed(options, &scenario), scenario)).is_ok()
                {}
            });
        }
        for (report, scenario) in results {
            summary.add(options, &scenario, report?);
            summary.show_progress(budget, started.elapsed());
            if !summary.failures.is_empty() && !options.keep_going {
                break;
            }
        }
        anyhow::Ok(())
    })?;
    summary.print(started.elapsed());

    if let Some((seed, kind)) = summary.failures.first_key_value()
        && !options.keep_going
    {
        eprintln!("\nShrinking the schedule of seed {seed}; the result may involve other devices and messages");
        failure::replay(options, &failure::shrink(options, options.scenario(*seed), kind)?)?;
    }
    Ok(summary.failures.is_empty())
}

/// Decides when a campaign ends.
#[derive(Clone, Copy)]
enum Budget {
    Seeds(usize),
    /// Wall time, after which only the seeds that have started are finished.
    Time(Duration),
}

impl Budget {
    fn new(options: &Options) -> Self {
        match options.minutes {
            Some(minutes) => Self::Time(Duration::from_mins(minutes.into())),
            None if options.seeds.is_empty() => Self::Seeds(options.count.get()),
            None => Self::Seeds(options.seeds.len()),
        }
    }
}

fn select_seeds(options: &Options, budget: Budget) -> Result<Box<dyn Iterator<Item = u64> + Send + '_>> {
    /// Far more than it takes to draw any possible combination of faults.
    const MAX_SKIPPED: usize = 100_000;
    if !options.seeds.is_empty() {
        return Ok(Box::new(options.seeds.iter().copied()));
    }

    let first = options.from.unwrap_or_else(|| fastrand::u64(..1_000_000_000));
    let is_wanted = |seed: &u64| options.scenario(*seed).combines(&options.with);
    ensure!(
        (first..=u64::MAX).take(MAX_SKIPPED).any(|seed| is_wanted(&seed)),
        "no seed combines these faults"
    );
    let seeds = (first..=u64::MAX).filter(is_wanted);
    Ok(match budget {
        Budget::Seeds(count) => {
            println!("Running {count} seeds from {first}");
            Box::new(seeds.take(count))
        }
        Budget::Time(limit) => {
            println!("Running seeds from {first} for {} s", limit.as_secs());
            Box::new(seeds)
        }
    })
}

fn run_seed(options: &Options, scenario: &Scenario) -> Result<Report> {
    let report = scenario.run()?;
    if options.check_determinism {
        let repeat = scenario.run()?;
        let mut lines = report.timeline.lines().zip(repeat.timeline.lines());
        ensure!(
            report.trace_hash == repeat.trace_hash,
            "seed {} is not deterministic; the timelines first differ at {:#?}",
            scenario.seed,
            lines.find(|(first, second)| first != second)
        );
    }
    Ok(report)
}

#[derive(Default)]
struct Summary {
    seeds: usize,
    simulated_time: Duration,
    /// The kind of each failing seed's first failure.
    failures: BTreeMap<u64, String>,
    cluster_sizes: BTreeMap<String, usize>,
    faults: BTreeMap<String, usize>,
    paths: BTreeMap<String, usize>,
    known_defects: BTreeMap<String, usize>,
}

impl Summary {
    fn add(&mut self, options: &Options, scenario: &Scenario, mut report: Report) {
        self.seeds += 1;
        self.simulated_time += report.simulated_time;
        *self
            .cluster_sizes
            .entry(format!("size {}", scenario.nodes()))
            .or_default() += 1;
        for fault in scenario.rounds().iter().flat_map(sim::Round::faults) {
            *self.faults.entry(fault.kind()).or_default() += 1;
        }
        for (path, count) in report.coverage {
            *self.paths.entry(path).or_default() += count;
        }

        for finding in report.findings.iter().filter(|finding| options.is_failure(finding)) {
            clear_progress();
            println!("seed {} FAILED: {}", scenario.seed, finding.description.trim_start());
            self.failures
                .entry(scenario.seed)
                .or_insert_with(|| finding.kind.clone());
        }
        report
            .findings
            .dedup_by(|one, other| one.known_defect == other.known_defect);
        for defect in report.findings.into_iter().filter_map(|finding| finding.known_defect) {
            *self.known_defects.entry(defect).or_default() += 1;
        }
    }

    /// Updates the status line on a terminal, or else prints it for every tenth seed.
    fn show_progress(&self, budget: Budget, elapsed: Duration) {
        let duration = match budget {
            Budget::Seeds(total) => elapsed.mul_f64(total as f64 / self.seeds as f64),
            Budget::Time(limit) => limit,
        };
        let status = format!(
            "{} seeds, {} failed, about {} s left",
            self.seeds,
            self.failures.len(),
            duration.saturating_sub(elapsed).as_secs()
        );
        if stderr().is_terminal() {
            clear_progress();
            eprint!("{status}");
        } else if self.seeds.is_multiple_of(10) {
            eprintln!("{status}");
        }
    }

    fn print(&self, elapsed: Duration) {
        clear_progress();
        print_counts(
            "Clusters",
            &self.cluster_sizes,
            (1..=5).map(|size| format!("size {size}")),
        );
        print_counts("Faults", &self.faults, Fault::kinds());
        print_counts(
            "Recovery paths and client activity",
            &self.paths,
            RECOVERY_PATHS.iter().map(|(name, _)| *name),
        );
        print_counts(
            "Seeds that hit a known defect",
            &self.known_defects,
            KNOWN_DEFECTS.iter().map(|defect| defect.name),
        );
        println!(
            "\n{} passed, {} failed; simulated {} s in {:.1} s",
            self.seeds - self.failures.len(),
            self.failures.len(),
            self.simulated_time.as_secs(),
            elapsed.as_secs_f64()
        );
    }
}

/// Prints a table, in which the `possible` names that were never counted appear too.
fn print_counts(title: &str, counts: &BTreeMap<String, usize>, possible: impl IntoIterator<Item = impl AsRef<str>>) {
    println!("\n{title}");
    for (name, count) in counts {
        println!("{count:>9}  {name}");
    }
    for name in possible {
        if !counts.contains_key(name.as_ref()) {
            println!("    never  {}", name.as_ref());
        }
    }
}

fn clear_progress() {
    if stderr().is_terminal() {
        eprint!("\r\x1b[K");
    }
}
