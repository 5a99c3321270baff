//! Attributes statements and allocations to operations, and formats the budget file.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use crate::{
    postgres::Transaction,
    workload::{Operation, Workload},
    world::{Recording, World},
};

/// Longer than the slowest deferred write, which is that of the delivery trace.
const DEFERRED_WRITES: Duration = Duration::from_secs(6);
/// Longer than the delay of a delivery mark. Not a multiple of a timer's period, so each repetition meets other timers.
const REPETITION_INTERVAL: Duration = Duration::from_millis(317);
const REPETITIONS: usize = 9;
/// Longer than the period of every poll and heartbeat that can fall due during the measurements.
const IDLE_PERIOD: Duration = Duration::from_secs(65);
/// Allocation counts below this are compared exactly.
const EXACT_BELOW: u64 = 1_000;
/// Length in characters at which the budget file truncates a statement.
const MAX_SQL_CHARS: usize = 140;

/// What one operation costs all nodes together.
pub(crate) struct Cost {
    pub(crate) operation: &'static str,
    /// Includes `BEGIN`, `COMMIT` and deferred writes.
    pub(crate) statements: Vec<String>,
    /// Sequential database round trips until the clients have received what they were waiting for.
    round_trips: usize,
    allocations: u64,
}

impl Cost {
    /// Performs `operation` repeatedly, and prints the timeline of its statements.
    pub(crate) fn measure(workload: &mut Workload, operation: &Operation, periodic: &PeriodicWork) -> Result<Self> {
        // The minimum omits what only some repetitions pay for: cold caches, growing buffers and coinciding timers.
        let mut allocations = u64::MAX;
        for _ in 0..REPETITIONS {
            let run = Run::perform(workload, operation, REPETITION_INTERVAL, periodic)?;
            allocations = allocations.min(run.allocations());
        }

        // Statements are counted in isolation, so that the operation shares no batch with another one.
        workload.world.pass_time(DEFERRED_WRITES)?;
        let run = Run::perform(workload, operation, DEFERRED_WRITES, periodic)?;
        run.print_timeline(operation);
        Ok(Self {
            operation: operation.name,
            statements: run.recording.transactions.iter().flat_map(Transaction::sql).collect(),
            round_trips: run.round_trips(),
            allocations,
        })
    }

    /// Keeps the allocation count in the `committed` budget file if it is large and within 0.5% of the measured one.
    /// Large counts vary slightly with the operations that ran earlier.
    pub(crate) fn tolerate_jitter(&mut self, committed: &str) {
        let prefix = self.summary_prefix();
        let budget = committed.lines().find_map(|line| line.strip_prefix(&prefix));
        if let Some(budget) = budget.and_then(|figure| figure.trim().parse::<u64>().ok())
            && budget >= EXACT_BELOW
            && budget.abs_diff(self.allocations) <= budget / 200
        {
            self.allocations = budget;
        }
    }

    /// Formats the operation's line in the budget file, up to the allocation count.
    fn summary_prefix(&self) -> String {
        format!(
            "{:<16} statements: {:>2}   round trips: {:>2}   allocations:",
            self.operation,
            self.statements.len(),
            self.round_trips
        )
    }
}

/// One execution of an operation, without the periodic work that happened meanwhile.
struct Run {
    recording: Recording,
    /// The last database round before the operation completed.
    last_round: u64,
}

impl Run {
    fn perform(
        workload: &mut Workload,
        operation: &Operation,
        aftermath: Duration,
        periodic: &PeriodicWork,
    ) -> Result<Self> {
        workload.world.start_recording()?;
        (operation.perform)(workload).with_context(|| format!("failed to perform \"{}\"", operation.name))?;
        let last_round = workload.world.database_round();
        workload.world.acknowledge_stanzas()?;
        workload.world.pass_time(aftermath)?;

        let mut recording = workload.world.take_recording();
        // No timer fires at the first instant, so even a statement that resembles a poll is the operation's doing.
        let started_at = recording.started_at;
        recording
            .transactions
            .retain(|transaction| transaction.at == started_at || !periodic.includes(transaction));
        Ok(Self { recording, last_round })
    }

    fn round_trips(&self) -> usize {
        let statements = self.recording.transactions.iter().flat_map(|it| &it.statements);
        let rounds: BTreeSet<_> = statements.map(|statement| statement.round).collect();
        rounds.range(..=self.last_round).count()
    }

    /// Sums the allocations of the instants at which the operation caused client traffic or ran a statement.
    fn allocations(&self) -> u64 {
        let recording = &self.recording;
        let mut instants = recording.client_traffic.clone();
        instants.extend(recording.transactions.iter().map(|transaction| transaction.at));
        instants.iter().filter_map(|at| recording.allocations.get(at)).sum()
    }

    fn print_timeline(&self, operation: &Operation) {
        println!("{}:", operation.name);
        for transaction in &self.recording.transactions {
            let millis = (transaction.at - self.recording.started_at).as_millis();
            for statement in &transaction.statements {
                let timing = if statement.round <= self.last_round {
                    "during"
                } else {
                    "after"
                };
                println!(
                    "  {millis:>4} ms  {timing:<6}  node {}  {}",
                    transaction.node, statement.sql
                );
            }
        }
        println!();
    }
}

/// The transactions that idle nodes run, such as polls and heartbeats. Their number depends on time rather than load.
pub(crate) struct PeriodicWork(BTreeSet<Vec<String>>);

impl PeriodicWork {
    pub(crate) fn observe(world: &mut World) -> Result<Self> {
        world.acknowledge_stanzas()?;
        world.pass_time(DEFERRED_WRITES)?;
        world.start_recording()?;
        world.pass_time(IDLE_PERIOD)?;

        let recording = world.take_recording();
        ensure!(recording.client_traffic.is_empty(), "the clients were not idle");
        let others = recording.transactions.iter().filter(|it| !is_journal_upkeep(it));
        Ok(Self(others.map(|it| it.sql().collect()).collect()))
    }

    fn includes(&self, transaction: &Transaction) -> bool {
        is_journal_upkeep(transaction) || self.0.contains(&transaction.sql().collect::<Vec<_>>())
    }
}

/// Returns whether this is a poll or a compaction of the change journal. These take a few more statements after a
/// change than on an idle node, but no more for a thousand changes than for one.
fn is_journal_upkeep(transaction: &Transaction) -> bool {
    let [statement] = &transaction.statements[..] else {
        return false;
    };
    let sql = &statement.sql;
    sql.starts_with("UPDATE change_journal ") || sql.starts_with("SELECT ") && sql.contains(" FROM change_journal")
}

/// Formats the budget file. Each line names its operation, so that it makes sense on its own in a diff.
pub(crate) fn render(costs: &[Cost], periodic: &PeriodicWork) -> String {
    let mut lines = vec![
        "# The cost of each operation on three nodes with PostgreSQL. See \"Budgets\" in ../README.md.".to_owned(),
        "# Generated by a test. Update it with: HEARTH_UPDATE_SNAPSHOTS=1 cargo xtask test snapshot".to_owned(),
        String::new(),
    ];
    for cost in costs {
        lines.push(format!("{} {:>5}", cost.summary_prefix(), cost.allocations));
    }

    for cost in costs.iter().filter(|cost| !cost.statements.is_empty()) {
        let mut counts = BTreeMap::<_, usize>::new();
        for sql in &cost.statements {
            *counts.entry(abbreviate(sql)).or_default() += 1;
        }
        lines.push(String::new());
        for (sql, count) in counts {
            lines.push(format!("{}: {count} × {sql}", cost.operation));
        }
    }

    lines.push(String::new());
    for transaction in &periodic.0 {
        lines.push(format!("periodic: {}", abbreviate(&transaction.join("; "))));
    }
    lines.join("\n") + "\n"
}

fn abbreviate(sql: &str) -> String {
    match sql.char_indices().nth(MAX_SQL_CHARS) {
        Some((end, _)) => format!("{}…", &sql[..end]),
        None => sql.to_owned(),
    }
}
